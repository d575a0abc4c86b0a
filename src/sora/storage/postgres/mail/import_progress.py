"""The progress of imports in PostgreSQL."""

from collections.abc import Mapping
from typing import Final

from sora.aio import returns_deferred
from sora.core.ids import AccountId
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.sql_store import SqlStore

_READ_HEADS: Final = SqlStatement(
    "SELECT folder, data FROM import_progress WHERE account_id = %(account)s AND page = 0"
)
_READ_UNMOVED_HEADS: Final = SqlStatement("""
SELECT p.data FROM accounts AS a JOIN import_progress AS p ON p.account_id = a.id
 WHERE p.folder = %(folder)s AND p.page = 0 AND a.moved_at IS NULL AND a.deleted_at IS NULL
""")
_READ_PAGES: Final = SqlStatement("""
SELECT data FROM import_progress WHERE account_id = %(account)s AND folder = %(folder)s AND page > 0 ORDER BY page
""")
_WRITE_PAGES: Final = SqlStatement("""
WITH given AS (SELECT * FROM unnest(%(pages)s::integer[], %(contents)s::bytea[]) AS u (page, data)),
removed AS (
    DELETE FROM import_progress
     WHERE account_id = %(account)s AND folder = %(folder)s AND page IN (SELECT page FROM given WHERE data IS NULL)
)
INSERT INTO import_progress (account_id, folder, page, data)
SELECT %(account)s, %(folder)s, page, data FROM given WHERE data IS NOT NULL
    ON CONFLICT (account_id, folder, page) DO UPDATE SET data = excluded.data
""")


class PostgresImportProgress(SqlStore):
    """`storage.interfaces.import_progress.ImportProgressStore` on PostgreSQL."""

    @returns_deferred
    async def read_heads(self, account: AccountId) -> dict[str, bytes]:
        return {folder: bytes(data) for folder, data in await self._database.fetch(_READ_HEADS, {"account": account})}

    @returns_deferred
    async def read_unmoved_heads(self, folder: str) -> list[bytes]:
        return [bytes(row[0]) for row in await self._database.fetch(_READ_UNMOVED_HEADS, {"folder": folder})]

    @returns_deferred
    async def read_pages(self, account: AccountId, folder: str) -> list[bytes]:
        return [
            bytes(row[0]) for row in await self._database.fetch(_READ_PAGES, {"account": account, "folder": folder})
        ]

    @returns_deferred
    async def write_pages(self, account: AccountId, folder: str, pages: Mapping[int, bytes | None]) -> None:
        parameters = {
            "account": account,
            "folder": folder,
            "pages": format_integers(list(pages)),
            "contents": list(pages.values()),
        }
        await self._database.change(_WRITE_PAGES, parameters, mailboxes=())
