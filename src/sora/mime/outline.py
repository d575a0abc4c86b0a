"""The outline of a large body: the data by which its parts are found, verified and decoded without the whole body.

An outline is derived from the verified body. Its checksum is keyed with the body's hash and covers `OUTLINE_VERSION`,
so it is valid for no other body and no other parser.

    checksum (32) | length of the JSON (4) | JSON: the parts, and the segments of each leaf | hash of each block (32)
"""

import json
from bisect import bisect_left, bisect_right
from itertools import accumulate, pairwise
from typing import Any, Final

import attrs
from blake3 import blake3

from sora.core.limits import HEADER_STORED_MAX, OUTLINE_PARTS_SIZE_MAX
from sora.mime import description, headers
from sora.mime.decode import decode_transfer_encoding, measure_base64_pieces
from sora.mime.parse import MimePart, ParsedMessage, number_parts, parse_message
from sora.mime.wrapped import is_wrapped_message

BLOCK_SIZE: Final = 65_536
"""Octets of a block, as many as in a chunk of a sealed object."""
OUTLINE_VERSION: Final = 100 * description.VERSION + 1
"""Its last digits are increased with each change of the format or of `MimePart`."""
_HASH_SIZE: Final = 32
_LENGTH_SIZE: Final = 4


@attrs.frozen
class EncodedRange:
    """Whole segments of a part, which contain a range of its decoded octets."""

    start: int
    """The offset in the body."""
    cuts: tuple[int, ...]
    """The bounds of the segments, from `start`."""
    skipped: int
    """Decoded octets before the range."""


@attrs.frozen
class PartSegments:
    """A leaf part, cut into segments that can be decoded separately. Both tuples have the bounds of all segments."""

    encoded: tuple[int, ...]
    """Offsets in the body."""
    decoded: tuple[int, ...]
    """Offsets in the decoded part."""

    @property
    def decoded_size(self) -> int:
        """Octets of the part without its transfer encoding."""
        return self.decoded[-1]

    def find_range(self, start: int, end: int) -> EncodedRange:
        """Return the segments that contain the decoded octets from `start` to `end`."""
        first = bisect_right(self.decoded, start) - 1
        bounds = self.encoded[first : max(first, bisect_left(self.decoded, end)) + 1]
        return EncodedRange(bounds[0], tuple(bound - bounds[0] for bound in bounds), start - self.decoded[first])


@attrs.frozen
class BodyOutline:
    """The parts of a body and the hashes of its blocks. A blank outline has neither: its body is always read whole."""

    parsed: ParsedMessage
    """As `parse_message` returns it, but without header fields."""
    segments: dict[tuple[int, ...], PartSegments]
    """By the number of each part that is neither a multipart nor a message."""
    block_hashes: bytes

    @property
    def is_blank(self) -> bool:
        """Whether the body cannot be read in parts."""
        return not self.parsed.parts

    @property
    def size(self) -> int:
        """Octets of the body."""
        return self.parsed.parts[0].end

    def matches_block(self, number: int, block: bytes) -> bool:
        """Tell whether octets are the block with this number."""
        return blake3(block).digest() == self.block_hashes[number * _HASH_SIZE : (number + 1) * _HASH_SIZE]


def make_outline(raw: bytes, hash: bytes) -> bytes:
    """Return the encoded outline of a body with this hash, which may be any octets; never raises."""
    parts = parse_message(raw).parts
    rows = [attrs.astuple(part, recurse=False) for part in parts]
    if not _has_ordinary_header(raw, parts[0]) or len(_write_json(rows)) > OUTLINE_PARTS_SIZE_MAX:
        return make_blank_outline(hash)
    leaves = [part for part in parts if not part.is_multipart and not part.is_message]
    segments = [(part.number, *attrs.astuple(_cut_segments(raw, part), recurse=False)) for part in leaves]
    view = memoryview(raw)
    block_hashes = [blake3(view[at : at + BLOCK_SIZE]).digest() for at in range(0, len(raw), BLOCK_SIZE)]
    return _encode_outline(hash, _write_json([rows, segments]), b"".join(block_hashes))


