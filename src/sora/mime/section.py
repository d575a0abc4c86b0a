"""Locates the sections of a message that FETCH names (RFC 3501 6.4.5)."""

from enum import Enum

import attrs

from sora.core.errors import SoraError
from sora.mime import decode, headers, structure
from sora.mime.parse import MimePart, ParsedMessage


class UnknownEncoding(SoraError):
    """The transfer encoding of a part is not supported (RFC 3516 4.3, UNKNOWN-CTE)."""


class SectionKind(Enum):
    """Which data of a part the section contains."""

    ALL = "all"
    HEADER = "header"
    HEADER_FIELDS = "header fields"
    HEADER_FIELDS_NOT = "header fields not"
    MIME = "mime"
    TEXT = "text"


@attrs.frozen
class BodySectionSpec:
    """A section; `part` is empty for the message itself, `names` are header field names."""

    part: tuple[int, ...] = ()
    kind: SectionKind = SectionKind.ALL
    names: tuple[bytes, ...] = ()


WHOLE_MESSAGE = BodySectionSpec()
"""The section that contains the whole message."""
_CHOSEN = (SectionKind.HEADER_FIELDS, SectionKind.HEADER_FIELDS_NOT)


def is_rewritten(parsed: ParsedMessage, section: BodySectionSpec) -> bool:
    """Tell whether an existing section differs from the octets that contain it: chosen fields, or a part with NULs."""
    if section.part and section.kind in (SectionKind.ALL, SectionKind.MIME):
        return parsed.parts[parsed.numbers[section.part]].has_nul
    return section.kind in _CHOSEN


def rewrite_section(block: bytes, section: BodySectionSpec) -> bytes:
    """Return a section for which `is_rewritten` holds, from the octets that contain it."""
    if section.kind in _CHOSEN:
        return select_header_fields(block, section)
    return (
        structure.encode_part_body(block) if section.kind is SectionKind.ALL else structure.rewrite_part_header(block)
    )


def find_section_span(parsed: ParsedMessage, section: BodySectionSpec) -> tuple[int, int] | None:
    """Return the start and the end of the octets that contain a section; None if the message has no such part."""
    kind = section.kind
    index = parsed.numbers.get(section.part) if section.part else 0
    if index is None:
        return None
    part = parsed.parts[index]
    if section.part:
        if kind is SectionKind.ALL:
            return part.body_start, part.end
        if kind is not SectionKind.MIME:
            if not part.is_message:
                return None
            part = parsed.parts[index + 1]
    elif kind is SectionKind.ALL:
        return part.header_start, part.end
    return (part.body_start, part.end) if kind is SectionKind.TEXT else (part.header_start, part.body_start)


def select_header_fields(block: bytes, section: BodySectionSpec) -> bytes:
    """Return the fields of a header block that HEADER, HEADER.FIELDS or HEADER.FIELDS.NOT select.

    The result ends with an empty line, unless the message has none and therefore no body (RFC 9051 6.4.5.1).
    """
    if section.kind is SectionKind.HEADER:
        return block
    if section.kind is SectionKind.HEADER_FIELDS:
        fields = headers.find_raw_fields(block, section.names)
    else:
        names = {name.lower() for name in section.names}
        fields = [octets for name, octets in headers.split_raw_fields(block) if name not in names]
    if block in (b"\r\n", b"\n") or block.endswith((b"\n\r\n", b"\n\n")):
        fields.append(b"\r\n")
    return b"".join(fields)


def decode_part(raw: bytes, parsed: ParsedMessage, part: tuple[int, ...]) -> bytes | None:
    """Return a part without its transfer encoding (RFC 3516 4.2); None if there is no such part.

    Raises `UnknownEncoding`.
    """
    if not part:
        return raw
    index = parsed.numbers.get(part)
    if index is None:
        return None
    mime_part = parsed.parts[index]
    body = raw[mime_part.body_start : mime_part.end]
    if mime_part.is_multipart or mime_part.is_message:
        return body
    return decode.decode_transfer_encoding(body, find_known_encoding(mime_part))


def find_known_encoding(part: MimePart) -> bytes:
    """Return a part's transfer encoding in lower case. Raises `UnknownEncoding`."""
    encoding = part.encoding.lower()
    if encoding not in decode.KNOWN_ENCODINGS:
        raise UnknownEncoding("the part's transfer encoding is unknown")
    return encoding
