"""The preview of a message that a search has found by the text of its attachments."""

from collections.abc import Mapping
from typing import Final

from sora.core.language.word_patterns import SearchTerm
from sora.mime.parse import parse_message
from sora.mime.shown_message import find_file_name, get_media_type
from sora.protocols.jmap.snippets import PREVIEW_SIZE_MAX, mark_preview, shorten_text

_FILES_MAX: Final = 2
"""Files that share a preview."""
_SEPARATOR: Final = " · "


def show_file_matches(raw: bytes, texts: Mapping[int, str], terms: frozenset[SearchTerm]) -> str | None:
    """Return as HTML the names of the first files, each with the words around its match. `texts`: by part index."""
    parsed = parse_message(raw)
    parts, previews = parsed.parts, []
    shown = [index for index in texts if index < len(parts)][:_FILES_MAX]
    for index in shown:
        share = PREVIEW_SIZE_MAX // len(shown) - len(_SEPARATOR.encode())
        name = find_file_name(parsed, parts[index]) or get_media_type(parts[index])
        label = shorten_text(name, share // 3) + ": "
        if preview := mark_preview(texts[index], terms, share - len(label.encode("utf-8", "replace"))):
            previews.append(label + preview)
    return _SEPARATOR.join(previews) or None
