"""The contract of `TransactionalStore.transact`."""

from functools import partial

from sora.core.errors import MailboxExists, NoSuchMessage
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit
from sora.storage.interfaces.mail_store import TransactionalStore
from sora.storage.interfaces.model import FlagChange, NewMailbox
from tests.contract.base import HASH
from tests.contract.mail import new_message
from tests.contract.store_cases import BlockingStoreCase

BOB = "bob@example.org"


class TransactionsTests(BlockingStoreCase):
    """One transaction changes messages, mailboxes, subscriptions and rights."""

    async def setUp(self) -> None:
        await super().setUp()
        await self.store.accounts.create(BOB, HASH, [NewMailbox("INBOX")])
        self.uids = await self.fill(2)

    async def change_everything(self, store: TransactionalStore, *, error: Exception | None = None) -> str:
        first, second = self.uids
        await store.messages.store_flags(self.inbox, [FlagChange((first,), FlagChangeMode.ADD, SEEN, ("work",))])
        await store.messages.move(self.inbox, [first], self.work, self.actor)
        await store.messages.remove(self.inbox, [second], self.actor)
        [inserted] = await store.messages.insert_all_or_none([new_message(self.work)])
        await store.messages.copy(self.work, [inserted.uid], self.inbox)
        await store.mailboxes.rename(self.account, "Work", "Office")
        await store.mailboxes.subscribe(self.account, "Office")
        await store.mailboxes.delete(self.account, "Sent", self.actor)
        await store.grants.change_rights(self.work, BOB, RightsEdit.REPLACE, frozenset("lr"), negative=False)
        if error is not None:
            raise error
        return (await store.mailboxes.find(self.account, "Office")).name

    async def describe_account(self) -> object:
        listing = await self.store.mailboxes.read_listing(self.account)
        return listing, await self.read_flags(self.uids[0]), await self.store.grants.read_acl_entries(self.work)

    async def test_one_transaction_can_change_a_mailbox_together_with_its_messages_and_its_acl(self) -> None:
        await self.describe_account()
        self.assertEqual(await self.store.transact(self.change_everything, locking=[self.work, self.inbox]), "Office")
        listing = await self.store.mailboxes.read_listing(self.account)
        rows = [(row.name, row.messages, row.subscribed) for row in listing.mailboxes]
        self.assertEqual(rows, [("INBOX", 1, True), ("Office", 2, True)])
        self.assertEqual(await self.read_flags(1, "Office"), (SEEN, {"work"}))
        self.assertEqual([entry.identifier for entry in await self.store.grants.read_acl_entries(self.work)], [BOB])

    async def test_exception_inside_a_transaction_rolls_it_back(self) -> None:
        before = await self.describe_account()
        with self.assertRaises(NoSuchMessage):
            await self.store.transact(partial(self.change_everything, error=NoSuchMessage("gone")))
        self.assertEqual(await self.describe_account(), before)

    async def test_transaction_is_rolled_back_completely_if_its_last_step_raises_an_error(self) -> None:
        async def end_with_refusal(store: TransactionalStore) -> None:
            await self.change_everything(store)
            await store.mailboxes.create(self.account, NewMailbox("Office"))

        before = await self.describe_account()
        with self.assertRaises(MailboxExists):
            await self.store.transact(end_with_refusal)
        self.assertEqual(await self.describe_account(), before)
