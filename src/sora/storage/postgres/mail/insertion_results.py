"""Reads what the statements that insert messages return."""

import json
from array import array
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from sora.core import limits
from sora.core.errors import CommitUnknown, LimitReached, NoSuchMailbox, OverQuota, SoraError, UidsExhausted
from sora.core.ids import BodyId, MailboxId, ModSeq, Uid
from sora.core.mailbox.quota import QuotaFillChange
from sora.storage.interfaces.model import (
    BodyRef,
    InsertedMessage,
    NewBody,
    NewMessage,
    PackedMessages,
)
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.mail.insertion_parameters import choose_bodies

InsertOutcome = InsertedMessage | Exception


class _ResultRow(NamedTuple):
    """What `add_messages` returns for one message."""

    ordinal: int
    """The number of the message in the call, from 1."""
    outcome: str
    uid_validity: int
    uid: Uid
    modseq: ModSeq
    body_id: BodyId
    object_key: str | None
    """The object of the body, only if the body existed before."""
    is_uploaded: bool | None
    quota_fill: list[int] | None
    mailbox: MailboxId


def read_inserted(messages: Sequence[NewMessage], rows: Rows) -> list[InsertedMessage]:
    """Return the results of a statement that inserts all messages or none."""
    inserted = []
    for _, outcome in sorted(read_outcomes(messages, rows[0][0]).items()):
        if isinstance(outcome, Exception):
            raise CommitUnknown(
                "the database reported a message as refused, but kept the transaction: it may have been stored"
            )
        inserted.append(outcome)
    return inserted


def read_outcomes(messages: Sequence[NewMessage], answer: str) -> dict[int, InsertOutcome]:
    """Return the results in an answer of `add_messages`, by the ordinals of the messages."""
    rows = list(map(_ResultRow._make, json.loads(answer)))
    arrivals = _list_arrivals_in_selected_mailboxes(messages, rows)
    bodies = choose_bodies(messages)
    outcomes = {}
    for row in rows:
        body = messages[row.ordinal - 1].body
        outcomes[row.ordinal] = _make_outcome(row, bodies[body.scope, body.hash], arrivals.get(row.mailbox))
    if refusals := {ordinal: one for ordinal, one in outcomes.items() if isinstance(one, SoraError)}:
        used_keys = {one.body.object_key for one in outcomes.values() if isinstance(one, InsertedMessage) and one.body}
        for ordinal, refusal in refusals.items():
            refusal.leaves_object_in_use = messages[ordinal - 1].body.object_key in used_keys
    return outcomes


def _list_arrivals_in_selected_mailboxes(
    messages: Sequence[NewMessage], rows: list[_ResultRow]
) -> dict[MailboxId, PackedMessages]:
    """Return the new messages of each mailbox that the inserting session has selected, which saves it a refresh.

    A mailbox is left out if one of its new messages has keywords, because it may spell them differently.
    """
    arrivals: dict[MailboxId, PackedMessages] = {}
    for mailbox in {row.mailbox for row in rows if messages[row.ordinal - 1].tells_client}:
        inserted = [row for row in rows if row.mailbox == mailbox and row.outcome == "inserted"]
        inserted.sort(key=attrgetter("uid"))
        new_messages = [messages[row.ordinal - 1] for row in inserted]
        if not any(message.keywords for message in new_messages):
            uids, modseqs = array("I", [row.uid for row in inserted]), array("Q", [row.modseq for row in inserted])
            flags = array("B", [message.flags for message in new_messages])
            arrivals[mailbox] = PackedMessages(uids, flags, modseqs, {})
    return arrivals


def _make_outcome(row: _ResultRow, body: NewBody, same_modseq: PackedMessages | None) -> InsertOutcome:
    match row.outcome:
        case "no mailbox":
            return NoSuchMailbox("the mailbox does not exist")
        case "uids":
            return UidsExhausted("the mailbox has no UIDs left")
        case "quota":
            return OverQuota("the quota leaves no room for the message")
        case "keywords":
            return LimitReached(f"more than {limits.KEYWORDS_MAX} different keywords in one mailbox")
    is_staged = body.data is not None if row.object_key is None else not row.is_uploaded
    return InsertedMessage(
        uid_validity=row.uid_validity,
        uid=row.uid,
        modseq=row.modseq,
        mailbox=row.mailbox,
        is_duplicate=row.outcome == "duplicate",
        body=BodyRef(row.body_id, body.hash, body.size, row.object_key or body.object_key, is_staged),
        quota_fill=None if row.quota_fill is None else QuotaFillChange(*row.quota_fill),
        same_modseq=same_modseq,
    )