def make_blank_outline(hash: bytes) -> bytes:
    """Return the encoded outline that says that the body with this hash is always read whole."""
    return _encode_outline(hash, _write_json([[], []]), b"")


def decode_outline(encoded: bytes, hash: bytes) -> BodyOutline | None:
    """Return an outline; None if it is damaged, of another version, or not that of the body with this hash."""
    checksum, content = encoded[:_HASH_SIZE], encoded[_HASH_SIZE:]
    if checksum != _compute_checksum(hash, content):
        return None
    end = _LENGTH_SIZE + int.from_bytes(content[:_LENGTH_SIZE], "big")
    rows, segments = json.loads(content[_LENGTH_SIZE:end])
    parts = [MimePart(*_restore_value(row)) for row in rows]
    return BodyOutline(
        ParsedMessage(parts, number_parts(parts), {}),
        {tuple(number): PartSegments(tuple(starts), tuple(sizes)) for number, starts, sizes in segments},
        content[end:],
    )


def decode_segments(data: bytes, encoding: bytes, cuts: tuple[int, ...]) -> bytes:
    """Return the octets of an `EncodedRange` without their transfer encoding."""
    return b"".join([decode_transfer_encoding(data[start:end], encoding) for start, end in pairwise(cuts)])


def _has_ordinary_header(raw: bytes, root: MimePart) -> bool:
    """Tell whether a body has the same parts with a trace header in front of it, as the HTTP APIs parse it."""
    return (
        not raw.startswith((b" ", b"\t", b"\n"))
        and root.body_start <= HEADER_STORED_MAX
        and raw.count(b"\n", 0, root.body_start) < headers.FIELDS_MAX // 2
        and not is_wrapped_message(raw)
    )


def _cut_segments(raw: bytes, part: MimePart) -> PartSegments:
    """Cut a part at line ends, about once in each block. It stays one segment if the pieces decode differently."""
    bounds = [part.body_start]
    while 0 < (bound := raw.find(b"\n", bounds[-1] + BLOCK_SIZE, part.end) + 1) < part.end:
        bounds.append(bound)
    bounds.append(part.end)
    # The comparison below needs twice the part's size in memory.
    encoded_pieces = (raw[start:end] for start, end in pairwise(bounds))
    if part.encoding.lower() == b"base64" and (sizes := measure_base64_pieces(encoded_pieces)):
        return PartSegments(tuple(bounds), (0, *accumulate(sizes)))
    decoded = decode_transfer_encoding(raw[part.body_start : part.end], part.encoding)
    if len(bounds) > 2:
        pieces = [decode_transfer_encoding(raw[start:end], part.encoding) for start, end in pairwise(bounds)]
        offsets = (0, *accumulate(map(len, pieces)))
        if offsets[-1] == len(decoded) and all(map(decoded.startswith, pieces, offsets)):
            return PartSegments(tuple(bounds), offsets)
    return PartSegments((part.body_start, part.end), (0, len(decoded)))


def _encode_outline(hash: bytes, text: bytes, block_hashes: bytes) -> bytes:
    content = len(text).to_bytes(_LENGTH_SIZE, "big") + text + block_hashes
    return _compute_checksum(hash, content) + content


def _compute_checksum(hash: bytes, content: bytes) -> bytes:
    return blake3(b"%d\n%b" % (OUTLINE_VERSION, content), key=hash).digest()


def _write_json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), default=lambda octets: octets.decode("latin-1")).encode()


def _restore_value(value: Any) -> Any:
    """Return a value of a `MimePart` from its JSON. The depth is that of the class's fields."""
    if isinstance(value, list):
        return tuple(map(_restore_value, value))
    return value.encode("latin-1") if isinstance(value, str) else value
