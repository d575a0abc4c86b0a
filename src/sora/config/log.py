"""The section `[logging]`: what is logged, and where."""

from typing import Final

import attrs

from sora.config.kinds import OUTPUT, choice
from sora.config.setting import setting

FACILITIES: Final = {"user": 1, "mail": 2, "daemon": 3, **{f"local{number}": 16 + number for number in range(8)}}
"""Syslog's, with their numbers (RFC 5424 6.2.1)."""


@attrs.frozen(kw_only=True)
class LoggingSection:
    """Where and how the server logs."""

    level: str = setting(choice("debug", "info", "warn", "error"), "info", "Lines below this level are not logged.")
    format: str = setting(choice("console", "json"), "console", "Lines of text or JSON objects.")
    output: str = setting(
        OUTPUT,
        "stderr",
        "`stderr`, `stdout`, a file, `journald`, or `syslog` (the system's socket). For RFC 5424: "
        "`syslog+udp://HOST:PORT`, `syslog+tcp://HOST:PORT` or `syslog+unix:/path`.",
    )
    syslog_facility: str = setting(choice(*FACILITIES), "daemon", "Facility of the lines that go to syslog.")
