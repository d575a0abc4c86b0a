"""The delivery trace in PostgreSQL."""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from typing import Any, Final, NamedTuple

from sora.aio import returns_deferred
from sora.core.addressing.address import decode_domain_part, normalize_domain_name
from sora.core.errors import AddressInvalid
from sora.core.ids import AccountId, BodyId, MailboxId
from sora.storage.interfaces.deliveries import (
    Delivery,
    DeliveryFate,
    DeliveryQuery,
    MessageLocation,
    MessageRemoval,
    TracedDelivery,
)
from sora.storage.postgres.connection.binary import BinaryStatement, make_text_array
from sora.storage.postgres.connection.statement import NamedRowStatement, SqlStatement, format_integers
from sora.storage.postgres.days import rotate_days
from sora.storage.postgres.rows import clean_text
from sora.storage.postgres.sql_store import SqlStore

_ADD: Final = BinaryStatement("""
INSERT INTO deliveries (at, queue_id, message_id, sender, recipient, account_id, address, peer, protocol, fate,
                        uid_validity, uid, body_id, reasons, error, mailbox_id, author, original_recipient, members,
                        outgoing, reply, further_bodies)
SELECT * FROM unnest(%(ats)s::timestamptz[], %(queue_ids)s::text[], %(message_ids)s::text[], %(senders)s::text[],
                     %(recipients)s::text[], %(accounts)s::bigint[], %(addresses)s::text[], %(peers)s::text[],
                     %(protocols)s::text[], %(fates)s::text[], %(uid_validities)s::bigint[], %(uids)s::bigint[],
                     %(bodies)s::bigint[], %(reasons)s::text[], %(errors)s::text[], %(mailboxes)s::bigint[],
                     %(authors)s::text[], %(original_recipients)s::text[], %(members)s::text[], %(outgoing)s::text[],
                     %(replies)s::text[], %(further_bodies)s::text[])
""")
_READ_ADDRESSES: Final = SqlStatement(
    "SELECT account_id, address FROM addresses WHERE is_primary AND account_id = ANY (%(accounts)s::bigint[])"
)
_RECIPIENT: Final = """
((account_id = %(account)s::bigint OR address = %(recipient)s AND %(account)s::bigint IS NULL)
 AND outgoing IN ('', 'redirect')
 OR address = ANY (%(addresses)s::text[]) AND account_id = 0
 OR regexp_replace(lower(recipient COLLATE "C"), '[+].*@', '@') = ANY (%(addresses)s::text[]) AND outgoing <> '')
"""
# `lower` of the collation "C" knows only ASCII.
_MATCHES_SENDER: Final = """
translate(rtrim(lower({} COLLATE "C"), '.'), %(capitals)s, %(small_letters)s) LIKE ANY (%(senders)s::text[])
"""
_SENDER: Final = f"({_MATCHES_SENDER.format('sender')} OR {_MATCHES_SENDER.format('author')})"
# A delivery belongs to its account, whatever that was called. A refusal belongs to the owner that the name had then.
_DOMAINS: Final = """
CASE WHEN account_id <> 0 THEN account_id IN (SELECT * FROM list_domain_accounts(%(domains)s::text[]))
ELSE EXISTS (SELECT FROM domains AS d WHERE d.domain = split_part(address, '@', 2) AND d.owned_since <= deliveries.at
                                        AND coalesce(d.main_domain, d.domain) = ANY (%(domains)s::text[])) END
"""
_CONDITIONS: Final = {
    "queue_id": "queue_id = %(queue_id)s",
    "message_id": "message_id = %(message_id)s",
    "recipient": _RECIPIENT,
    "sender": _SENDER,
    "domains": _DOMAINS,
    "since": "at >= %(since)s",
    "until": "at < %(until)s",
    "before": "id < %(before)s",
}


class _TraceColumns(NamedTuple):
    """A row of `_TRACE`. If the message was not removed, the last five columns are NULL."""

    id: int
    at: datetime
    queue_id: str
    message_id: str
    sender: str
    recipient: str
    account_id: AccountId
    address: str
    peer: str
    protocol: str
    fate: str
    uid_validity: int | None
    uid: int | None
    body_id: BodyId | None
    reasons: list[str]
    error: str
    mailbox_id: MailboxId | None
    author: str
    original_recipient: str
    members: list[str]
    outgoing: str
    reply: str
    mailbox: str | None
    places: str | None
    removed_at: datetime | None
    removed_by: str
    removal_protocol: str
    removal_session: str
    is_removal: bool


