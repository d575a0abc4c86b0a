"""Finds what a move would take along, and the reasons to refuse it."""

# ruff: noqa: S608  the pieces are constants of this folder

from collections.abc import Collection
from typing import Final

import attrs

from sora.core.ids import PermanentId
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import format_integers
from sora.storage.postgres.moves.marks import MOVED_DOMAINS
from sora.storage.postgres.schema.migrate import READ_FORMAT_DELTA

_DOMAIN_ACCOUNTS: Final = f"""
SELECT account_id FROM addresses WHERE is_primary AND split_part(address, '@', 2) = ANY ({MOVED_DOMAINS})
   AND account_id NOT IN (SELECT account_id FROM absent_accounts)
"""
_CONTENTS: Final = f"""
SELECT ARRAY(SELECT address FROM addresses WHERE account_id = ANY (%(accounts)s::bigint[]) ORDER BY 1),
       ARRAY(SELECT address FROM addresses WHERE account_id = ANY (%(accounts)s::bigint[]) AND is_primary ORDER BY 1),
       list_owned_mailboxes(%(accounts)s::bigint[]), ARRAY(SELECT id FROM groups WHERE domain = ANY ({MOVED_DOMAINS})),
       coalesce(sum(messages), 0)::bigint, coalesce(sum(size), 0)::bigint,
       ARRAY(SELECT permanent_id::text FROM accounts WHERE id = ANY (%(accounts)s::bigint[]))
  FROM mailboxes WHERE account_id = ANY (%(accounts)s::bigint[])
"""
_SCHEMA: Final = f"SELECT max(version), ({READ_FORMAT_DELTA}) FROM schema_version"
_SHARING: Final = """
WITH moving AS (
    SELECT unnest(%(accounts)s::bigint[]) AS id
), related AS (
    SELECT * FROM grants WHERE mailbox_id = ANY (%(mailboxes)s::bigint[])
     UNION SELECT * FROM grants WHERE account_id IN (SELECT id FROM moving)
     UNION SELECT * FROM grants WHERE group_id = ANY (%(groups)s::bigint[])
     UNION SELECT * FROM grants WHERE domain = ANY (%(domains)s::text[])
)
SELECT format('%%s shares %%s with %%s', o.address, b.name,
              coalesce(r.address, '$' || p.name || '@' || p.domain, 'everyone in ' || g.domain))
  FROM related AS g JOIN mailboxes AS b ON b.id = g.mailbox_id
  JOIN addresses AS o ON o.account_id = b.account_id AND o.is_primary
  LEFT JOIN addresses AS r ON r.account_id = g.account_id AND r.is_primary
  LEFT JOIN groups AS p ON p.id = g.group_id
 WHERE b.account_id NOT IN (SELECT id FROM moving)
    OR g.account_id NOT IN (SELECT id FROM moving)
    OR g.group_id <> ALL (%(groups)s::bigint[]) AND g.group_id IS NOT NULL
    OR EXISTS (SELECT FROM addresses AS a
                WHERE a.is_primary AND split_part(a.address, '@', 2) = g.domain AND NOT starts_with(a.address, '(')
                  AND a.account_id NOT IN (SELECT id FROM moving UNION ALL SELECT account_id FROM absent_accounts))
 UNION ALL
SELECT format('%%s is a member of $%%s@%%s', a.address, p.name, p.domain)
  FROM group_members AS m JOIN groups AS p ON p.id = m.group_id
  JOIN addresses AS a ON a.account_id = m.account_id AND a.is_primary
 WHERE (m.account_id = ANY (%(accounts)s::bigint[]) OR m.group_id = ANY (%(groups)s::bigint[]))
   AND NOT (m.account_id IN (SELECT id FROM moving) AND m.group_id = ANY (%(groups)s::bigint[]))
 UNION ALL
SELECT format('%%s may send as %%s', coalesce(s.address, '$' || p.name || '@' || p.domain), o.address)
  FROM sending_rights AS r JOIN addresses AS o ON o.account_id = r.account_id AND o.is_primary
  LEFT JOIN addresses AS s ON s.account_id = r.sender_id AND s.is_primary
  LEFT JOIN groups AS p ON p.id = r.group_id
 WHERE (r.account_id = ANY (%(accounts)s::bigint[]))
       <> coalesce(r.sender_id = ANY (%(accounts)s::bigint[]) OR r.group_id = ANY (%(groups)s::bigint[]), false)
 UNION ALL
SELECT format('%%s forwards to %%s', a.address, target ->> 0)
  FROM forwards AS f JOIN addresses AS a ON a.account_id = f.account_id AND a.is_primary
 CROSS JOIN json_array_elements(expand_targets(f.addresses, f.members, f.member_ids, false)) AS target
  JOIN groups AS p ON p.permanent_id = (target ->> 1)::uuid
 WHERE (f.account_id IN (SELECT id FROM moving)) <> (p.id = ANY (%(groups)s::bigint[]))
   AND f.account_id NOT IN (SELECT account_id FROM absent_accounts)
 ORDER BY 1 LIMIT 3
"""
_TIED_DOMAINS: Final = """
SELECT domain || ' is linked with other domains' FROM linked_domains WHERE domain = ANY (%(domains)s::text[])
 UNION ALL
SELECT main_domain || ' has the alias ' || domain FROM alias_domains
 WHERE main_domain IN (SELECT split_part(a, '@', 2) FROM unnest(%(addresses)s::text[]) AS a)
"""
_WITH_TERMS: Final = """
SELECT d || ' has terms' FROM unnest(%(domains)s::text[]) AS d, find_organisation(d) AS o WHERE has_terms(o)
"""
_ORGANISATION: Final = """
SELECT domain, is_tied(o) FROM find_organisation(%(domain)s) AS o JOIN domains ON organisation_id = o.id
"""
_OTHER_ADDRESSES: Final = """
SELECT address FROM addresses WHERE split_part(address, '@', 2) = ANY (%(tied)s::text[]) AND NOT is_primary
   AND account_id <> ALL (%(accounts)s::bigint[]) AND account_id NOT IN (SELECT account_id FROM absent_accounts) LIMIT 3
"""
_CONFLICTS: Final = """
SELECT format('has an account with the address %%s', address)
  FROM addresses AS a LEFT JOIN move_marks AS k USING (account_id)
 WHERE address = ANY (%(addresses)s::text[]) AND k.settled_at IS NULL
   AND (k.account_id IS NULL OR account_id <> ALL (%(accounts)s::bigint[]) AND k.move <> %(move)s)
   AND (address NOT IN (SELECT make_domain_owner_address(unnest(%(whole)s::text[])))
        OR EXISTS (SELECT FROM mailboxes AS b WHERE b.account_id = a.account_id))
 UNION ALL
SELECT format('has another account with the id %%s', id) FROM accounts
 WHERE id = ANY (%(accounts)s::bigint[]) AND id NOT IN (SELECT account_id FROM absent_accounts)
 UNION ALL
SELECT format('has a copy of %%s: run `sora-admin cells sync`', address)
  FROM accounts AS x JOIN addresses ON account_id = id AND is_primary
 WHERE permanent_id = ANY (%(ids)s::uuid[]) AND id NOT IN (SELECT account_id FROM absent_accounts)
 UNION ALL
SELECT format('has another mailbox with the id %%s', id) FROM unnest(%(mailboxes)s::bigint[]) AS id
 WHERE find_mailbox_owner(id) NOT IN (SELECT unnest(%(accounts)s::bigint[])) AND find_mailbox_owner(id) IS NOT NULL
 UNION ALL
SELECT format('has a group $%%s@%%s of its own', name, domain) FROM groups
 WHERE domain = ANY (%(whole)s::text[]) AND id <> ALL (%(groups)s::bigint[])
   AND EXISTS (SELECT FROM addresses WHERE is_primary AND split_part(address, '@', 2) = domain
                                       AND account_id NOT IN (SELECT account_id FROM absent_accounts))
 LIMIT 3
"""


