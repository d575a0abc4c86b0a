"""A restore of one account and a rebuild bring back exactly the parts that `AccountPart` declares."""

from datetime import UTC, datetime
from typing import Any

from twisted.internet.task import Clock

from sora.core.password_marker import make_marker
from sora.core.rights import ALL_RIGHTS, RightsEdit
from sora.mail.account_settings import read_scripts, read_settings
from sora.mail.mailbox_rules import DEFAULT_MAILBOXES
from sora.recovery.restore.account_restore import AccountRestore
from sora.storage.interfaces.account_parts import AccountPart, PartFate
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.contacts import AddressBookSettings, CardContent
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.interfaces.vacations import VacationRow
from sora.storage.postgres.schema.moved_tables import MOVED_TABLES
from tests.integration.admin.test_rebuild import ANNA, BOB, HASH
from tests.integration.admin.test_rebuild_owners import OwnerCase
from tests.memory.store import MemoryStore

UNFILLED = {"unique_ids", "directory_links"}
"""Imports and the directory's sync write these; their own tests follow them through a restore."""


async def fill_account(store: MailStore) -> None:
    """Give Anna something of each part."""
    anna, bob = [await store.accounts.read_account(address) for address in (ANNA, BOB)]
    await store.scripts.store_script(anna.id, "main", b"keep;", count_max=3)
    await store.scripts.activate(anna.id, "main")
    targets = ForwardTarget(BOB, bob.permanent_id), ForwardTarget("eve@example.net")
    await store.accounts.set_forward(anna.id, ForwardRow(targets=targets, is_list=True))
    await store.vacations.set_vacation(anna.id, VacationRow(text="Away", ends_at=datetime(2100, 1, 1, tzinfo=UTC)))
    book = await store.contacts.add_book(anna.id, AddressBookSettings("Work"), count_max=9)
    await store.contacts.add_cards(anna.id, [CardContent(book, "u1", '{"uid":"u1"}')], count_max=9, size_max=999)
    await store.identities.set_identity(anna.id, make_address_id("a@example.org"), IdentitySettings(name="A"))
    await store.identities.add_identity(anna.id, ANNA, IdentitySettings(bcc=((None, BOB),)), count_max=9)
    await store.quotas.update_limits(anna.id, {"storage": 5_000_000, "messages": None})
    await store.recoveries.set_hold(anna.id, "case 7")
    login = await store.accounts.find_login_account(ANNA)
    await store.accounts.link_provider(login, ProviderLink(LinkPurpose.SINGLE_SIGN_ON, "https://id.example", "7"))
    await store.second_factors.add_factors(anna.id, [NewFactor(id="p", kind=FactorKind.TOTP, data="x")], are_first=True)
    await store.second_factors.read_key(anna.id, b"key")
    await store.second_factors.set_required("example.org", is_required=True)
    await store.single_sign_on.set_passwordless("example.org", is_passwordless=True)
    await store.administrators.set_rights(anna.id, None)
    await store.grants.create_group("$sales@example.org")
    await store.grants.set_group_membership("$sales@example.org", ANNA, member=True)
    inbox = await store.mailboxes.find(anna.id, "INBOX")
    await store.grants.change_rights(inbox.id, BOB, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)


async def describe_account(store: MailStore) -> list[Any]:
    """Return Anna's settings without what is numbered anew."""
    row = await store.accounts.read_account(ANNA)
    saved, cards = await read_settings(store, row), await store.contacts.read_cards(row.id, None)
    return [
        *(row.permanent_id, row.aliases, await read_scripts(store, row.id), saved.forward, saved.quota, saved.vacation),
        *(saved.held_for, saved.provider_links, [(one.address, one.settings) for one in saved.identities]),
        [(card.content.text, saved.books[card.content.book]) for card in cards],
    ]


