"""Cuts a section from a parsed message by the rules of FETCH."""

from sora.mime.parse import ParsedMessage
from sora.mime.section import BodySectionSpec
from sora.servers.imap.fetch_sources import find_section_source


def extract_section(raw: bytes, parsed: ParsedMessage, section: BodySectionSpec) -> bytes | None:
    """Return a section of a message without a trace header; None if it has no such part."""
    source = find_section_source(section, b"", len(raw), parsed)
    return None if source is None else source.make_value(raw[source.start : source.end])
