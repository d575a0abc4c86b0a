"""Learns from a dump which objects belong to it, verifies their content, and copies them between stores.

Backup and restore both copy with `ObjectCopier`, which never replaces content that is right.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, Final

import attrs
from blake3 import blake3

from sora import aio
from sora.aio import Reactor
from sora.certificates.vault import VAULT_PREFIX, make_vault_ring
from sora.core.errors import Corrupt, ObjectStoreUnavailable
from sora.recovery.backup.database_dump import DumpReader
from sora.recovery.backup.dump_format import DumpedRows, DumpParser
from sora.recovery.backup.repository import BackedUpObjects, Backup, BackupFailed, BackupRepository
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.packs import find_object_name, find_slot, is_pack_key
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.seal import KEY_SIZE, KeyRing, open_sealed_object

MISSING: Final = "object-missing"
DAMAGED: Final = "object-hash"
SEALED: Final = "object-sealed"
COPIES_AT_ONCE: Final = 4
_KEY_COLUMNS: Final = {"certificates": ("object_key", "order_key"), "authority_accounts": ("object_key",)}


@attrs.frozen
class NeededContent:
    """A body, an upload or a private key to which the database refers."""

    key: str
    body: int | None = None
    hash: bytes | None = None
    is_required: bool = False
    """False for what the server deletes soon or can make again: bodies without messages, uploads, certificates."""


@attrs.frozen
class ContentDamage:
    """Why some content cannot be read."""

    content: NeededContent
    kind: str
    reason: str

    def __str__(self) -> str:
        label = self.content.key if self.content.body is None else f"body {self.content.body} ({self.content.key})"
        return f"{self.kind}: {label}: {self.reason}"


class DumpInventory:
    """A dump's facts about its database and its objects."""

    def __init__(self, *, is_strict: bool = False) -> None:
        self._parser = DumpParser(is_strict=is_strict)
        self.objects: dict[str, list[NeededContent]] = {}
        """The contents by the key of their object. A pack has several."""
        self.bodies = 0
        self.version = 0
        self.needs_version = 0
        self.journal_number = 0
        """The number of the last segment that the database had stored."""
        self.cell = ""
        """The name of the cell that the database is; empty if it is none."""
        self.keys: dict[str, bytes] = {}
        """The random values that the database made for itself, by name."""

    @property
    def database(self) -> str:
        """The random name of the database."""
        return self.keys.get("catalogue", b"").hex()

    def add_chunk(self, chunk: bytes, *, is_last: bool = False) -> None:
        """Read the next chunk of the dump. Raises `BackupFailed`."""
        try:
            for part in self._parser.parse_chunk(chunk):
                if isinstance(part, DumpedRows):
                    self._add_rows(part)
            if is_last:
                self._parser.finish()
        except (TypeError, ValueError) as error:
            raise BackupFailed(f"the dump of the database is malformed: {error}") from None

    def _add_rows(self, rows: DumpedRows) -> None:
        read: Any = rows.read_values
        if rows.table == "bodies":
            for id, hash, key, stored, condemned in read("id", "hash", "object_key", "stored", "condemned_at"):
                self.bodies += 1
                if stored == "t":
                    self._add(NeededContent(key, int(id), bytes.fromhex(hash[2:]), is_required=condemned is None))
        elif rows.table == "uploaded_blobs":
            for key in filter(None, chain.from_iterable(read("object_key"))):
                self._add(NeededContent(key, hash=bytes.fromhex(key.rpartition("/")[2].partition(".")[0])))
        elif rows.table in _KEY_COLUMNS:
            for key in filter(None, chain.from_iterable(read(*_KEY_COLUMNS[rows.table]))):
                self._add(NeededContent(key))
        else:
            self._add_facts(rows)

    def _add_facts(self, rows: DumpedRows) -> None:
        read: Any = rows.read_values
        if rows.table == "keys":
            self.keys |= {name: bytes.fromhex(value[2:]) for name, value in read("name", "value")}
        elif rows.table == "journal_position":
            self.journal_number = max(int(number) for (number,) in read("number"))
        elif rows.table == "own_cell":
            self.cell += "".join(name for (name,) in read("name"))
        elif rows.table == "schema_version":
            for version, compat in read("version", "compat_version"):
                self.version = max(self.version, int(version))
                self.needs_version = max(self.needs_version, int(compat))

    def _add(self, content: NeededContent) -> None:
        slot = find_slot(content.key)
        self.objects.setdefault(content.key if slot is None else slot.pack, []).append(content)


async def read_inventory(repository: BackupRepository, backup: Backup, *, is_strict: bool = False) -> DumpInventory:
    """Read the whole dump of a backup, and return its inventory. Raises `BackupFailed` if a part is lost.

    `is_strict`: also raise it if a restore would not load all rows.
    """
    inventory = DumpInventory(is_strict=is_strict)
    for number, name in enumerate(backup.dump, 1):
        inventory.add_chunk(await repository.read_chunk(name), is_last=number == len(backup.dump))
    if not inventory.version:
        raise BackupFailed("the dump has no tables of sora")
    return inventory


