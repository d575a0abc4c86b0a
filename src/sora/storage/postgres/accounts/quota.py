"""Quotas in PostgreSQL: reading, setting and counting. `functions/quota.sql` enforces them."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from sora.aio import returns_deferred
from sora.core.accounts.account_states import list_stored_states
from sora.core.errors import NoSuchAccount
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.quota import QuotaLimits, QuotaUsage
from sora.storage.interfaces.quotas import QuotaReading
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import make_value
from sora.storage.postgres.sql_store import SqlStore, StoragePolicy

_USAGE: Final = """
SELECT o.storage_max, o.messages_max, o.mailboxes_max, u.storage, u.messages, u.mailboxes
  FROM find_quota_limits(ARRAY[%(account)s::bigint], %(storage)s, %(messages)s, %(mailboxes)s) AS o
  JOIN accounts AS x ON x.id = o.account
 CROSS JOIN LATERAL (
       SELECT coalesce(sum(b.size), 0)::bigint AS storage, coalesce(sum(b.messages), 0)::bigint AS messages,
              count(*) AS mailboxes FROM mailboxes AS b WHERE b.account_id = o.account) AS u
"""
_READ: Final = SqlStatement(_USAGE)
_KINDS: Final = ("storage", "messages", "mailboxes")
_SET_LIMITS: Final = SqlStatement("""
WITH noted AS (
    INSERT INTO changed_quotas VALUES (%(account)s) ON CONFLICT DO NOTHING RETURNING announce_job_work_queued())
INSERT INTO quotas AS q (account_id, storage_max, messages_max, mailboxes_max, configured)
SELECT id, %(storage)s, %(messages)s, %(mailboxes)s, %(others)s::text[] FROM accounts WHERE id = %(account)s
    ON CONFLICT (account_id) DO UPDATE
   SET storage_max = CASE WHEN 'storage' = ANY (%(others)s) THEN q.storage_max ELSE excluded.storage_max END,
       messages_max = CASE WHEN 'messages' = ANY (%(others)s) THEN q.messages_max ELSE excluded.messages_max END,
       mailboxes_max = CASE WHEN 'mailboxes' = ANY (%(others)s) THEN q.mailboxes_max ELSE excluded.mailboxes_max END,
       configured = ARRAY(SELECT unnest(q.configured) INTERSECT SELECT unnest(excluded.configured))
""")
_OWN_LIMITS: Final = SqlStatement("""
SELECT storage_max, messages_max, mailboxes_max, configured FROM quotas WHERE account_id = %(account)s
""")
_DELETE_LIMITS: Final = SqlStatement("""
WITH noted AS (
    INSERT INTO changed_quotas VALUES (%(account)s) ON CONFLICT DO NOTHING RETURNING announce_job_work_queued())
DELETE FROM quotas WHERE account_id = %(account)s
""")
_DOMAIN: Final = SqlStatement("""
SELECT storage_max, messages_max, NULL::bigint, storage, messages, mailboxes FROM domain_quotas
 WHERE domain = %(domain)s
""")
_DOMAIN_NOW: Final = SqlStatement("""
SELECT NULL::bigint, NULL::bigint, NULL::bigint, coalesce(sum(b.size), 0)::bigint, coalesce(sum(b.messages), 0)::bigint,
       count(b.id)
  FROM addresses AS a JOIN mailboxes AS b ON b.account_id = a.account_id
 WHERE split_part(a.address, '@', 2) = %(domain)s AND a.is_primary
   AND NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = a.account_id)
""")
_SET_DOMAIN_LIMITS: Final = SqlStatement("""
INSERT INTO domain_quotas (domain, storage_max, messages_max) VALUES (%(domain)s, %(storage)s, %(messages)s)
    ON CONFLICT (domain) DO UPDATE SET storage_max = excluded.storage_max, messages_max = excluded.messages_max,
                                       counted_at = NULL
RETURNING announce_job_work_queued()
""")
_DELETE_DOMAIN_LIMITS: Final = SqlStatement("DELETE FROM domain_quotas WHERE domain = %(domain)s")
_COUNT: Final = SqlStatement("SELECT count_domains(%(older)s)")
_TAKE_CHANGED: Final = SqlStatement("""
WITH taken AS (DELETE FROM changed_quotas RETURNING account_id)
SELECT account_id FROM taken
 UNION
