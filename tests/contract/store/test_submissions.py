"""The contract of `SubmissionStore`."""

from typing import Any

from sora.core.errors import LimitReached, NoSuchMailbox, NoSuchMessage, NotPermitted
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.flags import DRAFT, SEEN, FlagChangeMode
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.holds import QueueHold
from sora.storage.interfaces.model import FetchWant, FlagChange
from sora.storage.interfaces.outbox import DsnOptions, OutgoingQuery, OutgoingReason, RememberedKey
from sora.storage.interfaces.submissions import (
    SUBMISSION_TYPE,
    EmailFiling,
    FilingBasis,
    NewSubmission,
    QueuedSubmission,
    RecipientOutcome,
    StoredSubmission,
    SubmissionStatus,
)
from tests.contract.base import ADDRESS
from tests.contract.outbox import outgoing
from tests.contract.store_cases import BlockingStoreCase

TO = "bob@example.net"
CC = "Zoë@example.com"


class SubmissionsTests(BlockingStoreCase):
    """A draft in the mailbox Work is submitted and moves to Sent."""

    async def submit(self, *recipients: str, hourly_max: int = 100, **given: Any) -> QueuedSubmission:
        """Submit a new draft."""
        (self.uid,) = await self.fill(1, self.work, flags=DRAFT)
        row = await self.fetch_row(self.uid, FetchWant.BODY_REF | FetchWant.EMAIL | FetchWant.THREAD, mailbox=self.work)
        assert row.ref is not None and row.email is not None and row.thread is not None
        values = {
            "identity": "I1",
            "envelope": '{"x": "\\u0000é"}',
            "recipients": [(one, DsnOptions(notify="NEVER")) for one in recipients or (TO,)],
            **given,
        }
        return await self.store.submissions.submit(
            NewSubmission(
                account=self.account,
                email=row.email,
                thread=row.thread,
                sender=ADDRESS,
                head=b"From: a\r\n\r\n",
                skip=5,
                body=row.ref.id,
                actor=self.actor,
                **values,
            ),
            hourly_max=hourly_max,
        )

    async def find(self, id: int) -> StoredSubmission:
        """Return a submission."""
        [found] = await self.store.submissions.list_submissions(self.account, [id])
        return found

    async def make_filing(self) -> tuple[MailboxId, EmailFiling]:
        """Return the mailbox Sent, and the filing that moves the next draft there."""
        sent = (await self.read_row("Sent")).id
        uid = (await self.read_row("Work")).uid_next
        flags = [
            (self.work, [FlagChange((uid,), FlagChangeMode.REMOVE, DRAFT, ())]),
            (self.work, [FlagChange((uid,), FlagChangeMode.ADD, SEEN, ("$Sent",))]),
        ]
        return sent, EmailFiling(flags=flags, moves=[(self.work, uid, sent)])

    async def test_jmap_submission_is_refused_if_the_draft_changed_since_it_was_read(self) -> None:
        # The messages are missing, changed since, or newer than the plan.
        for basis in (([99], 2**62, 99), ([1], 0, 99), ([], 2**62, 0)):
            with self.assertRaises(NoSuchMessage):
                await self.submit(basis=[FilingBasis(self.work, *basis)])
        await self.submit(basis=[FilingBasis(self.work, [1], 2**62, 99)])
        self.assertEqual(len(await self.store.submissions.list_submissions(self.account)), 1)

    async def test_jmap_submission_adds_one_entry_per_recipient_to_the_outgoing_queue(self) -> None:
        made = await self.submit(TO, CC)
        first, second = await self.store.outbox.claim(10, 60.0)
        self.assertEqual([first.recipient, second.recipient], [TO, CC])
        self.assertEqual((first.sender, first.reason, first.skip), (ADDRESS, OutgoingReason.SUBMISSION, 5))
        self.assertEqual(first.dsn_options, DsnOptions(notify="NEVER"))
        assert first.body is not None
        self.assertEqual(first.size, len(first.head) + first.body.size - 5)
        self.assertEqual(first.join_content(b"12345678"), first.head + b"678")
        found = await self.find(made.id)
        self.assertEqual((found.status, found.send_at), (SubmissionStatus.PENDING, made.send_at))
        self.assertEqual(found.envelope, '{"x": "\\u0000é"}')
        self.assertEqual(found.recipients, dict.fromkeys((TO, CC), (RecipientOutcome.QUEUED, None)))

    async def test_jmap_submission_moves_the_draft_to_sent_and_sets_its_flags(self) -> None:
        sent, filing = await self.make_filing()
        made = await self.submit(filing=filing)
        self.assertEqual(await self.read_uids("Work"), [])
        [moved] = made.transfers
        self.assertEqual((moved.mailbox, list(moved.source_uids), list(moved.target_uids)), (sent, [self.uid], [1]))
        self.assertEqual(await self.read_flags(1, "Sent"), (SEEN, {"$Sent"}))

    async def test_jmap_submission_can_move_the_draft_to_the_sent_mailbox(self) -> None:
        sent, _ = await self.make_filing()
        uid = (await self.read_row("Work")).uid_next
        await self.submit(filing=EmailFiling(copies=[(self.work, uid, sent)], removals=[(self.work, uid)]))
        self.assertEqual((await self.read_uids("Work"), await self.read_uids("Sent")), ([], [1]))

    async def test_jmap_submission_queues_no_mail_if_the_draft_cannot_be_moved(self) -> None:
        uid = (await self.read_row("Work")).uid_next
        with self.assertRaises(NoSuchMailbox):
            await self.submit(filing=EmailFiling(moves=[(self.work, uid, MailboxId(987_654))]))
        self.assertEqual(await self.store.submissions.list_submissions(self.account), [])
        self.assertEqual(await self.store.outbox.list_messages(), [])

    async def test_submission_is_refused_above_the_hourly_limit_of_recipients(self) -> None:
        await self.submit(TO, CC, hourly_max=3)
        with self.assertRaises(LimitReached):
            await self.submit(TO, CC, hourly_max=3)
        self.assertEqual(len(await self.store.submissions.list_submissions(self.account)), 1)
        await self.submit(hourly_max=3)

    async def test_jmap_submission_with_a_delay_waits_in_the_queue_and_can_be_cancelled(self) -> None:
        made = await self.submit(delay=3_600.0)
        self.assertEqual(await self.store.outbox.claim(10, 60.0), [])
        due = await self.store.outbox.find_next_due()
        assert due is not None
        self.assertTrue(3_500 < due <= 3_600, due)
        self.assertGreaterEqual((await self.store.outbox.count_backlog()).oldest, 0)
        self.assertFalse(await self.store.submissions.cancel(AccountId(self.account + 1), made.id))
        self.assertTrue(await self.store.submissions.cancel(self.account, made.id))
        self.assertFalse(await self.store.submissions.cancel(self.account, made.id))
        self.assertEqual((await self.find(made.id)).status, SubmissionStatus.CANCELED)
        self.assertEqual(await self.store.outbox.list_messages(), [])
        self.assertIsNone(await self.store.outbox.find_next_due())

    async def test_submission_cannot_be_cancelled_once_sending_has_begun(self) -> None:
        made = await self.submit(TO, CC)
        [claimed] = await self.store.outbox.claim(1, 0.0)
        self.assertFalse(await self.store.submissions.cancel(self.account, made.id))
        await self.store.outbox.release([claimed.id])
        await self.store.outbox.claim(1, 60.0)
        await self.store.outbox.record_sent([claimed.id])
        self.assertFalse(await self.store.submissions.cancel(self.account, made.id))

    async def test_jmap_submission_records_the_delivery_status_of_each_recipient(self) -> None:
        made = await self.submit(TO, CC, "third@example.net")
        first, second, third = await self.store.outbox.claim(10, 60.0)
        before = (await self.store.object_changes.read_states(self.account))[SUBMISSION_TYPE]
        await self.store.outbox.postpone(first.id, "451 later", 60.0)
        self.assertEqual((await self.find(made.id)).status, SubmissionStatus.PENDING)
        await self.store.outbox.record_sent([second.id], reply="250 taken")
        await self.store.outbox.give_up(third.id, "550 never")
        found = await self.find(made.id)
        self.assertEqual(
            found.recipients,
            {
                TO: (RecipientOutcome.QUEUED, "451 later"),
                CC: (RecipientOutcome.SENT, "250 taken"),
                "third@example.net": (RecipientOutcome.FAILED, "550 never"),
            },
        )
        self.assertEqual(found.status, SubmissionStatus.FINAL)
        changes = await self.store.object_changes.list_changes(self.account, SUBMISSION_TYPE, before)
        assert changes is not None
        self.assertEqual(changes.updated, [f"S{made.id}"])

    async def test_deleting_a_jmap_submission_does_not_stop_its_mail_from_being_sent(self) -> None:
        made = await self.submit()
        await self.store.submissions.remove(AccountId(self.account + 1), made.id)
        await self.find(made.id)
        await self.store.submissions.remove(self.account, made.id)
        self.assertEqual(await self.store.submissions.list_submissions(self.account), [])
        [row] = await self.store.outbox.claim(10, 60.0)
        await self.store.outbox.record_sent([row.id])

    async def test_stopped_message_is_marked_as_undelivered_until_it_is_retried(self) -> None:
        await self.submit()
        [row] = await self.store.outbox.search_messages(OutgoingQuery(recipient=TO), limit=9)

        async def list_keywords() -> list[str]:
            return [word for (word,) in await self.store.database.fetch("SELECT unnest(keywords) FROM messages")]

        await self.store.outbox.give_up(row.id, QueueHold.STOPPED.value)
        self.assertIn("$undelivered", await list_keywords())
        await self.store.outbox.retry([row.id])
        self.assertNotIn("$undelivered", await list_keywords())

    async def test_cleanup_deletes_old_finished_submissions_and_keeps_pending_ones(self) -> None:
        await self.submit()
        pending = await self.submit()
        row, *_ = await self.store.outbox.claim(10, 60.0)
        await self.store.outbox.record_sent([row.id])
        await self.store.outbox.delete_expired(failed=60.0, submissions=60.0)
        self.assertEqual(len(await self.store.submissions.list_submissions(self.account)), 2)
        await self.store.outbox.delete_expired(failed=60.0, submissions=-1.0)
        self.assertEqual([one.id for one in await self.store.submissions.list_submissions(self.account)], [pending.id])

    async def count(self, *messages: int | None, hourly_max: int) -> None:
        """Count recipients towards the account's limit."""
        await self.store.submissions.count_recipients(self.account, messages, hourly_max=hourly_max)

    async def test_submissions_receipts_and_mail_through_postfix_count_towards_one_hourly_limit(self) -> None:
        await self.submit(TO, hourly_max=4)
        receipts = [outgoing(one, account=self.account, reason=OutgoingReason.SUBMISSION) for one in (TO, CC)]
        await self.store.submissions.submit_receipts(self.account, receipts, hourly_max=4)
        with self.assertRaises(LimitReached):
            await self.store.submissions.submit_receipts(self.account, receipts, hourly_max=4)
        with self.assertRaises(LimitReached):
            await self.count(None, None, hourly_max=4)
        await self.count(None, hourly_max=4)
        with self.assertRaises(LimitReached):
            await self.submit(TO, hourly_max=4)
        self.assertEqual(len(await self.store.outbox.list_messages()), 3)

    async def test_queued_message_counts_only_once_towards_the_hourly_sending_limit(self) -> None:
        await self.submit(TO, hourly_max=2)
        once = RememberedKey(self.account, b"k" * 32, 60.0)
        receipt = outgoing(account=self.account, reason=OutgoingReason.SUBMISSION, once=once)
        for _ in range(2):
            await self.store.submissions.submit_receipts(self.account, [receipt], hourly_max=2)
        ids = [mail.id for mail in await self.store.outbox.list_messages()]
        await self.count(*ids, hourly_max=1)
        with self.assertRaises(LimitReached):
            await self.count(max(ids) + 1, hourly_max=2)

    async def test_suspended_or_deleted_account_may_not_send_mail(self) -> None:
        for status in (AccountStatus.SUSPENDED, AccountStatus.DELETED):
            await self.store.accounts.set_status(self.account, status)
            with self.assertRaises(NotPermitted):
                await self.count(hourly_max=9)