# Rows of earlier programs have only the UIDVALIDITY of their mailbox, which imported mailboxes can share.
_TRACE: Final = """
SELECT d.id, d.at, d.queue_id, d.message_id, d.sender, d.recipient, d.account_id, d.address, d.peer, d.protocol,
       CASE WHEN d.fate = 'taken' AND d.outgoing <> '' THEN 'sent' ELSE d.fate END AS fate,
       d.uid_validity, d.uid, d.body_id, string_to_array(d.reasons, E'\\n') AS reasons, d.error, d.mailbox_id,
       d.author, d.original_recipient, string_to_array(d.members, E'\\n') AS members, d.outgoing, d.reply,
       coalesce(b.name, f.name) AS mailbox, p.places, t.expunged_at AS removed_at, t.who_address AS removed_by,
       t.protocol AS removal_protocol, t.session AS removal_session, t.how = 'remove' AS is_removal
  FROM (SELECT * FROM deliveries WHERE {conditions} ORDER BY id DESC LIMIT %(limit)s) AS d
  LEFT JOIN LATERAL (SELECT min(x.id) AS id
                       FROM (SELECT id, account_id, uid_validity FROM mailboxes UNION ALL
                             SELECT id, account_id, uid_validity FROM former_mailboxes) AS x
                      WHERE d.mailbox_id IS NULL AND x.account_id = d.account_id AND x.uid_validity = d.uid_validity
                     HAVING count(*) = 1) AS own ON true
  LEFT JOIN mailboxes AS b ON b.id = coalesce(d.mailbox_id, own.id)
  LEFT JOIN former_mailboxes AS f ON f.id = coalesce(d.mailbox_id, own.id)
 CROSS JOIN LATERAL (SELECT json_agg(json_build_array(x.name, m.uid) ORDER BY x.name, m.uid)::text AS places
                       FROM messages AS m JOIN mailboxes AS x ON x.id = m.mailbox_id
                      WHERE m.body_id = d.body_id AND x.account_id IN (d.account_id, b.account_id)) AS p
  LEFT JOIN LATERAL (SELECT expunged_at, who_address, protocol, session, how FROM tombstones
                      WHERE body_id = d.body_id AND account_id = d.account_id AND how <> 'move' AND restored_at IS NULL
                        AND expunged_at <> purge_date()
                      UNION ALL
                     SELECT expunged_at, who_address, protocol, session, how FROM find_in_bulk_tombstones(d.body_id)
                      WHERE account_id = d.account_id AND expunged_at <> purge_date()
                      ORDER BY expunged_at DESC LIMIT 1) AS t ON true
 ORDER BY d.id DESC
"""
_STORED_FATES: Final = {fate: fate.value for fate in DeliveryFate} | {DeliveryFate.SENT: DeliveryFate.TAKEN.value}
"""Earlier programs fail on a fate that they do not know."""


@cache
def _make_trace_statement(conditions: str) -> NamedRowStatement[_TraceColumns]:
    """Return the statement for a set of filters. A common statement would have one plan for all filters."""
    return NamedRowStatement(_TRACE.replace("{conditions}", conditions), row=_TraceColumns)


