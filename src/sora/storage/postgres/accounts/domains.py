"""Organisations and their domains in PostgreSQL. `functions/organisations.sql` and `domains.sql` have their rules."""

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from sora.aio import returns_deferred
from sora.core.ids import PermanentId
from sora.core.processes.events import EVERYONE_FEED_ID
from sora.storage.interfaces.domains import AccountCounts, DomainOwner, OrganisationRow
from sora.storage.postgres.answer_cache import AnswerCache
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import clean_text, make_value
from sora.storage.postgres.sql_store import SqlStore, StoragePolicy

_FIND: Final = SqlStatement("""
SELECT o.id::text, ARRAY(SELECT domain FROM domains WHERE organisation_id = o.id AND main_domain IS NULL ORDER BY 1),
       ARRAY(SELECT domain FROM domains WHERE organisation_id = o.id AND main_domain IS NOT NULL ORDER BY 1),
       o.state, o.max_accounts, o.max_recipients, o.strangers, o.contact,
       (SELECT bool_or(has_had_addresses IS NOT FALSE) FROM domains WHERE organisation_id = o.id)
           AND NOT has_addresses(o.id),
       o.is_customer, ARRAY(SELECT domain FROM domains WHERE organisation_id = o.id AND is_prepared ORDER BY 1),
       o.is_declared
  FROM find_organisation(%(name)s) AS o
""")
_PAGE: Final = SqlStatement("""
SELECT d.domain FROM domains AS d
 WHERE d.domain > %(after)s AND d.main_domain IS NULL AND d.domain = (list_organisation_domains(d.domain))[1]
 ORDER BY d.domain LIMIT %(limit)s
""")
_COUNTS: Final = SqlStatement("""
SELECT CASE WHEN f.is_list THEN 'list' ELSE x.kind END, count(*)
  FROM find_organisation(%(domain)s) AS o CROSS JOIN list_organisation_accounts(o.id) AS x
  LEFT JOIN forwards AS f ON f.account_id = x.id GROUP BY 1
""")
_SET_TERMS: Final = SqlStatement("SELECT set_organisation_terms(%(domain)s, %(terms)s::text::jsonb, %(ends)s)::text")
_CREATE: Final = SqlStatement("SELECT create_organisation(%(domain)s, %(terms)s::text::jsonb)")
_OWNERS: Final = SqlStatement("""
SELECT d.domain, owner_of(o.id, o.is_customer)::text, o.state, o.is_declared
  FROM domains AS d JOIN organisations AS o ON o.id = d.organisation_id WHERE d.domain = ANY (%(domains)s::text[])
""")
_DEFAULT_OWNER: Final = SqlStatement("SELECT is_customer_by_default()")
# The owner of a server's only organisation makes no difference.
_DOUBTFUL_OWNERS: Final = SqlStatement("""
SELECT min(d.domain), o.is_customer FROM organisations AS o JOIN domains AS d ON d.organisation_id = o.id
 WHERE NOT o.is_declared AND d.main_domain IS NULL AND is_customer_by_default() IS NULL
   AND ((SELECT count(*) FROM organisations) > 1 OR EXISTS (SELECT FROM own_cell))
   AND (o.is_customer OR o.id IN (SELECT organisation_id FROM api_keys JOIN domains USING (domain)) OR o.id IN (
        SELECT (array_agg(organisation_id))[1]
          FROM administrators AS a CROSS JOIN unnest(a.domains) AS name JOIN domains ON domain = name
         GROUP BY a.account_id HAVING count(DISTINCT organisation_id) = 1))
 GROUP BY o.id ORDER BY 1
""")
_OLDEST_DOMAIN: Final = SqlStatement("""
SELECT coalesce(main_domain, domain) FROM domains
 WHERE organisation_id = (SELECT id FROM find_organisation(%(domain)s)) AND NOT is_prepared
 ORDER BY owned_since, 1 LIMIT 1
""")
_CROSSING: Final = SqlStatement("""
SELECT DISTINCT list, domain FROM list_forward_people()
 WHERE domain <> split_part(list, '@', 2) AND NOT is_deleted
   AND coalesce(ARRAY[domain, split_part(list, '@', 2)] && %(domains)s::text[], true)
""")
_MEMBER_IDS: Final = SqlStatement(
    "SELECT DISTINCT member::text FROM list_forward_people() WHERE domain = %(domain)s AND member IS NOT NULL"
)
_RELEASE_MEMBERS: Final = SqlStatement("SELECT DISTINCT release_domain_members(%(domain)s, %(living)s::text[]::uuid[])")
_CHECK_RENAME: Final = SqlStatement("SELECT refuse_change(list_widened_rights(%(former)s, %(present)s))::text")
_FOLLOW_RENAME: Final = """
SET LOCAL sora.is_moving = on;
SELECT set_owner(%(present)s, is_customer, is_declared) FROM find_organisation(%(former)s);
SELECT pass_on_domain_settings(%(former)s, %(present)s)
"""
_RENAME_TARGETS: Final = SqlStatement("SELECT rename_target_addresses(%(former)s, %(present)s, NULL)::text")
_KEEP_OWNER: Final = SqlStatement("""
UPDATE domains SET has_had_addresses = false
 WHERE organisation_id = %(id)s::text::uuid AND NOT has_addresses(organisation_id)
""")
_HAS_UNKNOWN_PAST: Final = SqlStatement("SELECT 1 FROM domains WHERE domain = %(domain)s AND has_had_addresses IS NULL")
_IS_IN_USE: Final = SqlStatement("SELECT domain_is_served(%(domain)s)")
_IS_ADMINISTERED: Final = SqlStatement("""
SELECT 1 FROM api_keys WHERE domain = %(domain)s
 UNION SELECT 1 FROM masters WHERE %(domain)s = ANY (domains)
 UNION SELECT 1 FROM webhooks WHERE %(domain)s = ANY (domains)
 UNION SELECT 1 FROM administrators
        WHERE %(domain)s = ANY (domains) AND account_id NOT IN (SELECT account_id FROM absent_accounts)
""")
_ORGANISATION: Final = SqlStatement("SELECT list_organisation_domains(%(domain)s)")
_ORGANISATIONS: Final = SqlStatement(
    "SELECT array_agg(domain ORDER BY domain) FROM linked_domains GROUP BY organisation ORDER BY 1"
)
_OPEN_MAILBOXES: Final = SqlStatement("""
SELECT a.address, b.name FROM grants AS g JOIN mailboxes AS b ON b.id = g.mailbox_id
  JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary
  JOIN accounts AS x ON x.id = b.account_id AND x.status <> 'deleted'
 WHERE g.domain = ANY (%(domains)s::text[]) AND NOT g.negative AND strpos(g.rights, 'r') > 0
 ORDER BY 1, 2 LIMIT %(limit)s
""")
_ALIASES: Final = SqlStatement("SELECT domain, main_domain FROM alias_domains ORDER BY domain")
_REDIRECTING_SCRIPTS: Final = SqlStatement(r"""
SELECT a.address, s.name
  FROM alias_domains AS d
  JOIN addresses AS a ON a.is_primary AND split_part(a.address, '@', 2) = ANY (list_organisation_domains(d.main_domain))
  JOIN accounts AS x ON x.id = a.account_id AND x.status <> 'deleted' AND x.kind <> 'leaver'
  JOIN scripts AS s ON s.account_id = x.id
 WHERE d.domain = %(alias)s AND encode(s.text, 'escape') ~* ('redirect[^;]*@' || replace(d.domain, '.', '\.') || '[">]')
 ORDER BY 1, 2 LIMIT %(limit)s
""")


