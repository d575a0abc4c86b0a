"""Packs: objects that hold many small bodies, each of which can be read alone.

    bodies, one after the other | index | length of the index (8, big endian) | magic (8)

A body is stored as in a separate object, so it is sealed if objects are. The index is JSON, by which a pack can be read
without the database: `[[name, start, length, label], …]`. Only earlier versions wrote labels that are not empty. The
magic ends with the version of the format.

    pack/hh/NONCE                            the key of a pack, never reused
    pack/hh/NONCE/START+LENGTH+ALL/NAME      the key of a body in the pack: its position, the octets of all bodies in
                                             the pack, and the key that a separate object would have
"""

import json
import re
import secrets
import struct
from collections.abc import Sequence
from typing import Final

import attrs

from sora.core.errors import Corrupt
from sora.core.ids import BodyId

PACK_PREFIX: Final = "pack/"
MAGIC: Final = b"\x89soraP-1"
TRAILER: Final = struct.Struct(">Q8s")
_KEY: Final = re.compile(
    r"(pack/[0-9a-f]{2}/[0-9a-f]{30})(?:/([0-9]{1,12})\+([0-9]{1,12})(?:\+([0-9]{1,12}))?/(.+))?", re.ASCII | re.DOTALL
)


@attrs.frozen
class PackMember:
    """A body to be written into a pack."""

    name: str
    """The key that a separate object with this body would have."""
    data: bytes


@attrs.frozen
class PackedBody:
    """A body in a pack."""

    key: str
    size: int
    """Octets as stored."""
    label: str


@attrs.frozen
class PackMove:
    """The change of a body's object key when it is packed."""

    body: BodyId
    old_key: str
    """The former object key."""
    new_key: str


@attrs.frozen
class PackSlot:
    """The position of a body in a pack."""

    pack: str
    start: int
    length: int
    bodies_size: int
    """Octets of all bodies in the pack when it was written; 0: unknown."""

    @property
    def end(self) -> int:
        """The offset of the next body."""
        return self.start + self.length


def make_pack_key() -> str:
    """Return a new, unique pack key."""
    nonce = secrets.token_hex(16)
    return f"{PACK_PREFIX}{nonce[:2]}/{nonce[2:]}"


def is_pack_key(key: str) -> bool:
    """Return whether a key is that of a pack."""
    return key.startswith(PACK_PREFIX) and (match := _KEY.fullmatch(key)) is not None and match[2] is None


def make_repack_key(pack: str) -> str:
    """Return the key under which garbage collection lists a pack that needs repacking."""
    return f"{pack}/"


def find_pack_to_repack(key: str) -> str | None:
    """Return the pack from a key that `make_repack_key` made; None for any other key."""
    pack = key.removesuffix("/")
    return pack if pack != key and is_pack_key(pack) else None


def find_slot(key: str) -> PackSlot | None:
    """Return the position of a packed body by its key; None if the body has a separate object."""
    if not key.startswith(PACK_PREFIX) or (match := _KEY.fullmatch(key)) is None or match[2] is None:
        return None
    return PackSlot(match[1], int(match[2]), int(match[3]), int(match[4] or 0))


def find_object_key(key: str) -> str:
    """Return the key of the object that has a body: that of its pack, or its own."""
    slot = find_slot(key)
    return key if slot is None else slot.pack


def find_object_name(key: str) -> str:
    """Return the key of a body's separate object, whether the body is packed or not."""
    if not key.startswith(PACK_PREFIX) or (match := _KEY.fullmatch(key)) is None or match[2] is None:
        return key
    return match[5]


def find_content_name(key: str) -> str:
    """Return the part of a body's key that depends only on scope and content, and is the same for every copy."""
    return find_object_name(key).rpartition(".")[0]


def encode_pack(pack: str, members: Sequence[PackMember]) -> tuple[bytes, list[str]]:
    """Return a pack's octets, and the keys of its bodies in the same order."""
    rows = []
    start = 0
    for member in members:
        rows.append((member.name, start, len(member.data), ""))
        start += len(member.data)
    keys = [f"{pack}/{at}+{length}+{start}/{name}" for name, at, length, _ in rows]
    index = json.dumps(rows, separators=(",", ":")).encode()
    return b"".join([*[member.data for member in members], index, TRAILER.pack(len(index), MAGIC)]), keys


def read_index_size(trailer: bytes) -> int:
    """Return the size of a pack's index from the pack's trailer. Raises `Corrupt`."""
    if len(trailer) != TRAILER.size:
        raise Corrupt("a stored pack of messages is cut short")
    length, magic = TRAILER.unpack(trailer)
    if magic != MAGIC:
        raise Corrupt("a stored pack of messages is damaged, or has a format that this version does not know")
    return int(length)


def decode_index(pack: str, index: bytes) -> list[PackedBody]:
    """Return the bodies that a pack's index lists. Raises `Corrupt`."""
    try:
        rows = json.loads(index)
        held = sum(length for _, _, length, _ in rows)
        return [
            PackedBody(f"{pack}/{start:d}+{length:d}+{held:d}/{name}", length, str(label))
            for name, start, length, label in rows
        ]
    except (ValueError, TypeError) as error:
        raise Corrupt(f"the index of a stored pack of messages cannot be read: {error}") from None
