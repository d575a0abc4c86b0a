"""The journal brings back all parts of an account, and `restore --email` those that `AccountPart` declares."""

from typing import Any

from twisted.internet.task import Clock

from sora.mail.account_settings import read_scripts, read_settings
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.storing.append import Appender
from sora.recovery.restore.account_restore import AccountRestore
from sora.storage.interfaces.account_parts import AccountPart, PartFate
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.postgres.schema.moved_tables import MOVED_TABLES
from tests.integration.recovery.full_account import fill_account
from tests.integration.recovery.installation import ANN, BOB, HASH, InstallationCase
from tests.support.blocking_store import BlockingStore
from tests.support.long import long_test

UNFILLED = {"unique_ids", "directory_links"}
"""Imports and the directory's sync write these; their own tests follow them through a restore."""


async def describe_account(store: MailStore) -> list[Any]:
    """Return Ann's settings without what is numbered anew."""
    row = await store.accounts.read_account(ANN)
    saved, cards = await read_settings(store, row), await store.contacts.read_cards(row.id, None)
    return [
        *(row.permanent_id, row.aliases, await read_scripts(store, row.id), saved.forward, saved.quota, saved.vacation),
        *(saved.held_for, saved.provider_links, [(one.address, one.settings) for one in saved.identities]),
        [(card.content.text, saved.books[card.content.book]) for card in cards],
    ]


class AccountPartTests(InstallationCase):
    def assert_fates(self, *ignored: AccountPart) -> None:
        """Assert that the tables of returning parts have rows, and that those of lost parts have none."""
        for table in MOVED_TABLES:
            fate = table.part.value.restore
            if fate is not PartFate.MADE_AGAIN and table.name not in UNFILLED and table.part not in ignored:
                has_rows = bool(
                    self.sql(f"SELECT 1 FROM {table.name} AS t WHERE {table.condition} LIMIT 1", {"accounts": []})  # noqa: S608
                )
                self.assertEqual(has_rows, fate is PartFate.RETURNS, table.name)

    @long_test
    async def test_lost_database_returns_with_all_parts(self) -> None:
        await self.create_account(BOB)
        await self.store.accounts.add_alias(self.ann, "a@example.org")
        await fill_account(self.store)
        await self.write_journal()
        before = await describe_account(self.store)
        await self.lose_database()
        self.assertEqual((await self.import_objects()).problems, [])
        self.assertEqual(await describe_account(self.store), before)

    @long_test
    async def test_restore_of_one_account_brings_back_the_declared_parts(self) -> None:
        backup = BlockingStore(Clock())
        await backup.accounts.create(ANN, HASH, DEFAULT_MAILBOXES, aliases=["a@example.org"])
        await backup.accounts.create(BOB, HASH, DEFAULT_MAILBOXES)
        await fill_account(backup)
        await self.lose_database()
        appender = Appender(self.store.messages, self.store.mailboxes, objects=self.objects, background=None)
        restore = AccountRestore(backup, None, self.store, appender, None, lambda *_: None, skipped=0)
        ann, bob = await restore.run_each([ANN, BOB])
        self.assertEqual((ann.problems, bob.problems), ([], []))
        self.assertIn("rights of administrators", ann.not_restored)
        self.assertEqual(await describe_account(self.store), await describe_account(backup))
        # The backup has no messages, and the mailbox that marks an unfinished restore is deleted.
        self.assert_fates(AccountPart.MAIL, AccountPart.DELETED_MAIL)
