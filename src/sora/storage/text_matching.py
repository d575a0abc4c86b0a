"""Decides whether the texts of a message match a criterion. Packs, the database and bodies supply the texts.

Two other places compare exact texts, because they are much faster there (docs/design/search.md): the cached columns of
header fields, and SQL for texts that the database stores.
"""

from collections.abc import Callable, Sequence
from typing import Final

from sora.core.language.card_text import has_cards
from sora.core.language.text import fold_for_reader, list_unchanged_pieces, remove_unread, simplify_letters
from sora.core.language.text_languages import ALL_LANGUAGES, LanguageSet, detect_languages
from sora.core.search import criteria as keys
from sora.storage.text_packs import TextSection, TextTable, encode_text

TextStep = keys.TextCriterion | keys.HeaderCriterion

_PIECES_MAX: Final = 4
"""The pieces of a sought text by which most texts are excluded before they are folded."""


def find_field_name(step: TextStep) -> str | None:
    """Return the header field that a criterion searches; None for BODY and TEXT."""
    return step.name if isinstance(step, keys.HeaderCriterion) else step.field.header


def list_searched_columns(step: TextStep) -> tuple[str, ...]:
    """Return the texts that BODY or TEXT searches, by their names in packs and in the database."""
    is_text = isinstance(step, keys.TextCriterion) and step.field is keys.SearchField.TEXT
    return ("body_text", "header_text") if is_text else ("body_text",)


def read_shown_text(table: TextTable, row: int, field: keys.SearchField) -> str:
    """Return the stored text of a field without what no reader sees; it is not yet folded for a reader."""
    if field.header is None:
        return remove_unread(table.get_value(row, "body_text").decode("utf-8", "replace"))
    return (table.find_field(row, field.header.encode()) or b"").decode("utf-8", "replace")


def detect_row_languages(table: TextTable, row: int) -> LanguageSet:
    """Return the languages of a message. The table must have both sections."""
    return detect_languages(table.find_field(row, b"subject") or b"", table.get_value(row, "body_text"))


def _make_reader_test(
    step: keys.TextCriterion, known_languages: LanguageSet | None
) -> Callable[[TextTable, int], bool]:
    """Return a function that tells whether a reader sees the text of a criterion in a row."""
    fields = step.shown_fields
    pieces = list_unchanged_pieces(" ".join(step.list_required_texts()))[:_PIECES_MAX]

    def may_match(stored: bytes) -> bool:
        simple = simplify_letters(stored)
        return all(simple.find(piece) >= 0 for piece in pieces) or has_cards(stored)

    def test(table: TextTable, row: int) -> bool:
        for group, column in ((header_fields, "fields"), (body_fields, "body_text")):
            if group and may_match(table.get_value(row, column)):
                languages = known_languages
                if languages is None:
                    languages = detect_row_languages(table, row) if step.depends_on_language else ALL_LANGUAGES
                for field in group:
                    if step.occurs_in(fold_for_reader(read_shown_text(table, row, field)), languages):
                        return True
        return False

    header_fields = [field for field in fields if field.header]
    body_fields = [field for field in fields if not field.header]
    return test


def list_sections(steps: Sequence[TextStep]) -> list[TextSection]:
    """Return the sections of packs that criteria search."""
    if any(isinstance(step, keys.TextCriterion) and step.depends_on_language for step in steps):
        return list(TextSection)
    columns = {
        column
        for step in steps
        for column in (("fields",) if find_field_name(step) is not None else list_searched_columns(step))
    }
    return [section for section in TextSection if columns & set(section.value)] or [TextSection.HEADERS]


def make_text_test(step: TextStep, languages: LanguageSet | None = None) -> Callable[[TextTable, int], bool]:
    """Return a function that tells whether the texts in a row match. The table must have the `list_sections`.

    `languages` are those of the message, for a row that has only a piece of it.
    """
    if keys.is_reader_step(step):
        return _make_reader_test(step, languages if step.depends_on_language else None)
    needle, name = encode_text(step.needle), find_field_name(step)
    if name is not None:
        field = encode_text(name)
        return lambda table, row: (text := table.find_field(row, field)) is not None and needle in text
    if len(list_searched_columns(step)) == 1:
        return lambda table, row: table.contains(row, "body_text", needle)
    return lambda table, row: table.contains(row, "header_text", needle) or table.contains(row, "body_text", needle)
