"""Writes the output of all commands: text without control characters, tables, JSON and progress.

Only a terminal gets colours, shortened columns and progress.
"""

import json
import os
import re
import shutil
import sys
import time
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

import attrs
import click

from sora.admin.audit_rules import UnrecordedOption
from sora.core.formats.control_characters import make_plain_line

if TYPE_CHECKING:
    from sora.storage.interfaces.authors import CredentialAuthor

_CONTROLS: Final = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2028\u2029\u2066-\u2069\ud800-\udfff]"
)
"""Control characters (C0, C1) except tabs and line feeds, characters that change the direction of text,
line and paragraph separators, and surrogates."""
COLUMN_GAP: Final = 2
COLUMN_WIDTH_MIN: Final = 8
"""The smallest width, in characters, to which a column is shortened on a narrow terminal."""
PROGRESS_INTERVAL: Final = 0.2
"""Seconds between two updates of the progress."""
PREFIX: Final = "sora-admin: "
_JSON_KEY: Final = "sora.admin.json"
"""The key in the context's `meta` for whether texts are printed as JSON."""


def make_visible(text: str) -> str:
    """Return text from other parties as one printable line, so that it cannot control the terminal."""
    return make_plain_line(text)


def _is_json_wanted() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and bool(context.meta.get(_JSON_KEY))


def _has_colours(*, err: bool) -> bool:
    """Tell whether an output is a terminal and the user has not disabled colours (https://no-color.org)."""
    stream = sys.stderr if err else sys.stdout
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def print_text(text: str = "", *, err: bool = False, colour: str | None = None, bold: bool = False) -> None:
    """Print text without control characters. `colour` and `bold` have an effect only on a terminal.

    With the option of `make_message_option`, the text is printed as a JSON object.
    """
    if not err and _is_json_wanted():
        print_json({"message": text})
    else:
        text = _CONTROLS.sub(" ", text)
        if (colour is not None or bold) and _has_colours(err=err):
            text = click.style(text, fg=colour, bold=bold or None)
        click.echo(text, err=err)


def print_note(text: str) -> None:
    """Print a remark to standard error, with the program's name in front."""
    print_text(PREFIX + text, err=True, colour="yellow" if text.startswith("warning: ") else None)


def print_content(content: bytes) -> None:
    """Print bytes unchanged, but to a terminal without control characters."""
    if sys.stdout.isatty() or _is_json_wanted():
        print_text(content.decode("utf-8", "replace").replace("\r\n", "\n").removesuffix("\n"))
    else:
        click.echo(content, nl=False)


def _to_json_value(value: Any) -> Any:
    if attrs.has(type(value)):
        return attrs.asdict(value, recurse=False)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, datetime):
        return value.isoformat()
    raise TypeError(type(value).__name__)


def print_json(value: Any) -> None:
    """Print a value as JSON: attrs instances as objects, times in ISO 8601, enums by their values."""
    text = json.dumps(value, default=_to_json_value, ensure_ascii=False)
    click.echo(_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text))


def measure_width(text: str) -> int:
    """Return the width of a text in terminal cells."""
    if text.isascii():
        return len(text)
    return sum(
        2 if unicodedata.east_asian_width(character) in "WF" else 1
        for character in text
        if not unicodedata.combining(character) and unicodedata.category(character) != "Cf"
    )


def _cut_text(text: str, most: int) -> str:
    if measure_width(text) <= most:
        return text
    prefix = ""
    for character in text:
        if measure_width(prefix + character) >= most:
            break
        prefix += character
    return prefix + "…"


