"""Stores backups in a directory or bucket. All backups in it share their data.

    format                 JSON: version of this layout, and which key encrypts the rest
    backups/MOMENT         JSON: one backup (`Backup`); written last, so that an interrupted backup does not exist
    chunks/hh/HASH         a part of a dump, a list of objects or the host's files; compressed, named by its content
    spare-backups/…, spare-chunks/…    second copies, because one lost file of these would cost a whole backup
    objects/KEY            an object of the object store, as it is stored there: a body, a pack, or one of the journal
    doubts/FILE            empty: FILE was found damaged, so the next backup reads it whether its turn has come or not
    deleted/…              only in a directory: the files that commands have deleted (`storage/disk/deletion_lists.py`)

The content of a dump determines where it is split (`read_chunk`). So after a small change of the database, nearly all
chunks are the same as before, and are not stored again.
"""

import hashlib
import json
import re
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from io import BytesIO
from itertools import batched
from typing import Any, Final

import attrs
from twisted.internet.defer import Deferred, succeed

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Corrupt, ObjectStoreUnavailable
from sora.recovery.errors import BackupFailed
from sora.storage.interfaces.objects import ArchivedObject, ObjectStore, iterate_object_pages
from sora.storage.seal import (
    CHUNK,
    TAG,
    KeyRing,
    SealedObjectStore,
    compute_sealed_size,
    concerns_one_object,
    decrypt_unverified,
    open_sealed_object,
)

LAYOUT: Final = 1
CHUNK_MIN: Final = 262_144
CHUNK_MEAN: Final = 1_048_576
CHUNK_MAX: Final = 8_388_608
"""The largest chunk in octets. Only a single line may be longer."""
_FORMAT: Final = "format"
_BACKUPS: Final = "backups/"
_CHUNKS: Final = "chunks/"
_OBJECTS: Final = "objects/"
_DOUBTS: Final = "doubts/"
_SPARE: Final = "spare-"
_CHUNK_NAME: Final = re.compile(r"[0-9a-f]{64}")
_INFLATED_MAX: Final = 1_073_741_824
"""Octets of a chunk. PostgreSQL writes no longer line."""
_NAME: Final = "%Y%m%dT%H%M%SZ"
_PAGE: Final = 1000
_CHUNKS_AT_ONCE: Final = 4
_COMPRESSION: Final = 3
_SEALED_HEADER: Final = compute_sealed_size(0) - TAG


@attrs.frozen(kw_only=True)
class Backup:
    """A backup: the state of a database at one moment, and the objects that belong to it."""

    moment: datetime
    """The backup contains all changes that were acknowledged before this moment."""
    schema: str
    """The PostgreSQL schema that holds the tables."""
    needs_version: int
    """The lowest schema version that a program must support to use the tables."""
    dump: tuple[str, ...]
    """The chunks of the database dump, in their order."""
    object_list: tuple[str, ...]
    """The chunks of the list of objects: a key on each line."""
    objects: int
    size: int
    """The uncompressed octets of the dump and of all objects."""
    database: str = ""
    """The random name of the database; empty in the first backups."""
    files: str | None = None
    """The chunk with the configuration and the keys of the host."""
    lost: int = 0
    """The number of bodies that neither the server nor an earlier backup had."""
    missing_files: tuple[str, ...] = ()
    """Why files of the host are missing without which the service would not be the same."""

    @property
    def chunks(self) -> tuple[str, ...]:
        """All chunks of the backup."""
        return (*self.dump, *self.object_list, *([self.files] if self.files else []))

    @property
    def name(self) -> str:
        """The name of the backup: its moment in UTC."""
        return self.moment.astimezone(UTC).strftime(_NAME)


@attrs.frozen
class UnreadableBackup:
    """A backup of which no description can be read."""

    name: str
    reason: str
    has_other_key: bool
    is_unavailable: bool = False
    """Whether it may be whole, because the place has neither returned nor denied it."""

    @property
    def moment(self) -> datetime | None:
        """The moment in the name of the backup."""
        return parse_backup_name(self.name)


@attrs.frozen
class BackupListing:
    """The backups in a place, the oldest first."""

    backups: list[Backup]
    unreadable: list[UnreadableBackup]


class _OtherKey(Corrupt):
    """A file was encrypted with another key than `backup.key`."""


class _Unreadable(Corrupt):
    """The place has neither returned a file, nor denied having it."""


class ChunkUnavailable(BackupFailed):
    """A part of a backup cannot be read now, and may be whole."""


