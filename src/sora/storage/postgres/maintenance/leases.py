"""Leases in PostgreSQL, timed by the server's clock.

The table `leases` also has the rows of `node_settings`, `cells/running_nodes` and `moves/deletion_notes`. Released
nodes read and write them there during a rolling upgrade.
"""

from typing import Final

from sora.aio import returns_deferred
from sora.storage.interfaces.leases import LeaseLost
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import clean_text
from sora.storage.postgres.sql_store import SqlStore

_TAKE: Final = SqlStatement("""
INSERT INTO leases AS l (name, turn, holder, until)
VALUES (%(name)s, 1, %(holder)s, now() + make_interval(secs => %(seconds)s))
ON CONFLICT (name) DO UPDATE SET turn = l.turn + 1, holder = excluded.holder, until = excluded.until
 WHERE l.until <= now()
RETURNING turn
""")
_KEEP: Final = SqlStatement("""
UPDATE leases SET until = greatest(until, now() + make_interval(secs => %(seconds)s))
 WHERE name = %(name)s AND turn = %(turn)s AND until > now() RETURNING turn
""")
# The present time would lie in the future again if the clock is set back.
_RELEASE: Final = SqlStatement("UPDATE leases SET until = 'epoch' WHERE name = %(name)s AND turn = %(turn)s")


class PostgresLeases(SqlStore):
    """`storage.interfaces.leases.LeaseStore` on PostgreSQL."""

    @returns_deferred
    async def acquire(self, name: str, holder: str, *, seconds: float) -> int | None:
        values = {"name": name, "holder": clean_text(holder), "seconds": float(seconds)}
        rows = await self._database.change(_TAKE, values, mailboxes=())
        return rows[0][0] if rows else None

    @returns_deferred
    async def extend(self, name: str, turn: int, *, seconds: float) -> None:
        if not await self._database.change(
            _KEEP, {"name": name, "turn": turn, "seconds": float(seconds)}, mailboxes=()
        ):
            raise LeaseLost("another node has taken over this job")

    @returns_deferred
    async def release(self, name: str, turn: int) -> None:
        await self._database.change(_RELEASE, {"name": name, "turn": turn}, mailboxes=())
