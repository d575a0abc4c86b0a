"""Messages that users send, in PostgreSQL."""

# ruff: noqa: S608  the pieces are constants

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

import attrs
import psycopg2

from sora.aio import returns_deferred
from sora.core.accounts.account_states import list_stored_states
from sora.core.accounts.organisation_states import format_states
from sora.core.ids import AccountId, EmailId, MailboxId, ModSeq, ThreadId
from sora.core.processes.events import get_objects_feed_id
from sora.storage.interfaces.model import TransferResult
from sora.storage.interfaces.outbox import NewOutgoing
from sora.storage.interfaces.submissions import (
    EmailFiling,
    NewSubmission,
    OrganisationPaused,
    QueuedSubmission,
    RecipientOutcome,
    SenderInactive,
    StoredSubmission,
    SubmissionOrigin,
    SubmissionStatus,
)
from sora.storage.postgres.connection.binary import make_text_array
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction, list_sign_in_checks
from sora.storage.postgres.connection.statement import NamedRowStatement, SqlStatement, format_integers
from sora.storage.postgres.limit_warnings import warn_of_limit
from sora.storage.postgres.mail.messages import PostgresMessages
from sora.storage.postgres.mail.outbox import DELETE_OUTGOING, encode_dsn_options, queue_messages
from sora.storage.postgres.rows import clean_text


class _SubmittedColumns(NamedTuple):
    """A row of `_SUBMIT`: the submission, and one of the changed mailboxes if there are any."""

    id: int
    send_at: datetime
    mailbox: MailboxId | None
    uid_validity: int
    uid_next: int
    highest_modseq: ModSeq


# Also returns the mailboxes of the filing, whose statements come before this one in the same transaction.
_SUBMIT: Final = NamedRowStatement(
    """
WITH made AS MATERIALIZED (
    SELECT record_team_copy(record_origin(
        submit_mail(%(account)s, %(identity)s, %(email)s, %(thread)s, %(envelope)s, %(delay)s::float8, %(sender)s,
                    %(recipients)s, %(wishes)s, %(head)s, %(skip)s, %(body)s, %(hourly_max)s),
        %(origin_keyword)s, %(origin_account)s, %(origin_email)s, %(origin_mailbox)s, %(origin_uid)s
    ), %(copy_mailbox)s) AS id
)
SELECT s.id, now() + make_interval(secs => %(delay)s::float8) AS send_at,
       b.id AS mailbox, b.uid_validity, b.uid_next, b.highest_modseq
  FROM made AS s LEFT JOIN mailboxes AS b ON b.id = ANY (%(mailboxes)s::bigint[])
""",
    row=_SubmittedColumns,
)
_STOPPED_ORGANISATION: Final = f"""
FROM find_organisation(domain_of(%(account)s)) WHERE state NOT IN {format_states(lambda rules: rules.sends_mail)}
"""
_REFUSE_STOPPED: Final = f"""
SELECT refuse_change('no mail leaves an organisation that is ' || state) {_STOPPED_ORGANISATION} UNION ALL
SELECT refuse_change('mail cannot be sent from ' || domain || ' until the provider activates it')
  FROM domains WHERE domain = lower(split_part(%(sender)s, '@', -1) COLLATE "C") AND is_prepared
"""
_COUNT: Final = SqlStatement(f"""
SELECT count_recipients(id, %(messages)s::bigint[], %(hourly_max)s) FROM accounts
 WHERE id = %(account)s AND status || ' ' || kind = ANY (%(states)s::text[])
   AND NOT EXISTS (SELECT {_STOPPED_ORGANISATION})
""")
_IS_PAUSED: Final = SqlStatement(f"""
SELECT 1 FROM accounts AS x, find_organisation(domain_of(x.id))
 WHERE x.id = %(account)s AND status || ' ' || kind = ANY (%(states)s::text[])
   AND state IN {format_states(lambda rules: rules.takes_mail)}
""")
_SENDING_STATES: Final = list_stored_states(lambda rules: rules.sends_mail)
_REPLYING_STATES: Final = list_stored_states(lambda rules: rules.sends_absence_reply)
# now() is the beginning of the transaction, so this finds the messages that it has queued.
_COUNT_QUEUED: Final = SqlStatement("""
SELECT count_recipients(
    %(account)s, ARRAY(SELECT id FROM outbox WHERE account_id = %(account)s AND created_at = now()), %(hourly_max)s)
""")
# In the order in which all statements lock mailboxes.
_LOCK_MAILBOXES: Final = "SELECT FROM mailboxes WHERE id = ANY (%(mailboxes)s::bigint[]) ORDER BY id FOR NO KEY UPDATE"
_CHECK_BASIS: Final = """
SELECT check_filing_basis(%(mailbox)s, %(email)s, %(uids)s::bigint[], %(modseq)s, %(last_uid)s)
"""
_PREPARE_COPY: Final = "SELECT prepare_team_copy(%(account)s, %(target)s, %(is_seen)s, %(is_scheduled)s)"
_LIST: Final = SqlStatement("""
SELECT s.id, s.identity_id, s.email_id, s.thread_id, s.envelope, s.send_at, s.status,
       (SELECT json_object_agg(r.address, json_build_array(r.outcome, r.reply))::text
          FROM submission_recipients AS r WHERE r.submission_id = s.id)
  FROM submissions AS s
 WHERE s.account_id = %(account)s AND (%(ids)s::bigint[] IS NULL OR s.id = ANY (%(ids)s::bigint[]))
 ORDER BY s.id
""")
_CANCEL: Final = SqlStatement(
    DELETE_OUTGOING.format(
        condition="id = ANY (ARRAY(SELECT unnest(cancel_submission(%(account)s, %(id)s))))",
        more_statements="",
        more_columns="",
    )
)
_REMOVE: Final = SqlStatement("DELETE FROM submissions WHERE id = %(id)s AND account_id = %(account)s")


