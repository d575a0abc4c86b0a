"""Stands in for `journalctl` in the container, with the options that doctor and the manual name."""

import getopt
import heapq
import os
import re
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

import attrs

from sora.admin.terminal import print_text

_FOLDER: Final = Path("/var/log/sora-host")
_SHORT_OPTIONS: Final = {"u": "unit", "t": "unit", "g": "grep", "p": "priority", "S": "since", "n": "lines"}
_LONG_OPTIONS: Final = ["unit=", "grep=", "priority=", "since=", "lines=", "vacuum-size=", "follow"]
_PRIORITIES: Final = {
    "err": r"^\S+ (error|critical) |: (error|fatal|panic): ",
    "warning": r"^\S+ (warn|error|critical) |: (warning|error|fatal|panic): ",
}
"""The marks in the lines of sora and of Postfix."""
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_AGE: Final = re.compile(r"-?(\d+) ?(s|sec|second|m|min|minute|h|hour|d|day)s?( ago)?")
_ISO_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[T ][\d:.+]+")
_POSTFIX_TIME: Final = re.compile(r"\w{3} \d\d \d\d:\d\d:\d\d")


@attrs.frozen(kw_only=True)
class LogQuery:
    """The logs and lines that the arguments select."""

    logs: list[Path]
    patterns: list[re.Pattern[str]]
    since: float
    line_count: int | None
    follows: bool
    removes_old_logs: bool

    def matches(self, line: str) -> bool:
        """Tell whether a line has all patterns."""
        return all(pattern.search(line) for pattern in self.patterns)


def _parse_since(text: str, now: float) -> float:
    if text in ("today", "yesterday"):
        day = time.localtime(now if text == "today" else now - _SECONDS["d"])
        return time.mktime((day.tm_year, day.tm_mon, day.tm_mday, 0, 0, 0, 0, 0, -1))
    if age := _AGE.fullmatch(text):
        return now - int(age[1]) * _SECONDS[age[2][0]]
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError:
        raise ValueError("--since takes a time such as today, -10min or '2026-12-31 08:00'") from None


def parse_query(arguments: list[str], folder: Path, now: float) -> LogQuery:
    """Read the arguments of `journalctl`. Raises `ValueError`, `re.error` or `getopt.GetoptError`."""
    # Those that only change the look, such as -xe, have no effect.
    pairs, fields = getopt.gnu_getopt(arguments, "u:t:g:p:S:n:fo:xe", [*_LONG_OPTIONS, "output=", "no-pager"])
    pairs = [(_SHORT_OPTIONS.get(name[1:], name.lstrip("-")), value) for name, value in pairs]
    options = dict(pairs)
    known = sorted(log.stem for log in folder.glob("*.log"))
    units = [re.sub(r"\.(service|timer)$", "", value) for name, value in pairs if name == "unit"]
    if not set(units) <= set(known):
        raise ValueError(f"the only units are {', '.join(known)}")
    wanted = options.get("grep", "")
    patterns = [re.compile(wanted, re.IGNORECASE if wanted.islower() else 0)]
    if "priority" in options:
        if options["priority"] not in _PRIORITIES:
            raise ValueError("--priority takes err or warning")
        patterns.append(re.compile(_PRIORITIES[options["priority"]]))
    if not all(field.startswith("SORA_EVENT=") for field in fields):
        raise ValueError("the only field is SORA_EVENT")
    if fields:
        events = "|".join(re.escape(field.partition("=")[2]) for field in fields)
        patterns.append(re.compile(f" event=({events})$"))
    follows = "follow" in options or "f" in options
    return LogQuery(
        logs=[folder / f"{name}.log" for name in units or known],
        patterns=patterns,
        since=_parse_since(options["since"], now) if "since" in options else 0,
        line_count=int(options.get("lines", 10)) if follows or "lines" in options else None,
        follows=follows,
        removes_old_logs="vacuum-size" in options,
    )


def _read_time(line: str, now: float) -> float | None:
    if found := _ISO_TIME.match(line):
        with suppress(ValueError):
            return datetime.fromisoformat(found[0]).timestamp()
    if found := _POSTFIX_TIME.match(line):
        this_year = time.localtime(now).tm_year
        for year in (this_year, this_year - 1):
            with suppress(ValueError):
                if (moment := time.mktime(time.strptime(f"{year} {found[0]}", "%Y %b %d %X"))) < now + _SECONDS["d"]:
                    return moment
    return None


def _read_log(log: Path, query: LogQuery, now: float) -> Iterator[tuple[float, str]]:
    """Yield the wanted lines with their times. One without a time has that of the former one, or else of its file."""
    for part in (Path(f"{log}.1"), log):
        with suppress(FileNotFoundError), part.open(encoding="utf-8", errors="replace") as lines:
            moment = os.fstat(lines.fileno()).st_mtime
            if moment < query.since:
                continue
            for line in filter(query.matches, lines):
                moment = _read_time(line, now) or moment
                if moment >= query.since:
                    yield moment, line


def read_lines(query: LogQuery, now: float) -> Iterable[str]:
    """Return the wanted lines of all logs, oldest first."""
    lines = (line for _, line in heapq.merge(*(_read_log(log, query, now) for log in query.logs)))
    return lines if query.line_count is None else deque(lines, query.line_count)


def _run_query(query: LogQuery) -> None:
    if query.removes_old_logs:
        for log in query.logs:
            Path(f"{log}.1").unlink(missing_ok=True)
        return
    for line in read_lines(query, time.time()):
        print_text(line.removesuffix("\n"))
    if query.follows:
        command = ["tail", "--quiet", "--lines=0", f"--pid={os.getpid()}", "-F", *map(str, query.logs)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, errors="replace") as tail:  # noqa: S603  no shell
            for line in filter(query.matches, tail.stdout or ()):
                print_text(line.removesuffix("\n"))


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    try:
        _run_query(parse_query(sys.argv[1:], _FOLDER, time.time()))
    except (ValueError, re.error, getopt.GetoptError) as failure:
        sys.exit(f"journalctl in this container: {failure}")
