"""Reads and writes the dump of a database: the rows of its tables and the values of its sequences.

The text has the form in which pg_dump writes these two, and the first backups are whole outputs of pg_dump. Every other
line is ignored, so nothing in a dump is ever executed.
"""

import re
from collections.abc import Iterator, Sequence
from io import BytesIO
from typing import Final

import attrs

from sora.storage.postgres.connection.statement import quote_identifier

ROWS_END: Final = b"\\.\n"
_NAME: Final = r'(?:[a-z_][a-z0-9_$]*|"(?:[^"\0]|"")+")'
_ROWS_START: Final = re.compile(rf"COPY (?:{_NAME}\.)?({_NAME}) \(({_NAME}(?:, {_NAME})*)\) FROM stdin;\n")
_SEQUENCE: Final = re.compile(rf"SELECT pg_catalog\.setval\('(?:{_NAME}\.)?({_NAME})', (\d{{1,19}}), (true|false)\);\n")
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_ESCAPED: Final = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}


@attrs.frozen
class DumpedRows:
    """Some rows of a table, in the text format of COPY."""

    table: str
    columns: tuple[str, ...]
    text: bytes

    def read_values(self, *names: str) -> Iterator[list[str | None]]:
        """Yield some columns of each row. Raises `ValueError` if a column is missing."""
        positions = [self.columns.index(name) for name in names]
        last = max(positions)
        for line in BytesIO(self.text):
            if not line.endswith(b"\n"):
                return
            fields = line[:-1].split(b"\t", last + 1)
            if len(fields) <= last:
                raise ValueError(f"a row of {self.table} is too short")
            yield [_decode_field(fields[position]) for position in positions]


@attrs.frozen
class DumpedSequence:
    """The state of a sequence."""

    name: str
    value: int
    is_called: bool


def _decode_field(field: bytes) -> str | None:
    if field == b"\\N":
        return None
    return _ESCAPE.sub(lambda found: _ESCAPED.get(found[1], found[1]), field).decode()


def _unquote_identifier(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def format_rows_start(table: str, columns: Sequence[str]) -> bytes:
    """Return the line before the rows of a table."""
    return f"COPY {quote_identifier(table)} ({', '.join(map(quote_identifier, columns))}) FROM stdin;\n".encode()


def format_sequence(sequence: DumpedSequence) -> bytes:
    """Return the line for a sequence."""
    is_called = "true" if sequence.is_called else "false"
    return f"SELECT pg_catalog.setval('{quote_identifier(sequence.name)}', {sequence.value}, {is_called});\n".encode()


class DumpParser:
    """Finds rows and sequences in the chunks of a dump, which consist of whole lines."""

    def __init__(self, *, is_strict: bool = False) -> None:
        """`is_strict`: raise `ValueError` for rows that a restore would skip, or that PostgreSQL would refuse."""
        self._is_strict = is_strict
        self._open_table: DumpedRows | None = None

    def finish(self) -> None:
        """Check the end of the dump."""
        if self._is_strict and self._open_table is not None:
            raise ValueError(f"it ends within the rows of {self._open_table.table}")

    def parse_chunk(self, chunk: bytes) -> Iterator[DumpedRows | DumpedSequence]:
        """Yield the content of the next chunk."""
        start = 0
        while start < len(chunk):
            if self._open_table is None:
                end = chunk.find(b"\n", start) + 1 or len(chunk)
                yield from self._parse_line(chunk[start:end].decode("utf-8", "replace"))
                start = end
            elif chunk.startswith(ROWS_END, start):
                self._open_table = None
                start += len(ROWS_END)
            else:
                end = chunk.find(b"\n" + ROWS_END, start) + 1 or len(chunk)
                rows = attrs.evolve(self._open_table, text=chunk[start:end])
                if self._is_strict and rows.text.count(b"\t") != rows.text.count(b"\n") * (len(rows.columns) - 1):
                    raise ValueError(f"the rows of {rows.table} do not fit its columns")
                yield rows
                start = end

    def _parse_line(self, line: str) -> Iterator[DumpedSequence]:
        if match := _ROWS_START.fullmatch(line):
            columns = tuple(map(_unquote_identifier, re.findall(_NAME, match[2])))
            self._open_table = DumpedRows(_unquote_identifier(match[1]), columns, b"")
        elif match := _SEQUENCE.fullmatch(line):
            yield DumpedSequence(_unquote_identifier(match[1]), int(match[2]), match[3] == "true")
        elif self._is_strict and line.startswith("COPY ") and not line.endswith(" () FROM stdin;\n"):
            raise ValueError(
                f"sora cannot read this line of the dump, so a restore would skip its table: {line[:100]!r}"
            )
