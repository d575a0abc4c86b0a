"""The contract of `DeletedMailStore`."""

from sora.core.errors import NoSuchMailbox, OverQuota
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.deleted_mail import DELETED_MAIL_OWNER, DeletedMailboxRow
from sora.storage.interfaces.model import FetchWant, MailboxRow, NewMailbox, PackedMessages
from sora.storage.interfaces.recovery import ALL_EXPUNGED
from tests.contract.base import HASH, StoreContract

_DAY = 86_400.0


# Covers P5 of docs/develop/test-cases.md.
class DeletedMailContract(StoreContract):
    """Views of deleted messages."""

    def wait(self) -> None:
        """Advance the clock, if the test controls it."""

    async def expunge(self, *uids: int) -> None:
        """Expunge messages of INBOX."""
        await self.change(uids, FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, list(uids), self.actor)

    async def list_views(self) -> dict[str, DeletedMailboxRow]:
        """Return the views by name."""
        return {
            shelf.name: shelf for shelf in await self.store.deleted_mail.list_source_mailboxes(self.account, grace=_DAY)
        }

    async def read_view(self, row: MailboxRow) -> PackedMessages:
        """Return the messages in a view."""
        return (await self.store.mailboxes.open(DELETED_MAIL_OWNER, row.name, claim_recent=False)).columns

    async def read_email_ids(self, mailbox: int, uids: list[int]) -> list[int]:
        """Return the email ids of messages."""
        return [row.email for row in await self.store.messages.fetch(mailbox, uids, FetchWant.EMAIL)]

    async def test_deleted_view_lists_messages_in_the_order_in_which_they_were_expunged(self) -> None:
        uids = await self.fill(3, flags=SEEN | FLAGGED, keywords=("$Work",))
        emails = await self.read_email_ids(self.inbox, uids)
        self.assertEqual(await self.list_views(), {})
        await self.expunge(uids[2])
        self.assertIsNone((await self.list_views())["INBOX"].view_mailbox)
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        await self.expunge(uids[0])
        columns = await self.read_view(row)
        self.assertEqual(list(columns.uids), [1, 2])
        self.assertEqual(list(columns.flags), [SEEN | FLAGGED] * 2)
        self.assertEqual(columns.keywords, {1: ("$Work",), 2: ("$Work",)})
        self.assertEqual(await self.read_email_ids(row.id, [1, 2]), [emails[2], emails[0]])
        now = (await self.list_views())["INBOX"].view_mailbox
        self.assertEqual((now.id, now.uid_validity, now.uid_next), (row.id, row.uid_validity, 3))
        self.assertEqual((now.messages, now.unseen, now.deleted, now.recent), (2, 0, 0, 0))
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_deleted_view_shows_a_message_that_was_moved_away_to_another_account(self) -> None:
        first, second = await self.fill(2)
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        other = await self.store.accounts.create("bob@example.org", HASH, ())
        theirs = await self.store.mailboxes.create(other, NewMailbox("INBOX"))
        await self.store.messages.move(self.inbox, [first], self.work, self.actor)
        await self.store.messages.move(self.inbox, [second], theirs.id, self.actor)
        self.assertEqual(list((await self.read_view(row)).uids), [1])

    async def test_message_can_be_copied_out_of_the_deleted_view_only_once(self) -> None:
        uids = await self.fill(2, flags=FLAGGED)
        emails = await self.read_email_ids(self.inbox, uids)
        await self.expunge(*uids)
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        copied = await self.store.messages.copy(row.id, [1], self.work)
        self.assertEqual((list(copied.source_uids), len(copied.target_uids)), ([1], 1))
        self.assertEqual(await self.read_email_ids(self.work, list(copied.target_uids)), emails[:1])
        self.assertEqual((await self.read_flags(copied.target_uids[0], "Work"))[0], FLAGGED)
        changes = await self.store.mailboxes.read_changes(row.id, row.highest_modseq)
        self.assertEqual((changes.mailbox.highest_modseq, changes.is_complete), (copied.source_modseq, True))
        self.assertEqual(list(changes.columns.uids), [2])
        lost = await self.store.recoveries.count_by_mailbox(self.account)
        self.assertEqual([one.messages for one in lost], [1])
        self.assertEqual(len((await self.store.messages.copy(row.id, [1], self.work)).target_uids), 0)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_restoring_messages_removes_them_from_the_folder_of_deleted_mail(self) -> None:
        await self.expunge(*await self.fill(3))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        await self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=2)
        self.assertEqual(list((await self.read_view(row)).uids), [3])
        await self.expunge(*await self.read_uids())
        self.assertEqual(list((await self.read_view(row)).uids), [3, 4, 5])

    async def test_deleted_view_keeps_expunged_messages_after_their_mailbox_is_deleted(self) -> None:
        uids = await self.fill(2, self.work)
        await self.store.messages.remove(self.work, uids[:1], self.actor)
        row = await self.store.deleted_mail.open_view(self.account, self.work, grace=_DAY)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        shelf = (await self.list_views())["Work"]
        self.assertIsNotNone(shelf.deleted_at)
        self.assertEqual((shelf.view_mailbox.id, shelf.view_mailbox.messages), (row.id, 2))
        self.assertEqual((await self.store.deleted_mail.open_view(self.account, shelf.source, grace=_DAY)).id, row.id)

    async def test_deleted_view_shows_the_messages_of_a_mailbox_that_was_deleted(self) -> None:
        await self.fill(2, self.work)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        row = await self.store.deleted_mail.open_view(
            self.account, (await self.list_views())["Work"].source, grace=_DAY
        )
        self.assertEqual(row.messages, 2)

    async def test_messages_disappear_from_the_deleted_view_after_the_grace_period(self) -> None:
        await self.expunge(*await self.fill(2))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        await self.store.bodies.collect_garbage(grace=_DAY, generation=_DAY, limit=100)
        self.assertEqual(len((await self.read_view(row)).uids), 2)
        for _ in range(3):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual(len((await self.read_view(row)).uids), 0)
        self.assertEqual(await self.store.checks.list_bodies(after=0, limit=9), [])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_legal_hold_keeps_deleted_mail_past_the_grace_period_but_hides_it_from_the_user(self) -> None:
        await self.expunge(*await self.fill(2))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        await self.store.recoveries.set_hold(self.account, "a case")
        await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual(len((await self.read_view(row)).uids), 0)
        self.assertEqual([one.messages for one in await self.store.recoveries.count_by_mailbox(self.account)], [2])
        await self.expunge(*await self.fill(1))
        self.assertEqual(list((await self.read_view(row)).uids), [3])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_deleted_view_omits_messages_whose_grace_period_has_ended(self) -> None:
        await self.expunge(*await self.fill(2))
        self.wait()
        self.assertEqual(await self.store.deleted_mail.list_source_mailboxes(self.account, grace=0.0), [])
        self.assertEqual((await self.store.deleted_mail.open_view(self.account, self.inbox, grace=0.0)).messages, 0)

    async def test_deleted_mailbox_is_unrecoverable_once_its_messages_expire(self) -> None:
        await self.fill(2, self.work)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        row = await self.store.deleted_mail.open_view(
            self.account, (await self.list_views())["Work"].source, grace=_DAY
        )
        for _ in range(3):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual(await self.list_views(), {})
        with self.assertRaises(NoSuchMailbox):
            await self.read_view(row)

    async def test_purging_an_account_also_removes_the_mailboxes_of_its_deleted_view(self) -> None:
        await self.expunge(*await self.fill(2))
        await self.fill(1)
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(len((await self.read_view(row)).uids), 2)
        await self.store.accounts.purge(self.account)
        for _ in range(5):
            await self.store.bodies.collect_garbage(grace=_DAY, generation=0.0, limit=100)
        with self.assertRaises(NoSuchMailbox):
            await self.read_view(row)
        self.assertEqual(await self.store.checks.list_bodies(after=0, limit=9), [])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_expunged_mail_uses_no_quota_until_it_is_restored(self) -> None:
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=2))
        await self.expunge(*await self.fill(2))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        self.assertEqual((await self.store.quotas.read_account_usage(self.account)).messages, 0)
        await self.fill(1)
        with self.assertRaises(OverQuota):
            await self.store.messages.copy(row.id, [1, 2], self.work)
        self.assertEqual(len((await self.read_view(row)).uids), 2)

    async def test_user_cannot_list_or_open_the_deleted_mail_of_another_account(self) -> None:
        await self.expunge(*await self.fill(1))
        other = await self.store.accounts.create("bob@example.org", HASH, ())
        self.assertEqual(await self.store.deleted_mail.list_source_mailboxes(other, grace=_DAY), [])
        with self.assertRaises(NoSuchMailbox):
            await self.store.deleted_mail.open_view(other, self.inbox, grace=_DAY)

    async def test_deleted_view_does_not_appear_as_an_extra_account_in_the_list_of_accounts(self) -> None:
        await self.expunge(*await self.fill(1))
        await self.store.deleted_mail.open_view(self.account, self.inbox, grace=_DAY)
        self.assertEqual([one.id for one in await self.store.accounts.list_accounts()], [self.account])
