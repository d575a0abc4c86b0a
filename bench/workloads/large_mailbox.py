"""Commands on all messages of a very large mailbox, and the delay that they cause for another session.

While a command runs, another user sends a NOOP every few milliseconds. sora runs with one worker, so that both sessions
are in the same process. Its metrics show how long the reactor was blocked.
"""

import re
import time
import urllib.error
import urllib.request
from collections.abc import Iterator

import attrs

from bench.driver import ANSWER_TIMEOUT, ClientScript, PeriodicCall, ScriptedConnection
from bench.measurement import Measurement
from bench.processes import ProcessTree
from bench.scripts import make_command
from bench.servers.sora import SoraServer
from bench.workloads.users import LARGE_MAILBOX_USER, PING_USER

INBOX_SIZE = 1_000
_COPY_SIZE_MAX = 20_000
_PING_INTERVAL = 0.005
_SLOW_PING = 0.05
_REACTOR_METRIC = re.compile(r"^sora_reactor_blocked_seconds_(count|sum) (\S+)", re.MULTILINE)
_LONG_ANSWER_TIMEOUT = 300.0
"""Seconds without an octet from the server. Some servers send nothing while they copy."""
_COMMAND_TIMEOUT = 600.0
_METRICS_TIMEOUT = 10.0
"""Seconds until the metrics of a started server must be available."""
_MEMORY_INTERVAL = 0.1


@attrs.frozen
class LargeMailboxCommand:
    """A command on all messages of the mailbox `large`, with commands that prepare it and that restore the mailbox."""

    text: str
    before: tuple[str, ...] = ("SELECT large",)
    after: tuple[str, ...] = ()
    needs_restart: bool = False
    """Whether the server is restarted first, so that it has nothing of the mailbox in memory."""


COMMANDS: dict[str, LargeMailboxCommand] = {
    "select": LargeMailboxCommand("SELECT large", before=(), needs_restart=True),
    "flags": LargeMailboxCommand("FETCH 1:* (UID FLAGS)"),
    "sizes": LargeMailboxCommand("FETCH 1:* (UID INTERNALDATE RFC822.SIZE)"),
    "search": LargeMailboxCommand("SEARCH UNSEEN"),
    "store": LargeMailboxCommand(
        "STORE 1:* +FLAGS.SILENT (\\Answered)", after=("STORE 1:* -FLAGS.SILENT (\\Answered)",)
    ),
    "copy": LargeMailboxCommand(
        "COPY 1:* large-copy",
        before=("CREATE large-copy", "SELECT large"),
        after=("SELECT INBOX", "DELETE large-copy"),
    ),
    "move": LargeMailboxCommand(
        "MOVE 1:* large-moved",
        before=("CREATE large-moved", "SELECT large"),
        after=("SELECT INBOX", "DELETE large", "RENAME large-moved large"),
    ),
    "expunge": LargeMailboxCommand(
        "EXPUNGE",
        before=(
            "CREATE large-old",
            "SELECT large",
            "COPY 1:* large-old",
            "SELECT large-old",
            "STORE 1:* +FLAGS.SILENT (\\Deleted)",
        ),
        after=("SELECT INBOX", "DELETE large-old"),
    ),
}
"""The commands by the ends of their workload names. Each leaves the mailbox as the next one needs it."""


def run_on_large_mailbox(measurement: Measurement, *, name: str) -> None:
    """Measure one command on all messages once, while another user sends NOOPs."""
    measurement.driver.answer_timeout = _LONG_ANSWER_TIMEOUT
    try:
        _measure_command(measurement, COMMANDS[name])
    finally:
        measurement.driver.answer_timeout = ANSWER_TIMEOUT


