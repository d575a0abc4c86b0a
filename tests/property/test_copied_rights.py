"""A copied right never exceeds or outlives its origin, whatever happens to the folders."""

import contextlib
import random

from sora.core.errors import MailboxExists, MailboxHasChildren, MailboxNameInvalid
from sora.core.mailbox.rights import RightsEdit, parse_right_words
from sora.storage.interfaces.model import Actor, MailboxRow, NewMailbox
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase
from tests.support.long import long_test

READERS = ("bob@example.org", "cy@example.org")
LEVELS = ("", "", "read", "lrs", "edit")
SEEDS, STEPS = range(4), 80


class CopiedRightsTests(BlockingStoreCase):
    async def list_folders(self) -> list[MailboxRow]:
        listing = await self.store.mailboxes.read_listing(self.account)
        return sorted((row for row in listing.mailboxes if row.name != "INBOX"), key=lambda row: row.name)

    async def read_rights(self) -> dict[tuple[int, str], frozenset[str]]:
        return {
            (row.id, entry.identifier): entry.grant.rights - {"m"}
            for row in await self.list_folders()
            for entry in await self.store.grants.read_acl_entries(row.id)
        }

    async def share(self, row: MailboxRow, chance: random.Random, *, with_subfolders: bool) -> None:
        reader, rights = chance.choice(READERS), parse_right_words(chance.choice(LEVELS), reader_marks_seen=False)
        before = await self.read_rights()
        await self.store.grants.change_rights(
            row.id,
            reader,
            RightsEdit.REPLACE,
            rights,
            negative=False,
            with_copies=True,
            with_subfolders=with_subfolders,
        )
        self.own.add((row.id, reader))
        if not with_subfolders:
            self.assertLessEqual((await self.read_rights()).keys(), {*before, (row.id, reader)})

    async def move(self, row: MailboxRow, name: str) -> None:
        before = await self.read_rights()
        await self.store.mailboxes.rename(self.account, row.name, name)
        self.assertEqual(await self.read_rights(), before)

    async def restore(self, name: str, *, undoes: bool) -> None:
        former = self.deleted.pop()
        [restored] = await self.store.recoveries.reopen_mailboxes(self.account, {former.id: name})
        if undoes:
            await self.store.grants.restore_shares(self.account, [former.id])
            self.own |= {(restored.id, reader) for id, reader in self.own if id == former.id}

    async def take_step(self, chance: random.Random, leaf: str) -> None:
        folders = await self.list_folders()
        name = chance.choice([leaf, *(f"{row.name}/{leaf}" for row in folders if row.name.count("/") < 4)])
        step = chance.choice(["create", "share", "share", "move", "delete", "restore"]) if folders else "create"
        if step == "create":
            await self.store.mailboxes.create(self.account, NewMailbox(name))
        elif step == "share":
            await self.share(chance.choice(folders), chance, with_subfolders=chance.random() < 0.4)
        elif step == "move" and not name.startswith((row := chance.choice(folders)).name):
            await self.move(row, name)
        elif step == "delete":
            row = chance.choice(folders)
            await self.store.mailboxes.delete(self.account, row.name, Actor(self.account, "alice", "imap", ""))
            self.deleted.append(row)
        elif step == "restore" and self.deleted:
            await self.restore(name, undoes=chance.random() < 0.8)

    async def assert_rights_have_a_source(self) -> None:
        """Each right was set in its own folder, or is within its origin. So each is within one that was set."""
        rights, shares = await self.read_rights(), await self.store.grants.list_shares(self.account)
        for share in (one for listed in shares.values() for one in listed):
            key = share.mailbox, share.principal.identifier
            if (origin := share.origin) is None:
                self.assertIn(key, self.own)
            else:
                self.assertLessEqual(rights[key], rights.get((origin, key[1]), frozenset()))

    @long_test
    async def test_random_shares_moves_deletions_and_restores_leave_no_right_without_its_source(self) -> None:
        for reader in READERS:
            await self.store.accounts.create(reader, HASH, [NewMailbox("INBOX")])
        self.own: set[tuple[int, str]] = set()
        self.deleted: list[MailboxRow] = []
        for seed in SEEDS:
            chance = random.Random(seed)  # noqa: S311  the steps must be reproducible
            for number in range(STEPS):
                with contextlib.suppress(MailboxExists, MailboxHasChildren, MailboxNameInvalid):
                    await self.take_step(chance, f"f{seed}-{number}.")
                await self.assert_rights_have_a_source()
