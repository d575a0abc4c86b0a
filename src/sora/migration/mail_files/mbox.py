"""Splits an mbox into messages. Each message begins after a separator line that starts with `From `.

Programs write different separators. Most include a sender and a date; Thunderbird writes `From ` alone since version
122. They also treat such lines within a message differently: most put a `>` in front of them (mboxo, mboxrd), some
write the length of the message into its header (mboxcl2), and some do neither. So a line counts as a separator only if
a header follows.
"""

import io
import re
from collections import deque
from collections.abc import Iterator
from typing import IO, Final

_LINE_MAX: Final = 65_536
"""Octets of a line that are read at once."""
_MMDF_LINE: Final = b"\1\1\1\1"
_FROM: Final = b"From"
_EMPTY_LINES: Final = (b"\n", b"\r\n")
_BARE_SEPARATOR: Final = re.compile(rb"From[ \t]++\r?\n\Z")
_DATED_SEPARATOR: Final = re.compile(
    rb"From (?P<who>.*?) ?(?P<date>(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? +"
    rb"(?:[A-Z][a-z]{2} +\d{1,2}|\d{1,2} +[A-Z][a-z]{2}),? .*)\r?\n\Z"
)
_YEAR: Final = re.compile(rb"\d{4}")
_FIELD: Final = re.compile(rb"[!-9;-~]++[ \t]*+:")
_USUAL_FIELD: Final = re.compile(
    rb"(?i)(?:x-[!-9;-~]++|arc-[a-z-]++|return-path|delivered-to|received|dkim-signature|authentication-results|status"
    rb"|message-id|date|from|to|subject|reply-to|sender|mime-version|content-type):"
)
"""Matches the first line of a usual message header."""
_HEADER: Final = re.compile(rb"[!-9;-~]++[ \t]*+:|\r?\n\Z|>?From ")
_QUOTED: Final = re.compile(rb"(?m)^>(>*+From )")
_LENGTH: Final = re.compile(rb"(?i)Content-Length:[ \t]*+(\d{1,12})[ \t]*+\r?\n\Z")
_SEPARATOR_MAX: Final = 1_000
"""The longest separator line, in octets."""


def _match_dated(line: bytes) -> re.Match[bytes] | None:
    """Match a separator line with a sender and a date."""
    match = _DATED_SEPARATOR.match(line)
    return match if match is not None and _YEAR.search(match["date"]) else None


class MboxSeparator:
    """The sender and the date in a separator line."""

    __slots__ = ("date", "who")

    def __init__(self, line: bytes) -> None:
        match = _match_dated(line)
        self.who = match["who"] if match else b"-"
        """The sender; a minus if a mail program has written the line instead of a mail server."""
        self.date = match["date"] if match else b""


class _LineReader:
    """Reads the lines of a file. Long lines are returned in pieces."""

    def __init__(self, file: IO[bytes]) -> None:
        self._read = file.readline
        self._ahead: deque[bytes] = deque()

    def read_line(self) -> bytes:
        """Return the next line with its line end; empty at the end of the file."""
        return self._ahead.popleft() if self._ahead else self._read(_LINE_MAX)

    def peek_line(self, number: int) -> bytes:
        """Return a line without consuming it; 0 is the next one."""
        while len(self._ahead) <= number:
            self._ahead.append(self._read(_LINE_MAX))
        return self._ahead[number]

    def return_lines(self, lines: list[bytes]) -> None:
        """Put lines back, so that `read_line` returns them again."""
        self._ahead.extendleft(reversed(lines))


def _begins_message(line: bytes, before: bytes, lines: _LineReader) -> bool:
    """Tell whether a line is a separator, from its content and the lines around it."""
    if len(line) > _SEPARATOR_MAX or not line[4:5].isspace():
        return False
    if _match_dated(line):
        return _HEADER.match(lines.peek_line(0)) is not None
    if before.strip():
        return False
    if _BARE_SEPARATOR.match(line):
        return _FIELD.match(lines.peek_line(0)) is not None or lines.peek_line(0).startswith((b"From ", b">From "))
    # A text may contain `From here on`, but hardly followed by two header fields.
    return _USUAL_FIELD.match(lines.peek_line(0)) is not None and _FIELD.match(lines.peek_line(1)) is not None


