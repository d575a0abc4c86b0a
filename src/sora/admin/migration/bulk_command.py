"""Starts a bulk run for a command, shows its progress and prints the report on each account."""

import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

from twisted.internet.interfaces import IReactorTime

from sora.admin.command_audit import get_command_record
from sora.admin.invocation import REFUSED, Invocation
from sora.admin.terminal import StatusLine, format_octets, print_json, print_text
from sora.aio import Reactor
from sora.app.command_storage import CommandStorage
from sora.config.host_resources import count_usable_processors
from sora.config.model import Configuration
from sora.mail.account_report import AccountReport, format_places
from sora.mail.import_balance import ImportBalance
from sora.migration.bulk_run import THREAD_COUNT, BulkRun
from sora.migration.reading_processes import ReadingProcesses
from sora.storage.disk.file_threads import FileThreads

_TERMINAL_INTERVAL: Final = 1.0
"""Seconds between two updates of the progress on a terminal."""
_LOG_INTERVAL: Final = 30.0


def _format_duration(seconds: float) -> str:
    minutes, rest = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{rest:02}" if hours else f"{minutes}:{rest:02}"


class RunProgress(StatusLine):
    """Shows the progress, the rate and the remaining time of a run on standard error."""

    def __init__(self, clock: IReactorTime, *, shown: bool | None = None, in_octets: bool = False) -> None:
        """`shown`: None shows the progress only on a terminal. `in_octets`: count bytes instead of messages."""
        self._octets = in_octets
        self.shown = sys.stderr.isatty() if shown is None else shown
        self._is_terminal = sys.stderr.isatty()
        self._clock = clock
        self.restart()

    def restart(self) -> None:
        """Start counting again."""
        self._began = self._printed_at = self._clock.seconds()
        self._total = self._done = 0

    def add_expected(self, more: int) -> None:
        """Add messages or bytes to the expected total."""
        self._total += more

    def add_done(self, more: int) -> None:
        """Add finished messages or bytes, and update the display from time to time."""
        self._done += more
        now = self._clock.seconds()
        if not self.shown or now - self._printed_at < (_TERMINAL_INTERVAL if self._is_terminal else _LOG_INTERVAL):
            return
        self._printed_at = now
        rate = self._done / max(now - self._began, 0.001)
        seconds_left = max(self._total - self._done, 0) / rate
        if self._octets:
            text = f"{format_octets(self._done)} of {format_octets(self._total)}, {format_octets(int(rate))} a second"
        else:
            text = f"{self._done:,} of {self._total:,} messages, {rate:,.0f} a second"
        text += f", {_format_duration(seconds_left)} left"
        if self._is_terminal:
            self.write_line(text)
        else:
            print_text(text, err=True)


def print_report(report: AccountReport, *, as_json: bool, dry_run: bool = False) -> None:
    """Print a report as JSON, or as text with problems and remarks on standard error."""
    if as_json:
        print_json(report)
        return
    for text in report.problems:
        print_text(f"{report.account}: {text}", err=True)
    for text in report.remarks:
        print_text(f"{report.account}: note: {text}", err=True)
    lines = [] if report.balance is None else format_balance(report.balance)
    dry_run = dry_run or (report.balance is not None and report.balance.is_dry_run)
    for line in (summarize_report(report, dry_run=dry_run), *lines):
        print_text(f"{report.account}: {line}")


def format_balance(balance: ImportBalance) -> list[str]:
    """Return the lines that show a balance. The last one is its verdict."""
    lines = [
        f"{name}: {line.source:,} at the source, {line.here:,} here, "
        f"{line.left_out:,} left out, {line.missing:,} missing"
        for name, line in balance.list_lines().items()
        # A source that could not be read must not look empty.
        if balance.mailboxes.source or line.source
    ]
    for omission in balance.omissions:
        counts = {"messages": omission.messages, "mailboxes": omission.mailboxes, "filter scripts": omission.scripts}
        amount = ", ".join(f"{count:,} {name}" for name, count in (*counts.items(), ("files", omission.files)) if count)
        lines.append(f"left out: {format_places(omission.places)} ({amount}): {omission.reason}")
    return [*lines, balance.verdict]


def summarize_report(report: AccountReport, *, dry_run: bool = False) -> str:
    """Return what was done for an account, or would be in a dry run, in one line."""
    verb = "would be copied" if dry_run else "copied"
    parts = [f"{report.messages:,} messages ({format_octets(report.octets)}) in {report.mailboxes:,} mailboxes {verb}"]
    counts = (
        (report.known, "were copied earlier"),
        (report.flagged, "have changed flags"),
        (report.deleted, "were deleted"),
        (report.scripts, "filter scripts"),
        (len(report.problems), "problems"),
    )
    return ", ".join(parts + [f"{count:,} {text}" for count, text in counts if count])


@asynccontextmanager
async def open_bulk_run(
    storage: CommandStorage,
    configuration: Configuration,
    clock: Reactor,
    *,
    processes: int = 1,
    jobs: int = 1,
    progress: bool | None = None,
    in_octets: bool = False,
    on_report: Callable[[AccountReport], None] = lambda report: None,
) -> AsyncIterator[BulkRun]:
    """Start the threads and processes of a run, and stop them at the end of the context.

    For `progress` and `in_octets` see `RunProgress`.
    """
    threads, workers = FileThreads(clock, THREAD_COUNT, "maildir"), ReadingProcesses(clock, processes)
    try:
        yield BulkRun(
            storage=storage,
            configuration=configuration,
            clock=clock,
            threads=threads,
            workers=workers,
            progress=RunProgress(clock, shown=progress, in_octets=in_octets),
            jobs=jobs,
            on_report=on_report,
        )
    finally:
        workers.stop()
        threads.stop()


def run_bulk_command(
    invocation: Invocation,
    work: Callable[[BulkRun], Awaitable[bool]],
    *,
    as_json: bool,
    dry_run: bool = False,
    **options: Any,
) -> None:
    """Run `work` with a bulk run, and print the reports; the exit code is 1 unless `work` returns True.

    `options` are further ones of `open_bulk_run`.
    """
    invocation.require_mail_store()
    configuration = invocation.load_configuration()
    on_report = partial(print_report, as_json=as_json, dry_run=dry_run)

    async def run(storage: CommandStorage, clock: Reactor) -> bool:
        processes = count_usable_processors()
        async with open_bulk_run(
            storage, configuration, clock, processes=processes, on_report=on_report, **options
        ) as opened:
            is_complete = await work(opened)
        get_command_record().has_problems = not is_complete
        return is_complete

    if not invocation.run_with_storage(run, waits=True):
        sys.exit(REFUSED)
