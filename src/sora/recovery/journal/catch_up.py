"""Applies the segments that a database lacks to its tables, in one transaction. Everything here blocks.

The principle: nothing is lost on either side. A note whose transaction no segment names is a change that only the
database has. If a segment has changed the same row, or if a constraint fails, the two have parted, and nothing happens.
"""

# ruff: noqa: S608  the pieces are constants, and names from PostgreSQL's catalog

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import psycopg2

from sora.core.errors import Busy
from sora.recovery.database import connect_to_database
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.content import JournalBlock, JournalHeader
from sora.recovery.journal.names import SegmentName
from sora.recovery.journal.replay import JournalReplay, select_last_rows
from sora.storage.postgres.connection.own_schema import IS_OWN_SEQUENCE
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.connection.statement import quote_identifier
from sora.storage.postgres.maintenance.journal import BEGIN_EPOCH, END_SIGN_INS, TRANSACTION_NAME
from sora.storage.postgres.schema.journal_tables import EVERYTHING, RecordedTable
from sora.storage.postgres.schema.moved_tables import DERIVED_TABLES

# A standby may be missing after a fail-over. One that lacks this transaction repeats it.
_BEGIN: Final = """
SET LOCAL lock_timeout = '5s'; SET LOCAL synchronous_commit = local; SET LOCAL jit = off;
CREATE TEMP TABLE recorded_transactions (name bigint) ON COMMIT DROP;
SELECT max(version) FROM schema_version
"""
_LOCK_POSITION: Final = f"""
SELECT position, EXISTS (SELECT FROM journal_notes WHERE relation = '{EVERYTHING}'), current_epoch()
  FROM journal_position FOR UPDATE
"""
_IS_OWN_NOTE: Final = (
    f"noted_at IS NOT NULL AND NOT EXISTS (SELECT FROM recorded_transactions WHERE name = {TRANSACTION_NAME})"
)
_REFERENCED_TABLES: Final = """
SELECT relname::text FROM pg_class WHERE oid IN (SELECT confrelid FROM pg_constraint WHERE contype = 'f')
"""
_SUMMARY_TABLES: Final = ("database_epoch", "domain_quotas")
"""Both sides change these by themselves, and `_FINISH` makes them right."""
_EVENT_TABLE: Final = "webhook_events"
"""Both sides may have sent the same event. If it returns, it is merely repeated."""
_LOG_TABLES: Final = ("api_calls", "master_uses")
"""A database adds rows to these even before it is checked. Nothing refers to them, so they can get other ids."""
_AFTER_CHANGES: Final = {
    "mailboxes": [
        f"DELETE FROM {name} WHERE mailbox_id IN (SELECT key1 FROM keys_of_mailboxes)" for name in DERIVED_TABLES
    ],
}
"""For tables that the journal leaves out, and that a change of a recorded table may have outdated."""
_RAISE_SEQUENCE: Final = f"""
SELECT setval(quote_ident(sequencename), greatest(last_value, %s)) FROM pg_sequences
 WHERE {IS_OWN_SEQUENCE} AND sequencename = %s
"""
# Clients may know numbers from after the last segment.
_FINISH: Final = f"""
UPDATE journal_position SET position = %(position)s, attempts = '{{}}', number = greatest(number, %(number)s),
       moment = greatest(moment, %(moment)s);
UPDATE domain_quotas SET counted_at = NULL;
UPDATE database_epoch SET number = greatest(number, %(epoch)s);
{END_SIGN_INS};
{BEGIN_EPOCH}
"""


class HistoriesParted(BackupFailed):
    """The segments do not fit the database."""


@contextmanager
def _explain_errors() -> Iterator[None]:
    try:
        yield
    except (psycopg2.OperationalError, psycopg2.InterfaceError) as error:
        raise Busy(f"the journal cannot be replayed now: {error.diag.message_primary or 'no connection'}") from None
    except psycopg2.Error as error:
        raise HistoriesParted(error.diag.message_primary) from None


