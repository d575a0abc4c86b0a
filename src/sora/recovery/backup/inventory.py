"""Collects the objects that a state of the database needs, from a dump or from the journal.

A large installation has more objects than a host has memory. So they are collected in a temporary file of SQLite, which
returns them in the order of the listings of object stores.
"""

import sqlite3
import struct
import weakref
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, groupby, islice
from operator import itemgetter
from typing import Any, Final

import attrs

from sora import aio
from sora.aio import Reactor
from sora.recovery.backup.database_dump import DumpReader
from sora.recovery.backup.dump_format import DumpedRows, DumpParser
from sora.recovery.backup.repository import Backup, BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.content import BlockKind, JournalBlock, JournalHeader
from sora.storage.packs import find_object_key
from sora.storage.postgres.connection.settings import DatabaseSettings

OBJECT_COLUMNS: Final = {
    "bodies": ("id", "hash", "object_key", "stored", "condemned_at"),
    "uploaded_blobs": ("object_key",),
    "certificates": ("object_key", "order_key"),
    "authority_accounts": ("object_key",),
}
"""The columns that say which objects the database needs, by table."""
_PAGE: Final = 500
_LENGTH: Final = struct.Struct(">i")
_TEXT_FORMS: Final[dict[str, Any]] = {
    "id": lambda field: str(int.from_bytes(field, "big")),
    "hash": lambda field: f"\\x{field.hex()}",
    "stored": lambda field: "t" if any(field) else "f",
    "condemned_at": bytes.hex,
}
"""How the binary fields of the journal become the texts of a dump. Of a time, only its presence matters."""
_CREATE: Final = """
PRAGMA journal_mode = OFF; PRAGMA temp_store = FILE;
CREATE TABLE contents (object TEXT, key TEXT, body INTEGER, hash BLOB, is_required INTEGER)
"""
_CONTENTS: Final = "SELECT object, key, body, hash, max(is_required) FROM contents GROUP BY 1, 2 ORDER BY 1, 2"


@attrs.frozen
class NeededContent:
    """A body, an upload or a private key to which the database refers."""

    key: str
    body: int | None = None
    hash: bytes | None = None
    is_required: bool = attrs.field(default=False, converter=bool)
    """False for what the server deletes soon or can make again: bodies without messages, uploads, certificates."""


@attrs.frozen
class NeededObject:
    """An object with its needed contents. A pack has several."""

    key: str
    contents: tuple[NeededContent, ...]


@contextmanager
def _explain_file_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.OperationalError as error:
        raise BackupFailed(f"the list of objects needs a temporary file in TMPDIR or /var/tmp: {error}") from None


class ObjectInventory:
    """Needed objects, for one thread at a time. Methods block unless they are `async`, and raise `BackupFailed`."""

    def __init__(self) -> None:
        self._file = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._file.close)
        self._file.executescript(_CREATE)

    def add_rows(self, table: str, rows: Iterable[Sequence[Any]], *, are_required: bool = True) -> None:
        """Add the objects of some rows, which have the texts of the table's `OBJECT_COLUMNS`."""
        contents: Iterable[tuple[str, int | None, bytes | None, bool]]
        if table == "bodies":
            contents = (
                (key, int(id), bytes.fromhex(hash[2:]), are_required and condemned is None)
                for id, hash, key, stored, condemned in rows
                if stored == "t"
            )
        else:
            keys = filter(None, chain.from_iterable(rows))
            contents = ((key, None, _read_hash(key) if table == "uploaded_blobs" else None, False) for key in keys)
        with _explain_file_errors():
            values = ((find_object_key(content[0]), *content) for content in contents)
            self._file.executemany("INSERT INTO contents VALUES (?, ?, ?, ?, ?)", values)

    def add_blocks(self, header: JournalHeader, blocks: Iterable[JournalBlock], *, are_required: bool = True) -> None:
        """Add the objects that some blocks of a base or segment name."""
        for block in blocks:
            if block.kind is BlockKind.ROWS and block.table in OBJECT_COLUMNS:
                rows = _read_binary_rows(block.data, header.columns[block.table], OBJECT_COLUMNS[block.table])
                self.add_rows(block.table, rows, are_required=are_required)

    def iterate_keys(self) -> Iterator[str]:
        """Yield the keys of all objects, ascending."""
        with _explain_file_errors():
            yield from (key for (key,) in self._file.execute("SELECT DISTINCT object FROM contents ORDER BY 1"))

    def _iterate_objects(self) -> Iterator[NeededObject]:
        with _explain_file_errors():
            for key, rows in groupby(self._file.execute(_CONTENTS), itemgetter(0)):
                yield NeededObject(key, tuple(NeededContent(*row[1:]) for row in rows))

    async def iterate_pages(self, reactor: Reactor) -> AsyncIterator[list[NeededObject]]:
        """Yield all objects, ascending by key."""
        objects = self._iterate_objects()
        while page := await aio.run_in_thread(reactor, reactor.getThreadPool(), lambda: list(islice(objects, _PAGE))):
            yield page


