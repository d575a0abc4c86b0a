"""Reads a point of the journal from the object store, and loads it into a database."""

# ruff: noqa: S608  the pieces are constants, and names from PostgreSQL's catalog

import io
from collections.abc import AsyncIterator, Callable, Iterable
from itertools import islice
from typing import Any, Final

import attrs

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.recovery.journal import content
from sora.recovery.journal.content import BlockKind, JournalBlock, JournalHeader
from sora.recovery.journal.listing import JournalPoint
from sora.recovery.journal.secret_keys import SEALED_ROWS_NAME
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.statement import quote_identifier
from sora.storage.postgres.schema import journal_tables
from sora.storage.postgres.schema.journal_tables import RecordedTable
from sora.storage.seal import KeyRing, SealingKeyMissing, open_sealed_object

_SEGMENTS_AT_ONCE: Final = 16
_STEP: Final = "journal_step integer DEFAULT current_setting('sora.journal_step')::integer"

# No signature was checked, so no row may let anybody in. Without its second factor,
# a password of the user directory would open an account alone.
_FORGET_SECRETS: Final = """
DELETE FROM secrets WHERE account_id IN (SELECT account_id FROM second_factors) OR NOT starts_with(hash, '{DIRECTORY}');
DELETE FROM masters; DELETE FROM api_keys; DELETE FROM keys WHERE name <> 'catalogue';
DELETE FROM second_factors; DELETE FROM certificates; DELETE FROM authority_accounts;
INSERT INTO keys (name, value)
VALUES ('scram salts', coalesce(%(salt_key)s, uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())))
"""
_RECORD_POSITION: Final = "INSERT INTO journal_position (position, number) VALUES (%(position)s, %(number)s)"


class JournalDamaged(Corrupt):
    """A base or a segment cannot be read."""

    code = Corrupt.code

    def __init__(self, key: str, reason: object) -> None:
        super().__init__(f"{key} {reason}")
        self.key = key


@attrs.frozen
class JournalReader:
    """Reads bases and segments. Methods raise `JournalDamaged`, `SealingKeyMissing` and `ObjectStoreUnavailable`."""

    objects: ObjectStore
    reactor: Reactor
    secret_key: bytes | None = attrs.field(default=None, repr=False)
    """The key that checks the signatures."""
    gives_up_sealed: bool = False
    """Whether an object whose sealing key is missing counts as damaged."""

    async def read_entry(self, key: str) -> tuple[JournalHeader, list[JournalBlock]]:
        """Return the header of a base or segment, and the blocks in its own object."""
        try:
            return await self._run(content.decode_entry, key, await self._read_object(key), self.secret_key)  # type: ignore[no-any-return]
        except Corrupt as error:
            raise JournalDamaged(key, error) from None

    async def iterate_entries(self, keys: Iterable[str]) -> AsyncIterator[tuple[JournalHeader, list[JournalBlock]]]:
        """Yield the blocks of each object of some bases or segments in their order, with the entry's header."""
        waiting = iter(keys)
        while some := list(islice(waiting, _SEGMENTS_AT_ONCE)):
            for header, blocks in await aio.gather([aio.start(self.read_entry(key)) for key in some]):
                for part, digest in header.parts:
                    yield header, await self._read_part(header.key, part, digest)
                yield header, blocks

    async def _read_part(self, key: str, part: str, digest: str) -> list[JournalBlock]:
        try:
            return await self._run(content.decode_part, await self._read_object(part), digest)  # type: ignore[no-any-return]
        except Corrupt as error:
            raise JournalDamaged(key, f"needs {part}, which {error}") from None

    async def _read_object(self, key: str) -> bytes:
        try:
            data = await self.objects.get(key)
        except Corrupt:
            raise Corrupt("is damaged") from None
        except SealingKeyMissing:
            if not self.gives_up_sealed:
                raise
            raise Corrupt("was sealed with a key that `storage.sealing.keys` lacks") from None
        if data is None:
            raise Corrupt("is missing")
        return data

    async def _run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        return await aio.run_in_thread(self.reactor, self.reactor.getThreadPool(), function, *arguments)


def select_last_rows(table: RecordedTable, columns: str) -> str:
    """Return the query for the last version of each row that a `JournalReplay` has collected."""
    keys = ", ".join(table.key_names)
    last_steps = f"SELECT {keys}, max(journal_step) FROM keys_of_{table.name} GROUP BY {keys}"
    return f"SELECT {columns} FROM rows_of_{table.name} WHERE ({table.key_values}, journal_step) IN ({last_steps})"


