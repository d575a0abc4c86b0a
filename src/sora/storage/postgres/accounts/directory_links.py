"""Links to the people and groups of a user directory in PostgreSQL."""

# ruff: noqa: S608  the pieces are constants

import json
from collections.abc import Sequence
from typing import Any, Final

import attrs
import psycopg2

from sora.aio import returns_deferred
from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.password_marker import MARKER_PREFIX
from sora.core.errors import AccountExists
from sora.core.ids import AccountId, PermanentId
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.directory_links import (
    AppliedValues,
    GroupLink,
    GroupUpdate,
    LinkedAccount,
    StoredGroup,
    SyncOutcome,
)
from sora.storage.postgres.connection.database_client import DatabaseTransaction
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.sql_store import SqlStore

_IS_MARKER: Final = f"kind = 'main' AND starts_with(hash, '{MARKER_PREFIX}')"
_ROWS: Final = f"""
SELECT x.id, l.person_id, x.status,
       ARRAY(SELECT address FROM addresses WHERE account_id = x.id ORDER BY NOT is_primary, address),
       (SELECT hash FROM secrets WHERE account_id = x.id AND {_IS_MARKER} LIMIT 1), l.applied, x.kind,
       list_organisation_domains(domain_of(x.id))
  FROM directory_links AS l JOIN accounts AS x ON x.id = l.account_id
 WHERE NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = x.id)
"""
_FIND: Final = SqlStatement(f"{_ROWS} AND l.person_id = %(person)s ORDER BY x.status = 'deleted', x.id LIMIT 1")
_LIST: Final = SqlStatement(f"{_ROWS} AND l.account_id > %(after)s ORDER BY l.account_id LIMIT %(limit)s")
# Older programs record an account's groups in `applied`, by name. That stays until `_MOVE_MEMBERSHIPS` has taken it.
_SET_APPLIED: Final = """
applied = (%(applied)s::text::jsonb
           || jsonb_build_object('groups', coalesce(directory_links.applied::jsonb -> 'groups', '[]')))::text
"""
_SAVE: Final = SqlStatement(f"""
INSERT INTO directory_links (account_id, person_id, applied) VALUES (%(account)s, %(person)s, %(applied)s)
    ON CONFLICT (account_id) DO UPDATE SET person_id = excluded.person_id, {_SET_APPLIED}
""")
_UPDATE_LINK: Final = SqlStatement(f"""
UPDATE directory_links SET {_SET_APPLIED} WHERE account_id = %(account)s AND person_id = %(person)s RETURNING account_id
""")
_REMOVE: Final = SqlStatement(f"""
WITH closed AS (DELETE FROM secrets WHERE account_id = %(account)s AND {_IS_MARKER}),
     removed AS (DELETE FROM directory_links WHERE account_id = %(account)s RETURNING account_id)
UPDATE accounts SET was_unlinked = true WHERE id IN (SELECT account_id FROM removed) RETURNING id
""")
_WAS_UNLINKED: Final = SqlStatement("SELECT id FROM accounts WHERE id = %(account)s AND was_unlinked")
_RESTORE: Final = SqlStatement(f"""
INSERT INTO directory_links (account_id, person_id)
SELECT account_id, split_part(substr(hash, {len(MARKER_PREFIX) + 1}), ' ', 1) FROM secrets AS s
 WHERE {_IS_MARKER} AND NOT EXISTS (SELECT FROM directory_links AS l WHERE l.account_id = s.account_id)
   AND NOT EXISTS (SELECT FROM move_marks AS k WHERE k.account_id = s.account_id)
    ON CONFLICT DO NOTHING
""")
_HAS_NAMED_GROUPS: Final = """strpos(l.applied, '"groups": ["') > 0"""
_NAMED_MEMBERS: Final = f"""
SELECT n.identifier, array_agg(x.permanent_id) AS members
  FROM directory_links AS l JOIN accounts AS x ON x.id = l.account_id
 CROSS JOIN jsonb_array_elements_text(l.applied::jsonb -> 'groups') AS n (identifier)
 WHERE {_HAS_NAMED_GROUPS} AND NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = x.id)
 GROUP BY n.identifier
"""
_MOVE_MEMBERSHIPS: Final = SqlStatement(f"""
WITH forgotten AS (
    UPDATE directory_links AS l SET applied = (l.applied::jsonb - 'groups')::text
     WHERE {_HAS_NAMED_GROUPS} AND NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = l.account_id)
)
UPDATE groups AS g SET directory_members = ARRAY(SELECT DISTINCT unnest(g.directory_members || n.members))
  FROM ({_NAMED_MEMBERS}) AS n WHERE n.identifier = '$' || g.name || '@' || g.domain
""")
_GROUPS: Final = SqlStatement(f"""
SELECT g.id, g.domain, g.name, g.permanent_id::text, g.directory_members || n.members IS NOT NULL,
       coalesce(g.directory_id, ''),
       ARRAY(SELECT x.id FROM accounts AS x WHERE x.permanent_id = ANY (g.directory_members || n.members)),
       g.is_link_doubtful, g.missed_members, ARRAY(SELECT account_id FROM group_members WHERE group_id = g.id)
  FROM groups AS g LEFT JOIN ({_NAMED_MEMBERS}) AS n ON n.identifier = '$' || g.name || '@' || g.domain
 ORDER BY g.id
""")
_CREATE_GROUP: Final = SqlStatement("""
INSERT INTO groups (domain, name, permanent_id) VALUES (%(domain)s, %(name)s, %(permanent_id)s::text::uuid) RETURNING id
""")
_VACATE_NAMES: Final = SqlStatement("UPDATE groups SET name = chr(1) || id WHERE id = ANY (%(groups)s::bigint[])")
_UPDATE_GROUP: Final = SqlStatement("""
WITH changed AS (
    UPDATE groups
       SET name = %(name)s, directory_id = %(directory_id)s, is_link_doubtful = %(is_doubtful)s,
           missed_members = %(missed)s::text[],
           directory_members = CASE WHEN %(is_linked)s::boolean
               THEN ARRAY(SELECT permanent_id FROM accounts WHERE id = ANY (%(members)s::bigint[])) END
     WHERE id = %(group)s RETURNING id, domain
), joined AS (
    INSERT INTO group_members (group_id, account_id)
    SELECT g.id, x.id FROM changed AS g, accounts AS x
     WHERE x.id = ANY (%(joining)s::bigint[]) AND are_linked(g.domain, domain_of(x.id))
        ON CONFLICT DO NOTHING RETURNING account_id
), removed AS (
    DELETE FROM group_members WHERE group_id = %(group)s AND account_id = ANY (%(leaving)s::bigint[])
    RETURNING account_id
)
SELECT announce_names(account_id)::text FROM (TABLE joined UNION ALL TABLE removed) AS members
""")
_ANNOUNCE_NAME: Final = SqlStatement("""
SELECT log_principal(g.domain, 'Q' || g.id, 'UPDATE')::text FROM groups AS g WHERE g.id = %(group)s
 UNION ALL
SELECT announce_names(owner)::text
  FROM (SELECT b.account_id FROM grants AS r JOIN mailboxes AS b ON b.id = r.mailbox_id WHERE r.group_id = %(group)s
         UNION SELECT account_id FROM group_members WHERE group_id = %(group)s) AS concerned (owner)
""")
_HOLDERS: Final = SqlStatement("""
SELECT a.address, p.address FROM addresses AS a JOIN accounts AS x ON x.id = a.account_id AND x.status <> 'deleted'
  JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
 WHERE a.address = ANY (%(addresses)s::text[])
   AND NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = x.id)
""")
_SAVE_OUTCOME: Final = SqlStatement("""
INSERT INTO directory_sync (ended_at, outcome) VALUES (now(), %(outcome)s)
    ON CONFLICT (is_only_row) DO UPDATE SET ended_at = excluded.ended_at, outcome = excluded.outcome
""")
_OUTCOME: Final = SqlStatement("SELECT outcome, extract(epoch FROM now() - ended_at)::float8 FROM directory_sync")
# A trigger ends the account's sign-ins.
_REPLACE_MARKER: Final = SqlStatement("""
UPDATE secrets SET hash = %(new)s
 WHERE hash = %(old)s AND account_id IN (SELECT account_id FROM directory_links WHERE person_id = %(person)s)
""")