def _read_hash(upload_key: str) -> bytes:
    return bytes.fromhex(upload_key.rpartition("/")[2].partition(".")[0])


def _read_binary_rows(data: bytes, columns: list[str], names: Sequence[str]) -> Iterator[list[str | None]]:
    """Yield some columns of rows in COPY's binary format: a count of two octets, and each field after its length."""
    wanted = [(columns.index(name), _TEXT_FORMS.get(name, bytes.decode)) for name in names]
    end = 0
    while end < len(data):
        fields, end = [], end + 2
        for _ in columns:
            (length,) = _LENGTH.unpack_from(data, end)
            start = end + _LENGTH.size
            end = start + max(length, 0)
            fields.append(None if length < 0 else slice(start, end))
        yield [None if (field := fields[number]) is None else to_text(data[field]) for number, to_text in wanted]


class DumpFacts:
    """The versions, the keys and the cell of the database in a dump."""

    def __init__(self, objects: ObjectInventory | None = None, *, is_strict: bool = False) -> None:
        """`objects` gets the objects of the dump. `is_strict`: refuse rows that a restore would not load."""
        self._parser = DumpParser(is_strict=is_strict)
        self._objects = objects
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

    @property
    def salt_key(self) -> bytes:
        """The secret from which the keys of its certificates and of its journal are derived."""
        return self.keys.get("scram salts", b"")

    def add_chunk(self, chunk: bytes) -> None:
        """Read the next chunk of the dump, or its end, which is empty. Raises `BackupFailed`."""
        try:
            for part in self._parser.parse_chunk(chunk):
                if isinstance(part, DumpedRows):
                    self._add_rows(part)
            if not chunk:
                self._parser.finish()
        except (TypeError, ValueError) as error:
            raise BackupFailed(f"the dump of the database is malformed: {error}") from None
        if not (chunk or self.version):
            raise BackupFailed("the dump has no tables of sora")

    def _add_rows(self, rows: DumpedRows) -> None:
        read: Any = rows.read_values
        if rows.table in OBJECT_COLUMNS and self._objects is not None:
            self._objects.add_rows(rows.table, read(*OBJECT_COLUMNS[rows.table]))
        elif rows.table == "keys":
            self.keys |= {name: bytes.fromhex(value[2:]) for name, value in read("name", "value")}
        elif rows.table == "journal_position":
            self.journal_number = max(int(number) for (number,) in read("number"))
        elif rows.table == "own_cell":
            self.cell += "".join(name for (name,) in read("name"))
        elif rows.table == "schema_version":
            for version, compat in read("version", "compat_version"):
                self.version = max(self.version, int(version))
                self.needs_version = max(self.needs_version, int(compat))


async def read_dump(repository: BackupRepository, backup: Backup, objects: ObjectInventory | None = None) -> DumpFacts:
    """Read the whole dump of a backup, and add its objects to an inventory. Raises `BackupFailed` if a part is lost."""
    facts = DumpFacts(objects)
    async for chunk in repository.iterate_chunks(backup.dump):
        facts.add_chunk(chunk)
    facts.add_chunk(b"")
    return facts


def read_present_objects(database: DatabaseSettings, objects: ObjectInventory) -> DumpFacts:
    """Add the objects that a database refers to now to an inventory. This blocks. Raises `BackupFailed`."""
    facts, reader = DumpFacts(objects), DumpReader(database, ("keys", *OBJECT_COLUMNS))
    try:
        while chunk := reader.read():
            facts.add_chunk(chunk)
    finally:
        reader.stop()
    return facts