def read_present_inventory(database: DatabaseSettings) -> DumpInventory:
    """Return the objects that a database refers to now. This blocks. Raises `BackupFailed`."""
    inventory, reader = DumpInventory(), DumpReader(database, ("bodies", "uploaded_blobs", "keys", *_KEY_COLUMNS))
    try:
        while chunk := reader.read():
            inventory.add_chunk(chunk)
    finally:
        reader.stop()
    return inventory


@attrs.frozen
class ObjectReading:
    """The state of an object in a store."""

    data: bytes | None
    damages: list[ContentDamage]
    is_intact: bool = True
    """False if the store could not return the object as it was written."""


class ObjectCopier:
    """Verifies and copies the objects of an inventory. `sealing_keys` are those of `storage.sealing`."""

    def __init__(self, inventory: DumpInventory, sealing_keys: Sequence[bytes], reactor: Reactor) -> None:
        self._objects = inventory.objects
        # A ring needs a key. This one has sealed nothing.
        self._ring = KeyRing(sealing_keys or [bytes(KEY_SIZE)])
        self._vault_ring = make_vault_ring(inventory.keys.get("scram salts", b""))
        self._reactor = reactor

    async def read_object(self, store: ObjectStore, key: str) -> ObjectReading:
        """Read an object and verify its contents. Of a damaged pack in a backup, the undamaged parts are returned."""
        try:
            data = await store.get(key)
        except (Corrupt, ObjectStoreUnavailable) as error:
            if isinstance(error, Corrupt) and isinstance(store, BackedUpObjects) and is_pack_key(key):
                data = await store.salvage(key)
                return ObjectReading(data, await self._find_damages(key, data), is_intact=False)
            damages = [ContentDamage(content, DAMAGED, str(error)) for content in self._objects[key]]
            return ObjectReading(None, damages, is_intact=False)
        return ObjectReading(data, await self._find_damages(key, data))

    async def copy_object(self, key: str, source: ObjectStore, target: ObjectStore) -> ObjectReading:
        """Give the target all contents of an object that are right in either store; returns what it has then."""
        present = await self.read_object(target, key)
        if present.is_intact and not present.damages:
            return present
        offered = await self.read_object(source, key)
        if offered.data is None:
            return present if present.data is not None or not present.is_intact else offered
        if present.data is None:
            # An object that cannot be read now may be right.
            if offered.damages and not present.is_intact:
                return present
            best = offered
        else:
            merged = _merge_readings(present, offered)
            best = ObjectReading(merged, await self._find_damages(key, merged))
            if best.damages and len(best.damages) >= len(present.damages):
                return present
        await target.put(key, best.data or b"")
        return best

    async def _find_damages(self, key: str, data: bytes | None) -> list[ContentDamage]:
        if data is None:
            return [ContentDamage(content, MISSING, "the object is missing") for content in self._objects[key]]
        checking = self._verify_contents(key, data)
        return await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), list, checking)

    def _verify_contents(self, key: str, data: bytes) -> Iterator[ContentDamage]:
        for content in self._objects[key]:
            slot = find_slot(content.key)
            try:
                self._verify_content(content, data if slot is None else data[slot.start : slot.end])
            except Corrupt as error:
                yield ContentDamage(content, DAMAGED, str(error))
            except ObjectStoreUnavailable as error:
                yield ContentDamage(content, SEALED, f"{error}: storage.sealing.keys lacks that key")

    def _verify_content(self, content: NeededContent, data: bytes) -> None:
        """Raise `Corrupt`, or `ObjectStoreUnavailable` for content that is sealed with an unknown key."""
        name = find_object_name(content.key)
        if name.startswith(VAULT_PREFIX):
            try:
                opened = open_sealed_object(self._vault_ring, name, data)
            except ObjectStoreUnavailable:
                opened = open_sealed_object(self._vault_ring, name, open_sealed_object(self._ring, name, data) or b"")
            if opened is None:
                raise Corrupt("the object is no private key")
            return
        opened = open_sealed_object(self._ring, name, data)
        if blake3(data if opened is None else opened).digest() != content.hash:
            raise Corrupt("the object does not have the body's hash")


def _merge_readings(first: ObjectReading, second: ObjectReading) -> bytes:
    """Return the better of two versions of an object, with the bodies that are right only in the other one."""
    worse, better = sorted((first, second), key=lambda one: (-len(one.damages), len(one.data or b""), one.is_intact))
    merged, wrong_in_both = bytearray(better.data or b""), {damage.content for damage in worse.damages}
    for damage in better.damages:
        if damage.content not in wrong_in_both and (slot := find_slot(damage.content.key)) is not None:
            merged.extend(bytes(max(slot.end - len(merged), 0)))
            merged[slot.start : slot.end] = (worse.data or b"")[slot.start : slot.end]
    return bytes(merged)