def parse_backup_name(name: str) -> datetime | None:
    """Return the moment in the name of a backup; None for another text."""
    try:
        return datetime.strptime(name, _NAME).replace(tzinfo=UTC)
    except ValueError:
        return None


def read_chunk(read_line: Callable[[], bytes]) -> bytes:
    """Return whole lines up to the next boundary between chunks; empty at the end.

    Whether a line ends a chunk depends only on its content. So two texts that are equal from some line on soon have
    equal chunks.
    """
    lines, size = BytesIO(), 0
    while line := read_line():
        size += lines.write(line)
        if size >= CHUNK_MAX or (size >= CHUNK_MIN and zlib.crc32(line) * CHUNK_MEAN < len(line) << 32):
            break
    return lines.getvalue()


class BackupRepository:
    """Reads and writes backups in an object store. With a `key` of 32 octets, everything is encrypted."""

    def __init__(self, store: ObjectStore, reactor: Reactor, *, key: bytes | None) -> None:
        self._plain = store
        self._reactor = reactor
        self._key = key
        self._ring = KeyRing([key]) if key is not None else None
        self._store = store if self._ring is None else SealedObjectStore(store, self._ring, reactor=reactor)
        self.objects = BackedUpObjects(self._store, store, self._ring)
        """The objects of all backups, by their keys in the original object store."""
        self.damaged_files: dict[str, str] = {}
        """Why files could not be read that have an undamaged second copy, by their keys."""
        self.confirm_lease: Callable[[], Awaitable[None]] = lambda: succeed(None)
        """Called before a backup is added and before files are deleted; raises if another run may have worked here."""
        self._written = 0

    @property
    def written(self) -> int:
        """The number of octets that were stored since the repository was opened."""
        return self._written + self.objects.written

    @property
    def is_encrypted(self) -> bool:
        """Whether the backups are encrypted."""
        return self._key is not None

    async def is_empty(self) -> bool:
        """Tell whether the place has no data. Web consoles store a folder as an empty object."""
        async for key, size in list_all_objects(self._plain):
            if size or (key and not key.endswith("/")):
                return False
        return True

    async def open(self, *, create: bool = False) -> None:
        """Check the layout and the key; `create` starts or repairs a repository. Raises `BackupFailed`."""
        fingerprint = hashlib.blake2b(b"sora backup", digest_size=8, key=self._key).hexdigest() if self._key else None
        expected_format = json.dumps({"version": LAYOUT, "key": fingerprint}).encode()
        data = await self._plain.get(_FORMAT)
        if data == expected_format:
            return
        if (await self.list_backups()).backups:
            self.damaged_files[_FORMAT] = "is missing or damaged"
        elif data is not None:
            raise BackupFailed(_explain_format(data, fingerprint))
        elif not await self.is_empty():
            raise BackupFailed(
                "this destination has other data: choose an empty one for backups"
                if create
                else "no backup in this destination can be read: check the destination and backup.key"
            )
        elif not create:
            raise BackupFailed("there is no backup in this destination")
        if create:
            await self._plain.put(_FORMAT, expected_format)

    async def _read_file(self, key: str) -> bytes:
        """Return the decrypted content of a file. Raises `Corrupt`, and the errors of the store."""
        try:
            data = await self._plain.get(key)
        except ObjectStoreUnavailable as error:
            if not concerns_one_object(error):
                raise
            # This raises again if the whole place is away, and not only one file is unreadable.
            await self._plain.get(_FORMAT)
            raise _Unreadable(f"cannot be read now: {error}") from None
        if data is None:
            raise Corrupt("is missing")
        if self._ring is None:
            return data
        try:
            opened = await self._run(open_sealed_object, self._ring, key, data)
        except ObjectStoreUnavailable:
            raise _OtherKey("was encrypted with another key than backup.key") from None
        except Corrupt:
            opened = None
        if opened is None:
            raise Corrupt("is damaged")
        return bytes(opened)

    async def _read_either[T](self, key: str, read: Callable[[str], Awaitable[T]]) -> T:
        """Read a file or else its second copy. Raises `Corrupt` with the reason for the first one."""
        try:
            return await read(key)
        except Corrupt as error:
            try:
                spare_copy = await read(_SPARE + key)
            except Corrupt as second:
                raise second if isinstance(second, _Unreadable) else error from None
            self.damaged_files[key] = str(error)
            return spare_copy

    def _run[T](self, function: Callable[..., T], *arguments: Any) -> Deferred[T]:
        return aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), function, *arguments)

    # ------------------------------------------------------------ backups

    async def list_backups(self, known: Iterable[Backup] = ()) -> BackupListing:
        """Return all backups that were finished. The `known` ones are not read again."""
        known_by_name = {backup.name: backup for backup in known}
        keys = {
            key.removeprefix(_SPARE)
            for prefix in (_BACKUPS, _SPARE + _BACKUPS)
            async for key, _ in list_all_objects(self._plain, prefix)
        }
        listing = BackupListing([], [])
        for key in sorted(keys):
            name = key.removeprefix(_BACKUPS)
            try:
                if name in known_by_name:
                    listing.backups.append(known_by_name[name])
                elif parse_backup_name(name) is not None:
                    listing.backups.append(await self._read_either(key, self._read_backup))
            except Corrupt as error:
                listing.unreadable.append(
                    UnreadableBackup(
                        name, f"{key} {error}", isinstance(error, _OtherKey), isinstance(error, _Unreadable)
                    )
                )
        return listing

    async def _read_backup(self, key: str) -> Backup:
        data = await self._read_file(key)
        try:
            values = json.loads(data)
            # The first backups have neither a digest nor the name of their database.
            if ("digest" in values or "database" in values) and values.pop("digest") != _hash_description(values):
                raise ValueError(key)
            values |= {name: tuple(values[name]) for name in ("dump", "object_list")}
            values["missing_files"] = tuple(map(str, values.get("missing_files", ())))
            backup = Backup(**values | {"moment": datetime.fromisoformat(values["moment"])})
            numbers = (backup.needs_version, backup.objects, backup.size, backup.lost)
            if not (all(map(_CHUNK_NAME.fullmatch, backup.chunks)) and all(isinstance(one, int) for one in numbers)):
                raise ValueError(key)
            if backup.moment.tzinfo is None or not key.endswith(backup.name):
                raise ValueError(key)
        except AttributeError, KeyError, OverflowError, RecursionError, TypeError, ValueError:
            raise Corrupt("is damaged") from None
        return backup

    async def add_backup(self, backup: Backup) -> None:
        """Store the description of a backup whose chunks and objects are stored already."""
        await self.confirm_lease()
        values = attrs.asdict(backup) | {"moment": backup.moment.isoformat()}
        data = json.dumps(values | {"digest": _hash_description(values)}).encode()
        for prefix in ("", _SPARE):
            await self._store.put(prefix + _BACKUPS + backup.name, data)

    async def repair_descriptions(self, backups: Iterable[Backup]) -> None:
        """Write those descriptions again that were read from their second copies."""
        for backup in backups:
            if self.damaged_files.pop(_BACKUPS + backup.name, None) is not None:
                await self.add_backup(backup)

    async def find_damaged_copies(self, backup: Backup) -> None:
        """Read both copies of a backup's description and chunks, and add damaged ones to `damaged_files`."""
        # The first backups have no second copies.
        for prefix in ("", _SPARE) if backup.database else ("",):
            for key in (_BACKUPS + backup.name, *map(_make_chunk_key, backup.chunks)):
                try:
                    await (self._read_backup if key.startswith(_BACKUPS) else self._read_chunk_file)(prefix + key)
                except Corrupt as error:
                    self.damaged_files[prefix + key] = str(error)

    async def remove_descriptions(self, names: Collection[str]) -> None:
        """Delete backups, but not their data."""
        await self._delete_files([prefix + _BACKUPS + name for name in names for prefix in (_SPARE, "")])

    async def remove_unused(
        self, chunks: Iterable[str], is_needed: Callable[[str, float], Awaitable[bool]], *, only_own: bool
    ) -> None:
        """Delete all chunks except the given ones, and the objects that are not needed.

        `is_needed` gets their keys in ascending order, each with the time at which it was stored. `only_own`: keep
        files that were encrypted with another key.
        """
        needed = {_make_chunk_key(name) for name in chunks}
        for prefix in (_OBJECTS, _CHUNKS, _SPARE + _CHUNKS):
            async for page in iterate_object_pages(self._plain, prefix):
                unused = [
                    key
                    for key, _, stored_at in page
                    if key.removeprefix(_SPARE) not in needed
                    and not (prefix == _OBJECTS and await is_needed(key.removeprefix(_OBJECTS), stored_at))
                    and not (only_own and await self._has_other_key(key))
                ]
                await self._delete_files(unused)

    async def _delete_files(self, keys: list[str]) -> None:
        for batch in batched(keys, _PAGE):
            await self.confirm_lease()
            await self._plain.delete(batch)

    async def _has_other_key(self, key: str) -> bool:
        try:
            await self._read_file(key)
        except Corrupt as error:
            return isinstance(error, _OtherKey)
        return False

    # ------------------------------------------------------------ doubts

    async def list_doubts(self) -> set[str]:
        """Return the keys of the files that were found damaged."""
        return {key.removeprefix(_DOUBTS) async for key, _ in list_all_objects(self._plain, _DOUBTS)}

    async def list_archived_files(self) -> set[str]:
        """Return the keys of the files that the place lists, but does not let anybody read."""
        pages = iterate_object_pages(self._plain)
        return {entry.key async for page in pages for entry in page if isinstance(entry, ArchivedObject)}

    async def add_doubts(self, files: Iterable[str]) -> None:
        """Let the next backup read some files."""
        await aio.run_for_each(files, lambda key: self._plain.put(_DOUBTS + key, b""), concurrency=_CHUNKS_AT_ONCE)

    async def remove_doubts(self, files: Iterable[str]) -> None:
        """Record that files are right again, or no longer needed."""
        await self._delete_files([_DOUBTS + key for key in files])

    # ------------------------------------------------------------ chunks

    async def list_chunk_files(self) -> dict[str, int]:
        """Return the sizes of the chunks and of their second copies, by their keys."""
        prefixes = (_CHUNKS, _SPARE + _CHUNKS)
        return {key: size for prefix in prefixes async for key, size in list_all_objects(self._plain, prefix)}

    async def count_absent_chunks(self, chunks: Iterable[str]) -> int:
        """Return how many of some chunks the place does not list."""
        absent = set(map(_make_chunk_key, chunks))
        async for key, _ in list_all_objects(self._plain, _CHUNKS):
            absent.discard(key)
        return len(absent)

    async def write_chunk(
        self, data: bytes, sizes: Mapping[str, int] | None = None, is_due: Callable[[str], bool] = lambda _: True
    ) -> str:
        """Store a chunk and return its name. A copy that exists already is read, and replaced if it is damaged.

        With the `sizes` of `list_chunk_files`, it is read only if it `is_due`, or if the other copy has another size.
        """
        name, packed = await self._run(self._name_chunk, data), b""
        keys = (_make_chunk_key(name), _SPARE + _make_chunk_key(name))
        are_alike = sizes is not None and sizes.get(keys[0], 0) == sizes.get(keys[1]) != 0
        for key in keys:
            if are_alike and not is_due(key):
                continue
            with suppress(Corrupt):
                if sizes is None or key in sizes:
                    await self._read_chunk_file(key)
                    continue
            packed = packed or await self._run(zlib.compress, data, _COMPRESSION)
            await self._store.put(key, packed)
            self._written += len(packed)
        return name

    async def iterate_chunks(self, names: Sequence[str]) -> AsyncIterator[bytes]:
        """Yield chunks in their order, of which several are read at the same time. Raises as `read_chunk`."""
        for some in batched(names, _CHUNKS_AT_ONCE):
            for chunk in await aio.gather([aio.start(self.read_chunk(name)) for name in some]):
                yield chunk

    async def read_chunk(self, name: str) -> bytes:
        """Return a chunk. Raises `BackupFailed` if both copies are missing or damaged."""
        try:
            return await self._read_either(_make_chunk_key(name), self._read_chunk_file)
        except Corrupt as error:
            kind = ChunkUnavailable if isinstance(error, _Unreadable) else BackupFailed
            raise kind(f"part {name} of the backup {error}") from None

    async def _read_chunk_file(self, key: str) -> bytes:
        return await self._run(self._unpack_chunk, key, await self._read_file(key))

    def _unpack_chunk(self, key: str, packed: bytes) -> bytes:
        with suppress(zlib.error):
            data = zlib.decompressobj().decompress(packed, _INFLATED_MAX)
            if key.endswith(self._name_chunk(data)):
                return data
        raise Corrupt("is damaged")

    def _name_chunk(self, data: bytes) -> str:
        return hashlib.blake2b(data, digest_size=32, key=self._key or b"").hexdigest()


