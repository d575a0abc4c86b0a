"""The contract of `ImportProgressStore`."""

from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase


class ImportProgressTests(BlockingStoreCase):
    """The records of imports."""

    async def test_pages_are_replaced_and_removed_within_their_account_and_folder(self) -> None:
        progress = self.store.import_progress
        bob = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX")])
        for account, folder in ((self.account, "a"), (self.account, "b"), (bob, "a")):
            await progress.write_pages(account, folder, {0: b"head", 2: b"two", 1: b"\0\xff"})
        await progress.write_pages(self.account, "a", {0: b"new", 1: None})
        self.assertEqual(await progress.read_heads(self.account), {"a": b"new", "b": b"head"})
        self.assertEqual(await progress.read_pages(self.account, "a"), [b"two"])
        for account, folder in ((self.account, "b"), (bob, "a")):
            self.assertEqual(await progress.read_pages(account, folder), [b"\0\xff", b"two"])

    async def test_unmoved_heads_omit_accounts_that_were_switched(self) -> None:
        progress = self.store.import_progress
        await progress.write_pages(self.account, "a", {0: b"head", 1: b"page"})
        await progress.write_pages(self.account, "b", {0: b"other"})
        self.assertEqual(await progress.read_unmoved_heads("a"), [b"head"])
        await self.store.accounts.pause(self.account, 30)
        await self.store.accounts.move_to_backend(self.account, "", is_served_here=True)
        self.assertEqual(await progress.read_unmoved_heads("a"), [])