SELECT b.account_id FROM unnest(%(mailboxes)s::bigint[]) AS m (id)
 CROSS JOIN LATERAL (SELECT account_id FROM mailboxes WHERE id = m.id OFFSET 0) AS b
 WHERE %(has_defaults)s OR EXISTS (SELECT FROM quotas AS q WHERE q.account_id = b.account_id OFFSET 0)
""")
_LIMITED_ACCOUNTS: Final = SqlStatement("""
SELECT id FROM accounts WHERE %(has_defaults)s AND id > %(after)s
 UNION ALL
SELECT account_id FROM quotas WHERE NOT %(has_defaults)s AND account_id > %(after)s
 ORDER BY 1 LIMIT %(limit)s
""")
_ACCOUNTS_PER_PAGE: Final = 5_000
_READINGS: Final = SqlStatement("""
WITH used AS MATERIALIZED (
    SELECT 'account ' || o.account AS subject, a.address::text COLLATE "C" AS name, o.account AS owner,
           u.storage, o.storage_max, u.messages, o.messages_max
      FROM find_quota_limits(%(accounts)s::bigint[], %(storage)s, %(messages)s, NULL) AS o
     CROSS JOIN LATERAL (
           SELECT a.address FROM addresses AS a JOIN accounts AS x ON x.id = a.account_id AND x.status <> 'deleted'
            WHERE a.account_id = o.account AND a.is_primary OFFSET 0) AS a
     CROSS JOIN LATERAL (
           SELECT coalesce(sum(b.size), 0)::bigint AS storage, coalesce(sum(b.messages), 0)::bigint AS messages
             FROM mailboxes AS b WHERE b.account_id = o.account) AS u
     WHERE NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = o.account)
     UNION ALL
    SELECT 'domain ' || domain, domain, NULL, storage, storage_max, messages, messages_max
      FROM domain_quotas WHERE %(with_domains)s
), filled AS MATERIALIZED (
    SELECT u.*, f.percent
      FROM used AS u,
           LATERAL (SELECT compute_quota_fill(storage, storage_max, messages, messages_max) / 10) AS f (percent)
     WHERE f.percent >= %(percent)s OR EXISTS (SELECT FROM quota_notices AS n WHERE n.subject = u.subject COLLATE "C")
)
SELECT f.*, r.id, r.address, r.inbox, coalesce(n.percent, 0)
  FROM filled AS f
 CROSS JOIN LATERAL (
       SELECT x.id, a.address, b.id AS inbox, coalesce(x.id = f.owner, false) AS is_owner,
              bool_or(x.id = f.owner) OVER () AS has_owner
         FROM (SELECT f.owner
                UNION SELECT account_id FROM administrators
                       WHERE domains IS NULL OR split_part(f.name, '@', -1) = ANY (domains)
                UNION SELECT account_id FROM addresses WHERE address = 'postmaster@' || split_part(f.name, '@', -1)
              ) AS c (id)
         JOIN accounts AS x ON x.id = c.id AND x.status || ' ' || x.kind = ANY (%(reading_states)s::text[])
         JOIN addresses AS a ON a.account_id = x.id AND a.is_primary
         JOIN mailboxes AS b ON b.account_id = x.id AND b.name = 'INBOX'
        WHERE NOT EXISTS (SELECT FROM absent_accounts AS k WHERE k.account_id = x.id)) AS r
  LEFT JOIN quota_notices AS n ON n.subject = f.subject COLLATE "C" AND n.account_id = r.id
 WHERE r.is_owner OR r.has_owner IS NOT TRUE
""")
_READING_STATES: Final = list_stored_states(lambda rules: rules.is_list_reader)
_SET_TOLD: Final = SqlStatement("""
INSERT INTO quota_notices AS n (account_id, subject, percent)
SELECT id, %(subject)s, %(percent)s FROM accounts WHERE id = %(account)s
    ON CONFLICT (subject, account_id) DO UPDATE SET percent = excluded.percent WHERE n.percent = %(former)s
