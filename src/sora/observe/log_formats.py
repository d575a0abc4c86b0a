"""Formats log records: as text, as JSON, for syslog and for journald. No content can break a record into two."""

import json
import os
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final

import attrs

from sora.core.toolkit.value import value

PROGRAM: Final = "sora"
_SEVERITIES: Final = {"debug": 7, "info": 6, "warn": 4, "error": 3, "critical": 2}
"""The severities of RFC 5424 6.2.1, which journald uses too."""
SYSLOG_OCTETS_MAX: Final = 8_192
"""Maximum bytes of one syslog record: the usual default limit of syslog servers (RFC 5424 6.1)."""
JOURNAL_OCTETS_MAX: Final = 65_536
"""Maximum bytes of one field for journald; a datagram has room for several."""


@value(kw_only=True)
class LogRecord:
    """One event with all data that the formats need."""

    time: float
    level: str
    message: str
    event: str = ""
    """The event's name in the reference; empty for messages of libraries."""
    source: str = ""
    context: Mapping[str, str] = attrs.Factory(dict)
    values: Mapping[str, Any] = attrs.Factory(dict)
    """The values in the message, by name."""
    trace: str = ""


RecordFormatter = Callable[[LogRecord], bytes]


def escape_text(text: str) -> str:
    """Return a text with each unprintable character as an escape sequence."""
    if text.isprintable():
        return text
    return "".join(
        [
            character if character.isprintable() else character.encode("unicode_escape").decode("ascii")
            for character in text
        ]
    )


@lru_cache(2)
def _format_second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat().removesuffix("+00:00")


def _format_time(seconds: float) -> str:
    whole_seconds = int(seconds)
    more, rest = divmod(round((seconds - whole_seconds) * 1_000_000), 1_000_000)
    return f"{_format_second(whole_seconds + more)}.{rest // 1_000:03}+00:00"


def _format_message(record: LogRecord) -> str:
    text = record.message
    for name, whose in record.context.items():
        text += f" {name}={whose}"
    return escape_text(text)


def _format_event(record: LogRecord) -> str:
    """Return the last field of a line. Patterns such as that for fail2ban expect the message right after the level."""
    return f" event={record.event}" if record.event else ""


def format_text(record: LogRecord) -> bytes:
    """Return a line of text, followed by the indented traceback if there is one."""
    line = f"{_format_time(record.time)} {record.level:5} {_format_message(record)}{_format_event(record)}\n"
    if record.trace:
        line += "".join(f"  {escape_text(trace_line)}\n" for trace_line in record.trace.rstrip().split("\n"))
    return line.encode("utf-8", "backslashreplace")


def format_json(record: LogRecord) -> bytes:
    """Return a JSON object on one line."""
    fields: dict[str, Any] = {
        "time": _format_time(record.time),
        "level": record.level,
        "source": record.source,
        "message": record.message,
        **({"event": record.event} if record.event else {}),
        **record.context,
        **({"values": record.values} if record.values else {}),
        **({"traceback": record.trace} if record.trace else {}),
    }
    return json.dumps(fields, ensure_ascii=False, default=str).encode("utf-8", "backslashreplace") + b"\n"


def _format_with_trace(record: LogRecord) -> str:
    """Return a record's message with its context and traceback on one line."""
    return _format_message(record) + (f" traceback={escape_text(record.trace.rstrip())}" if record.trace else "")


def _cut_octets(octets: bytes, most: int) -> bytes:
    """Return at most `most` bytes, without an incomplete character at the end."""
    return octets if len(octets) <= most else octets[:most].decode("utf-8", "ignore").encode()


class SyslogFormat:
    """Formats records for syslog; `facility` is a number."""

    def __init__(self, facility: int, hostname: str, *, json_lines: bool = False) -> None:
        self._facility = facility * 8
        self._hostname = hostname.encode("ascii", "ignore").decode()[:255] or "-"
        self._json = json_lines

    def _format_content(self, record: LogRecord) -> bytes:
        return (
            format_json(record)[:-1] if self._json else _format_with_trace(record).encode("utf-8", "backslashreplace")
        )

    def format_rfc5424(self, record: LogRecord) -> bytes:
        """Return a record in the format of RFC 5424, with the event's name as MSGID."""
        head = (
            f"<{self._facility + _SEVERITIES[record.level]}>1 {_format_time(record.time)} {self._hostname}"
            f" {PROGRAM} {os.getpid()} {record.event or '-'} - "
        )
        return _cut_octets(head.encode() + self._format_content(record), SYSLOG_OCTETS_MAX)

    def format_local(self, record: LogRecord) -> bytes:
        """Return a record in the format of syslog(3), which daemons expect at the system's own socket."""
        when = time.strftime("%b %e %H:%M:%S", time.localtime(record.time))
        head = f"<{self._facility + _SEVERITIES[record.level]}>{when} {PROGRAM}[{os.getpid()}]: "
        # This format has no field for the event's name.
        event = b"" if self._json else _format_event(record).encode()
        return _cut_octets(head.encode() + self._format_content(record) + event, SYSLOG_OCTETS_MAX)


def format_journald(record: LogRecord) -> bytes:
    """Return a record in journald's native protocol (systemd.io/JOURNAL_NATIVE_PROTOCOL)."""
    fields = {
        "MESSAGE": record.message,
        "PRIORITY": str(_SEVERITIES[record.level]),
        "SYSLOG_IDENTIFIER": PROGRAM,
        "SYSLOG_PID": str(os.getpid()),
        "SORA_EVENT": record.event,
        "SORA_SOURCE": record.source,
        **{f"SORA_{name.upper()}": value for name, value in record.context.items()},
        "SORA_TRACEBACK": record.trace,
    }
    return b"".join(_write_journal_field(name, value) for name, value in fields.items() if value)


def _write_journal_field(name: str, value: str) -> bytes:
    octets = _cut_octets(value.encode("utf-8", "backslashreplace"), JOURNAL_OCTETS_MAX)
    if b"\n" in octets:
        return name.encode() + b"\n" + len(octets).to_bytes(8, "little") + octets + b"\n"
    return name.encode() + b"=" + octets + b"\n"
