"""The audit trail in PostgreSQL, written in batches into one table for each day."""

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cache
from typing import Any, Final

import attrs

from sora.aio import returns_deferred
from sora.core.ids import MailboxId
from sora.storage.batched_ledger import BatchedLedger
from sora.storage.interfaces.audit_trail import (
    UNFINISHED,
    AuditEvent,
    AuditQuery,
    PastAuditEvent,
    make_message_event,
    make_sign_in_event,
)
from sora.storage.interfaces.masters import MasterUse
from sora.storage.interfaces.model import Actor
from sora.storage.postgres.connection.binary import BinaryStatement, make_text_array
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.days import rotate_days
from sora.storage.postgres.rows import clean_text, make_value

# Events contain an account's primary address, or the given address if the account no longer exists.
_WRITE: Final = BinaryStatement("""
INSERT INTO audit_events (at, action, who, protocol, peer, session, account_id, address, mailbox, uids, messages,
                          detail, status)
SELECT u.at, u.action, u.who, u.protocol, u.peer, u.session, k.account,
       coalesce((SELECT p.address FROM addresses AS p WHERE p.is_primary AND p.account_id = k.account), u.email),
       coalesce(b.name, f.name, u.mailbox), u.uids, u.messages, coalesce('into ' || t.name, u.detail), u.status
  FROM unnest(%(ats)s::timestamptz[], %(actions)s::text[], %(whos)s::text[], %(protocols)s::text[], %(peers)s::text[],
              %(sessions)s::text[], %(accounts)s::bigint[], %(emails)s::text[], %(places)s::bigint[],
              %(mailboxes)s::text[], %(intos)s::bigint[], %(uids)s::text[], %(messages)s::bigint[], %(details)s::text[],
              %(statuses)s::integer[]) WITH ORDINALITY
       AS u (at, action, who, protocol, peer, session, account, email, place, mailbox, into_id, uids, messages, detail,
             status, n)
  LEFT JOIN mailboxes AS b ON b.id = u.place
  LEFT JOIN former_mailboxes AS f ON f.id = u.place
  LEFT JOIN mailboxes AS t ON t.id = u.into_id
 CROSS JOIN coalesce(u.account, b.account_id, f.account_id,
                     (SELECT a.account_id FROM addresses AS a WHERE a.address = u.email)) AS k (account)
 ORDER BY u.n
""")
_BEGIN: Final = SqlStatement("""
INSERT INTO audit_events (at, action, who, protocol, peer, session, account_id, address, mailbox, uids, messages,
                          detail, status)
SELECT %(at)s::timestamptz, %(action)s::text, %(who)s::text, %(protocol)s::text, '', '', a.account_id,
       coalesce(p.address, given.email), '', '', 0,
       concat_ws(' ', CASE WHEN NOT a.is_primary THEN 'email=' || given.email END, nullif(%(detail)s::text, '')),
       %(unfinished)s::integer
  FROM (SELECT %(email)s::text) AS given (email)
  LEFT JOIN addresses AS a ON a.address = given.email
  LEFT JOIN addresses AS p ON p.is_primary AND p.account_id = a.account_id
RETURNING id
""")
_END: Final = SqlStatement("UPDATE audit_events SET status = %(status)s WHERE id = %(id)s AND status = %(unfinished)s")
_CONDITIONS: Final = {
    "email": """(address = %(email)s OR account_id = (SELECT account_id FROM addresses WHERE address = %(email)s)
                 OR address = (SELECT p.address FROM addresses AS a JOIN addresses AS p USING (account_id)
                                WHERE a.address = %(email)s AND p.is_primary))""",
    "domain": """(split_part(address, '@', 2) = %(domain)s
                  OR account_id IN (SELECT * FROM list_domain_accounts(ARRAY[%(domain)s::text])))""",
    # The provider's actions would reveal holds, and its staff may have addresses in the same domain.
    "own_domains": """
        account_id IN (SELECT * FROM list_domain_accounts(%(own_domains)s::text[]))
        AND protocol <> 'admin' AND strpos(action, 'hold') = 0
        AND (split_part(who, '@', 2) = ANY (%(own_domains)s::text[] || split_part(address, '@', 2))
             OR status < 400 AND who IN (SELECT a.address FROM administrators JOIN addresses AS a USING (account_id)
                                          WHERE domains && %(own_domains)s::text[])
             OR status IS NOT NULL AND (%(own_keys)s::text::jsonb ->> who)::timestamptz <= at)""",
    "hidden_accounts": "account_id <> ALL (%(hidden_accounts)s::bigint[])",
    "who": "who = %(who)s",
    "action": """(strpos(action, %(action)s) > 0
                  OR action = ANY (%(same_actions)s::text[]) AND EXISTS (
                      SELECT FROM unnest(%(same_actions)s::text[], %(same_words)s::text[]) AS same (name, word)
                       WHERE name = action AND (word = '' OR detail ~ ('(^| )' || word || '($|[ =])'))))""",
    "protocol": "protocol = %(protocol)s",
    "peer": "peer = %(peer)s",
    "since": "at >= %(since)s",
    "until": "at < %(until)s",
    # Calls of the HTTP API have a status, and some of them have the same names.
    "daily_mail": """(status IS NULL AND protocol <> 'admin'
                      AND action IN ('expunge', 'expire', 'move', 'replace', 'delete mailbox', 'send as'))
                     = %(daily_mail)s""",
    "before": "id < %(before)s",
}
_COLUMNS: Final = "id, at, action, who, protocol, peer, session, address, mailbox, uids, messages, detail, status"