class PostgresDirectoryLinks(SqlStore):
    """`storage.interfaces.directory_links.DirectoryLinkStore` on PostgreSQL."""

    @returns_deferred
    async def find_link(self, person_id: str) -> LinkedAccount | None:
        rows = await self._database.fetch(_FIND, {"person": person_id})
        return _make_link(rows[0]) if rows else None

    @returns_deferred
    async def list_links(self, *, after: int = 0, limit: int = 1000) -> list[LinkedAccount]:
        return [_make_link(row) for row in await self._database.fetch(_LIST, {"after": after, "limit": limit})]

    @returns_deferred
    async def save_link(self, account: AccountId, person_id: str, applied: AppliedValues) -> None:
        values = {"account": account, "person": person_id, "applied": json.dumps(attrs.asdict(applied))}
        await self._database.change(_SAVE, values, mailboxes=())

    @returns_deferred
    async def update_link(self, account: AccountId, person_id: str, applied: AppliedValues) -> bool:
        values = {"account": account, "person": person_id, "applied": json.dumps(attrs.asdict(applied))}
        return bool(await self._database.change(_UPDATE_LINK, values, mailboxes=()))

    @returns_deferred
    async def remove_link(self, account: AccountId) -> bool:
        return bool(await self._database.change(_REMOVE, {"account": account}))

    @returns_deferred
    async def was_unlinked(self, account: AccountId) -> bool:
        return bool(await self._database.fetch(_WAS_UNLINKED, {"account": account}))

    @returns_deferred
    async def restore_links(self) -> None:
        await self._database.change(_RESTORE, {}, mailboxes=())
        await self._database.change(_MOVE_MEMBERSHIPS, {}, mailboxes=())

    @returns_deferred
    async def find_holders(self, addresses: Sequence[str]) -> dict[str, str]:
        return dict(await self._database.fetch(_HOLDERS, {"addresses": list(addresses)}))

    @returns_deferred
    async def list_groups(self) -> list[StoredGroup]:
        return [_make_group(row) for row in await self._database.fetch(_GROUPS, {})]

    @returns_deferred
    async def create_group(self, group: StoredGroup, members: frozenset[AccountId]) -> None:
        link = attrs.evolve(group.link or GroupLink(), members=members)

        async def create(transaction: DatabaseTransaction) -> None:
            values = {"domain": group.domain, "name": group.name, "permanent_id": group.permanent_id}
            [(id,)] = await transaction.fetch(_CREATE_GROUP, values)
            await _update_group(transaction, GroupUpdate(attrs.evolve(group, id=id), group.name, link, members))

        try:
            await self._database.transact(create)
        except psycopg2.errors.UniqueViolation:
            raise AccountExists(f"{group.identifier} cannot be created: another group has its name or id") from None

    @returns_deferred
    async def update_groups(self, updates: Sequence[GroupUpdate]) -> None:
        renamed = [update.group.id for update in updates if update.name != update.group.name]

        async def change(transaction: DatabaseTransaction) -> None:
            if renamed:
                await transaction.fetch(_VACATE_NAMES, {"groups": format_integers(renamed)})
            for update in updates:
                await _update_group(transaction, update)
            for id in renamed:
                await transaction.fetch(_ANNOUNCE_NAME, {"group": id})

        try:
            await self._database.transact(change)
        except psycopg2.errors.UniqueViolation:
            raise AccountExists(f"{updates[0].group.identifier}: another group has its new name or link") from None

    @returns_deferred
    async def save_outcome(self, outcome: SyncOutcome) -> None:
        await self._database.change(_SAVE_OUTCOME, {"outcome": json.dumps(attrs.asdict(outcome))}, mailboxes=())

    @returns_deferred
    async def read_outcome(self) -> tuple[SyncOutcome, float] | None:
        rows = await self._database.fetch(_OUTCOME, {})
        return (SyncOutcome(**_read_fields(rows[0][0], SyncOutcome)), rows[0][1]) if rows else None

    @returns_deferred
    async def replace_marker(self, person_id: str, old: str, new: str) -> None:
        await self._database.change(_REPLACE_MARKER, {"person": person_id, "old": old, "new": new})


