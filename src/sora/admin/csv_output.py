"""Prints tables as CSV."""

import io
import sys
from collections.abc import Iterable

from sora.core.formats.csv_rows import BYTE_ORDER_MARK, format_csv_rows


class CsvTable:
    """A table on standard output, in UTF-8."""

    def __init__(self, headings: Iterable[str]) -> None:
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8", errors="replace")
        sys.stdout.write(BYTE_ORDER_MARK)
        self.add_row(headings)

    def add_row(self, values: Iterable[object]) -> None:
        """Print a row."""
        sys.stdout.write(format_csv_rows([values]))
