"""The preview of a message that a search has found by the text of its attachments."""

from collections.abc import Mapping, Sequence
from html import escape
from typing import Final

from sora.mime.parse import parse_message
from sora.mime.shown_message import find_file_name, get_media_type
from sora.protocols.jmap.snippets import PREVIEW_SIZE_MAX

_NAME_MAX: Final = 120
"""Octets of a file's name, with its markup."""


def show_file_matches(raw: bytes, matches: Mapping[int, Sequence[str]]) -> str | None:
    """Return as HTML the names of files, each with the terms that it contains, as far as they fit."""
    parts, preview = parse_message(raw).parts, ""
    for index, terms in sorted(matches.items(), key=lambda pair: -len(pair[1])):
        if index >= len(parts):
            continue
        name = _shorten_text(find_file_name(parts[index]) or get_media_type(parts[index]), _NAME_MAX)
        before = f"{' · ' if preview else ''}{name}:"
        for term in terms:
            longer = f"{preview}{before} <mark>{_shorten_text(term, _NAME_MAX // 2)}</mark>"
            if len(longer.encode("utf-8", "replace")) <= PREVIEW_SIZE_MAX:
                preview, before = longer, ""
    return preview or None


def _shorten_text(text: str, octets: int) -> str:
    """Return the beginning of a text as HTML of at most so many octets."""
    text = text[: octets + 1]
    while len(escape(text, quote=False).encode("utf-8", "replace")) > octets:
        text = text[:-2] + "…"
    return escape(text, quote=False)
