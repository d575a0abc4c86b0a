"""Indexes of large tables, which are built after the migration, while all nodes go on reading and writing.

Statements are right with the former index too, only slower. One of the two is valid at every moment, and each step can
be repeated:

| the new index | the former one | next step                                        |
|---------------|----------------|--------------------------------------------------|
| missing       | exists         | build the new one                                |
| invalid       | exists         | drop the new one: its build was interrupted      |
| valid         | exists         | drop the former one                              |
| valid         | missing        | none                                             |
"""

from typing import Final, NamedTuple

import psycopg2
from twisted.logger import Logger

from sora.storage.postgres.connection.adapter import DatabaseConnection
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.failures import translate_error
from sora.storage.postgres.connection.hosts import APPLICATION
from sora.storage.postgres.connection.opening import ConnectionOpener

log = Logger()


class LateIndex(NamedTuple):
    """An index that replaces another one."""

    name: str
    definition: str
    former_name: str


LATE_INDEXES: Final = (
    LateIndex("messages_body_mailbox", "messages (body_id, mailbox_id)", "messages_body"),
    LateIndex("tombstones_body_account", "tombstones (body_id, account_id)", "tombstones_body"),
)
BUILD_LOCK: Final = 0x736F7269
"""The key of the advisory lock: "sori" in ASCII. It is not that of the migration, so that other nodes can start."""
BUILD_WAIT_MAX: Final = 10.0
"""Seconds for which a build may wait for the transaction of another program until it counts as stuck."""
STUCK_BUILD: Final = f"""
SELECT 'indexes', 'the update of the indexes', wait.waitstart,
       'it waits until the transaction of PostgreSQL''s process ' || string_agg(other.pid::text, ' and ') || ' ends'
  FROM pg_locks AS build
  JOIN pg_locks AS wait ON wait.pid = build.pid AND wait.waitstart < now() - %(wait_max)s * interval '1 s'
 CROSS JOIN unnest(pg_blocking_pids(wait.pid)) AS blocker
  JOIN pg_stat_activity AS other ON other.pid = blocker AND other.application_name !~ '^{APPLICATION}( |$)'
 WHERE build.locktype = 'advisory' AND build.objid = {BUILD_LOCK} AND build.granted
   AND build.database = (SELECT oid FROM pg_database WHERE datname = current_database())
 GROUP BY wait.waitstart
"""  # noqa: S608  the pieces are constants
"""The stuck item of such a build. sora's own transactions, as that of a backup, end by themselves."""
_READ_VALIDITY: Final = """
SELECT name, indisvalid FROM unnest(%(names)s::text[]) AS name JOIN pg_index ON indexrelid = to_regclass(name)
"""
# Without the check, the build of a killed server would go on, and keep a restore out.
_SETTINGS: Final = "SET statement_timeout = 0; SET lock_timeout = 0; SET client_connection_check_interval = '1s'"


async def _read_validity(source: DatabaseClient | DatabaseConnection) -> dict[str, bool]:
    """Return for each of the new and former indexes that exists whether it is valid."""
    parameters = {"names": [name for index in LATE_INDEXES for name in (index.name, index.former_name)]}
    ask = source.fetch if isinstance(source, DatabaseClient) else source.query
    return dict(await ask(_READ_VALIDITY, parameters))


def _list_steps(validity: dict[str, bool]) -> list[str]:
    steps = []
    for index in LATE_INDEXES:
        if validity.get(index.name) is False:
            steps.append(f"DROP INDEX CONCURRENTLY {index.name}")
        if not validity.get(index.name):
            steps.append(f"CREATE INDEX CONCURRENTLY {index.name} ON {index.definition}")
        if index.former_name in validity:
            steps.append(f"DROP INDEX CONCURRENTLY {index.former_name}")
    return steps


async def build_late_indexes(database: DatabaseClient) -> bool:
    """Build the missing indexes. Return False if another node is doing that. Raises the errors of the store."""
    if not _list_steps(await _read_validity(database)):
        return True
    connection = await ConnectionOpener(database.pool.settings, database.pool.reactor).start()
    try:
        # A build waits for all running statements, so one that waited for this lock would cause a deadlock.
        if not (await connection.query(f"SELECT pg_try_advisory_lock({BUILD_LOCK})"))[0][0]:
            return False
        await connection.query(_SETTINGS)
        for step in _list_steps(await _read_validity(connection)):
            log.info("updating the database's indexes in the background: {step}", event="index-update", step=step)
            await connection.query(step)
        # Some poolers keep the session open, and with it the lock.
        await connection.query(f"SELECT pg_advisory_unlock({BUILD_LOCK})")
    except psycopg2.Error as error:
        raise translate_error(error, changes=False) from error
    finally:
        connection.close()
    log.info("the database's indexes are up to date", event="indexes-updated")
    return True