class PostgresDeliveries(SqlStore):
    """`storage.interfaces.deliveries.DeliveryStore` on PostgreSQL."""

    @returns_deferred
    async def add(self, deliveries: Sequence[Delivery]) -> None:
        unnamed = list({delivery.account for delivery in deliveries if not delivery.address})
        rows = await self._database.fetch(_READ_ADDRESSES, {"accounts": unnamed}) if unnamed else []
        names = {row[0]: row[1] for row in rows}
        # All deliveries of one message have the same time.
        moments = {at: at.astimezone(UTC).isoformat() for at in {delivery.at for delivery in deliveries}}
        await self._database.change(
            _ADD,
            {
                "ats": "{" + ",".join([moments[delivery.at] for delivery in deliveries]) + "}",
                "queue_ids": make_text_array([delivery.queue_id for delivery in deliveries]),
                "message_ids": make_text_array([delivery.message_id for delivery in deliveries]),
                "senders": make_text_array([delivery.sender for delivery in deliveries]),
                "recipients": make_text_array([delivery.recipient for delivery in deliveries]),
                "accounts": format_integers([delivery.account for delivery in deliveries]),
                "addresses": make_text_array([one.address or names.get(one.account, "") for one in deliveries]),
                "peers": make_text_array([delivery.peer for delivery in deliveries]),
                "protocols": make_text_array([delivery.protocol for delivery in deliveries]),
                "fates": make_text_array([_STORED_FATES[delivery.fate] for delivery in deliveries]),
                "uid_validities": format_integers([delivery.uid_validity for delivery in deliveries]),
                "uids": format_integers([delivery.uid for delivery in deliveries]),
                "bodies": format_integers([delivery.body for delivery in deliveries]),
                "reasons": make_text_array(["\n".join(delivery.reasons) for delivery in deliveries]),
                "errors": make_text_array([delivery.error for delivery in deliveries]),
                "mailboxes": format_integers([delivery.mailbox_id for delivery in deliveries]),
                "authors": make_text_array([delivery.author for delivery in deliveries]),
                "original_recipients": make_text_array([delivery.original_recipient for delivery in deliveries]),
                "members": make_text_array(["\n".join(delivery.members) for delivery in deliveries]),
                "outgoing": make_text_array([delivery.outgoing for delivery in deliveries]),
                "further_bodies": make_text_array([" ".join(map(str, one.further_bodies)) for one in deliveries]),
                "replies": make_text_array([delivery.reply for delivery in deliveries]),
            },
            mailboxes=(),
        )

    @returns_deferred
    async def expire_deliveries(self, retention: float) -> list[str]:
        return await rotate_days(self._database, "deliveries", retention)

    @returns_deferred
    async def list_deliveries(
        self, sought: DeliveryQuery, *, before: int | None = None, limit: int
    ) -> list[TracedDelivery]:
        conditions, parameters = make_trace_conditions(sought, before)
        statement = _make_trace_statement(conditions)
        rows = await self._database.fetch(statement, parameters | {"limit": limit})
        return [_make_traced(row) for row in statement.name_rows(rows)]


def make_trace_conditions(sought: DeliveryQuery, before: int | None) -> tuple[str, dict[str, Any]]:
    """Return the SQL that selects rows of `deliveries`, and its parameters."""
    filters: dict[str, Any] = {name: getattr(sought, name) for name in _CONDITIONS if name != "before"}
    filters["before"] = before
    parameters = {
        name: clean_text(value) if isinstance(value, str) else value
        for name, value in filters.items()
        if value is not None
    }
    patterns = _make_sender_patterns(parameters.get("sender", ""))
    letters = "".join({one for one in "".join(patterns) if not one.isascii() and len(one.upper()) == 1})
    return " AND ".join(_CONDITIONS[name] for name in parameters) or "true", parameters | {
        "account": sought.account,
        "addresses": [parameters.get("recipient", ""), *sought.aliases],
        "senders": patterns,
        "capitals": letters.upper(),
        "small_letters": letters,
    }


def _make_sender_patterns(sender: str) -> list[str]:
    """Return the patterns for LIKE that match an address with any detail, or a domain and its subdomains."""
    local, _, domain = sender.rstrip(".").rpartition("@")
    spellings = {domain}
    with suppress(AddressInvalid):
        spellings |= {encoded := normalize_domain_name(domain), decode_domain_part(encoded)}
    starts = [_escape_pattern(local) + end for end in ("@", "+%@")] if local else ["%@", "%@%."]
    return [start + _escape_pattern(spelling) for start in starts for spelling in spellings]


def _escape_pattern(text: str) -> str:
    """Return a text for LIKE, in lower case."""
    return re.sub(r"[\\%_]", r"\\\g<0>", "".join(one.lower() if len(one.lower()) == 1 else one for one in text))


def _make_traced(row: _TraceColumns) -> TracedDelivery:
    delivery = Delivery(
        at=row.at,
        queue_id=row.queue_id,
        message_id=row.message_id,
        sender=row.sender,
        recipient=row.recipient,
        account=row.account_id,
        address=row.address,
        peer=row.peer,
        protocol=row.protocol,
        fate=DeliveryFate(row.fate),
        uid_validity=row.uid_validity,
        uid=row.uid,
        body=row.body_id,
        reasons=tuple(row.reasons),
        error=row.error,
        mailbox_id=row.mailbox_id,
        author=row.author,
        original_recipient=row.original_recipient,
        members=tuple(row.members),
        outgoing=row.outgoing,
        reply=row.reply,
    )
    removal = None
    if row.removed_at is not None:
        removal = MessageRemoval(
            row.removed_at, row.removed_by, row.removal_protocol, row.removal_session, row.is_removal
        )
    return TracedDelivery(
        id=row.id,
        delivery=delivery,
        mailbox=row.mailbox,
        locations=tuple(MessageLocation(*location) for location in json.loads(row.places or "[]")),
        removal=removal,
    )
