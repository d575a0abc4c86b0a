"""Compares the tables that the journal in a bucket restores with those of the database that has written it."""

import contextlib
from collections import Counter
from typing import Any

from twisted.internet import reactor
from twisted.internet.threads import blockingCallFromThread

from sora.admin.backup.command_host import CommandHost
from sora.app.wiring.closers import Closers, close_all
from sora.config.load import load_configuration
from sora.recovery.journal.listing import list_journal
from sora.recovery.journal.names import JournalPosition
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.saved_states import JournalState, load_state
from sora.storage.postgres.schema.journal_tables import (
    DAILY_TABLES,
    DESCRIBE_TABLES,
    RecordedTable,
    read_recorded_tables,
)
from tests.support.blocking_clients import eventually, expect
from tests.system.installation import Installation

_SCRATCH = "replayed"
TableRow = tuple[str, str, str]
"""A row as its table, its key and all its recorded values."""


def check_replay(installation: Installation, cell: str) -> None:
    """Rule 1 of recovery.md, for a cell whose node is dead: the newest point is the database at its segment.

    Only the keys are left out that have changed since that segment.
    """
    postgres = installation.postgres
    with contextlib.closing(postgres.connect(cell)) as original, original.cursor() as cursor:
        position = eventually(lambda: _load_known_point(installation, cell, cursor), 60)
        tables = read_recorded_tables(_fetch(cursor, DESCRIBE_TABLES))
        later = f"(n.cut IS NULL OR n.cut > {position.number})"
        noted = [f"SELECT '{one.name}', ROW(k.*)::text FROM ({one.select_noted_keys(later)}) AS k" for one in tables]
        changed = set(_fetch(cursor, " UNION ALL ".join(noted)))
        expected = _read_rows(cursor, tables, changed)
        with contextlib.closing(postgres.connect(_SCRATCH)) as scratch, scratch.cursor() as replayed:
            if _fetch(cursor, "SELECT FROM journal_notes LIMIT 1"):
                # The note about dropped partitions has no keys.
                for name in DAILY_TABLES:
                    ((oldest,),) = _fetch(cursor, f"SELECT coalesce(min(at), now()) FROM {name}")
                    replayed.execute(f"DELETE FROM {name} WHERE at < %s", (oldest,))
            actual = _read_rows(replayed, tables, changed)
    extra, missing = (
        [f"{row[0]} {row[2][:400]}" for row in rows][:5] for rows in (actual - expected, expected - actual)
    )
    problem = f"the journal differs from the database: {cell} at {position}: unexpected {extra}, missing {missing}"
    expect(actual == expected, problem)


def _fetch(cursor: Any, sql: str) -> list[Any]:
    cursor.execute(sql)
    return list(cursor.fetchall())


def _read_rows(cursor: Any, tables: list[RecordedTable], left_out: set[tuple[str, str]]) -> Counter[TableRow]:
    selects = (
        f"SELECT '{one.name}', ROW({one.key_values})::text, ROW({one.column_names})::text FROM {one.name}"
        for one in tables
    )
    return Counter(row for row in _fetch(cursor, " UNION ALL ".join(selects)) if row[:2] not in left_out)


def _load_known_point(installation: Installation, cell: str, cursor: Any) -> JournalPosition:
    """Begin a snapshot of the original database, and load the newest point into the scratch database.

    The snapshot does not know that point if a worker of the killed node has stored another segment meanwhile.
    """
    cursor.execute("ROLLBACK")
    cursor.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
    ((known,),) = _fetch(cursor, "SELECT attempts || position FROM journal_position")
    ((salt_key,),) = _fetch(cursor, "SELECT value FROM keys WHERE name = 'scram salts'")
    installation.empty_database(_SCRATCH)
    position = blockingCallFromThread(reactor, _load_newest_point, installation, cell, bytes(salt_key))
    expect(str(position) in known, f"a database does not know its newest segment: {cell}: {position}, {known}")
    return position


async def _load_newest_point(installation: Installation, cell: str, salt_key: bytes) -> JournalPosition:
    closers: Closers = []
    host = CommandHost(load_configuration(installation.folder / f"{cell}.toml"), reactor, closers, lambda *_: None)
    try:
        objects = host.read_bodies_in(host.open_stored_objects())
        listing = await list_journal(objects)
        state = await JournalState.open(host, objects, listing, max(listing.segments), salt_keys=[salt_key])
        await load_state(state, installation.postgres.settings(_SCRATCH), reactor, host.show, LoadPurpose.READING)
        expect(not state.damages, f"the journal is damaged: {cell}: {state.damages}")
        return state.point.position
    finally:
        await close_all(closers)
