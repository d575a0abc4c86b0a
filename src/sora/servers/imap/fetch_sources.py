"""Says from which octets of a body the value of a FETCH item with a section is made.

The same rules serve a body that was read whole, and a large one of which only an excerpt is read.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from sora.core.toolkit.value import value
from sora.mime import section as sections
from sora.mime.excerpt import BodySpan
from sora.mime.outline import BodyOutline
from sora.mime.parse import ParsedMessage
from sora.protocols.imap.fetch_parse import Binary, BinarySize, BodySection, FetchItem, PartialRange

_ALL: Final = sections.SectionKind.ALL
_HEADER: Final = sections.SectionKind.HEADER
_TEXT: Final = sections.SectionKind.TEXT


@value
class ItemSource:
    """A span of a body, and the steps that make the value of an item from its octets."""

    start: int
    end: int
    trace: bytes = b""
    """The octets of the trace header that precede the span."""
    rewritten: sections.BodySectionSpec | None = None
    """The section, if it differs from the octets that contain it."""
    partial: PartialRange | None = None
    """The range that is cut last, if the span cannot be narrowed to it."""
    continues_to: int = 0
    """As in `BodySpan`."""
    encoding: bytes | None = None
    cuts: tuple[int, ...] = ()
    """The bounds of the segments that are decoded."""

    def make_value(self, octets: bytes) -> bytes:
        """Return the value for the octets of the span, which the caller has decoded if there is an `encoding`."""
        octets = self.trace + octets
        if self.rewritten is not None:
            octets = sections.rewrite_section(octets, self.rewritten)
        return octets if self.partial is None else cut_partial(octets, self.partial) or b""


def cut_partial(data: bytes | None, partial: PartialRange | None) -> bytes | None:
    """Return the octets within a partial range; all without one."""
    if data is None or partial is None:
        return data
    return data[partial.first : partial.first + partial.count]


def find_section_source(
    section: sections.BodySectionSpec,
    trace: bytes,
    size: int,
    parsed: ParsedMessage | None,
    wanted: PartialRange | None = None,
) -> ItemSource | None:
    """Return the source of a section of a body with `size` octets; None if the message has no such part.

    `parsed` may be None for the whole message, and for the message's header if the "body" is only that header.
    """
    span = (0, size) if parsed is None else sections.find_section_span(parsed, section)
    if span is None:
        return None
    start, end = span
    if section.part or section.kind is _TEXT:
        if parsed is not None and sections.is_rewritten(parsed, section):
            return ItemSource(start, end, rewritten=section, partial=wanted)
        return ItemSource(start, end) if wanted is None else _narrow_source(start, end, wanted)
    if section.kind is not _ALL:
        return ItemSource(start, end, trace, None if section.kind is _HEADER else section, wanted)
    return ItemSource(0, size, trace) if wanted is None else _narrow_source(0, size, wanted, trace)


def _narrow_source(start: int, end: int, wanted: PartialRange, trace: bytes = b"") -> ItemSource:
    """Return the source of a partial range within a section that consists of a trace header and a span."""
    offsets = (wanted.first, wanted.first + wanted.count)
    first, last = (min(start + max(offset - len(trace), 0), end) for offset in offsets)
    return ItemSource(first, last, trace[offsets[0] : offsets[1]], continues_to=end if wanted.first else 0)


def list_item_spans(items: Iterable[FetchItem], trace: bytes, outline: BodyOutline) -> Iterator[BodySpan]:
    """Yield the spans that items need of a body."""
    for item in items:
        if isinstance(item, BodySection | Binary):
            # The error is reported when the item is written.
            with suppress(sections.UnknownEncoding):
                if (source := find_item_source(item, trace, outline)) is not None:
                    yield BodySpan(source.start, source.end, source.continues_to)


def find_item_source(item: BodySection | Binary, trace: bytes, outline: BodyOutline) -> ItemSource | None:
    """Return the source of an item in a body with an outline; None for a missing part. Raises `UnknownEncoding`."""
    if isinstance(item, Binary) and item.part and item.part in outline.segments:
        return _find_decoded_source(item, outline)
    section = item.section if isinstance(item, BodySection) else sections.BodySectionSpec(item.part)
    return find_section_source(section, trace, outline.size, outline.parsed, item.partial)


def measure_decoded_item(item: BinarySize, trace: bytes, outline: BodyOutline) -> int:
    """Return the value of BINARY.SIZE. Raises `UnknownEncoding`."""
    if not item.part:
        return len(trace) + outline.size
    if (index := outline.parsed.numbers.get(item.part)) is None:
        return 0
    part = outline.parsed.parts[index]
    if item.part not in outline.segments:
        return part.octets
    sections.find_known_encoding(part)
    return outline.segments[item.part].decoded_size


def _find_decoded_source(item: Binary, outline: BodyOutline) -> ItemSource:
    part, segments = outline.parsed.parts[outline.parsed.numbers[item.part]], outline.segments[item.part]
    wanted = item.partial or PartialRange(0, segments.decoded_size)
    found = segments.find_range(wanted.first, wanted.first + wanted.count)
    return ItemSource(
        found.start,
        found.start + found.cuts[-1],
        continues_to=part.end if wanted.first else 0,
        partial=PartialRange(found.skipped, wanted.count),
        encoding=sections.find_known_encoding(part),
        cuts=found.cuts,
    )
