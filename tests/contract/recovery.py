"""The contract of `RecoveryStore`."""

from datetime import UTC, datetime, timedelta

from twisted.internet.defer import Deferred

from sora.core.errors import NoSuchAccount, NoSuchMailbox, OverQuota
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.processes.events import FeedEvent, MailboxChanged
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import FetchWant, NewMailbox
from sora.storage.interfaces.recovery import ALL_EXPUNGED, BEGINNING, ExpungedChoice
from tests.contract.base import ADDRESS, HASH, StoreContract
from tests.contract.mail import message, new_message

NEW = NewMailbox("INBOX")
DATE = datetime(2020, 5, 6, 7, 8, 9, tzinfo=UTC)


# Covers U3 of docs/develop/test-cases.md.
class RecoveriesContract(StoreContract):
    """Deleted messages and mailboxes can be restored."""

    def wait(self) -> None:
        """Advance the clock, if the test controls it."""

    async def expunge(self, *uids: int) -> None:
        """Expunge messages of INBOX."""
        await self.change(uids, FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, list(uids), self.actor)

    async def count(self, choice: ExpungedChoice = ALL_EXPUNGED) -> dict[str, int]:
        """Return the number of restorable messages by mailbox."""
        return {lost.name: lost.messages for lost in await self.store.recoveries.count_by_mailbox(self.account, choice)}

    async def test_restoring_an_expunged_message_keeps_its_flags_and_date_but_assigns_a_new_uid(self) -> None:
        raw = message("Lunch")
        (done,) = await self.insert(
            new_message(
                self.inbox, raw, flags=SEEN | FLAGGED, keywords=("$Work",), internal_date=DATE, trace=b"X: 1\r\n"
            )
        )
        want = FetchWant.INTERNAL_DATE | FetchWant.EMAIL | FetchWant.THREAD | FetchWant.BODY_REF | FetchWant.SIZE
        before = await self.fetch_row(done.uid, want)
        counters = await self.read_row()
        await self.expunge(done.uid)
        back = await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=9)
        self.assertEqual((back.messages, back.size), (1, before.size))
        (uid,) = await self.read_uids()
        self.assertGreater(uid, done.uid)
        self.assertEqual(await self.read_flags(uid), (SEEN | FLAGGED, {"$Work"}))
        after = await self.fetch_row(uid, want)
        for what in ("internal_date", "email", "thread", "ref", "trace", "size"):
            self.assertEqual(getattr(after, what), getattr(before, what), what)
        self.assertEqual(await self.store.bodies.read_staged([after.ref.id]), {after.ref.id: raw})
        now = await self.read_row()
        for what in ("messages", "unseen", "deleted", "size", "deleted_size"):
            self.assertEqual(getattr(now, what), getattr(counters, what), what)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_each_expunged_message_is_restored_only_once(self) -> None:
        await self.expunge(*await self.fill(3))
        for expected in (2, 1, 0):
            done = await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=2)
            self.assertEqual(done.messages, expected)
        self.assertEqual(len(await self.read_uids()), 3)
        self.assertEqual(await self.count(), {})
        await self.expunge((await self.read_uids())[0])
        self.assertEqual(await self.count(), {"INBOX": 1})

    async def test_expunged_messages_are_restored_in_expunge_order(self) -> None:
        uids = await self.fill(5)
        emails_of = {uid: (await self.fetch_row(uid, FetchWant.EMAIL)).email for uid in uids}
        await self.expunge(uids[4], uids[1])
        await self.expunge(uids[0], uids[2], uids[3])
        upto, steps = BEGINNING, []
        while not steps or steps[-1]:
            done = await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=2, after=upto)
            steps.append(done.messages)
            upto = done.upto
        self.assertEqual(steps, [2, 2, 1, 0])
        emails = [(await self.fetch_row(uid, FetchWant.EMAIL)).email for uid in await self.read_uids()]
        self.assertEqual(emails, [emails_of[uids[place]] for place in (1, 4, 0, 2, 3)])

    async def test_restoring_a_message_sends_a_mailbox_change_notification(self) -> None:
        (uid,) = await self.fill(1)
        known = (await self.read_row()).highest_modseq
        await self.expunge(uid)
        gone = (await self.read_row()).highest_modseq
        told: Deferred[None] = Deferred()

        def record_event(event: FeedEvent) -> None:
            if isinstance(event, MailboxChanged) and event.modseq > gone:
                told.callback(None)

        self.addCleanup(self.store.feed.subscribe(self.inbox, record_event))
        await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=9)
        await told
        changes = await self.store.mailboxes.read_changes(self.inbox, known)
        self.assertEqual((list(changes.vanished), list(changes.columns.uids)), ([uid], [uid + 1]))
        self.assertGreater(changes.mailbox.highest_modseq, gone)

    async def test_moving_a_message_to_another_account_leaves_a_restorable_copy_in_the_old_account(self) -> None:
        first, second = await self.fill(2)
        await self.store.messages.move(self.inbox, [first], self.work, self.actor)
        self.assertEqual(await self.count(), {})
        other = await self.store.accounts.create("bob@example.org", HASH, ())
        theirs = await self.store.mailboxes.create(other, NEW)
        await self.store.messages.move(self.inbox, [second], theirs.id, self.actor)
        self.assertEqual(await self.count(), {"INBOX": 1})
        self.assertEqual(await self.store.recoveries.count_by_mailbox(other), [])

    async def test_restore_to_a_point_in_time_brings_back_messages_that_were_later_moved_or_expunged(self) -> None:
        stays, moved, gone = await self.fill(3)
        self.wait()
        await self.store.messages.move(self.inbox, [moved], self.work, self.actor)
        await self.expunge(gone)
        (row,) = await self.store.recoveries.list_expunged_messages(self.account, limit=9)
        saved = (await self.fetch_row(stays, FetchWant.SAVE_DATE)).save_date
        self.assertEqual(await self.count(ExpungedChoice(at=saved - timedelta(hours=1))), {})
        self.assertEqual(await self.count(ExpungedChoice(at=row.at)), {})
        then = ExpungedChoice(mailbox="INBOX", at=saved)
        self.assertEqual(await self.count(then), {"INBOX": 2})
        done = await self.store.recoveries.restore(self.inbox, then, self.inbox, limit=9)
        self.assertEqual(done.messages, 2)
        self.assertEqual(len(await self.read_uids()), 3)
        self.assertEqual(await self.count(then), {})
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_restorable_expunged_messages_can_be_listed_and_filtered(self) -> None:
        first, second = [
            (await self.insert(new_message(self.inbox, message(subject), internal_date=DATE)))[0].uid
            for subject in ("Lunch", "Dinner")
        ]
        (third,) = await self.fill(1, self.work)
        await self.expunge(first)
        await self.expunge(second)
        await self.store.messages.remove(self.work, [third], self.actor)
        listing = self.store.recoveries.list_expunged_messages
        rows = await listing(self.account, ExpungedChoice(mailbox="INBOX"), limit=9)
        self.assertEqual({(row.uid, row.subject) for row in rows}, {(first, "lunch"), (second, "dinner")})
        self.assertEqual(
            {(row.name, row.sender, row.internal_date, row.by) for row in rows},
            {("INBOX", "ann other <ann@example.com>", DATE, self.actor)},
        )
        self.assertEqual(len(await listing(self.account, limit=2)), 2)
        [chosen] = await listing(self.account, emails=[rows[0].email], limit=9)
        self.assertEqual(chosen, rows[0])
        for choice, expected in (
            (ALL_EXPUNGED, {"INBOX": 2, "Work": 1}),
            (ExpungedChoice(ids=((self.inbox, second), (self.work, second))), {"INBOX": 1}),
            (ExpungedChoice(mailbox="Work"), {"Work": 1}),
            (ExpungedChoice(mailbox="Nowhere"), {}),
            (ExpungedChoice(since=rows[0].at - timedelta(hours=1)), {"INBOX": 2, "Work": 1}),
            (ExpungedChoice(since=rows[0].at + timedelta(hours=1)), {}),
            (ExpungedChoice(until=rows[0].at + timedelta(hours=1)), {"INBOX": 2, "Work": 1}),
            (ExpungedChoice(until=rows[0].at - timedelta(hours=1)), {}),
            (ExpungedChoice(deleted_mailbox=self.inbox), {}),
        ):
            self.assertEqual(await self.count(choice), expected, choice)
        one = ExpungedChoice(ids=((self.inbox, second),))
        self.assertEqual((await self.store.recoveries.restore(self.inbox, one, self.work, limit=9)).messages, 1)
        self.assertEqual(await self.count(), {"INBOX": 1, "Work": 1})

    async def test_list_of_restorable_deleted_mailboxes_shows_their_message_counts(self) -> None:
        sent = await self.read_row("Sent")
        early, late = await self.fill(2, sent.id)
        await self.store.messages.remove(sent.id, [early], self.actor)
        await self.store.mailboxes.delete(self.account, "Sent", self.actor)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        rows = {row.name: row for row in await self.store.recoveries.list_former_mailboxes(self.account)}
        self.assertEqual((rows["Sent"].messages, rows["Sent"].special_use, rows["Sent"].by), (1, "\\Sent", self.actor))
        self.assertEqual((rows["Work"].messages, rows["Work"].size), (0, 0))
        self.assertEqual(await self.count(), {"Sent": 2})
        choice = ExpungedChoice(deleted_mailbox=sent.id)
        self.assertEqual(await self.count(choice), {"Sent": 1})
        done = await self.store.recoveries.restore(sent.id, choice, self.inbox, limit=9)
        self.assertEqual((done.messages, done.size), (1, rows["Sent"].size))
        await self.store.recoveries.record_mailboxes_restored([sent.id])
        self.assertEqual(
            [row.name for row in await self.store.recoveries.list_former_mailboxes(self.account)], ["Work"]
        )
        self.assertEqual(await self.count(), {"Sent": 1})
        self.assertEqual(late, early + 1)

    async def test_restoring_expunged_mail_fails_completely_if_it_would_exceed_the_quota(self) -> None:
        await self.expunge(*await self.fill(3))
        await self.store.quotas.update_limits(self.account, {"messages": 2})
        with self.assertRaises(OverQuota):
            await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=9)
        self.assertEqual((await self.read_uids(), await self.count()), ([], {"INBOX": 3}))
        with self.assertRaises(NoSuchMailbox):
            await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, type(self.inbox)(987_654), limit=9)

    async def test_expunged_mail_is_not_restorable_after_the_grace_period(self) -> None:
        await self.expunge(*await self.fill(1))
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        await self.store.bodies.collect_garbage(grace=3600.0, generation=0.0, limit=100)
        self.assertEqual(await self.count(), {"INBOX": 1})
        await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual(
            (await self.count(), await self.store.recoveries.list_former_mailboxes(self.account)), ({}, [])
        )
        self.assertEqual(
            (await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=9)).messages, 0
        )

    async def test_restored_message_keeps_its_body_after_garbage_collection(self) -> None:
        await self.expunge(*await self.fill(1))
        await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=9)
        for _ in range(4):
            self.assertEqual(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100), [])
        row = await self.fetch_row((await self.read_uids())[0], FetchWant.BODY_REF)
        self.assertIn(row.ref.id, await self.store.bodies.read_staged([row.ref.id]))

    async def test_legal_hold_stops_garbage_collection_until_it_is_lifted(self) -> None:
        bob = await self.store.accounts.create("bob@example.org", HASH, (NewMailbox("INBOX"),))
        theirs = (await self.store.mailboxes.find(bob, "INBOX")).id
        await self.fill(1, theirs)
        for account in (self.account, bob):
            await self.store.recoveries.set_hold(account, "a case")
        await self.store.recoveries.set_hold(self.account, "case 12")
        row = await self.store.accounts.read_account(ADDRESS)
        self.assertEqual((row.held_for, row.held_since is None, row.deleted_at), ("case 12", False, None))
        await self.expunge(*await self.fill(2))
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        await self.store.accounts.set_status(bob, AccountStatus.DELETED)
        for _ in range(4):
            self.assertEqual(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100), [])
        self.assertEqual(await self.count(), {"INBOX": 2})
        self.assertEqual(
            [one.name for one in await self.store.recoveries.list_former_mailboxes(self.account)], ["Work"]
        )
        row = await self.store.accounts.read_account("bob@example.org")
        self.assertEqual((row.messages, row.deleted_at is None), (1, False))

        for account in (self.account, bob):
            await self.store.recoveries.set_hold(account, None)
        for _ in range(4):
            keys = await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual((len(keys), await self.count()), (3, {}))
        with self.assertRaises(NoSuchAccount):
            await self.store.accounts.read_account("bob@example.org")
        with self.assertRaises(NoSuchAccount):
            await self.store.recoveries.set_hold(bob, "too late")
