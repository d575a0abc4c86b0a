"""The contract of `MailStore.change_accounts`, and of the lookups that the profile of an account needs."""

from functools import partial

from sora.core.errors import AccountExists, Impossible
from sora.core.mailbox.rights import RightsEdit
from sora.storage.interfaces.accounts import AccountChangeScope, AccountLabel, AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardSummary, ForwardTarget
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.mail_store import AccountTransaction
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.outbox import OutgoingQuery, OutgoingReason
from sora.storage.interfaces.vacations import VacationRow
from tests.contract.base import HASH
from tests.contract.outbox import outgoing
from tests.contract.store_cases import BlockingStoreCase

BOB, ALIAS, TEAM = "bob@example.org", "b@example.org", "$team@example.org"


class AccountChangesTests(BlockingStoreCase):
    """One transaction changes Bob's account, and the list of which he becomes a member."""

    async def setUp(self) -> None:
        await super().setUp()
        await self.store.accounts.create(BOB, HASH, [NewMailbox("INBOX")])
        self.bob = await self.store.accounts.read_account(BOB)
        self.scope = AccountChangeScope(account=self.bob.id, new_addresses=[ALIAS], lists=[self.account])
        for group in (TEAM, "$other@example.org", "$team@example.com"):
            await self.store.grants.create_group(group)

    async def change_everything(self, store: AccountTransaction, *, error: Exception | None = None) -> None:
        bob = self.bob.id
        await store.accounts.add_alias(bob, ALIAS)
        await store.accounts.set_password(bob, None)
        await store.accounts.set_status(bob, AccountStatus.SUSPENDED)
        member = ForwardTarget(BOB, self.bob.permanent_id, account=bob)
        await store.accounts.set_forward(self.account, ForwardRow(targets=(member,), is_list=True))
        await store.identities.set_identity(bob, make_address_id(BOB), IdentitySettings(name="Bob"))
        await store.quotas.update_limits(bob, {"storage": 5})
        await store.vacations.set_vacation(bob, VacationRow(text="Away"))
        await store.grants.set_group_membership(TEAM, ALIAS, member=True)
        await store.grants.change_rights(self.work, ALIAS, RightsEdit.REPLACE, frozenset("lr"), negative=False)
        if error is not None:
            raise error

    async def describe_bob(self) -> list[object]:
        store, bob = self.store, self.bob.id
        login = await store.accounts.find_login_account(BOB)
        assert login is not None
        return [
            (await store.accounts.read_account(BOB)).aliases,
            (login.status, len(login.credentials), login.generation > 1),
            [(one.account, one.is_list) for one in await store.accounts.list_forwards_to(self.bob.permanent_id)],
            (await store.identities.list_identities(bob))[0].settings.name,
            await store.quotas.read_own_limits(bob),
            await store.vacations.find(bob),
            await store.grants.list_memberships(bob),
            [(one.owner, one.mailbox, one.grant.rights) for one in await store.grants.list_received_shares(bob)],
        ]

    async def test_one_transaction_changes_an_account_with_its_settings_lists_and_rights(self) -> None:
        await self.describe_bob()
        await self.store.change_accounts(self.change_everything, self.scope)
        self.assertEqual(
            await self.describe_bob(),
            [
                *((ALIAS,), (AccountStatus.SUSPENDED, 0, True), [(self.account, True)], "Bob", {"storage": 5}),
                *(VacationRow(text="Away"), [TEAM], [(self.account, "Work", frozenset("lr"))]),
            ],
        )

    async def test_error_undoes_all_changes_of_accounts(self) -> None:
        before = await self.describe_bob()
        with self.assertRaises(Impossible):
            await self.store.change_accounts(partial(self.change_everything, error=Impossible("no")), self.scope)
        self.assertEqual(await self.describe_bob(), before)

    async def test_taken_address_undoes_all_changes_of_accounts(self) -> None:
        async def take_twice(store: AccountTransaction) -> None:
            await self.change_everything(store)
            await store.accounts.add_alias(self.account, ALIAS)

        before = await self.describe_bob()
        with self.assertRaises(AccountExists):
            await self.store.change_accounts(take_twice, self.scope)
        self.assertEqual(await self.describe_bob(), before)

    async def test_accounts_are_found_by_a_part_of_their_name_but_not_of_their_signature(self) -> None:
        settings = IdentitySettings(name='Özlem "Oz" Müller\0', text_signature="Regards")
        await self.store.identities.set_identity(self.bob.id, make_address_id(BOB), settings)
        for part, count in (("özl", 1), ('"oz" müll', 1), ("bob@", 1), ("regards", 0), ("name", 0), ("reply", 0)):
            rows = await self.store.accounts.list_accounts(address_part=part, searches_names=True)
            self.assertEqual(len(rows), count, part)
        self.assertEqual(await self.store.accounts.list_accounts(address_part="özl"), [])
        labels = await self.store.accounts.read_labels([self.bob.id, self.account])
        self.assertEqual(
            labels, {self.bob.id: AccountLabel(settings.name, False), self.account: AccountLabel("", False)}
        )

    async def test_forward_of_an_earlier_release_is_found_by_its_member(self) -> None:
        accounts, member = self.store.accounts, ForwardTarget(BOB, unverified_account=self.bob.id)
        await accounts.set_forward(self.account, ForwardRow(targets=(member, ForwardTarget("x@example.net"))))
        [(address, _)] = await accounts.list_forwards(address_part="@")
        found = await accounts.list_forwards_to(self.bob.permanent_id)
        self.assertEqual(found, [ForwardSummary(self.account, address, False, 2)])
        self.assertEqual(await accounts.list_forwards(address_part="bob"), [])
        await accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await accounts.list_forwards_to(self.bob.permanent_id), [])

    async def test_groups_of_a_domain_are_listed_by_name(self) -> None:
        self.assertEqual(await self.store.grants.list_group_names("example.org"), ["$other@example.org", TEAM])

    async def test_outgoing_queue_is_searched_by_sender_recipient_forwarder_and_domain(self) -> None:
        sent = outgoing("Two@example.net", account=self.bob.id, sender=BOB, reason=OutgoingReason.SUBMISSION)
        await self.store.outbox.add([outgoing("1@example.net", account=self.bob.id), sent, outgoing("3@example.net")])
        for sought, recipients in (
            (OutgoingQuery(sender="A@example.org"), "31"),
            (OutgoingQuery(sender="a@example.org", domain="example.org"), "1"),
            (OutgoingQuery(recipient="two@example.net"), "T"),
            (OutgoingQuery(recipient=BOB, forwarder=self.bob.id), "1"),
            (OutgoingQuery(sender=BOB, domain="example.com"), ""),
        ):
            rows = await self.store.outbox.search_messages(sought, limit=5)
            self.assertEqual("".join(row.recipient[0] for row in rows), recipients, sought)
