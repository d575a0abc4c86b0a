"""The removal of traced messages from many accounts, in PostgreSQL."""

# ruff: noqa: S608  the pieces are constants of this folder

from collections.abc import Collection, Sequence
from datetime import datetime
from functools import cache
from typing import Final

from sora.aio import returns_deferred
from sora.core.ids import AccountId, BodyId
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.model import Actor
from sora.storage.interfaces.removals import Arrival, RemovalRow, RemovedMail, StoredCopy
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.mail.deliveries import make_trace_conditions
from sora.storage.postgres.rows import clean_text, make_actor_parameters, make_value, read_numbers
from sora.storage.postgres.sql_store import SqlStore

_PRESENT_ACCOUNTS: Final = """
(SELECT x.id, a.address, x.status_before_lock IS NOT NULL AS is_locked
   FROM accounts AS x JOIN addresses AS a ON a.account_id = x.id AND a.is_primary
  WHERE x.deleted_at IS DISTINCT FROM 'epoch' AND x.id NOT IN (SELECT account_id FROM absent_accounts))
"""
# The trace has the fate `taken` for mail that the relay has accepted.
_ARRIVALS: Final = f"""
SELECT d.id, d.at, d.account_id, coalesce(o.address, d.address), o.id IS NOT NULL, d.recipient, d.sender, d.author,
       d.body_id, (SELECT subject FROM bodies WHERE id = d.body_id),
       CASE WHEN d.members <> '' OR d.reasons <> '' THEN ARRAY(
            SELECT DISTINCT s.recipient FROM deliveries AS s
             WHERE s.account_id = d.account_id AND s.outgoing = 'redirect' AND s.fate = 'taken' AND s.at >= d.at
               AND s.message_id = d.message_id AND (d.message_id <> '' OR s.author = d.author) ORDER BY 1)
       ELSE '{{}}' END
  FROM (SELECT * FROM deliveries WHERE [conditions] AND outgoing = '' AND fate IN ('stored', 'duplicate', 'taken')
         ORDER BY id DESC LIMIT %(limit)s) AS d
  LEFT JOIN {_PRESENT_ACCOUNTS} AS o ON o.id = d.account_id
 ORDER BY d.id DESC
"""
_TRACE_START: Final = SqlStatement("SELECT at FROM deliveries ORDER BY id LIMIT 1")
_COPIES: Final = SqlStatement(f"""
SELECT m.mailbox_id, m.uid, m.email_id, m.body_id, m.flags, m.trace, b.name, o.id, o.address, o.is_locked
  FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id JOIN {_PRESENT_ACCOUNTS} AS o ON o.id = b.account_id
 WHERE m.body_id = ANY (%(bodies)s::bigint[])
""")
_REMOVED: Final = f"""
tombstones AS t JOIN {_PRESENT_ACCOUNTS} AS o ON o.id = t.account_id WHERE t.how = 'remove' AND t.restored_at IS NULL
"""
_REMOVALS: Final = SqlStatement(f"""
SELECT r.session, r.at, r.who, r.copies, coalesce((SELECT subject FROM bodies WHERE id = r.body), '')
  FROM (SELECT t.session, min(t.expunged_at) AS at, min(t.who_address) AS who, count(*) AS copies,
               min(t.body_id) AS body
          FROM {_REMOVED} AND o.id <> ALL (%(hidden)s::bigint[])
           AND coalesce(split_part(o.address, '@', 2) = ANY (%(domains)s::text[]), true)
         GROUP BY t.session ORDER BY 2 DESC LIMIT %(limit)s) AS r
 ORDER BY r.at DESC
""")
_REMOVED_MAIL: Final = SqlStatement(f"""
SELECT o.id, o.address, o.is_locked, count(*) FROM {_REMOVED} AND t.session = %(removal)s GROUP BY 1, 2, 3 ORDER BY 2
""")


@cache
def _make_arrivals_statement(conditions: str) -> SqlStatement:
    return SqlStatement(_ARRIVALS.replace("[conditions]", conditions))


class PostgresRemovals(SqlStore):
    """`storage.interfaces.removals.RemovalStore` on PostgreSQL."""

    @returns_deferred
    async def list_arrivals(self, sought: DeliveryQuery, *, before: int | None, limit: int) -> list[Arrival]:
        conditions, parameters = make_trace_conditions(sought, before)
        rows = await self._database.fetch(_make_arrivals_statement(conditions), parameters | {"limit": limit})
        return [make_value(Arrival, row) for row in rows]

    @returns_deferred
    async def find_trace_start(self) -> datetime | None:
        return next((at for (at,) in await self._database.fetch(_TRACE_START)), None)

    @returns_deferred
    async def list_copies(self, bodies: Collection[BodyId]) -> list[StoredCopy]:
        rows = await self._database.fetch(_COPIES, {"bodies": format_integers(bodies)})
        return [make_value(StoredCopy, row) for row in rows]

    @returns_deferred
    async def remove_copies(self, copies: Sequence[StoredCopy], actor: Actor) -> list[StoredCopy]:
        boxes, uids = format_integers(one.mailbox for one in copies), format_integers(one.uid for one in copies)
        arguments = {"boxes": boxes, "uids": uids, **make_actor_parameters(actor)}
        removed = set()
        for mailbox, modseq, octets in await self._database.call("remove_copies", arguments, mailboxes=()):
            self._database.announce_modseq(mailbox, modseq)
            removed_uids = read_numbers(octets, "I")
            self._trail.record_message_event("expunge", mailbox, removed_uids, actor)
            removed |= {(mailbox, uid) for uid in removed_uids}
        return [one for one in copies if (one.mailbox, one.uid) in removed]

    @returns_deferred
    async def list_removals(
        self, domains: Sequence[str] | None, hidden: Collection[AccountId], *, limit: int
    ) -> list[RemovalRow]:
        values = {"domains": domains and list(domains), "hidden": format_integers(hidden), "limit": limit}
        return [make_value(RemovalRow, row) for row in await self._database.fetch(_REMOVALS, values)]

    @returns_deferred
    async def list_removed_mail(self, removal: str) -> list[RemovedMail]:
        rows = await self._database.fetch(_REMOVED_MAIL, {"removal": clean_text(removal)})
        return [make_value(RemovedMail, row) for row in rows]