class _MessageCollector:
    """Collects the lines of one message. They are discarded if the message is larger than `size_max`."""

    def __init__(self, separator: bytes, size_max: int) -> None:
        self.separator = MboxSeparator(separator)
        self._lines: list[bytes] = []
        self._size = 0
        self._max = size_max
        self._in_header = True
        self._length = 0
        """The remaining octets of the body according to Content-Length (mboxcl, mboxcl2); 0 if unknown."""
        self.possible_starts: list[int] = []
        """Indexes of lines that begin another message if Content-Length is wrong."""

    @property
    def is_empty(self) -> bool:
        """Whether the message has no lines yet. Some programs write two separators in a row."""
        return self._size == 0

    def add_line(self, line: bytes) -> None:
        """Add a line, or a piece of a long one."""
        self._size += len(line)
        if self._size > self._max:
            self._lines.clear()
            return
        self._lines.append(line)
        if self._length:
            self._length -= len(line)
        elif self._in_header and line in _EMPTY_LINES:
            self._in_header = False
            self._length = self._find_declared_length()

    def _find_declared_length(self) -> int:
        length = next((match[1] for line in self._lines if (match := _LENGTH.match(line))), b"0")
        return int(length) if int(length) <= self._max - self._size else 0

    def owns_line(self, line: bytes) -> bool:
        """Tell whether a possible separator belongs to this message according to its Content-Length."""
        if self._length >= len(line):
            self.possible_starts.append(len(self._lines))
            return True
        return False

    def take_foreign_lines(self, lines: _LineReader) -> list[bytes]:
        """Remove and return the lines of other messages if Content-Length turns out to be wrong."""
        if self._length > 0 and lines.peek_line(0):
            return []
        after = lines.peek_line(1 if lines.peek_line(0) in _EMPTY_LINES else 0)
        if self._length == 0 and (not after or after.startswith(_FROM)):
            self.possible_starts = []
            return []
        others = self._lines[self.possible_starts[0] :]
        del self._lines[self.possible_starts[0] :]
        self._size -= sum(map(len, others))
        self._length, self.possible_starts = 0, []
        return others

    def build_content(self) -> bytes | None:
        """Return the message without the quoting of the mbox; None if it is too large."""
        if self._size > self._max:
            return None
        # The empty line before the next separator does not belong to the message.
        if len(self._lines) > 1 and self._lines[-1] in _EMPTY_LINES:
            self._lines.pop()
        data = b"".join(self._lines)
        # If there is an unquoted `From ` line, the program does not quote, and `>From ` is original text.
        return _QUOTED.sub(rb"\1", data) if b">From " in data and b"\nFrom " not in data else data


def iterate_messages(file: IO[bytes], size_max: int) -> Iterator[tuple[MboxSeparator, bytes | None]]:
    """Yield the separator and the content of each message; None instead of more than `size_max` octets."""
    lines = _LineReader(file)
    if lines.peek_line(0).rstrip() == _MMDF_LINE:
        yield from _iterate_mmdf(lines, size_max)
        return
    message: _MessageCollector | None = None
    trusts_lengths = True
    before = b"\n"
    while line := lines.read_line():
        begins = line.startswith(_FROM) and before.endswith(b"\n") and _begins_message(line, before, lines)
        if begins and not (message is not None and trusts_lengths and message.owns_line(line)):
            if message is not None and not message.is_empty:
                yield message.separator, message.build_content()
            message = _MessageCollector(line, size_max)
        elif message is not None:
            message.add_line(line)
            if message.possible_starts and (others := message.take_foreign_lines(lines)):
                # After one wrong length all are ignored, so that no line is read more than twice.
                trusts_lengths = False
                lines.return_lines(others)
                line = b"\n"
        before = line
    if message is not None:
        yield message.separator, message.build_content()


def _iterate_mmdf(lines: _LineReader, size_max: int) -> Iterator[tuple[MboxSeparator, bytes | None]]:
    """Yield the messages of an MMDF file, which has a line of four control characters around each message."""
    message: _MessageCollector | None = None
    while line := lines.read_line():
        if line.rstrip() != _MMDF_LINE:
            if message is None:
                message = _MessageCollector(line if line.startswith(b"From ") else b"", size_max)
                if line.startswith(b"From "):
                    continue
            message.add_line(line)
        elif message is not None:
            yield message.separator, message.build_content()
            message = None
    if message is not None:
        yield message.separator, message.build_content()


def is_mbox(data: bytes) -> bool:
    """Tell whether the first octets of a file are those of an mbox or an MMDF file."""
    data = data.lstrip(b"\r\n")
    first, _, rest = data.partition(b"\n")
    return data.startswith(_MMDF_LINE) or (
        first.startswith(_FROM) and _begins_message(first + b"\n", b"", _LineReader(io.BytesIO(rest)))
    )


def is_header(data: bytes) -> bool:
    """Tell whether the first octets of a file are those of a message header."""
    return _USUAL_FIELD.match(data.lstrip(b"\r\n")) is not None
