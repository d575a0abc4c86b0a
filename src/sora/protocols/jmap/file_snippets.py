"""The preview of a message that a search has found by the text of its attachments."""

from collections.abc import Mapping, Sequence

from sora.mime.parse import parse_message
from sora.mime.shown_message import find_file_name, get_media_type
from sora.protocols.jmap.snippets import FILE_NAME_MAX, PREVIEW_SIZE_MAX, shorten_text


def show_file_matches(raw: bytes, matches: Mapping[int, Sequence[str]]) -> str | None:
    """Return as HTML the names of files, each with the terms that it contains, as far as they fit."""
    parts, preview = parse_message(raw).parts, ""
    for index, terms in sorted(matches.items(), key=lambda pair: -len(pair[1])):
        if index >= len(parts):
            continue
        name = shorten_text(find_file_name(parts[index]) or get_media_type(parts[index]), FILE_NAME_MAX)
        before = f"{' · ' if preview else ''}{name}:"
        for term in terms:
            longer = f"{preview}{before} <mark>{shorten_text(term, FILE_NAME_MAX // 2)}</mark>"
            if len(longer.encode("utf-8", "replace")) <= PREVIEW_SIZE_MAX:
                preview, before = longer, ""
    return preview or None
