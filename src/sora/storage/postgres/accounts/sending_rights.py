"""Rights to send in PostgreSQL. `functions/sending_rights.sql` keeps grants and identities in step with them."""

# ruff: noqa: S608  the pieces are constants of this file

from typing import Final

from sora.aio import returns_deferred
from sora.core import limits
from sora.core.accounts.account_states import list_stored_states
from sora.core.ids import AccountId
from sora.storage.interfaces.sending_rights import SendingRight
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import clean_text, make_value
from sora.storage.postgres.sql_store import SqlStore

_IDENTIFIER: Final = "coalesce(s.address, '$' || g.name || '@' || g.domain)"
_NAMED_RIGHTS: Final = """
sending_rights AS r
  JOIN addresses AS o ON o.account_id = r.account_id AND o.is_primary
  LEFT JOIN addresses AS s ON s.account_id = r.sender_id AND s.is_primary
  LEFT JOIN groups AS g ON g.id = r.group_id
"""
_SELECT: Final = f"SELECT r.account_id, o.address, {_IDENTIFIER}, r.is_member FROM {_NAMED_RIGHTS}"
_LIST: Final = SqlStatement(f"{_SELECT} WHERE r.account_id = %(owner)s ORDER BY 3")
_LIST_RECEIVED: Final = SqlStatement(f"""
{_SELECT} JOIN accounts AS x ON x.id = r.account_id AND x.status <> 'deleted' AND x.id <> %(sender)s
 WHERE r.sender_id = %(sender)s
    OR r.group_id = ANY (ARRAY(SELECT group_id FROM group_members WHERE account_id = %(sender)s))
 ORDER BY 2, 3
""")
_ACTIVE_STATES: Final = list_stored_states(lambda rules: rules.signs_in)
_LIST_ACTIVE: Final = SqlStatement("""
SELECT s.address FROM list_senders(%(owner)s, NULL) AS s JOIN accounts AS x ON x.id = s.sender_id
 WHERE x.status || ' ' || x.kind = ANY (%(states)s::text[]) AND (s.is_member OR NOT %(members_only)s) ORDER BY 1
""")
_LIST_TEAMS: Final = SqlStatement("""
SELECT x.id, p.address FROM accounts AS x JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
 WHERE x.kind = 'team' AND x.status <> 'deleted' AND p.address > %(after)s
   AND (%(domain)s::text IS NULL OR split_part(p.address, '@', 2) = %(domain)s)
   AND NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = x.id)
 ORDER BY p.address LIMIT %(limit)s
""")
_GRANT: Final = SqlStatement("SELECT grant_sending_right(%(owner)s, %(identifier)s, %(as_member)s, %(max)s)::text")
_REVOKE: Final = SqlStatement(f"""
SELECT revoke_sending_right(found.id)::text
  FROM (SELECT r.id FROM {_NAMED_RIGHTS} WHERE r.account_id = %(owner)s AND {_IDENTIFIER} = %(identifier)s) AS found
""")
_REVOKE_RECEIVED: Final = SqlStatement("SELECT revoke_sending_rights_of(%(sender)s)::text")


class PostgresSendingRights(SqlStore):
    """`storage.interfaces.sending_rights.SendingRightStore` on PostgreSQL."""

    @returns_deferred
    async def list_rights(self, owner: AccountId) -> list[SendingRight]:
        return [make_value(SendingRight, row) for row in await self._database.fetch(_LIST, {"owner": owner})]

    @returns_deferred
    async def list_received_rights(self, sender: AccountId) -> list[SendingRight]:
        return [make_value(SendingRight, row) for row in await self._database.fetch(_LIST_RECEIVED, {"sender": sender})]

    @returns_deferred
    async def list_active_senders(self, owner: AccountId, *, members_only: bool = False) -> list[str]:
        values = {"owner": owner, "states": _ACTIVE_STATES, "members_only": members_only}
        return [address for (address,) in await self._database.fetch(_LIST_ACTIVE, values)]

    @returns_deferred
    async def list_teams(self, *, domain: str | None, after: str, limit: int) -> list[tuple[AccountId, str]]:
        rows = await self._database.fetch(_LIST_TEAMS, {"domain": domain, "after": clean_text(after), "limit": limit})
        return [(AccountId(id), address) for id, address in rows]

    @returns_deferred
    async def grant_right(self, owner: AccountId, identifier: str, *, as_member: bool) -> None:
        values = {"owner": owner, "identifier": clean_text(identifier), "as_member": as_member}
        await self._database.change_access(_GRANT, {**values, "max": limits.ACL_ENTRIES_MAX})

    @returns_deferred
    async def revoke_right(self, owner: AccountId, identifier: str) -> None:
        await self._database.change(_REVOKE, {"owner": owner, "identifier": clean_text(identifier)})

    @returns_deferred
    async def revoke_received_rights(self, sender: AccountId) -> None:
        await self._database.change(_REVOKE_RECEIVED, {"sender": sender})
