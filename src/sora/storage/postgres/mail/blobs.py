"""Uploaded blobs in PostgreSQL."""

from typing import Final

from sora.aio import returns_deferred
from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.storage.interfaces.blobs import UploadedBlob
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import make_field_parameters, make_value
from sora.storage.postgres.sql_store import SqlStore

_DELETE_EXPIRED: Final = SqlStatement("""
DELETE FROM uploaded_blobs WHERE id = ANY (ARRAY(
    SELECT id FROM uploaded_blobs AS u
     WHERE expires_at <= now() AND NOT EXISTS (SELECT FROM held_accounts AS k WHERE k.account_id = u.account_id)
     ORDER BY expires_at LIMIT %(limit)s FOR UPDATE SKIP LOCKED))
RETURNING id
""")
_ADD: Final = SqlStatement("""
INSERT INTO uploaded_blobs (id, account_id, media_type, size, data, object_key, expires_at)
SELECT %(id)s::text, %(account)s::bigint, %(media_type)s::text, %(size)s::bigint, %(data)s::bytea, %(object_key)s::text,
       now() + make_interval(secs => %(lasts)s::double precision)
 WHERE greatest(%(size)s::bigint, %(size_min)s::bigint)
       + (SELECT coalesce(sum(greatest(size, %(size_min)s::bigint)), 0) FROM uploaded_blobs
           WHERE account_id = %(account)s::bigint AND expires_at > now()) <= %(size_max)s::bigint
RETURNING id
""")
_REMOVE: Final = SqlStatement("DELETE FROM uploaded_blobs WHERE id = %(id)s AND account_id = %(account)s")
_FIND: Final = SqlStatement("""
SELECT id, media_type, size, data, object_key FROM uploaded_blobs
 WHERE id = %(id)s AND account_id = %(account)s AND expires_at > now()
""")


class PostgresUploadedBlobs(SqlStore):
    """`storage.interfaces.blobs.UploadedBlobs` on PostgreSQL."""

    @returns_deferred
    async def add(
        self, account: AccountId, blob: UploadedBlob, *, lasts: float, size_max: int, size_min: int = 0
    ) -> None:
        values = {
            "account": account,
            "lasts": float(lasts),
            "size_max": size_max,
            "size_min": size_min,
            **make_field_parameters(blob),
        }
        if not await self._database.change(_ADD, values, mailboxes=()):
            raise LimitReached(f"the account has uploaded more than {size_max} bytes that it has not used yet")

    @returns_deferred
    async def remove(self, account: AccountId, id: str) -> None:
        await self._database.change(_REMOVE, {"id": id, "account": account}, mailboxes=())

    @returns_deferred
    async def delete_expired(self, *, limit: int) -> int:
        return len(await self._database.change(_DELETE_EXPIRED, {"limit": limit}, mailboxes=()))

    @returns_deferred
    async def find(self, account: AccountId, id: str) -> UploadedBlob | None:
        rows = await self._database.fetch(_FIND, {"id": id, "account": account})
        return make_value(UploadedBlob, rows[0]) if rows else None