class BackedUpObjects:
    """Implements `storage.interfaces.objects.ObjectStore` for the objects in a repository."""

    def __init__(self, store: ObjectStore, plain: ObjectStore, ring: KeyRing | None) -> None:
        """`store` is `plain` with the encryption by `ring`."""
        self._store = store
        self._plain = plain
        self._ring = ring
        self._is_sealed = ring is not None
        self.written = 0
        """The number of octets that were stored."""

    def get(self, key: str) -> Deferred[bytes | None]:
        """Return an object, or None if it does not exist."""
        return self._store.get(_OBJECTS + key)

    @aio.returns_deferred
    async def get_range(self, key: str, start: int, length: int) -> bytes | None:
        """Return part of an object, which may be shorter at the end; None if the object does not exist.

        A damaged object is salvaged, so that the other bodies in a pack can be read. Readers verify each body's hash.
        """
        try:
            return await self._store.get_range(_OBJECTS + key, start, length)
        except Corrupt:
            return (await self.salvage(key))[start : start + length]

    async def salvage(self, key: str) -> bytes:
        """Return the unverified content of an object that is encrypted and damaged."""
        data = await self._plain.get(_OBJECTS + key) or b""
        return data if self._ring is None else decrypt_unverified(self._ring, _OBJECTS + key, data)

    @aio.returns_deferred
    async def read_size(self, key: str) -> int | None:
        """Return an object's length in octets, or None if it does not exist."""
        size = await self._store.read_size(_OBJECTS + key)
        return None if size is None else _clear_size(size, self._is_sealed)

    @aio.returns_deferred
    async def read_label(self, key: str) -> str | None:
        """Return an empty label, because labels are not backed up; None if the object does not exist."""
        return None if await self._store.read_size(_OBJECTS + key) is None else ""

    @aio.returns_deferred
    async def list_keys(self, *, prefix: str = "", after: str = "", limit: int = 1000) -> list[tuple[str, int, float]]:
        """List (key, octets, modification time in epoch seconds) ascending by key."""
        start = len(_OBJECTS)
        page = await self._store.list_keys(prefix=_OBJECTS + prefix, after=after and _OBJECTS + after, limit=limit)
        return [(key[start:], _clear_size(size, self._is_sealed), time) for key, size, time in page]

    @aio.returns_deferred
    async def put(self, key: str, data: bytes) -> None:
        """Store an object."""
        await self._store.put(_OBJECTS + key, data)
        self.written += len(data)

    def delete(self, keys: Iterable[str]) -> Deferred[None]:
        """Delete objects of the journal. Bodies are deleted by the repository, which has the lease for that."""
        return self._plain.delete([_OBJECTS + key for key in keys])

    def find_file(self, key: str) -> str:
        """Return the key that an object has in the place."""
        return _OBJECTS + key