def _format_terms(terms: Mapping[str, Any]) -> str:
    return json.dumps(dict(terms), default=lambda state: state.value)


class PostgresDomainLinks(SqlStore):
    """`storage.interfaces.domains.DomainLinkStore` on PostgreSQL."""

    def __init__(self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail) -> None:
        super().__init__(database, policy, trail)
        self._cached_aliases: AnswerCache[None, Mapping[str, str]] = AnswerCache(database, 0, len)
        """It has one entry, and the newest always stays."""

    @returns_deferred
    async def find_organisation(self, name: str) -> OrganisationRow | None:
        rows = await self._database.fetch(_FIND, {"name": clean_text(name)})
        return make_value(OrganisationRow, rows[0]) if rows else None

    @returns_deferred
    async def list_first_domains(self, *, after: str, limit: int) -> list[str]:
        rows = await self._database.fetch(_PAGE, {"after": clean_text(after), "limit": limit})
        return [domain for (domain,) in rows]

    @returns_deferred
    async def count_accounts(self, domain: str) -> AccountCounts:
        counts: dict[str, int] = dict(await self._database.fetch(_COUNTS, {"domain": domain}))
        return AccountCounts(*(counts.get(kind, 0) for kind in ("person", "leaver", "list", "team")))

    @returns_deferred
    async def set_terms(self, domain: str, terms: Mapping[str, Any]) -> None:
        text = _format_terms(terms)
        ends_sign_ins = "state" in terms and not terms["state"].rules.signs_in
        await self._database.change(_SET_TERMS, {"domain": domain, "terms": text, "ends": ends_sign_ins})

    @returns_deferred
    async def create_organisation(self, domain: str, terms: Mapping[str, Any]) -> bool:
        [(is_created,)] = await self._database.change(_CREATE, {"domain": domain, "terms": _format_terms(terms)})
        return bool(is_created)

    @returns_deferred
    async def read_owners(self, domains: Collection[str]) -> dict[str, DomainOwner]:
        rows = await self._database.fetch(_OWNERS, {"domains": list(domains)})
        return dict.fromkeys(domains, DomainOwner()) | {name: make_value(DomainOwner, row) for name, *row in rows}

    @returns_deferred
    async def set_owner(self, domain: str, *, is_customer: bool, declares: bool = True) -> None:
        await self._database.call("set_owner", {"of_domain": domain, "as_customer": is_customer, "declares": declares})

    @returns_deferred
    async def set_default_owner(self, *, is_customer: bool) -> list[str]:
        return [domain for (domain,) in await self._database.call("set_default_owner", {"as_customer": is_customer})]

    @returns_deferred
    async def is_customer_by_default(self) -> bool | None:
        [(is_customer,)] = await self._database.fetch(_DEFAULT_OWNER)
        return None if is_customer is None else bool(is_customer)

    @returns_deferred
    async def list_doubtful_owners(self) -> dict[str, bool]:
        return dict(await self._database.fetch(_DOUBTFUL_OWNERS))

    @returns_deferred
    async def find_oldest_domain(self, domain: str) -> str | None:
        return next((name for (name,) in await self._database.fetch(_OLDEST_DOMAIN, {"domain": domain})), None)

    @returns_deferred
    async def list_crossing_members(self, domains: Sequence[str] | None) -> list[tuple[str, str]]:
        rows = await self._database.fetch(_CROSSING, {"domains": None if domains is None else list(domains)})
        return [(forward, domain) for forward, domain in rows]

    @returns_deferred
    async def list_member_ids(self, domain: str) -> list[PermanentId]:
        return [member for (member,) in await self._database.fetch(_MEMBER_IDS, {"domain": domain})]

    @returns_deferred
    async def release_members(self, domain: str, living: Sequence[PermanentId]) -> list[str]:
        rows = await self._database.change(_RELEASE_MEMBERS, {"domain": domain, "living": list(living)})
        return [place for (place,) in rows]

    @returns_deferred
    async def check_rename(self, former: str, present: str) -> None:
        await self._database.fetch(_CHECK_RENAME, {"former": former, "present": present})

    @returns_deferred
    async def pass_on_settings(self, former: str, present: str) -> None:
        await self._database.change(_FOLLOW_RENAME, {"former": former, "present": present})

    @returns_deferred
    async def rename_target_addresses(self, former: str, present: str) -> None:
        await self._database.change(_RENAME_TARGETS, {"former": former, "present": present})

    @returns_deferred
    async def keep_owner(self, organisation: str) -> None:
        await self._database.change(_KEEP_OWNER, {"id": organisation}, mailboxes=())

    @returns_deferred
    async def has_unknown_past(self, domain: str) -> bool:
        return bool(await self._database.fetch(_HAS_UNKNOWN_PAST, {"domain": domain}))

    @returns_deferred
    async def is_in_use(self, domain: str) -> bool:
        return bool((await self._database.fetch(_IS_IN_USE, {"domain": domain}))[0][0])

    @returns_deferred
    async def is_administered(self, domain: str) -> bool:
        return bool(await self._database.fetch(_IS_ADMINISTERED, {"domain": domain}))

    @returns_deferred
    async def delete_domain(self, domain: str) -> None:
        await self._database.call("delete_domain", {"name": domain})

    @returns_deferred
    async def list_organisation_domains(self, domain: str) -> tuple[str, ...]:
        return tuple((await self._database.fetch(_ORGANISATION, {"domain": clean_text(domain)}))[0][0])

    @returns_deferred
    async def list_organisations(self) -> list[tuple[str, ...]]:
        return [tuple(domains) for (domains,) in await self._database.fetch(_ORGANISATIONS)]

    @returns_deferred
    async def list_open_mailboxes(self, domains: Sequence[str], *, limit: int) -> list[tuple[str, str]]:
        rows = await self._database.fetch(_OPEN_MAILBOXES, {"domains": list(domains), "limit": limit})
        return [(owner, name) for owner, name in rows]

    @returns_deferred
    async def link_domains(self, domain: str, other: str) -> None:
        await self._database.call("link_domains", {"one": domain, "other": other})

    @returns_deferred
    async def unlink_domain(self, domain: str) -> list[str]:
        return [text for (text,) in await self._database.call("unlink_domain", {"leaving": domain})]

    @returns_deferred
    async def read_alias_domains(self) -> Mapping[str, str]:
        cached = self._cached_aliases.get(None)
        if cached is not None:
            return cached
        before = self._cached_aliases.mark_scope(None)
        aliases: dict[str, str] = dict(await self._database.fetch(_ALIASES))
        self._cached_aliases.store(None, ((EVERYONE_FEED_ID, 0),), before, aliases)
        return aliases

    @returns_deferred
    async def add_alias_domain(self, alias: str, main_domain: str) -> None:
        await self._database.call("add_alias_domain", {"alias": alias, "main": main_domain})

    @returns_deferred
    async def list_redirecting_scripts(self, alias: str, limit: int) -> list[tuple[str, str]]:
        rows = await self._database.fetch(_REDIRECTING_SCRIPTS, {"alias": clean_text(alias), "limit": limit})
        return [(address, name) for address, name in rows]

    @returns_deferred
    async def remove_alias_domain(self, alias: str) -> bool:
        [(is_removed,)] = await self._database.call("remove_alias_domain", {"alias": alias})
        return bool(is_removed)

    @returns_deferred
    async def rename_domain(self, former: str, present: str) -> None:
        await self._database.call("rename_domain", {"former": former, "present": present})
