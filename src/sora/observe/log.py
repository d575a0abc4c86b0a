"""The log: selects events, adds protocol, session, peer and account, and writes them in the configured format.

twistd is started with `--logger sora.observe.log.observer`; `configure_log` applies the configuration later, also
repeatedly. The code that serves a connection sets the context variables, which are added to every line that is logged
for it.
"""

import atexit
import contextlib
import re
import sys
import time
from collections import deque
from contextvars import ContextVar
from functools import cache
from string import Formatter
from typing import Any, Final, TextIO

import attrs
from twisted.logger import ILogObserver, LogLevel, formatEvent
from twisted.python.failure import Failure
from zope.interface import implementer

from sora.config.log import FACILITIES, LoggingSection
from sora.core.system.log_output import LogDestination, LogOutput, parse_log_output
from sora.observe import log_formats
from sora.observe.log_formats import LogRecord, RecordFormatter
from sora.observe.outlets import StreamOutlet, open_outlet
from sora.observe.writer import LogWriter

session: ContextVar[str] = ContextVar("session", default="")
account: ContextVar[str] = ContextVar("account", default="")
protocol: ContextVar[str] = ContextVar("protocol", default="")
peer: ContextVar[str] = ContextVar("peer", default="")

TROUBLE_MAX: Final = 100
"""Maximum number of recent warnings and errors in memory."""
_CONTEXT: Final = (("protocol", protocol), ("session", session), ("peer", peer), ("account", account))
_IGNORED_TEXT: Final = "Unable to write to plugin cache"
"""A message of twistd at each start by a user that does not own the installation; operators cannot do anything about
it."""
_IGNORED_PORT_TEXTS: Final = re.compile(
    r" starting on |^(Starting|Stopping) protocol |^\(UDP Port \d+ Closed\)|^Resolver added | changed, reparsing$"
)
"""Messages of Twisted for each port, also that of each DNS query; sora logs its own message "listening on"."""
DROPPED: Final = "{count} lines of the log were dropped: nobody took them in time"
_LEVELS: Final = {
    "debug": LogLevel.debug,
    "info": LogLevel.info,
    "warn": LogLevel.warn,
    "warning": LogLevel.warn,
    "error": LogLevel.error,
}


@attrs.define
class LogSettings:
    """Level, format and destination of the log; one instance per process, changed by `configure_log`."""

    level: Any = LogLevel.info
    formatter: RecordFormatter = log_formats.format_text
    writer: LogWriter | None = None
    """The writer for the configured destination; None: the observer's own stream."""
    destination: tuple[object, ...] = ()
    """The settings for which `writer` was created."""
    slot: str = ""
    """The name of this process among several; empty if there is only one."""
    shows_debug: bool = False
    """Whether debug lines are written; hot paths check this before they build one."""
    shows_info: bool = True
    """Whether info lines are written."""
    info_events: frozenset[str] | None = None
    """The only events that are written below the level `warn`; None: all."""
    has_threads: bool = False
    """Whether writers use threads yet."""


log_settings: Final = LogSettings()
recent_trouble: Final[deque[LogRecord]] = deque(maxlen=TROUBLE_MAX)
"""The latest warnings and errors, even if they are not written."""
_observer_writers: Final[list[LogWriter]] = []
"""The writers of observers."""


def configure_log(
    *, level: str, json_lines: bool, output: str = "stderr", facility: str = "daemon", hostname: str = ""
) -> None:
    """Set level, format and destination, with the values of the section `logging`; an unchanged destination stays open.

    Raises `KeyError` for an unknown level, `OSError` for a file that cannot be written.
    """
    log_level = _LEVELS[level]
    destination = parse_log_output(output)
    if (destination, facility, hostname) != log_settings.destination:
        outlet = open_outlet(destination)
        before, log_settings.writer = (
            log_settings.writer,
            None if outlet is None else LogWriter(outlet, _write_lost_record),
        )
        log_settings.destination = (destination, facility, hostname)
        if log_settings.has_threads and log_settings.writer is not None:
            log_settings.writer.start_thread()
        if before is not None:
            # Do not wait for a destination that does not accept the last lines.
            before.finish(0.0)
    log_settings.formatter = _choose_formatter(destination, facility, hostname, json_lines=json_lines)
    log_settings.level = log_level
    log_settings.shows_debug = log_level == LogLevel.debug
    log_settings.shows_info = log_level in (LogLevel.debug, LogLevel.info)
    reopen_file()


