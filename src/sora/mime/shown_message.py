"""Presents a message for people: its header, its text, and a list of its parts."""

from typing import Final

import attrs

from sora.core.limits import TEXT_MAX
from sora.mime import decode, headers, parameters, text
from sora.mime.excerpt import BodySpan, ExcerptLayout, MessageContent
from sora.mime.outline import BodyOutline
from sora.mime.parse import MessageOctets, MimePart, ParsedMessage

HEADER_MAX: Final = 262_144
"""Maximum octets of the header that are shown as fields."""
_NAME_MAX: Final = 255
"""Maximum characters of a file name."""


@attrs.frozen
class ShownPart:
    """A part that contains no other parts."""

    number: str
    """The part number of RFC 3501 6.4.5, such as `1.2`."""
    type: str
    """The media type that the sender declares, lower-cased."""
    name: str
    """The file name; empty if the part has none."""
    size: int
    """Octets of the part in its transfer encoding."""
    attachment: bool
    content_id: str | None


@attrs.frozen
class ShownField:
    """A header field, decoded."""

    name: str
    value: str


@attrs.frozen
class ShownMessage:
    """The header fields, the text and the parts of a message."""

    headers: tuple[ShownField, ...]
    text: str
    """The plain text, or the text of the HTML if there is no plain text."""
    is_cut: bool
    """Whether `text` is incomplete."""
    parts: tuple[ShownPart, ...]


def show_message(raw: bytes, layout: ExcerptLayout | None = None) -> ShownMessage:
    """Return the presentation of a message, which may be any octets, or of its `list_shown_spans`; never raises."""
    content = MessageContent(raw, layout)
    written, cut = extract_body_text(content, content.parsed)
    parts = tuple(_show_part(content.parsed, part) for part in list_leaf_parts(content.parsed))
    return ShownMessage(_show_fields(content), written, cut, parts)


def list_shown_spans(outline: BodyOutline) -> list[BodySpan]:
    """Return the spans that `show_message` needs of a body: its header and its texts."""
    texts = [part for part in list_leaf_parts(outline.parsed) if not is_attachment(part)]
    return [BodySpan(0, outline.parsed.parts[0].body_start), *(BodySpan(part.body_start, part.end) for part in texts)]


def list_leaf_parts(parsed: ParsedMessage) -> list[MimePart]:
    """Return all parts that are not multiparts, without the parts of contained messages."""
    inside: set[int] = set()
    leaves = []
    for index, part in enumerate(parsed.parts):
        if part.parent in inside or (part.parent >= 0 and parsed.parts[part.parent].is_message):
            inside.add(index)
        elif not part.is_multipart:
            leaves.append(part)
    return leaves


def find_file_name(parsed: ParsedMessage, part: MimePart) -> str:
    """Return a part's file name, without a path and unprintable characters; empty if the part has none."""
    type_params = part.params if part.declared is None else part.declared[2]
    for params, key in ((part.disposition_params, b"filename"), (type_params, b"name")):
        if not params:
            continue
        name = text.decode_file_name(parsed, part, params, key).replace("\\", "/").rpartition("/")[2]
        # Persian words and many emoji need the joiners.
        name = "".join(filter(lambda character: character.isprintable() or character in "\u200c\u200d", name)).strip(
            " ."
        )
        if name:
            return name[:_NAME_MAX]
    return ""


def get_media_type(part: MimePart) -> str:
    """Return the media type that the sender declares, lower-cased."""
    type, subtype, _ = part.declared or (part.type, part.subtype, ())
    return f"{type.decode('latin-1')}/{subtype.decode('latin-1')}".lower()


def is_attachment(part: MimePart) -> bool:
    """Tell whether a part is an attachment: declared as one, or not a text."""
    if part.disposition is not None and part.disposition.lower() == b"attachment":
        return True
    return part.type.lower() != b"text"


def extract_body_text(raw: MessageOctets, parsed: ParsedMessage) -> tuple[str, bool]:
    """Return the text of a message, and whether it is incomplete.

    Of alternatives, plain text is used (RFC 2046 5.1.4) unless it is empty.
    """
    among: dict[int, list[MimePart]] = {}
    for part in list_leaf_parts(parsed):
        if not is_attachment(part):
            among.setdefault(_find_alternative(parsed, part), []).append(part)
    pieces, characters_left = [], TEXT_MAX
    for index, parts in among.items():
        plain = [part for part in parts if part.subtype.lower() != b"html"]
        groups = [parts] if index < 0 else [plain, [part for part in parts if part not in plain]]
        for group in groups:
            group_text = "\n".join(text.read_part_text(raw, part) for part in group)
            if group_text.strip():
                pieces.append(group_text[:characters_left])
                characters_left -= len(group_text)
                break
    cut = characters_left < 0 or sum(part.octets for parts in among.values() for part in parts) > 4 * TEXT_MAX
    return "\n".join(pieces).replace("\r\n", "\n").replace("\0", ""), cut


def _find_alternative(parsed: ParsedMessage, part: MimePart) -> int:
    """Return the index of the nearest multipart/alternative around a part; -1 if there is none."""
    index = part.parent
    while index >= 0 and parsed.parts[index].subtype.lower() != b"alternative":
        index = parsed.parts[index].parent
    return index


def _show_fields(content: MessageContent) -> tuple[ShownField, ...]:
    parsed = content.parsed
    block = content.read_header(parsed.parts[0])[:HEADER_MAX]
    otherwise = None if block.isascii() else text.find_charset(parsed, 0)
    header_fields = []
    for _, octets in headers.split_raw_fields(block):
        name, _, value = octets.replace(b"\r\n", b"\n").partition(b":")
        header_fields.append(
            ShownField(name.decode("latin-1").strip(), decode.decode_words(value.strip(), otherwise=otherwise))
        )
    return tuple(header_fields)


def _show_part(parsed: ParsedMessage, part: MimePart) -> ShownPart:
    return ShownPart(
        ".".join(map(str, part.number)),
        get_media_type(part),
        find_file_name(parsed, part),
        part.octets,
        is_attachment(part),
        None if part.id is None else parameters.parse_content_id(part.id),
    )