class AccountPartTests(OwnerCase):
    def assert_fates(self, way: str, *ignored: AccountPart) -> None:
        """Assert that the tables of returning parts have rows, and that those of lost parts have none."""
        for table in MOVED_TABLES:
            fate = getattr(table.part.value, way)
            if fate is not PartFate.MADE_AGAIN and table.name not in UNFILLED and table.part not in ignored:
                has_rows = bool(
                    self.sql(f"SELECT 1 FROM {table.name} AS t WHERE {table.condition} LIMIT 1", {"accounts": []})  # noqa: S608
                )
                self.assertEqual(has_rows, fate is PartFate.RETURNS, table.name)

    async def test_rebuild_brings_back_the_declared_parts(self) -> None:
        await fill_account(self.store)
        await self.give_mail_to_anna()
        await self.catalogue()
        before = await describe_account(self.store)
        self.assertEqual(await self.lose_and_rebuild(), [])
        self.assertEqual(await describe_account(self.store), before)
        # The rebuild keeps its progress in annotations.
        self.assert_fates("rebuild", AccountPart.ANNOTATIONS)

    async def test_catalogue_follows_a_change_of_contacts_or_of_a_forward_alone(self) -> None:
        await fill_account(self.store)
        await self.catalogue()
        await self.store.contacts.remove_book_cards(
            self.account, max(book.id for book in await self.store.contacts.list_books(self.account))
        )
        await self.catalogue()
        await self.store.accounts.set_forward(self.account, None)
        await self.catalogue()
        self.assertEqual([key for key, _, _ in await self.objects.list_keys(limit=99) if "contacts" in key], [])
        await self.lose_and_rebuild()
        self.assertEqual(self.sql("SELECT 1 FROM forwards UNION SELECT 1 FROM contact_cards"), [])

    async def test_repeated_rebuild_does_not_bring_back_a_forward_that_was_removed_since(self) -> None:
        await fill_account(self.store)
        await self.catalogue()
        self.lose_database()
        total, _ = await self.rebuild(only=frozenset({ANNA}))
        self.assertRegex(total.notices[0], f"target {BOB} is not here")
        await self.store.accounts.set_forward((await self.store.accounts.read_account(ANNA)).id, None)
        await self.rebuild()
        self.assertEqual(self.sql("SELECT 1 FROM forwards"), [])

    async def test_directory_may_activate_a_rebuilt_account_only_if_it_has_suspended_it(self) -> None:
        for account in (self.account, self.bob):
            await self.store.accounts.set_password(account, make_marker(f"person{account}", "stamp"))
            await self.store.accounts.set_status(account, AccountStatus.SUSPENDED)
        await self.store.credentials.record_directory_suspension(self.bob, "bob")
        await self.catalogue()
        await self.lose_and_rebuild()
        links = self.sql("SELECT person_id, applied FROM directory_links")
        self.assertEqual(links, [(f"person{self.bob}", '{"has_left": true}')])

    async def test_rebuild_links_a_person_of_the_directory_again_unless_a_second_factor_is_lost(self) -> None:
        await fill_account(self.store)
        for account in (self.account, self.bob):
            await self.store.accounts.set_password(account, make_marker(f"person{account}", "stamp"))
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertEqual(self.sql("SELECT hash FROM secrets"), [(make_marker(f"person{self.bob}", ""),)])

    async def test_restore_of_one_account_brings_back_the_declared_parts(self) -> None:
        backup = MemoryStore(Clock())
        await backup.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES, aliases=["a@example.org"])
        await backup.accounts.create(BOB, HASH, DEFAULT_MAILBOXES)
        await fill_account(backup)
        self.lose_database()
        restore = AccountRestore(backup, None, self.store, self.appender, None, lambda *_: None, skipped=0)
        anna, bob = await restore.run_each([ANNA, BOB])
        self.assertEqual((anna.problems, bob.problems), ([], []))
        self.assertIn("rights of administrators", anna.not_restored)
        self.assertEqual(await describe_account(self.store), await describe_account(backup))
        # The backup has no messages, and the mailbox that marks an unfinished restore is deleted.
        self.assert_fates("restore", AccountPart.MAIL, AccountPart.DELETED_MAIL)