class ListingCursor:
    """Looks up ascending keys in the listing of a store, and asks only for the pages on which they would be."""

    def __init__(self, store: ObjectStore, prefix: str = "") -> None:
        self._store = store
        self._prefix = prefix
        self._sizes: dict[str, int] = {}
        self._end: str | None = ""
        """The last key of the page; None after the last page."""

    async def find_size(self, key: str) -> int | None:
        """Return the size of an object; None if it is not listed."""
        skips = not self._end
        while self._end is not None and self._end < key:
            # Some stores can only continue a listing, so the next page is tried before a jump.
            after, skips = max(self._end, key[:-1]) if skips else self._end, True
            page = await self._store.list_keys(prefix=self._prefix, after=after, limit=_PAGE)
            self._sizes = {listed: size for listed, size, _ in page}
            self._end = page[-1][0] if page and page[-1][0] > after else None
        return self._sizes.get(key)


async def list_all_objects(store: ObjectStore, prefix: str = "") -> AsyncIterator[tuple[str, int]]:
    """Yield keys and stored sizes, ascending by key."""
    async for page in iterate_object_pages(store, prefix):
        for key, size, _ in page:
            yield key, size


def _make_chunk_key(name: str) -> str:
    return f"{_CHUNKS}{name[:2]}/{name}"


def _hash_description(values: dict[str, Any]) -> str:
    return hashlib.blake2b(json.dumps(values, sort_keys=True).encode(), digest_size=16).hexdigest()


def _clear_size(size: int, sealed: bool) -> int:
    """Return the size of an object without its encryption, in octets."""
    if not sealed:
        return size
    octets = size - _SEALED_HEADER
    return octets - -(-octets // (CHUNK + TAG)) * TAG


def _explain_format(data: bytes, fingerprint: str | None) -> str:
    """Return why a place with another file `format` cannot be used."""
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        document = None
    if not isinstance(document, dict):
        return f"{_FORMAT} is damaged, or was not written by sora"
    if document.get("version") != LAYOUT:
        return f"the backups have layout {document.get('version')}, and this program knows {LAYOUT}"
    if fingerprint is None:
        return "the backups are encrypted: set backup.key to their key, or restore with --key-file"
    if document.get("key") is None:
        return "the backups in this destination are not encrypted: choose another one, or unset backup.key"
    return "the backups were encrypted with another key than backup.key or, if it is given, --key-file"
