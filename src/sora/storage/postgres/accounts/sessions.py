"""Sessions of the user API in PostgreSQL."""

from datetime import datetime
from typing import Any, Final

from sora.aio import returns_deferred
from sora.core.ids import AccountId
from sora.storage.interfaces.sessions import NewSession, SessionRow
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import make_field_parameters, make_value
from sora.storage.postgres.sql_store import SqlStore

# Each new session deletes a few expired ones.
_ADD: Final = SqlStatement("""
WITH old AS (
    SELECT id FROM sessions
     WHERE expires_at <= now() AND NOT EXISTS (SELECT FROM held_accounts AS k WHERE k.account_id = sessions.account_id)
     ORDER BY expires_at LIMIT 10 FOR UPDATE SKIP LOCKED
), expired AS (
    DELETE FROM sessions AS s USING old WHERE s.id = old.id
), crowded AS (
    DELETE FROM sessions WHERE id IN (
        SELECT id FROM sessions WHERE account_id = %(account)s AND expires_at > now()
         ORDER BY created_at DESC, id OFFSET %(others)s)
)
INSERT INTO sessions (id, account_id, secret_id, client, peer, proof, expires_at)
SELECT %(id)s, x.id, s.id, %(client)s, %(peer)s, %(proof)s, now() + make_interval(secs => %(lasts)s)
  FROM accounts AS x LEFT JOIN secrets AS s ON s.account_id = x.id AND s.id = %(credential)s::bigint
 WHERE x.id = %(account)s AND s.id IS NOT DISTINCT FROM %(credential)s::bigint
   AND x.sign_in_generation <= %(generation)s FOR SHARE OF x
RETURNING expires_at
""")
_COLUMNS: Final = """
SELECT s.id, s.account_id, s.secret_id, s.client, s.peer, s.proof, a.address, s.created_at, s.expires_at
  FROM sessions AS s JOIN addresses AS a ON a.account_id = s.account_id AND a.is_primary
 WHERE s.account_id = %(account)s AND s.expires_at > now()
"""
_FIND: Final = SqlStatement(f"{_COLUMNS} AND s.id = %(id)s")
_LISTING: Final = SqlStatement(_COLUMNS + " ORDER BY s.created_at DESC, s.id")
_RENEW: Final = SqlStatement("""
UPDATE sessions
   SET expires_at = least(now() + make_interval(secs => %(lasts)s), created_at + make_interval(secs => %(age_max)s))
 WHERE id = %(id)s AND account_id = %(account)s AND expires_at > now() RETURNING expires_at
""")
_END: Final = SqlStatement("""
WITH ended AS (
    DELETE FROM sessions WHERE id = %(id)s AND account_id = %(account)s RETURNING account_id
)
SELECT announce_names(account_id) FROM ended
""")


class PostgresSessions(SqlStore):
    """`storage.interfaces.sessions.SessionStore` on PostgreSQL."""

    @returns_deferred
    async def add(self, new: NewSession, *, generation: int, lifetime: float, count_max: int) -> datetime | None:
        values = {**make_field_parameters(new), "generation": generation, "lasts": lifetime, "others": count_max - 1}
        return _find_moment(await self._database.change(_ADD, values, mailboxes=()))

    @returns_deferred
    async def find(self, account: AccountId, id: str) -> SessionRow | None:
        for row in await self._database.fetch(_FIND, {"account": account, "id": id}):
            return make_value(SessionRow, row)
        return None

    @returns_deferred
    async def renew(self, account: AccountId, id: str, *, lifetime: float, age_max: float) -> datetime | None:
        values = {"account": account, "id": id, "lasts": lifetime, "age_max": age_max}
        return _find_moment(await self._database.change(_RENEW, values, mailboxes=()))

    @returns_deferred
    async def list_sessions(self, account: AccountId) -> list[SessionRow]:
        return [make_value(SessionRow, row) for row in await self._database.fetch(_LISTING, {"account": account})]

    @returns_deferred
    async def end(self, account: AccountId, id: str) -> bool:
        return bool(await self._database.change(_END, {"account": account, "id": id}, mailboxes=()))


def _find_moment(rows: Any) -> datetime | None:
    for (moment,) in rows:
        return moment  # type: ignore[no-any-return]
    return None