async def _update_group(transaction: DatabaseTransaction, update: GroupUpdate) -> None:
    link = update.link or GroupLink()
    values = {
        "group": update.group.id,
        "name": update.name,
        "is_linked": update.link is not None,
        "directory_id": link.directory_id or None,
        "is_doubtful": link.is_doubtful,
        "missed": list(link.missed),
        "members": format_integers(link.members),
        "joining": format_integers(update.joining),
        "leaving": format_integers(update.leaving),
    }
    await transaction.fetch(_UPDATE_GROUP, values)


def _read_fields(text: str, kind: type) -> dict[str, Any]:
    """Return the members of a JSON object that are fields of a class. Other programs may have written more."""
    fields = {name: value for name, value in json.loads(text).items() if name in attrs.fields_dict(kind)}
    return {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}


def _make_group(row: Any) -> StoredGroup:
    id, domain, name, permanent_id, is_linked, directory_id, given, is_doubtful, missed, members = row
    link = GroupLink(directory_id, frozenset(given), is_doubtful, tuple(missed)) if is_linked else None
    return StoredGroup(id, domain, name, PermanentId(permanent_id), link, frozenset(members))


def _make_link(row: Any) -> LinkedAccount:
    account, person_id, status, addresses, marker, applied, kind, domains = row
    values = AppliedValues(**_read_fields(applied, AppliedValues))
    return LinkedAccount(
        AccountId(account),
        person_id,
        AccountStatus(status),
        tuple(addresses),
        marker,
        values,
        AccountKind(kind),
        linked_domains=tuple(domains),
    )