@attrs.frozen
class MoveContents:
    """The contents of the accounts of a move, at one moment."""

    accounts: Collection[int]
    addresses: list[str]
    primary_addresses: list[str]
    mailboxes: list[int]
    groups: list[int]
    messages: int
    size: int
    permanent_ids: list[PermanentId]

    @property
    def domains(self) -> set[str]:
        """The domains of the primary addresses."""
        return {address.rpartition("@")[2] for address in self.primary_addresses}


async def list_domain_accounts(database: DatabaseClient, domain: str) -> list[int]:
    """Return the accounts of a domain's organisation that a cell serves."""
    return [row[0] for row in await database.fetch(_DOMAIN_ACCOUNTS, {"domain": domain})]


async def read_contents(database: DatabaseClient, accounts: Collection[int], domain: str | None) -> MoveContents:
    """Return what accounts have, with the groups of a domain's organisation if it moves as a whole."""
    (row,) = await database.fetch(_CONTENTS, {"accounts": format_integers(accounts), "domain": domain})
    return MoveContents(accounts, *row)


async def list_domain_ties(
    database: DatabaseClient, domains: Collection[str], addresses: Collection[str] = ()
) -> list[str]:
    """Return the reasons why some domains, or the accounts with some addresses, cannot leave their organisation."""
    rows = await database.fetch(_TIED_DOMAINS, {"domains": list(domains), "addresses": [*addresses]})
    rows += await database.fetch(_WITH_TERMS, {"domains": list(domains)})
    advice = "move its whole organisation with `sora-admin accounts move --domain`"
    return [f"{text}, so it cannot be spread over cells: {advice}" for (text,) in rows]


async def find_obstacles(
    source: DatabaseClient, target: DatabaseClient, contents: MoveContents, *, domain: str | None, move: str
) -> list[str]:
    """Return the reasons why accounts cannot move, one sentence each."""
    ((version, needed),), ((target_version, target_needed),) = await source.fetch(_SCHEMA), await target.fetch(_SCHEMA)
    if version != target_version:
        return [f"the source has schema {version}, and the target {target_version}: upgrade both cells first"]
    if target_needed < needed:
        return ["older programs may still use the target: upgrade all its nodes first"]
    whole: dict[str, bool] = dict(await source.fetch(_ORGANISATION, {"domain": domain}))
    values = {
        "accounts": format_integers(contents.accounts),
        "addresses": contents.addresses,
        "ids": contents.permanent_ids,
        "mailboxes": format_integers(contents.mailboxes),
        "groups": format_integers(contents.groups),
        "domains": sorted(contents.domains),
        "whole": list(whole),
        "tied": [name for name, is_tied in whole.items() if is_tied],
        "move": move,
    }
    advice = "remove that first" if domain is not None else "move the whole domain, or remove that first"
    outside = [address for address in contents.addresses if address.rpartition("@")[2] not in whole]
    if ties := await list_domain_ties(source, contents.domains - whole.keys(), outside):
        return ties
    return [
        *[f"{text}, which works only within a cell: {advice}" for (text,) in await source.fetch(_SHARING, values)],
        *[
            f"{address} is an alias of an account that stays: remove it first, or link the domains"
            for (address,) in await source.fetch(_OTHER_ADDRESSES, values)
        ],
        *[f"the target {text}" for (text,) in await target.fetch(_CONFLICTS, values)],
    ]
