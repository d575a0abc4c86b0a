"""Figures about the work and the size of sora's PostgreSQL, read on a connection of the benchmark."""

from collections import Counter
from pathlib import Path
from typing import Any

import psycopg2

_TRANSACTIONS = "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()"
_CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
_TABLE_SIZES = (
    "SELECT relname, pg_total_relation_size(oid) FROM pg_class WHERE relkind = 'r' AND relnamespace IN "
    "(SELECT oid FROM pg_namespace WHERE nspname NOT LIKE 'pg\\_%' AND nspname <> 'information_schema') ORDER BY 1"
)
_STAGED_BODIES = "SELECT count(*) FROM staged_bodies"
# The notice wakes the job. An older checkout lacks its function, `announce_job_work_queued`.
_MAKE_TEXTS_DUE = """
WITH due AS (UPDATE waiting_texts SET due_at = now() WHERE due_at > now() RETURNING pg_notify('sora', '0:0:-8'))
SELECT count(*) FROM waiting_texts
"""
_WAITING_ATTACHMENTS = "SELECT count(*) FROM bodies WHERE attachments = 1"
_TAKE_LEASE = "UPDATE leases SET turn = turn + 1, until = now() + interval '{:d}s' WHERE name = '{}' RETURNING turn"
ROWS_READ = """
SELECT t.relname, t.seq_tup_read
       + (SELECT coalesce(sum(i.idx_tup_read), 0)::bigint FROM pg_stat_user_indexes AS i WHERE i.relid = t.relid)
  FROM pg_stat_user_tables AS t
"""
"""The rows of each table that scans have returned so far, also those that only an index has returned."""


class SoraDatabase:
    """A connection to the embedded PostgreSQL of a running sora server. Each query is a transaction."""

    def __init__(self, state: Path) -> None:
        """Connect to the PostgreSQL below a state directory."""
        lock = next(state.rglob("postmaster.pid")).read_text("utf-8").splitlines()
        self._connection: Any = psycopg2.connect(host=lock[4], port=int(lock[3]), user="postgres", dbname="sora")
        self._connection.autocommit = True
        self._query_count = 0
        self.socket_directory = lock[4]
        self.backend_pid: int = self._connection.get_backend_pid()

    def _query(self, statement: str) -> list[tuple[Any, ...]]:
        self._query_count += 1
        with self._connection.cursor() as cursor:
            cursor.execute(statement)
            rows: list[tuple[Any, ...]] = cursor.fetchall()
            return rows

    def count_transactions(self) -> int:
        """Return the number of transactions since the database was created, without those of this connection.

        PostgreSQL counts the last transactions of a connection up to ten seconds after the connection became idle.
        """
        self._query("SELECT pg_stat_force_next_flush()")
        return int(self._query(_TRANSACTIONS)[0][0]) - self._query_count + 1

    def count_connections(self) -> int:
        """Return the number of other clients."""
        return int(self._query(_CONNECTIONS)[0][0])

    def count_staged_bodies(self) -> int:
        """Return the number of bodies that wait for their upload."""
        return int(self._query(_STAGED_BODIES)[0][0])

    def make_texts_due(self) -> int:
        """End the delay of the search texts that wait for a text pack; return how many wait."""
        return int(self._query(_MAKE_TEXTS_DUE)[0][0])

    def count_unassigned_texts(self) -> int:
        """Return the number of search texts that the job for text packs has not seen yet."""
        return int(self._query("SELECT count(*) FROM waiting_texts WHERE account_id IS NULL")[0][0])

    def count_waiting_texts(self) -> int:
        """Return the number of search texts that wait for a text pack."""
        return int(self._query("SELECT count(*) FROM waiting_texts")[0][0])

    def count_waiting_attachments(self) -> int:
        """Return the number of bodies whose attachments have not been read yet."""
        return int(self._query(_WAITING_ATTACHMENTS)[0][0])

    def count_packed_pages(self, messages: int) -> int:
        """Return the number of pages with packed sort keys in the mailboxes with so many messages."""
        pages = "SELECT count(*) FROM packed_sort_keys JOIN mailboxes ON id = mailbox_id WHERE messages = {:d}"
        return int(self._query(pages.format(messages))[0][0])

    def count_journal_notes(self) -> int:
        """Return the number of changes that wait for a segment."""
        return int(self._query("SELECT count(noted_at) FROM journal_notes")[0][0])

    def take_lease(self, job: str, seconds: int) -> bool:
        """Keep a job from working for so long from now, as another node would; return False if it has never worked."""
        return bool(self._query(_TAKE_LEASE.format(seconds, job)))

    def count_rows_read(self) -> Counter[str]:
        """Return the rows that were read so far, by table. Those of the last ten seconds may be missing."""
        return Counter(dict(self._query(ROWS_READ)))

    def execute(self, statements: str) -> None:
        """Run statements that return no rows."""
        self._query_count += 1
        with self._connection.cursor() as cursor:
            cursor.execute(statements)

    def measure_after_vacuum(self, *, full: bool) -> int:
        """Vacuum all tables, with `full` by rewriting them without free space; return their size in octets."""
        self.execute("VACUUM FULL" if full else "VACUUM")
        return sum(self.read_table_sizes().values())

    def read_table_sizes(self) -> dict[str, int]:
        """Return the size of each table in octets, with its indexes and TOAST data."""
        return {str(name): int(size) for name, size in self._query(_TABLE_SIZES)}

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()