class PostgresSubmissions:
    """`storage.interfaces.submissions.SubmissionStore` on PostgreSQL."""

    def __init__(self, database: DatabaseClient, messages: PostgresMessages) -> None:
        self._database = database
        self._messages = messages

    @returns_deferred
    async def submit(self, submission: NewSubmission, *, hourly_max: int) -> QueuedSubmission:
        filing, copy = submission.filing, submission.team_copy
        if copy is not None:
            filing = attrs.evolve(filing, copies=[*filing.copies, (copy.source, copy.uid, copy.target)])
        mailboxes = filing.mailboxes
        origin = {"account": submission.account, "sender": clean_text(submission.sender)}
        before: list[tuple[str, dict[str, Any]]] = [*list_sign_in_checks(), (_REFUSE_STOPPED, origin)]
        if filing.copies:
            # A delivery also locks the quota before its mailbox.
            before.append(self._messages.make_quota_lock([target for _, _, target in filing.copies]))
        if locked := {*mailboxes, *(basis.mailbox for basis in submission.basis)}:
            before.append((_LOCK_MAILBOXES, {"mailboxes": format_integers(locked)}))
        for basis in submission.basis:
            known = {**attrs.asdict(basis), "uids": format_integers(basis.uids), "email": submission.email}
            before.append((_CHECK_BASIS, known))
        before += self._messages.list_filing_statements(filing, submission.actor)
        if copy is not None:
            before.append((_PREPARE_COPY, {"account": submission.account, **attrs.asdict(copy)}))
        parameters = {
            "account": submission.account,
            "identity": submission.identity,
            "email": submission.email,
            "thread": submission.thread,
            "envelope": clean_text(submission.envelope),
            "delay": submission.delay,
            "sender": clean_text(submission.sender),
            "recipients": make_text_array(address for address, _ in submission.recipients),
            "wishes": make_text_array(encode_dsn_options(dsn_options) for _, dsn_options in submission.recipients),
            "head": psycopg2.Binary(submission.head),
            "skip": submission.skip,
            "body": submission.body,
            "hourly_max": hourly_max,
            "mailboxes": format_integers(mailboxes),
            "copy_mailbox": copy and copy.target,
            **{
                f"origin_{name}": getattr(submission.origin, name, None) for name in attrs.fields_dict(SubmissionOrigin)
            },
        }
        with warn_of_limit(f"mail from account {submission.account}"):
            rows = _SUBMIT.name_rows(await self._database.change_together([*before, (_SUBMIT.text, parameters)]))
        self._database.announce_change((get_objects_feed_id(submission.account),))
        self._messages.record_filing(filing, submission.actor)
        rows_by_mailbox = {row.mailbox: row for row in rows if row.mailbox is not None}
        for mailbox, row in rows_by_mailbox.items():
            self._database.announce_modseq(mailbox, row.highest_modseq)
        return QueuedSubmission(rows[0].id, rows[0].send_at, _list_transfers(filing, rows_by_mailbox))

    @returns_deferred
    async def submit_receipts(self, account: AccountId, receipts: Sequence[NewOutgoing], *, hourly_max: int) -> None:

        async def body(transaction: DatabaseTransaction) -> None:
            await transaction.check_sign_in()
            await queue_messages(transaction, receipts, self._messages.text_policy)
            await transaction.fetch(_COUNT_QUEUED, {"account": account, "hourly_max": hourly_max})

        with warn_of_limit(f"mail from account {account}"):
            await self._database.transact(body)

    @returns_deferred
    async def count_recipients(
        self, account: AccountId, messages: Sequence[int | None], *, hourly_max: int, is_absence_reply: bool = False
    ) -> None:
        parameters = {"account": account, "messages": format_integers(messages), "hourly_max": hourly_max}
        states = _REPLYING_STATES if is_absence_reply else _SENDING_STATES
        with warn_of_limit(f"mail from account {account}"):
            if not await self._database.change(_COUNT, {**parameters, "states": states}, mailboxes=()):
                is_paused = await self._database.fetch(_IS_PAUSED, {"account": account, "states": states})
                raise OrganisationPaused if is_paused else SenderInactive

    @returns_deferred
    async def list_submissions(self, account: AccountId, ids: Sequence[int] | None = None) -> list[StoredSubmission]:
        parameters = {"account": account, "ids": None if ids is None else format_integers(ids)}
        return [_make_submission(*row) for row in await self._database.fetch(_LIST, parameters)]

    @returns_deferred
    async def cancel(self, account: AccountId, id: int) -> bool:
        rows = await self._database.change(
            _CANCEL, {"account": account, "id": id}, mailboxes=(get_objects_feed_id(account),)
        )
        return bool(rows[0][0])

    @returns_deferred
    async def remove(self, account: AccountId, id: int) -> None:
        await self._database.change(_REMOVE, {"account": account, "id": id}, mailboxes=(get_objects_feed_id(account),))


def _list_transfers(filing: EmailFiling, mailboxes: dict[MailboxId, _SubmittedColumns]) -> list[TransferResult]:
    """Return the results of copies and moves: the last message of each target is the one that came."""
    return [
        TransferResult(
            uid_validity=mailboxes[target].uid_validity,
            source_uids=[uid],
            target_uids=[mailboxes[target].uid_next - 1],
            mailbox=target,
            source_modseq=mailboxes[source].highest_modseq if (source, uid, target) in filing.moves else None,
        )
        for source, uid, target in (*filing.copies, *filing.moves)
    ]


def _make_submission(
    id: int, identity: str, email: int, thread: int, envelope: str, send_at: Any, status: str, recipients: str | None
) -> StoredSubmission:
    return StoredSubmission(
        id=id,
        identity=identity,
        email=EmailId(email),
        thread=ThreadId(thread),
        envelope=envelope,
        send_at=send_at,
        status=SubmissionStatus(status),
        recipients={
            address: (RecipientOutcome(outcome), reply)
            for address, (outcome, reply) in json.loads(recipients or "{}").items()
        },
    )
