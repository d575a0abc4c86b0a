"""The shared settings of each node, in rows of `leases`: these end by themselves, and are in no journal."""

# ruff: noqa: S608  the pieces are constants

import json
from typing import Final

from sora.aio import returns_deferred
from sora.storage.interfaces.node_settings import RESTART_TIME, NodeSettings
from sora.storage.postgres.sql_store import SqlStore

_PREFIX: Final = "node settings "
_LIST: Final = f"SELECT name, holder, until > now() FROM leases WHERE starts_with(name, '{_PREFIX}')"
# Neither a node's start nor its end waits for the disk or a standby.
_ANNOUNCE: Final = f"""
SET LOCAL synchronous_commit = off;
INSERT INTO leases (name, turn, holder, until)
VALUES (%(name)s, %(process)s, %(record)s, now() + make_interval(secs => %(seconds)s))
    ON CONFLICT (name) DO UPDATE SET turn = excluded.turn, holder = excluded.holder, until = excluded.until;
DELETE FROM leases WHERE name IN (
    SELECT name FROM leases
     WHERE %(forgets)s AND starts_with(name, '{_PREFIX}') AND until < now() - make_interval(secs => {RESTART_TIME})
       FOR UPDATE SKIP LOCKED)
"""
_RECORD_STOP: Final = """
SET LOCAL synchronous_commit = off;
UPDATE leases SET until = now() WHERE name = %(name)s AND turn = %(process)s
"""


class PostgresNodeSettings(SqlStore):
    """`storage.interfaces.node_settings.NodeSettingsStore` on PostgreSQL."""

    @returns_deferred
    async def list_nodes(self) -> list[NodeSettings]:
        nodes = []
        for row_name, record, is_running in await self._database.fetch(_LIST):
            # A later release may record more.
            name, values, changed_at, *_ = json.loads(record)
            id = row_name.removeprefix(_PREFIX)
            nodes.append(NodeSettings(id=id, name=name, values=values, changed_at=changed_at, is_running=is_running))
        return sorted(nodes, key=lambda node: (node.name, node.id))

    @returns_deferred
    async def announce(self, node: NodeSettings, process: int, *, seconds: float, forgets_retired: bool) -> None:
        record = json.dumps([node.name, node.values, node.changed_at])
        row = {"name": _PREFIX + node.id, "process": process, "record": record}
        await self._database.fetch(_ANNOUNCE, row | {"seconds": seconds, "forgets": forgets_retired})

    @returns_deferred
    async def record_stop(self, id: str, process: int) -> None:
        await self._database.fetch(_RECORD_STOP, {"name": _PREFIX + id, "process": process})
