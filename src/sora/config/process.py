"""The sections `[process]`, `[limits]` and `[parsing]`: the processes of a server, and what they may use."""

import attrs

from sora.config import host_resources
from sora.config.kinds import DURATION, HOST_NAME, SIZE, in_range, integer
from sora.config.setting import setting
from sora.core import limits


@attrs.frozen(kw_only=True)
class ProcessSection:
    """The server's processes."""

    workers: int | None = setting(
        integer(0, 256),
        None,
        "Processes that serve connections. 0: one process does everything. Default: one for each processor that "
        "the server may use; 0 with less than 1.5 GB of memory.",
        example=4,
    )
    hostname: str | None = setting(
        HOST_NAME,
        None,
        "Name of this host in greetings and Received fields. Default: the system's host name.",
        example="mail.example.org",
    )
    shutdown_timeout: float = setting(
        DURATION, 10.0, "How long commands and deliveries may take to finish when the server stops."
    )

    @property
    def worker_count(self) -> int:
        """How many workers there are; 0: everything in one process."""
        if self.workers is not None:
            return self.workers
        return (
            0
            if host_resources.count_usable_memory() < limits.WORKERS_MEMORY_MIN
            else host_resources.count_usable_processors()
        )


@attrs.frozen(kw_only=True)
class LimitsSection:
    """Limits for all servers. 0 never means unlimited."""

    message_max: int = setting(
        in_range(SIZE, 1024, limits.IMAP_DRAIN_MAX), limits.MESSAGE_MAX, "Maximum size of a message.", shared=True
    )
    append_limit: int | None = setting(
        in_range(SIZE, 1024, limits.IMAP_DRAIN_MAX),
        None,
        "Maximum size of a message that IMAP APPEND stores. Default: message_max.",
        example="25mb",
        shared=True,
    )
    max_connections: int = setting(integer(1, 1_000_000), 20_000, "Connections to one server, over all workers.")
    message_memory: int = setting(
        in_range(SIZE, 1_048_576),
        limits.MESSAGE_MEMORY,
        "Size of the large messages that each worker receives, reads or sends in memory. Further ones wait, if"
        " necessary in an encrypted temporary file in the state directory. A single message always fits.",
    )
    spool_min_free: int = setting(SIZE, limits.SPOOL_FREE_MIN, "Disk space that this temporary file leaves free.")
    session_memory: int = setting(
        in_range(SIZE, 1024, limits.IMAP_DRAIN_MAX),
        limits.SESSION_MEMORY,
        "Memory for message data of one IMAP session. A single message always fits.",
    )
    thread_messages: int = setting(
        integer(1_000, 100_000_000),
        limits.IMAP_THREAD_MESSAGES_MAX,
        "Maximum number of messages that one THREAD command arranges.",
    )


@attrs.frozen(kw_only=True)
class ParsingSection:
    """Parsing of large messages in separate processes, so that other clients do not wait."""

    max_inline_size: int = setting(
        in_range(SIZE, 1024, 1_048_576), limits.PARSED_INLINE_MAX, "Workers parse messages up to this size themselves."
    )
    processes: int = setting(
        integer(1, 64),
        2,
        "Parsing processes for each worker. They start when needed. All except one end after an idle minute.",
    )
    max_time: float = setting(
        in_range(DURATION, 1, 600),
        limits.PARSING_TIME_MAX,
        "CPU time for parsing one message. A new message that needs more is stored complete, but searches that "
        "depend on its body fail.",
    )
    max_memory: int = setting(
        in_range(SIZE, 67_108_864, 2**40),
        limits.PARSING_MEMORY_MAX,
        "Memory for parsing one message, with the same effect.",
    )
