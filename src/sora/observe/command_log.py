"""Logs the commands of the accounts for which `sora-admin accounts debug` is on, and keeps the latest for that command.

The principle: a line is built from a list of harmless parts of the *parsed* command, and from status words that sora
has chosen. Nothing is copied from the input or the answer and then cleaned, so a new command reveals only its name.
"""

import os
import time
from collections import Counter, deque
from collections.abc import Hashable, Iterable, Mapping
from contextvars import Context
from datetime import UTC, datetime
from itertools import islice
from typing import Final, NamedTuple

from twisted.logger import Logger

from sora.core.limits import DEBUG_TIME_MAX
from sora.core.processes.client_activity import ClientCommand
from sora.core.processes.process_requests import CommandLines
from sora.observe.tally import ClientTally, TalliedClient

REPEATS_MAX: Final = 60
"""Lines in a minute for one command of one session with the same status. So a loop hides no other command."""
ACCOUNT_LINES_MAX: Final = 300
PROCESS_LINES_MAX: Final = 1_000
"""Lines in a minute, in each process. Past the second limit, each account gets one more line, which says so."""
_ALL_LINES: Final = None
"""The key under which the lines of all accounts are counted."""
_KEPT_LINES_MAX: Final = 3_000
_PART_MAX: Final = 120
_WORDS_MAX: Final = 20


def format_subject(**parts: str | Iterable[str]) -> str:
    """Return what a command is about, as `name=value`. Texts are quoted; the words of a list must be harmless."""
    written = []
    for name, value in parts.items():
        text = value if isinstance(value, str) else ",".join(words := list(islice(value, _WORDS_MAX + 1)))
        is_cut = len(text) > _PART_MAX or (not isinstance(value, str) and len(words) > _WORDS_MAX)
        if text := text[:_PART_MAX] + "…" * is_cut:
            written.append(f"{name}={text!r}" if isinstance(value, str) else f"{name}={text}")
    return " ".join(written)


class _KeptCommand(NamedTuple):
    account: str
    """The permanent id."""
    number: int
    is_refused: bool
    command: ClientCommand


class CommandLog:
    """The log of one process."""

    log = Logger()

    def __init__(self) -> None:
        self._lines = deque[_KeptCommand](maxlen=_KEPT_LINES_MAX)
        self._counts = Counter[Hashable]()
        self._minute_ends_at = 0.0
        self._last_number = 0
        self._name = ""
        """Chosen with the first line, because workers are forked from one process."""

    def write_line(
        self,
        client: TalliedClient,
        tally: ClientTally,
        command: str,
        subject: str,
        status: str,
        seconds: float,
        *,
        is_refused: bool,
    ) -> None:
        """Log a command of a client whose tally has a `debug_until`, unless that has passed or a limit is reached."""
        now = time.time()
        if now >= tally.debug_until:
            tally.debug_until = 0.0
            return
        if time.monotonic() >= self._minute_ends_at:
            self._counts.clear()
            self._minute_ends_at = time.monotonic() + 60
        limits: dict[Hashable, int] = {
            (client.session, command, status): REPEATS_MAX,
            client.permanent_id: ACCOUNT_LINES_MAX,
        }
        if any(self._counts[key] >= limit for key, limit in limits.items()):
            return
        self._counts.update((*limits, _ALL_LINES))
        if self._counts[_ALL_LINES] >= PROCESS_LINES_MAX:
            self._counts[client.permanent_id] = ACCOUNT_LINES_MAX
        is_last = any(self._counts[key] == limit for key, limit in limits.items())
        self._name, self._last_number = self._name or os.urandom(4).hex(), self._last_number + 1
        line = ClientCommand(
            at=datetime.fromtimestamp(now, UTC),
            protocol=client.protocol,
            session=client.session,
            peer=client.peer,
            command=command,
            subject=subject,
            status=status,
            seconds=round(seconds, 6),
            is_last=is_last,
            client=tally.client,
        )
        self._lines.append(_KeptCommand(client.permanent_id, self._last_number, is_refused, line))
        Context().run(self._write_to_log, client, line)

    def _write_to_log(self, client: TalliedClient, line: ClientCommand) -> None:
        client.enter_log_context()
        self.log.info(
            "{command}: {status} in {seconds:.3f} s{remark}",
            event="command",
            command=f"{line.command} {line.subject}".rstrip(),
            status=line.status,
            seconds=line.seconds,
            remark="; further ones are left out for up to a minute" * line.is_last,
        )

    def list_lines(self, account: str, after: Mapping[str, int], *, only_refused: bool = False) -> CommandLines:
        """Return the latest lines of an account; `after` has the last known number of each process."""
        known, since = after.get(self._name, 0), time.time() - DEBUG_TIME_MAX
        kept = [one for one in self._lines if one.account == account and one.number > known]
        kept = [one for one in kept if one.command.at.timestamp() > since and (one.is_refused or not only_refused)]
        return {"process": self._name, "lines": [one.command.to_line(one.number) for one in kept[-ACCOUNT_LINES_MAX:]]}


COMMAND_LOG: Final = CommandLog()