def format_count(number: int, noun: str) -> str:
    """Return a number with a noun whose plural ends in s."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def format_time(moment: datetime | None, none: str) -> str:
    """Return a time in UTC as text for lists, or `none` if there is no time."""
    return none if moment is None else f"{moment.astimezone(UTC):%Y-%m-%d %H:%M}"


def format_octets(number: int) -> str:
    """Return a number of bytes as text with a binary unit, rounded down."""
    for unit in ("bytes", "KiB", "MiB"):
        if number < 10_240:
            return f"{number:,} {unit}"
        number //= 1024
    return f"{number:,} GiB"


class TerminalTable:
    """A table with aligned columns. If a terminal is too narrow, the widest columns are shortened."""

    def __init__(self, *heads: str, right: Iterable[int] = (), wraps: bool = False) -> None:
        """`heads` are printed above the first row, unless all are empty.

        The columns in `right` are aligned to the right. With `wraps`, nothing is shortened.
        """
        self._heads: tuple[str, ...] | None = heads if any(heads) else None
        self._right, self._wraps = frozenset(right), wraps
        self._widths = [0] * len(heads)

    def add_rows(self, rows: Iterable[Sequence[object]]) -> None:
        """Print more rows. Columns may become wider than in earlier rows."""
        texts = [[make_visible("" if cell is None else str(cell)) for cell in row] for row in rows]
        headed = self._heads is not None and bool(texts)
        if self._heads is not None and texts:
            texts.insert(0, list(self._heads))
            self._heads = None
        for row in texts:
            self._widths = [max(width, measure_width(cell)) for width, cell in zip(self._widths, row, strict=True)]
        widths = self._fit_widths() if sys.stdout.isatty() and not self._wraps else self._widths
        for number, row in enumerate(texts):
            cells = [self._format_cell(at, cell, widths[at]) for at, cell in enumerate(row)]
            print_text((" " * COLUMN_GAP).join(cells).rstrip(), bold=headed and number == 0)

    def _format_cell(self, at: int, text: str, width: int) -> str:
        text = _cut_text(text, width)
        blank = " " * (width - measure_width(text))
        return blank + text if at in self._right else text + blank

    def _fit_widths(self) -> list[int]:
        widths = list(self._widths)
        over = sum(widths) + COLUMN_GAP * (len(widths) - 1) - shutil.get_terminal_size().columns
        while over > 0 and (widest := max(widths)) > COLUMN_WIDTH_MIN:
            at = widths.index(widest)
            below = max((width for width in widths if width < widest), default=COLUMN_WIDTH_MIN)
            reduction = min(over, widest - max(below, COLUMN_WIDTH_MIN)) or 1
            widths[at] -= reduction
            over -= reduction
        return widths


def print_rows[T](
    rows: Iterable[T],
    heads: Sequence[str],
    format_row: Callable[[T], Sequence[object]],
    *,
    as_json: bool,
    right: Iterable[int] = (),
) -> None:
    """Print rows as JSON, one object a line, or as a `TerminalTable` with the cells that `format_row` returns."""
    if as_json:
        print_lines(rows, str, as_json=True)
    else:
        TerminalTable(*heads, right=right).add_rows(map(format_row, rows))


def print_lines[T](rows: Iterable[T], format_line: Callable[[T], str], *, as_json: bool) -> None:
    """Print rows as JSON, one object a line, or as the text that `format_line` returns."""
    for row in rows:
        if as_json:
            print_json(row)
        else:
            print_text(format_line(row))


class StatusLine:
    """The last line of the terminal, which each text replaces."""

    _has_text = False

    def write_line(self, text: str) -> None:
        """Show a text in place of the former one."""
        self._has_text = True
        click.echo(f"\r{text}\x1b[K", err=True, nl=False)

    def clear_line(self) -> None:
        """Remove the text, so that other output can follow."""
        if self._has_text:
            self.write_line("")
            self._has_text = False


class TerminalProgress(StatusLine):
    """Shows the progress of an operation in the last line of a terminal. Other outputs get nothing."""

    def __init__(self, what: str, total: int | None = None) -> None:
        self._what = what
        self._total = total
        self._shown = sys.stderr.isatty()
        self._next = 0.0

    def __enter__(self) -> TerminalProgress:
        return self

    def __exit__(self, *_: object) -> None:
        self.clear_line()

    def show(self, done: int, total: int | None = None) -> None:
        """Show how much is done, if the last update was long enough ago."""
        self._total = total if total is not None else self._total
        if not self._shown or time.monotonic() < self._next:
            return
        self._next = time.monotonic() + PROGRESS_INTERVAL
        self.write_line(self._format_line(done))

    def show_step(self, what: str, done: int) -> None:
        """Show how much is done of one of several steps."""
        self._what = what
        self.show(done)

    def _format_line(self, done: int) -> str:
        if not self._total:
            return f"{self._what}: {done}"
        part = min(done / self._total, 1.0)
        bar = ("#" * round(part * 30)).ljust(30, "-")
        return f"{self._what}: [{bar}] {done} of {self._total}"


def make_message_option() -> click.Option:
    """Return the option `--json` for a command that prints only messages."""

    def remember(context: click.Context, _: click.Parameter, value: bool) -> None:
        context.meta[_JSON_KEY] = value

    return click.Option(
        ["--json"], is_flag=True, expose_value=False, callback=remember, help="Print JSON: objects with a `message`."
    )


def confirm(question: str, *, yes: bool) -> None:
    """Ask for confirmation, unless `yes` is set. The command ends if the user declines or cannot be asked."""
    if not yes:
        click.confirm(_CONTROLS.sub(" ", question), abort=True, err=True)


def append_authors(text: str, made_by: CredentialAuthor | None, changed_by: CredentialAuthor | None = None) -> str:
    """Return the description of a credential with who made it and who last changed it, as far as that is known."""
    authors = {"made": made_by, "changed": changed_by}
    known = [f"{word} {format_time(one.at, '')} by {one.describe()}" for word, one in authors.items() if one]
    return "; ".join(filter(None, (text, *known)))


def confirm_at_terminal(question: str, *, yes: bool) -> None:
    """Ask for confirmation only at a terminal, so that scripts are never stopped by a question."""
    confirm(question, yes=yes or not sys.stdin.isatty())


yes_option = click.option("--yes", "--confirm", "-y", "yes", is_flag=True, help="Do not ask.", cls=UnrecordedOption)
dry_run_option = click.option("--dry-run", is_flag=True, help="Show what would be done, and change nothing.")
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.", cls=UnrecordedOption)
