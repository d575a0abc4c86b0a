"""The journal brings back all parts of an account, and `restore --email` those that `AccountPart` declares."""

from datetime import UTC, datetime
from typing import Any

from twisted.internet.task import Clock

from sora.core.rights import ALL_RIGHTS, RightsEdit
from sora.mail.account_settings import read_scripts, read_settings
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.storing.append import Appender
from sora.recovery.restore.account_restore import AccountRestore
from sora.storage.interfaces.account_parts import AccountPart, PartFate
from sora.storage.interfaces.contacts import AddressBookSettings, CardContent
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.interfaces.vacations import VacationRow
from sora.storage.postgres.schema.moved_tables import MOVED_TABLES
from tests.blocking_store import BlockingStore
from tests.integration.recovery.installation import ANN, BOB, HASH, InstallationCase
from tests.long import long_test

UNFILLED = {"unique_ids", "directory_links"}
"""Imports and the directory's sync write these; their own tests follow them through a restore."""


async def fill_account(store: MailStore) -> None:
    """Give Ann something of each part."""
    ann, bob = [await store.accounts.read_account(address) for address in (ANN, BOB)]
    await store.scripts.store_script(ann.id, "main", b"keep;", count_max=3)
    await store.scripts.activate(ann.id, "main")
    targets = ForwardTarget(BOB, bob.permanent_id), ForwardTarget("eve@example.net")
    await store.accounts.set_forward(ann.id, ForwardRow(targets=targets, is_list=True))
    await store.vacations.set_vacation(ann.id, VacationRow(text="Away", ends_at=datetime(2100, 1, 1, tzinfo=UTC)))
    book = await store.contacts.add_book(ann.id, AddressBookSettings("Work"), count_max=9)
    await store.contacts.add_cards(ann.id, [CardContent(book, "u1", '{"uid":"u1"}')], count_max=9, size_max=999)
    await store.identities.set_identity(ann.id, make_address_id("a@example.org"), IdentitySettings(name="A"))
    await store.identities.add_identity(ann.id, ANN, IdentitySettings(bcc=((None, BOB),)), count_max=9)
    await store.quotas.update_limits(ann.id, {"storage": 5_000_000, "messages": None})
    await store.recoveries.set_hold(ann.id, "case 7")
    login = await store.accounts.find_login_account(ANN)
    await store.accounts.link_provider(login, ProviderLink(LinkPurpose.SINGLE_SIGN_ON, "https://id.example", "7"))
    await store.second_factors.add_factors(ann.id, [NewFactor(id="p", kind=FactorKind.TOTP, data="x")], are_first=True)
    await store.second_factors.read_key(ann.id, b"key")
    await store.second_factors.set_required("example.org", is_required=True)
    await store.single_sign_on.set_passwordless("example.org", is_passwordless=True)
    await store.administrators.set_rights(ann.id, None)
    await store.grants.create_group("$sales@example.org")
    await store.grants.set_group_membership("$sales@example.org", ANN, member=True)
    inbox = await store.mailboxes.find(ann.id, "INBOX")
    await store.grants.change_rights(inbox.id, BOB, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)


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
