"""Asks the servers of a database for their roles, standbys and settings."""

from typing import Any, Final, NamedTuple

import attrs

from sora import aio
from sora.aio import Reactor, returns_deferred
from sora.core.errors import DatabaseUnavailable
from sora.storage.interfaces.replication import DatabaseHostState, ReplicationState, StandbyState
from sora.storage.postgres.connection.connecting import connect_to_server, finish_or_close, list_addresses
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.hosts import DatabaseAddress
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.connection.statement import NamedRowStatement

HOST_TIMEOUT: Final = 2.0
"""Seconds to wait for a host, so that a frozen one does not make the whole health check fail."""


class _HostColumns(NamedTuple):
    """A row of `_STATE`: the host, and one of its standbys if it has any."""

    is_primary: bool
    is_receiving: bool
    fsync: bool
    synchronous_commit: str
    standby_names: str
    application_name: str | None
    is_synchronous: bool | None
    lag_octets: int | None
    lag_seconds: float | None


# One row for each standby, or one without. Logical replication is connected to a database, and is no standby. Without
# pg_read_all_stats, only the pid and the name of a standby are visible.
_STATE: Final = NamedRowStatement(
    """
SELECT NOT pg_is_in_recovery() AS is_primary, EXISTS (SELECT FROM pg_stat_wal_receiver) AS is_receiving,
       current_setting('fsync') = 'on' AS fsync, current_setting('synchronous_commit') AS synchronous_commit,
       current_setting('synchronous_standby_names') AS standby_names, standbys.*
  FROM (SELECT) AS server LEFT JOIN (
       SELECT r.application_name, r.sync_state IN ('sync', 'quorum') AS is_synchronous,
              CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_lsn() - r.replay_lsn)::bigint END AS lag_octets,
              CASE WHEN r.state IS NOT NULL THEN coalesce(extract(epoch FROM r.replay_lag), 0)::float8 END
              AS lag_seconds
         FROM pg_stat_replication AS r JOIN pg_stat_activity AS a USING (pid)
        WHERE a.datid IS NULL AND r.state IS DISTINCT FROM 'backup') AS standbys ON true
 ORDER BY standbys.application_name
""",
    row=_HostColumns,
)


class PostgresReplication:
    """`ReplicationReader` for the hosts of `[database]`."""

    def __init__(self, database: DatabaseClient | None, settings: DatabaseSettings, reactor: Reactor) -> None:
        """`database` is None if no primary is usable."""
        self._database = database
        self._settings = attrs.evolve(settings, connect_timeout=min(settings.connect_timeout, HOST_TIMEOUT))
        self._reactor = reactor

    @returns_deferred
    async def read_state(self) -> ReplicationState:
        settings = self._settings
        if settings.socket_dir is not None:
            # The embedded PostgreSQL has no standbys.
            return ReplicationState()
        if len(settings.hosts) == 1 and self._database is not None:
            # The host may be a pooler without a spare connection.
            host = _make_host_state(settings.hosts[0], 0, await self._database.fetch(_STATE.text))
            return ReplicationState((host,), settings.require_standby)
        failures: dict[DatabaseAddress, str] = {}
        addresses = await list_addresses(settings, self._reactor, failures)
        answers = await aio.gather([aio.start(self._ask_server(address, failures)) for address in addresses])
        # Several addresses may lead to one server, and a host need not answer at all of its addresses.
        servers = dict(answer for answer in reversed(answers) if answer is not None)
        answering = {address.host for address in addresses if address not in failures}
        silent = {address.host: reason for address, reason in failures.items() if address.host not in answering}
        hosts = [*servers.values(), *(DatabaseHostState(host, reason) for host, reason in silent.items())]
        hosts.sort(key=lambda state: settings.hosts.index(state.host))
        return ReplicationState(tuple(hosts), settings.require_standby)

    async def _ask_server(
        self, address: DatabaseAddress, failures: dict[DatabaseAddress, str]
    ) -> tuple[object, DatabaseHostState] | None:
        """Return what identifies a server, and its state. If it does not answer, add the reason to `failures`."""
        try:
            connection, status = await connect_to_server(self._settings, self._reactor, address)
            rows = await finish_or_close(self._settings, connection, connection.query(_STATE.text))
        except DatabaseUnavailable as error:
            failures[address] = str(error)
            return None
        connection.close()
        return status.instance, _make_host_state(address.host, status.timeline, rows)


def _make_host_state(host: str, timeline: int, rows: Any) -> DatabaseHostState:
    named_rows = _STATE.name_rows(rows)
    server = named_rows[0]
    return DatabaseHostState(
        host,
        is_primary=server.is_primary,
        timeline=timeline,
        is_receiving=server.is_receiving,
        fsync=server.fsync,
        synchronous_commit=server.synchronous_commit,
        synchronous_standby_names=server.standby_names,
        standbys=tuple(
            StandbyState(row.application_name, row.is_synchronous, row.lag_octets, row.lag_seconds)
            for row in named_rows
            if row.application_name is not None
        ),
    )
