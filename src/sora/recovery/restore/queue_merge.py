"""Brings the outgoing queue of a restored database up to date, because sending and cancelling cannot be undone.

It runs only while the database waits and sends nothing, so it can be repeated. A message in doubt is *held*: it stays
in the queue as failed, and a warning names it. A submission that one state has sent or cancelled is never in doubt.

| the other state is | a message that only this database has | one that only the other state has |
|--------------------|---------------------------------------|-----------------------------------|
| `SUCCESSOR`        | is removed: it has left               | is queued                         |
| `LATER`            | is held                               | is queued                         |
| `PARTED`           | is held                               | is held                           |
| `OLD_COPY`         | stays                                 | is held                           |
"""

# ruff: noqa: S608  the pieces are constants

from enum import Enum, auto
from typing import Final

import attrs

from sora.core.errors import BodyMissing, Corrupt
from sora.core.ids import AccountId
from sora.recovery.import_report import RebuildSite
from sora.recovery.restore.merge import MergeSource
from sora.storage.interfaces.holds import QueueHold
from sora.storage.interfaces.model import NewBody
from sora.storage.interfaces.outbox import NewOutgoing, OutgoingMessage
from sora.storage.postgres.connection.database_client import DatabaseTransaction
from sora.storage.postgres.mail.outbox import DELETE_OUTGOING, queue_messages
from sora.storage.postgres.store import PostgresStore

# Two timelines use the same row numbers for different things, so messages and submissions are known by their content.
_SUBMISSION_KEY: Final = "a.permanent_id || ' ' || extract(epoch FROM s.send_at) || ' ' || md5(s.envelope)"
_SUBMISSIONS: Final = "submissions AS s JOIN accounts AS a ON a.id = s.account_id"
_IS_FREE: Final = "coalesce(a.id, 0) NOT IN (SELECT account_id FROM held_accounts)"
_LIST_QUEUE: Final = f"""
SELECT md5(ROW(o.reason, o.sender, o.recipient, md5(o.head), b.hash, extract(epoch FROM o.created_at))::text),
       o.id, o.sender, o.recipient, a.permanent_id::text, {_SUBMISSION_KEY}, o.failed_at IS NOT NULL, {_IS_FREE},
       o.id IN (SELECT unnest(key1) FROM journal_notes WHERE relation = 'outbox') AND o.attempts = 0,
       (to_jsonb(o) - 'head')::text
  FROM outbox AS o LEFT JOIN bodies AS b ON b.id = o.body_id LEFT JOIN accounts AS a ON a.id = o.account_id
  LEFT JOIN submissions AS s ON s.id = o.submission_id ORDER BY o.id
"""
_FIND_SUBMISSION: Final = f"""
SELECT s.id, s.status = 'canceled' OR bool_or(r.address = %(recipient)s AND r.outcome <> 'queued'),
       s.status = 'canceled' OR bool_or(r.address = %(recipient)s AND r.outcome NOT IN ('queued', 'failed')),
       to_json(s)::text, json_agg(r)::text
  FROM {_SUBMISSIONS} JOIN submission_recipients AS r ON r.submission_id = s.id
 WHERE a.permanent_id = %(account)s::uuid AND {_SUBMISSION_KEY} = %(key)s GROUP BY s.id
"""
_FIND_ACCOUNT: Final = f"""
SELECT id, address FROM accounts AS a JOIN addresses ON account_id = id AND is_primary
 WHERE permanent_id = %(account)s::uuid AND {_IS_FREE}
"""
_REMOVE: Final = DELETE_OUTGOING.format(condition="id = %(id)s", more_statements="", more_columns="")
_COPY_PROGRESS: Final = """
UPDATE outbox
   SET (attempts, created_at, next_at, expires_at, failed_at, error, tried_at, skip, member_copy) = (
       SELECT attempts, created_at, next_at, expires_at, failed_at, error, tried_at, skip, member_copy
         FROM json_populate_record(NULL::outbox, %(row)s::json))
 WHERE id = %(id)s
"""
# Clients cancel a submission by its id, so it keeps that if possible. The merge has given its Email a new one.
_ADD_SUBMISSION: Final = """
SELECT setval('submissions_id_seq', greatest(nextval('submissions_id_seq'), (%(row)s::json ->> 'id')::bigint))
 WHERE NOT EXISTS (SELECT FROM own_cell);
INSERT INTO submissions (id, account_id, identity_id, email_id, thread_id, envelope, send_at)
SELECT CASE WHEN s.id IN (SELECT id FROM submissions) OR s.id > (SELECT last_value FROM submissions_id_seq)
            THEN nextval('submissions_id_seq') ELSE s.id END,
       o.account_id, s.identity_id, coalesce(m.email_id, s.email_id), coalesce(m.thread_id, s.thread_id), s.envelope,
       s.send_at
  FROM json_populate_record(NULL::submissions, %(row)s::json) AS s, outbox AS o
  LEFT JOIN (messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id)
         ON m.body_id = o.body_id AND b.account_id = o.account_id
 WHERE o.id = %(id)s ORDER BY m.email_id DESC LIMIT 1
RETURNING id
"""
_COPY_OUTCOME: Final = """
UPDATE outbox SET submission_id = %(submission)s WHERE id = %(id)s;
UPDATE submissions SET status = %(row)s::json ->> 'status' WHERE id = %(submission)s AND status = 'pending';
INSERT INTO submission_recipients AS own
SELECT %(submission)s, address, outcome, reply
  FROM json_populate_recordset(NULL::submission_recipients, %(recipients)s::json)
    ON CONFLICT (submission_id, address) DO UPDATE SET outcome = excluded.outcome, reply = excluded.reply
 WHERE own.outcome = 'queued'
"""