def apply_settings(section: LoggingSection, hostname: str = "") -> None:
    """Apply the section `logging`. Raises `OSError` if a file cannot be written."""
    configure_log(
        level=section.level,
        json_lines=section.format == "json",
        output=section.output,
        facility=section.syslog_facility,
        hostname=hostname,
    )


def _choose_formatter(destination: LogOutput, facility: str, hostname: str, *, json_lines: bool) -> RecordFormatter:
    if destination.kind is LogDestination.JOURNALD:
        return log_formats.format_journald
    if destination.kind in (LogDestination.STDERR, LogDestination.STDOUT, LogDestination.FILE):
        return log_formats.format_json if json_lines else log_formats.format_text
    syslog = log_formats.SyslogFormat(FACILITIES[facility], hostname, json_lines=json_lines)
    return syslog.format_local if destination.kind is LogDestination.SYSLOG else syslog.format_rfc5424


def reopen_file() -> None:
    """Open the log file again if the open file was renamed, as log rotation does."""
    if log_settings.writer is not None:
        log_settings.writer.reopen_if_moved()


def start_threads() -> None:
    """Write the log in threads from now on. Call this only when the process does not fork any more."""
    if not log_settings.has_threads:
        atexit.register(finish_writing)
    log_settings.has_threads = True
    for writer in (*_observer_writers, log_settings.writer):
        if writer is not None:
            writer.start_thread()


def finish_writing() -> None:
    """Write the waiting records before the process ends; this takes a few seconds at most."""
    for writer in (*_observer_writers, log_settings.writer):
        if writer is not None:
            writer.finish()


def _write_lost_record(count: int) -> bytes:
    return log_settings.formatter(
        LogRecord(time=time.time(), level="warn", message=DROPPED.format(count=count), event="log-dropped")
    )


def _read_context() -> dict[str, str]:
    context = {name: value for name, variable in _CONTEXT if (value := variable.get())}
    return {"slot": log_settings.slot, **context} if log_settings.slot else context


@cache
def list_fields(text: str) -> tuple[str, ...]:
    """Return the names of the values in the text of an event."""
    return tuple(dict.fromkeys(name for _, name, _, _ in Formatter().parse(text) if name))


def _format_event(name: str, event: dict[str, Any]) -> str:
    """Return an event's text. For sora's own events this takes a tenth of the time of Twisted's formatter."""
    if name:
        with contextlib.suppress(LookupError, ValueError, TypeError, AttributeError, RuntimeError):
            return str(event["log_format"].format_map(event))
    return formatEvent(event)


def make_record(event: dict[str, Any]) -> LogRecord | None:
    """Return the record of an event; None if the event is not logged."""
    level = event.get("log_level", LogLevel.info)
    if (level < log_settings.level and level < LogLevel.warn) or str(event.get("format")).startswith(_IGNORED_TEXT):
        return None
    if event.get("log_namespace") == "log_legacy" and _IGNORED_PORT_TEXTS.search(event.get("log_text", "")):
        return None
    failure = event.get("log_failure")
    # Libraries may log a value with the key `event`, too.
    name = event.get("event", "") if event.get("log_namespace", "").startswith("sora.") else ""
    if log_settings.info_events is not None and level < LogLevel.warn and name not in log_settings.info_events:
        return None
    return LogRecord(
        time=event.get("log_time", 0.0),
        level=level.name,
        message=_format_event(name, event),
        event=name,
        source=event.get("log_namespace", ""),
        context=_read_context(),
        values={field: event[field] for field in list_fields(event["log_format"]) if field in event} if name else {},
        trace=failure.getTraceback() if isinstance(failure, Failure) else str(event.get("stack", "")),
    )


@implementer(ILogObserver)
class _Observer:
    """Writes events to the configured destination, otherwise to its stream, if it has one."""

    def __init__(self, stream: TextIO | None) -> None:
        self._writer = None if stream is None else LogWriter(StreamOutlet(stream), _write_lost_record)
        if self._writer is not None:
            _observer_writers.append(self._writer)
            if log_settings.has_threads:
                self._writer.start_thread()

    def __call__(self, event: dict[str, Any]) -> None:
        record = make_record(event)
        if record is None:
            return
        level = event.get("log_level", LogLevel.info)
        if level >= LogLevel.warn:
            recent_trouble.append(record)
        writer = log_settings.writer or self._writer
        if level >= log_settings.level and writer is not None:
            # A record that cannot be formatted must not interrupt the program.
            with contextlib.suppress(ValueError):
                writer.write(log_settings.formatter(record))


def observer(stream: TextIO | None = None) -> ILogObserver:
    """Return the log observer for twistd; it writes to `stream`, by default standard error."""
    return _Observer(stream if stream is not None else sys.stderr)