class JournalReplay:
    """Writes the blocks of a point into empty tables without triggers and references. Everything here blocks.

    The base goes straight into the tables. Segments are collected in temporary tables, so that only the last version of
    each row is written, however often it has changed.
    """

    def __init__(self, cursor: Any, base: JournalHeader | None, secret_key: bytes | None) -> None:
        """Without the `secret_key`, only the clear rows of secret tables are loaded.

        Without a `base`, segments are only collected, for the present tables.
        """
        self._cursor = cursor
        self._key = None if base is None else base.key
        self._ring = None if secret_key is None else KeyRing([secret_key])
        cursor.execute(journal_tables.DESCRIBE_TABLES)
        self._tables = {table.name: table for table in journal_tables.read_recorded_tables(cursor.fetchall())}
        self.columns = journal_tables.list_columns(self._tables.values()) if base is None else base.columns
        self.sequences = {} if base is None else base.sequences
        self.changed_tables: dict[str, RecordedTable] = {}
        self._step = 0

    def write_blocks(self, header: JournalHeader, blocks: list[JournalBlock]) -> None:
        """Load the blocks of the next object. Raises `JournalDamaged`."""
        if header.key != self._key:
            self._key = header.key
            self._step += 1
            self.sequences = header.sequences
            self._delete_expired_rows(header)
            self._cursor.execute("SELECT set_config('sora.journal_step', %s, true)", (str(self._step),))
        for block in blocks:
            if block.table not in self._tables or block.table not in self.columns:
                raise JournalDamaged(header.key, f"has the unknown table {block.table!r}")
            if (data := self._open_block(block)) is not None:
                target = self._choose_target(self._tables[block.table], block.kind)
                rows = io.BytesIO(b"".join((content.COPY_HEADER, data, content.COPY_TRAILER)))
                self._cursor.copy_expert(f"COPY {target} FROM STDIN (FORMAT binary)", rows, size=262_144)

    def _delete_expired_rows(self, header: JournalHeader) -> None:
        for name in journal_tables.DAILY_TABLES:
            if (oldest := header.expired.get(name)) is not None:
                for table in (name, f"rows_of_{name}") if name in self.changed_tables else (name,):
                    self._cursor.execute(f"DELETE FROM {table} WHERE at < %s", (oldest,))

    def _open_block(self, block: JournalBlock) -> bytes | None:
        if block.kind is BlockKind.CLEAR and self._ring is not None:
            return None
        if block.kind is not BlockKind.SEALED:
            return block.data
        return None if self._ring is None else open_sealed_object(self._ring, SEALED_ROWS_NAME, block.data)

    def _list_columns(self, table: RecordedTable) -> str:
        return ", ".join(map(quote_identifier, self.columns[table.name]))

    def _choose_target(self, table: RecordedTable, kind: BlockKind) -> str:
        name = table.name
        if not self._step:
            return f"{name} ({self._list_columns(table)})"
        if name not in self.changed_tables:
            self.changed_tables[name] = table
            for prefix, query in (("keys", table.select_keys(name)), ("rows", f"SELECT * FROM {name}")):
                self._cursor.execute(f"CREATE TEMP TABLE {prefix}_of_{name} ON COMMIT DROP AS {query} WITH NO DATA")
                self._cursor.execute(f"ALTER TABLE {prefix}_of_{name} ADD {_STEP}")
        if kind is BlockKind.KEYS:
            return f"keys_of_{name} ({', '.join(table.key_names)})"
        return f"rows_of_{name} ({self._list_columns(table)})"

    def finish(self, point: JournalPoint, salt_key: bytes | None) -> None:
        """Apply the segments. Without its secrets, the database keeps `salt_key`, or gets a new one."""
        run = self._cursor.execute
        for name, table in self.changed_tables.items():
            keys, columns = ", ".join(table.key_names), self._list_columns(table)
            run(f"ANALYZE keys_of_{name}, rows_of_{name}")
            run(f"DELETE FROM {name} WHERE ({table.key_values}) IN (SELECT {keys} FROM keys_of_{name})")
            run(f"INSERT INTO {name} ({columns}) OVERRIDING SYSTEM VALUE {select_last_rows(table, columns)}")
        for name, value in self.sequences.items():
            run("SELECT setval(to_regclass(quote_ident(%s)), %s)", (name, value))
        if self._ring is None:
            run(_FORGET_SECRETS, {"salt_key": salt_key})
            if "webhooks" in self.columns:
                run("DELETE FROM webhooks; DELETE FROM webhook_events")
        run(_RECORD_POSITION, {"position": str(point.position), "number": point.position.number})
