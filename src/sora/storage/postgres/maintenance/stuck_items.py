"""The stuck items of background jobs in PostgreSQL. `functions/stuck_items.sql` computes their pauses."""

from collections.abc import Collection
from typing import Final

from sora.aio import returns_deferred
from sora.storage.interfaces.stuck_items import StuckWork
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import clean_text, make_value
from sora.storage.postgres.schema import late_indexes
from sora.storage.postgres.sql_store import SqlStore

_DELAY: Final = SqlStatement("SELECT delay_items(%(job)s, %(items)s::text[], %(error)s, %(shown)s)")
_FORGET: Final = SqlStatement("DELETE FROM stuck_items WHERE job = %(job)s AND item = ANY (%(items)s::text[])")
_IS_DELAYED: Final = SqlStatement("SELECT is_item_delayed(%(job)s, %(item)s)")
_DUE: Final = SqlStatement("""
SELECT item FROM stuck_items WHERE job = %(job)s AND due_at <= now() ORDER BY due_at, item LIMIT %(limit)s
""")
_ITEMS: Final = SqlStatement("SELECT item FROM stuck_items WHERE job = %(job)s ORDER BY item")
_SUMMARY: Final = SqlStatement(f"""
SELECT DISTINCT ON (job) job, count(*) OVER (PARTITION BY job), item, since, error
  FROM (SELECT job, item, since, error FROM stuck_items WHERE expires_at > now()
        UNION ALL {late_indexes.STUCK_BUILD}) AS items
 ORDER BY job, since, item
""")  # noqa: S608  the piece is a constant
_DELETE_EXPIRED: Final = SqlStatement("DELETE FROM stuck_items WHERE expires_at <= now()")


class PostgresStuckItems(SqlStore):
    """`storage.interfaces.stuck_items.StuckItemStore` on PostgreSQL."""

    @returns_deferred
    async def delay(self, job: str, items: Collection[str], error: str, *, shown: float) -> None:
        values = {"job": job, "items": list(items), "error": clean_text(error), "shown": float(shown)}
        await self._database.change(_DELAY, values, mailboxes=())

    @returns_deferred
    async def forget(self, job: str, items: Collection[str]) -> None:
        await self._database.change(_FORGET, {"job": job, "items": list(items)}, mailboxes=())

    @returns_deferred
    async def is_delayed(self, job: str, item: str) -> bool:
        return bool((await self._database.fetch(_IS_DELAYED, {"job": job, "item": item}))[0][0])

    @returns_deferred
    async def list_due(self, job: str, *, limit: int) -> list[str]:
        return [item for (item,) in await self._database.fetch(_DUE, {"job": job, "limit": limit})]

    @returns_deferred
    async def list_items(self, job: str) -> list[str]:
        return [item for (item,) in await self._database.fetch(_ITEMS, {"job": job})]

    @returns_deferred
    async def summarize(self) -> list[StuckWork]:
        rows = await self._database.fetch(_SUMMARY, {"wait_max": late_indexes.BUILD_WAIT_MAX})
        return [make_value(StuckWork, row) for row in rows]

    @returns_deferred
    async def delete_expired(self) -> None:
        await self._database.change(_DELETE_EXPIRED, {}, mailboxes=())