def _write_steps(table: RecordedTable, *, is_referenced: bool) -> Iterator[str]:
    """Yield the parts of a WITH clause that delete, update and insert the changed rows of a table, in this order."""
    name = table.name
    key = f"({table.key_values})"
    is_changed = f"{key} IN (SELECT {', '.join(table.key_names)} FROM keys_of_{name})"
    insert = f"INSERT INTO {name} ({table.column_names}) OVERRIDING SYSTEM VALUE SELECT * FROM last_{name} AS n"
    after_deletion = f"(SELECT count(*) FROM deleted_{name}) >= 0"
    yield f"last_{name} AS ({select_last_rows(table, table.column_names)})"
    if not is_referenced:
        yield f"deleted_{name} AS (DELETE FROM {name} WHERE {is_changed} RETURNING 1)"
        yield f"inserted_{name} AS ({insert} WHERE {after_deletion})"
        return
    # Deleting a row that stays would also delete the rows that refer to it.
    key_columns = [column for column, _ in table.key]
    is_same = " AND ".join(f"t.{column} = n.{column}" for column in key_columns)
    others = [quoted for column, _ in table.columns if (quoted := quote_identifier(column)) not in key_columns]
    values = ", ".join(f"{column} = n.{column}" for column in others or key_columns)
    yield f"""deleted_{name} AS (
        DELETE FROM {name} AS t WHERE {is_changed} AND NOT EXISTS (SELECT FROM last_{name} AS n WHERE {is_same})
        RETURNING 1)"""
    yield f"""updated_{name} AS (
        UPDATE {name} AS t SET {values} FROM last_{name} AS n WHERE {is_same} AND {after_deletion} RETURNING 1)"""
    yield f"""inserted_{name} AS (
        {insert} WHERE NOT EXISTS (SELECT FROM {name} AS t WHERE {is_same})
                   AND {after_deletion} AND (SELECT count(*) FROM updated_{name}) >= 0)"""


class JournalCatchUp:
    """One attempt. Methods raise `HistoriesParted`, `JournalDamaged` and `Busy`; the database is then unchanged."""

    def __init__(self, settings: DatabaseSettings, secret_key: bytes) -> None:
        self._connection: Any = connect_to_database(settings)
        self._cursor = self._connection.cursor()
        self._header: JournalHeader | None = None
        with _explain_errors():
            self._cursor.execute(_BEGIN)
            (self._version,) = self._cursor.fetchone()
            self._replay = JournalReplay(self._cursor, None, secret_key)

    def write_blocks(self, header: JournalHeader, blocks: list[JournalBlock]) -> None:
        """Collect the next object of the segments."""
        columns = self._replay.columns
        if header.version != self._version or any(columns.get(name) != one for name, one in header.columns.items()):
            raise HistoriesParted("the database has another schema than the segments of the journal")
        with _explain_errors():
            if header is not self._header:
                self._header = header
                self._cursor.execute(
                    "INSERT INTO recorded_transactions SELECT unnest(%s::bigint[])", (header.transactions,)
                )
            self._replay.write_blocks(header, blocks)

    def commit(self, start: str | None, head: SegmentName) -> None:
        """Apply the collected segments, which lead from the position `start` to `head`."""
        run = self._cursor.execute
        tables = self._replay.changed_tables
        with _explain_errors():
            run(_LOCK_POSITION)
            position, lacks_notes, epoch = self._cursor.fetchone()
            if position != start:
                raise Busy("another node has replayed the journal")
            if lacks_notes:
                raise HistoriesParted("the database has changes that the journal has not recorded")
            for name, value in self._replay.sequences.items():
                run(_RAISE_SEQUENCE, (value, name))
            for name, table in tables.items():
                run(f"LOCK {name} IN SHARE ROW EXCLUSIVE MODE; ANALYZE keys_of_{name}, rows_of_{name}")
                self._protect_own_changes(table)
                # The segments have what triggers have done.
                run(f"ALTER TABLE {name} DISABLE TRIGGER USER")
            self._replace_rows()
            for name in tables:
                run(";".join([f"ALTER TABLE {name} ENABLE TRIGGER USER", *_AFTER_CHANGES.get(name, ())]))
            values = {"position": str(head.position), "number": head.position.number, "moment": head.moment}
            run(_FINISH, values | {"epoch": epoch})
            self._connection.commit()

    def _protect_own_changes(self, table: RecordedTable) -> None:
        replayed = f"SELECT {', '.join(table.key_names)} FROM keys_of_{table.name}"
        clashes = f"{table.select_noted_keys(_IS_OWN_NOTE)} INTERSECT {replayed}"
        if table.name in _LOG_TABLES:
            self._cursor.execute(f"UPDATE {table.name} SET id = DEFAULT WHERE id IN ({clashes})")
        elif table.name not in (*_SUMMARY_TABLES, _EVENT_TABLE):
            self._cursor.execute(f"{clashes} LIMIT 1")
            if self._cursor.rowcount:
                raise HistoriesParted(
                    f"the database and the segments of the journal have changed the same rows of {table.name}"
                )

    def _replace_rows(self) -> None:
        """Change all tables in one statement, at whose end PostgreSQL checks the references."""
        self._cursor.execute(_REFERENCED_TABLES)
        referenced = {name for (name,) in self._cursor.fetchall()}
        steps = [
            step
            for name, table in self._replay.changed_tables.items()
            for step in _write_steps(table, is_referenced=name in referenced)
        ]
        if steps:
            self._cursor.execute(f"WITH {', '.join(steps)} SELECT; SET CONSTRAINTS ALL IMMEDIATE")

    def close(self) -> None:
        """Close the connection. What was not committed is rolled back."""
        with suppress(psycopg2.Error):
            self._connection.cancel()
        self._connection.close()