@cache
def _make_listing_statement(named: tuple[str, ...]) -> SqlStatement:
    """Return the statement for a set of filters. A common statement would have one plan for all filters."""
    conditions = " AND ".join(_CONDITIONS[name] for name in named)
    where_clause = f" WHERE {conditions}" if conditions else ""
    return SqlStatement(f"SELECT {_COLUMNS} FROM audit_events{where_clause} ORDER BY id DESC LIMIT %(limit)s")  # noqa: S608  constants


class PostgresAuditTrail:
    """`storage.interfaces.audit_trail.AuditTrail` on PostgreSQL."""

    def __init__(self, database: DatabaseClient, *, records_mail: bool = True) -> None:
        """`records_mail`: whether deleted and moved messages are recorded too."""
        self._database = database
        self._records_mail = records_mail
        self._ledger: BatchedLedger[AuditEvent] = BatchedLedger(
            "audit events", self.write_events, database.pool.reactor
        )

    def record_event(self, event: AuditEvent) -> None:
        self._ledger.record(event)

    def record_message_event(
        self, action: str, mailbox: MailboxId, uids: Sequence[int], actor: Actor, *, into: MailboxId | None = None
    ) -> None:
        """Record an action on messages of a mailbox."""
        if self._records_mail and len(uids):
            self.record_event(make_message_event(action, mailbox, uids, actor, datetime.now(UTC), into=into))

    def record_master_sign_in(self, use: MasterUse) -> None:
        """Record that a master signed in to an account."""
        self.record_event(make_sign_in_event(use, datetime.now(UTC)))

    def record_mailbox_deletion(self, mailbox: MailboxId, name: str, actor: Actor) -> None:
        """Record that a mailbox was deleted."""
        if self._records_mail:
            self.record_event(
                attrs.evolve(make_message_event("delete mailbox", mailbox, (), actor, datetime.now(UTC)), mailbox=name)
            )

    async def stop(self) -> None:
        """Write the remaining events."""
        await self._ledger.stop()

    @returns_deferred
    async def write_events(self, events: Sequence[AuditEvent]) -> None:
        await self._database.change(
            _WRITE,
            {
                "ats": "{" + ",".join([event.at.astimezone(UTC).isoformat() for event in events]) + "}",
                "actions": make_text_array([event.action for event in events]),
                "whos": make_text_array([event.who for event in events]),
                "protocols": make_text_array([event.protocol for event in events]),
                "peers": make_text_array([event.peer for event in events]),
                "sessions": make_text_array([event.session for event in events]),
                "accounts": format_integers([event.account for event in events]),
                "emails": make_text_array([event.email for event in events]),
                "places": format_integers([event.mailbox_id for event in events]),
                "mailboxes": make_text_array([event.mailbox for event in events]),
                "intos": format_integers([event.target_id for event in events]),
                "uids": make_text_array([event.uids for event in events]),
                "messages": format_integers([event.messages for event in events]),
                "details": make_text_array([event.detail for event in events]),
                "statuses": format_integers([event.status for event in events]),
            },
            mailboxes=(),
        )

    @returns_deferred
    async def begin_event(self, event: AuditEvent) -> int:
        texts = {name: clean_text(getattr(event, name)) for name in ("action", "who", "protocol", "email", "detail")}
        [(id,)] = await self._database.change(_BEGIN, {**texts, "at": event.at, "unfinished": UNFINISHED}, mailboxes=())
        return int(id)

    @returns_deferred
    async def end_event(self, id: int, status: int) -> None:
        await self._database.change(_END, {"id": id, "status": status, "unfinished": UNFINISHED}, mailboxes=())

    @returns_deferred
    async def list_events(self, wanted: AuditQuery, *, before: int | None = None, limit: int) -> list[PastAuditEvent]:
        filters: dict[str, Any] = {name: getattr(wanted, name) for name in _CONDITIONS if name != "before"}
        parameters = {
            name: clean_text(value) if isinstance(value, str) else value
            for name, value in {**filters, "before": before}.items()
            if value is not None
        }
        statement = _make_listing_statement(tuple(parameters))
        if wanted.own_domains is not None:
            parameters["own_keys"] = json.dumps({name: since.isoformat() for name, since in wanted.own_keys.items()})
        if wanted.action is not None:
            parameters["same_actions"] = [action for action, _ in wanted.same_actions]
            parameters["same_words"] = [word for _, word in wanted.same_actions]
        rows = await self._database.fetch(statement, {**parameters, "limit": limit})
        return [make_value(PastAuditEvent, row) for row in rows]

    @returns_deferred
    async def expire_events(self, retention: float) -> list[str]:
        return await rotate_days(self._database, "audit_events", retention)
