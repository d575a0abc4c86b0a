"""Parses the destination of a log from the configuration."""

import re
from enum import Enum
from typing import Final

import attrs

_REMOTE: Final = re.compile(r"syslog\+(udp|tcp)://(?:\[([0-9A-Fa-f:.]+)\]|([\w.-]+))(?::(\d{1,5}))?\Z")
_LOCAL: Final = "syslog+unix:"


class LogDestination(Enum):
    """The kind of destination."""

    STDERR = "stderr"
    STDOUT = "stdout"
    FILE = "file"
    SYSLOG = "syslog"
    """The system's syslog socket, in the format of syslog(3), which its daemons expect."""
    UNIX = "unix"
    """A unix socket. This destination, UDP and TCP get the format of RFC 5424."""
    UDP = "udp"
    TCP = "tcp"
    JOURNALD = "journald"


PORTS: Final = {LogDestination.UDP: 514, LogDestination.TCP: 601}
"""The default ports of syslog (RFC 5426 3.3, RFC 6587 3.2)."""


@attrs.frozen
class LogOutput:
    """The destination of a log; only the fields that its kind needs are set."""

    kind: LogDestination
    path: str = ""
    host: str = ""
    port: int = 0


def parse_log_output(text: str) -> LogOutput:
    """Parse the setting `logging.output`. Raises `ValueError`; its message continues after the setting's name."""
    for destination in (LogDestination.STDERR, LogDestination.STDOUT, LogDestination.SYSLOG, LogDestination.JOURNALD):
        if text == destination.value:
            return LogOutput(destination)
    if text.startswith(_LOCAL):
        path = text.removeprefix(_LOCAL)
        if path.startswith("/") and "\0" not in path:
            return LogOutput(LogDestination.UNIX, path)
    elif not text.startswith("syslog+"):
        return LogOutput(LogDestination.FILE, text)
    match = _REMOTE.match(text)
    if match is not None:
        destination = LogDestination(match[1])
        port = int(match[4]) if match[4] else PORTS[destination]
        if 0 < port < 65_536:
            return LogOutput(destination, host=match[2] or match[3], port=port)
    raise ValueError(
        "must be `syslog+udp://HOST:PORT`, `syslog+tcp://HOST:PORT` or `syslog+unix:/path` if it begins with `syslog+`"
    )