class StateRelation(Enum):
    """What another state is to the restored database."""

    SUCCESSOR = auto()
    """An unbroken chain of segments leads from the database to it."""
    LATER = auto()
    """It is later, but a restore or a migration lies between the two."""
    PARTED = auto()
    OLD_COPY = auto()


@attrs.frozen
class _QueueEntry:
    """A row of `_LIST_QUEUE`."""

    id: int
    sender: str
    recipient: str
    account: str | None
    submission: str | None
    has_failed: bool
    is_free: bool
    """Whether no move keeps it from being changed."""
    is_unrecorded: bool
    """Whether it was queued after the database's last segment."""
    row: str

    def __str__(self) -> str:
        return f"the message from <{self.sender}> to <{self.recipient}>"


@attrs.frozen
class _SubmissionEntry:
    """A row of `_FIND_SUBMISSION`."""

    id: int
    has_ended: bool
    is_final: bool
    """Whether it has left or was cancelled. A later state may have retried one that has only failed."""
    row: str
    recipients: str


async def _read_queue(store: PostgresStore) -> dict[str, _QueueEntry]:
    queue = {}
    for digest, *values in await store.database.fetch(_LIST_QUEUE):
        key = digest
        # One transaction can queue equal messages.
        while key in queue:
            key += "+"
        queue[key] = _QueueEntry(*values)
    return queue


async def _find_submission(store: PostgresStore, entry: _QueueEntry) -> _SubmissionEntry | None:
    values = {"account": entry.account, "key": entry.submission, "recipient": entry.recipient}
    rows = await store.database.fetch(_FIND_SUBMISSION, values) if entry.submission else ()
    return _SubmissionEntry(*rows[0]) if rows else None