RETURNING 1
""")
_DELETE_TOLD: Final = SqlStatement("""
DELETE FROM quota_notices WHERE subject = %(subject)s AND account_id = %(account)s AND percent = %(former)s RETURNING 1
""")


class PostgresQuotas(SqlStore):
    """`storage.interfaces.quotas.QuotaStore` on PostgreSQL."""

    def __init__(self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail) -> None:
        super().__init__(database, policy, trail)
        self._defaults = attrs.asdict(policy.quota)

    @returns_deferred
    async def read_account_usage(self, account: AccountId) -> QuotaUsage:
        rows = await self._database.fetch(_READ, {"account": account, **self._defaults})
        if not rows:
            raise NoSuchAccount("the account does not exist")
        return _make_usage(rows[0])

    @returns_deferred
    async def read_own_limits(self, account: AccountId) -> dict[str, int | None]:
        rows = await self._database.fetch(_OWN_LIMITS, {"account": account})
        return {kind: limit for row in rows for kind, limit in zip(_KINDS, row, strict=False) if kind not in row[-1]}

    @returns_deferred
    async def set_limits(self, account: AccountId, limits: QuotaLimits | None) -> QuotaUsage:
        if limits is None:
            await self._database.change(_DELETE_LIMITS, {"account": account})
        else:
            await self._database.change(_SET_LIMITS, {"account": account, "others": [], **attrs.asdict(limits)})
        return await self.read_account_usage(account)

    @returns_deferred
    async def update_limits(self, account: AccountId, limits: Mapping[str, int | None]) -> QuotaUsage:
        others = [kind for kind in _KINDS if kind not in limits]
        values = {"account": account, "others": others, **attrs.asdict(QuotaLimits(**limits))}
        await self._database.change(_SET_LIMITS, values)
        return await self.read_account_usage(account)

    @returns_deferred
    async def read_domain_usage(self, domain: str) -> QuotaUsage:
        rows = await self._database.fetch(_DOMAIN, {"domain": domain})
        return _make_usage((rows or await self._database.fetch(_DOMAIN_NOW, {"domain": domain}))[0])

    @returns_deferred
    async def set_domain_limits(self, domain: str, limits: QuotaLimits | None) -> QuotaUsage:
        if limits is None:
            await self._database.change(_DELETE_DOMAIN_LIMITS, {"domain": domain})
        else:
            await self._database.change(_SET_DOMAIN_LIMITS, {"domain": domain, **attrs.asdict(limits)})
            await self.count_domains(older=0.0)
        return await self.read_domain_usage(domain)

    @returns_deferred
    async def count_domains(self, *, older: float) -> int:
        rows = await self._database.change(_COUNT, {"older": older}, mailboxes=())
        return int(rows[0][0])

    @returns_deferred
    async def take_changed_accounts(self, mailboxes: Sequence[MailboxId] | None) -> list[AccountId]:
        values: dict[str, Any] = {
            "has_defaults": (self._defaults["storage"], self._defaults["messages"]) != (None, None)
        }
        accounts: list[AccountId] = []
        while mailboxes is None:
            page = {"after": accounts[-1] if accounts else 0, "limit": _ACCOUNTS_PER_PAGE}
            rows = await self._database.fetch(_LIMITED_ACCOUNTS, values | page)
            accounts += [account for (account,) in rows]
            if len(rows) < _ACCOUNTS_PER_PAGE:
                break
        rows = await self._database.change(_TAKE_CHANGED, values | {"mailboxes": list(mailboxes or ())}, mailboxes=())
        return accounts + [account for (account,) in rows]

    @returns_deferred
    async def list_readings(
        self, accounts: Sequence[AccountId], *, with_domains: bool, percent: int
    ) -> list[QuotaReading]:
        values = {"accounts": list(accounts), "with_domains": with_domains, "percent": percent}
        rows = await self._database.fetch(_READINGS, {**values, "reading_states": _READING_STATES, **self._defaults})
        return [make_value(QuotaReading, row) for row in rows]

    @returns_deferred
    async def change_told_percent(self, reading: QuotaReading, former: int, percent: int) -> bool:
        values = {"account": reading.reader, "subject": reading.subject, "former": former, "percent": percent}
        return bool(await self._database.change(_SET_TOLD if percent else _DELETE_TOLD, values, mailboxes=()))


def _make_usage(row: tuple[Any, ...]) -> QuotaUsage:
    *limits, storage, messages, mailboxes = row
    return QuotaUsage(limits=make_value(QuotaLimits, limits), storage=storage, messages=messages, mailboxes=mailboxes)