def _measure_command(measurement: Measurement, command: LargeMailboxCommand) -> None:
    server, values = measurement.server, measurement.figures.values
    message_count = measurement.sizes.large_mailbox
    if isinstance(server, SoraServer):
        server.set_workers(1)
    measurement.fill_inboxes([LARGE_MAILBOX_USER, PING_USER], INBOX_SIZE)
    (connection,) = measurement.open_imap(first_user=LARGE_MAILBOX_USER, mailbox="INBOX")
    copy_inbox(measurement, connection, "large", message_count)
    if command.needs_restart:
        measurement.close_connections()
        server.restart()
        (connection,) = measurement.open_imap(first_user=LARGE_MAILBOX_USER)
        measurement.wait_for_background_work()
    measurement.run_commands(connection, *command.before)
    (ping_connection,) = measurement.open_imap(first_user=PING_USER, mailbox="INBOX")
    measurement.run_commands(ping_connection, "NOOP")
    latencies: list[float] = []
    ping_connection.latencies = latencies
    blocked_before = _read_blocked_time(server) if isinstance(server, SoraServer) else (0.0, 0.0)
    memory = _MemoryGrowth(server.processes)
    has_ended = False

    def run_command() -> Iterator[ClientScript]:
        nonlocal has_ended
        yield [make_command(command.text)]
        has_ended = True

    def send_pings() -> Iterator[ClientScript]:
        while not has_ended:
            ping = make_command("NOOP")
            ping.pause = _PING_INTERVAL
            yield [ping]

    measurement.measure(
        [(connection, run_command()), (ping_connection, send_pings())],
        items=message_count,
        seconds=_COMMAND_TIMEOUT,
        periodic_call=PeriodicCall(_MEMORY_INTERVAL, memory.update_maximum),
    )
    values["messages"] = message_count
    values["ms the longest NOOP of another"] = 1000 * max(latencies)
    values["NOOPs above 50 ms"] = sum(latency > _SLOW_PING for latency in latencies)
    values["NOOPs"] = len(latencies)
    if isinstance(server, SoraServer):
        count, seconds = _read_blocked_time(server)
        values["turns above 50 ms"] = count - blocked_before[0]
        values["ms of them together"] = 1000 * (seconds - blocked_before[1])
    values["octets a message at most"] = memory.maximum / message_count
    measurement.run_commands(connection, *command.after)
    values["octets a message after"] = max(0, memory.measure()) / message_count


def copy_inbox(measurement: Measurement, connection: ScriptedConnection, mailbox: str, message_count: int) -> None:
    """Create a mailbox from copies of the selected inbox and then of itself, unless the server has it."""
    if mailbox in measurement.server.prepared:
        return
    size = INBOX_SIZE
    measurement.run_commands(connection, f"CREATE {mailbox}", f"COPY 1:{size} {mailbox}", f"SELECT {mailbox}")
    while size < message_count:
        copied = min(size, message_count - size, _COPY_SIZE_MAX)
        measurement.run_commands(connection, f"COPY 1:{copied} {mailbox}", "NOOP")
        size += copied
    measurement.server.prepared.add(mailbox)
    measurement.wait_for_background_work()


class _MemoryGrowth:
    """The growth of a server's memory in octets, without its database."""

    def __init__(self, processes: ProcessTree) -> None:
        self._processes = processes
        self._initial = self._read_memory()
        self.maximum = 0

    def _read_memory(self) -> int:
        return self._processes.read_memory().get(self._processes.default_group, 0)

    def measure(self) -> int:
        """Return the present growth."""
        return self._read_memory() - self._initial

    def update_maximum(self) -> None:
        """Measure the growth and update the maximum."""
        self.maximum = max(self.maximum, self.measure())


def _read_blocked_time(server: SoraServer) -> tuple[float, float]:
    """Return how often the reactor was blocked for more than 50 ms since the start, and for how many seconds in all."""
    deadline = time.monotonic() + _METRICS_TIMEOUT
    while True:
        try:
            with urllib.request.urlopen(server.metrics_url, timeout=10) as answer:  # noqa: S310  our own server
                metrics = dict(_REACTOR_METRIC.findall(answer.read().decode()))
            return float(metrics.get("count", 0)), float(metrics.get("sum", 0))
        except urllib.error.URLError:
            # The listener for metrics opens after those for mail.
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)