@attrs.frozen
class QueueMerge:
    """Merges the queue of one state into that of `site`. Methods raise the errors of the stores."""

    _site: RebuildSite
    _source: MergeSource
    _relation: StateRelation
    _warnings: list[str]
    """Gets a line for each waiting message that is dropped."""

    async def merge_queue(self, *, is_loaded: bool, adds_messages: bool) -> None:
        """`is_loaded`: the database is a saved state, and so has nothing that its successor has not seen."""
        store = self._site.store
        own = await _read_queue(store)
        other = await _read_queue(self._source.store)
        is_related = await store.journal.read_database_name() == await self._source.store.journal.read_database_name()
        for key, entry in own.items():
            if not (entry.is_free and is_related):
                continue
            if key not in other:
                await self._end_message(entry, is_known=is_loaded or not entry.is_unrecorded)
            elif self._is_later:
                await store.database.change(_COPY_PROGRESS, {"id": entry.id, "row": other[key].row}, mailboxes=())
        for key, entry in other.items():
            if key in own:
                continue
            if adds_messages:
                await self._add_message(entry)
            elif not entry.has_failed:
                self._warnings.append(f"{entry} waited to leave, and is not sent")

    @property
    def _is_later(self) -> bool:
        return self._relation in (StateRelation.SUCCESSOR, StateRelation.LATER)

    async def _end_message(self, entry: _QueueEntry, *, is_known: bool) -> None:
        """Remove or hold a message that the other state lacks. `is_known`: that state may have had it."""
        store = self._site.store
        own = await _find_submission(store, entry)
        other = await _find_submission(self._source.store, entry)
        if own and other and other.has_ended:
            values = {"id": entry.id, "submission": own.id, "row": other.row, "recipients": other.recipients}
            await store.database.change(f"{_COPY_OUTCOME}; {_REMOVE}", values, mailboxes=())
        elif is_known and self._relation is StateRelation.SUCCESSOR:
            expired = "DELETE FROM submissions WHERE id = %(submission)s"
            values = {"id": entry.id, "submission": own.id if own else None}
            await store.database.change(f"{expired}; {_REMOVE}", values, mailboxes=())
        elif is_known and self._relation is not StateRelation.OLD_COPY:
            await store.outbox.give_up(entry.id, QueueHold.RESTORE.value)

    async def _add_message(self, entry: _QueueEntry) -> None:
        store = self._site.store
        own = await _find_submission(store, entry)
        message = await self._source.store.outbox.find_message(entry.id)
        if message is None or (own and (own.is_final if self._is_later else own.has_ended)):
            return
        accounts = await store.database.fetch(_FIND_ACCOUNT, {"account": entry.account})
        account, address = accounts[0] if accounts else (None, message.sender)
        body = await self._copy_body(message, self._site.appender.find_dedup_scope(account or AccountId(0), address))
        if message.body is not None and body is None:
            self._warnings.append(f"{entry} waited to leave, and is not sent, because its body is lost")
            return
        new = NewOutgoing(
            account=account,
            reason=message.reason,
            sender=message.sender,
            recipient=message.recipient,
            head=message.head,
            body=body,
            dsn_options=message.dsn_options,
        )
        other = await _find_submission(self._source.store, entry) if account else None
        # Without its account, a message would pass no rule for senders.
        is_held = not self._is_later or (entry.account is not None and account is None)

        async def add(transaction: DatabaseTransaction) -> None:
            await queue_messages(transaction, [new], store.policy.texts)
            [(id,)] = await transaction.fetch("SELECT currval('outbox_id_seq')")
            await transaction.fetch(_COPY_PROGRESS, {"id": id, "row": entry.row})
            if other is not None:
                values = {"id": id, "row": other.row, "recipients": other.recipients}
                submission = own.id if own else (await transaction.fetch(_ADD_SUBMISSION, values))[0][0]
                await transaction.fetch(_COPY_OUTCOME, values | {"submission": submission})
            if is_held:
                await transaction.fetch(
                    "SELECT give_up_mail(%(id)s, %(doubt)s)", {"id": id, "doubt": QueueHold.RESTORE.value}
                )

        await store.database.transact(add)

    async def _copy_body(self, message: OutgoingMessage, scope: str) -> NewBody | None:
        """Return the body of a message for the restored database; None if it has none, or if that is lost."""
        if message.body is None:
            return None
        raw = (await self._source.bodies.read_bodies([message.body]))[message.body.id]
        if not isinstance(raw, bytes):
            if not isinstance(raw, BodyMissing | Corrupt):
                raise raw
            return None
        [described] = await self._site.describe([raw])
        return await self._site.appender.place_body(described, scope)
