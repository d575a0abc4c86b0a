"""Reads tables from CSV files with a line of headings and any usual separator. Titles may precede the headings."""

import codecs
import csv
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from io import StringIO
from typing import Final

import attrs

from sora.core.formats.encoding import decode_file_text

BLANKS: Final = " \t\n\u00a0\u200b\u202f\ufeff"
SEPARATORS: Final = (",", ";", "\t", "|")
ROWS_ABOVE_MAX: Final = 30
"""The number of rows in which the headings are searched for."""
_HEADING_NOISE: Final = re.compile(r"\[(?:required|(?:read|upload).?only)]|[\W_]")
"""Google adds such remarks to its headings."""
_UTF16_MARKS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


type KnownHeadings = Mapping[str, Collection[str]]
"""The accepted headings of each field, reduced to lower-case letters and digits. The first field is required."""


@attrs.frozen
class TableRow:
    """The cells of a row, and the line in which it begins."""

    line: int
    cells: Sequence[str]

    def select_cells(self, columns: Mapping[str, int]) -> dict[str, str]:
        """Return the cells at some positions by the names of these."""
        return {field: self.cells[at] if at < len(self.cells) else "" for field, at in columns.items()}

    def check_width(self, head: TableRow) -> None:
        """Raise `ValueError` if a cell has no heading."""
        if any(cell.strip(BLANKS) for cell in self.cells[len(head.cells) :]):
            raise ValueError("it has more cells than there are headings; put quotes around a cell with a separator")


def decode_table(content: bytes, encoding: str | None) -> str:
    """Return the text of a file. Raises `ValueError`, whose text continues the file's name."""
    if encoding is None and not content.startswith(_UTF16_MARKS):
        try:
            return decode_file_text(content)
        except ValueError as error:
            raise ValueError(f"{error}, or name what it is: --encoding cp1252") from None
    try:
        text = content.decode(encoding or "utf-16")
    except (LookupError, UnicodeError) as error:
        raise ValueError(f"cannot be read as {encoding or 'UTF-16'}: {error}") from None
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def _read_rows(text: str, separator: str, *, tight: bool) -> Iterator[TableRow]:
    reader = csv.reader(StringIO(text, newline=""), delimiter=separator, skipinitialspace=not tight, strict=True)
    while True:
        line = reader.line_num + 1
        try:
            yield TableRow(line, next(reader))
        except StopIteration:
            return
        except csv.Error as error:
            raise ValueError(f"line {line}: {error}: look at the quotes") from None


def find_headings(text: str, known: KnownHeadings) -> tuple[TableRow, str] | None:
    """Return the row with the most known headings, since a title may be one too, and the separator of the cells."""

    def rate_headings(row: TableRow) -> tuple[int, int]:
        written = set(reduce_headings(row.cells))
        return sum(not written.isdisjoint(names) for names in known.values()), len(row.cells)

    best: tuple[TableRow, str] | None = None
    declared = re.match(r"sep=(.)\n", text)
    for separator in (declared[1],) if declared is not None else SEPARATORS:
        reader = _read_rows(text, separator, tight=False)
        try:
            for row, _ in zip(reader, range(ROWS_ABOVE_MAX), strict=False):
                if not _may_be_headings(row, next(iter(known.values()))):
                    continue
                if best is None or rate_headings(row) > rate_headings(best[0]):
                    best = _read_exact_row(text, separator, row.line), separator
                if rate_headings(row)[0] > 1:
                    break
        except ValueError:
            # The quotes may be valid with another separator.
            continue
    return best


def read_table_rows(text: str, head: TableRow, separator: str) -> list[TableRow]:
    """Return the rows below the headings that are not empty. Raises `ValueError` for wrong quotes."""
    tight = not any(cell.startswith(" ") for cell in head.cells[1:])
    return [
        row
        for row in _read_rows(text, separator, tight=tight)
        if row.line > head.line and row.cells != head.cells and any(cell.strip(BLANKS) for cell in row.cells)
    ]


def _read_exact_row(text: str, separator: str, line: int) -> TableRow:
    return next(row for row in _read_rows(text, separator, tight=True) if row.line == line)


def reduce_headings(cells: Sequence[str]) -> list[str]:
    """Return headings with only their letters, in lower case, and digits."""
    return [_HEADING_NOISE.sub("", cell.lower()) for cell in cells]


def _may_be_headings(row: TableRow, required: Collection[str]) -> bool:
    has_address = any(re.search(r"\w@\w", cell) for cell in row.cells)
    return not has_address and not set(required).isdisjoint(reduce_headings(row.cells))


def find_columns(head: TableRow, known: KnownHeadings) -> dict[str, int]:
    """Return the position of each field that a table has; a field's first heading counts. Raises `ValueError`."""
    written, columns = reduce_headings(head.cells), {}
    for field, names in known.items():
        if (name := next((one for one in names if one in written), None)) is not None:
            if written.count(name) > 1:
                raise ValueError(f"has two columns called {name}")
            columns[field] = written.index(name)
    return columns
