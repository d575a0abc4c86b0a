"""Writes rows as CSV, so that spreadsheets take users' text as text, at whichever separator they split the lines."""

import csv
import io
import re
from collections.abc import Iterable
from datetime import datetime
from typing import Final

from sora.core.formats.control_characters import make_plain_line

BYTE_ORDER_MARK: Final = "\ufeff"
"""It tells Excel that a file is UTF-8."""
_FORMULA_START: Final = re.compile(r'\A(?=\s*[-=+@])|[,;][\s"]*+(?=[-=+@])')


def format_csv_rows(rows: Iterable[Iterable[object]]) -> str:
    """Return the lines for some rows."""
    lines = io.StringIO()
    csv.writer(lines).writerows(map(_format_cell, row) for row in rows)
    return lines.getvalue()


def _format_cell(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, datetime):
        return value.isoformat()
    return _FORMULA_START.sub(r"\g<0>'", make_plain_line(str(value)))
