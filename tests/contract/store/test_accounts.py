"""The contract of `AccountStore`."""

from datetime import UTC, datetime, timedelta
from uuid import UUID, uuid4

from sora.core.addressing.address import make_released_name
from sora.core.errors import AccountExists, Impossible, NoSuchAccount
from sora.core.ids import AccountId, PermanentId
from sora.core.mailbox.rights import ALL_RIGHTS
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import new_message
from tests.contract.store_cases import BlockingStoreCase


class AccountsTests(BlockingStoreCase):
    """Accounts, aliases, credentials and states."""

    async def test_login_lookup_returns_the_account_and_its_password_hash(self) -> None:
        found = await self.store.accounts.find_login_account(ADDRESS)
        self.assertEqual((found.account, found.address, found.status), (self.account, ADDRESS, AccountStatus.ACTIVE))
        self.assertEqual([credential.hash for credential in found.credentials], [HASH])

    async def test_all_lookups_return_the_same_permanent_id(self) -> None:
        accounts = self.store.accounts
        row = await accounts.read_account(ADDRESS)
        login, recipients = await accounts.find_login_account(ADDRESS), await accounts.find_recipients([ADDRESS])
        self.assertEqual({login.permanent_id, recipients[ADDRESS].permanent_id}, {str(UUID(row.permanent_id))})

    async def test_permanent_id_finds_a_renamed_account_and_not_the_next_holder_of_its_address(self) -> None:
        accounts = self.store.accounts
        permanent_id = (await accounts.read_account(ADDRESS)).permanent_id
        await accounts.add_alias(self.account, "renamed@example.org")
        await accounts.make_primary(self.account, "renamed@example.org")
        await accounts.remove_alias(self.account, ADDRESS)
        await accounts.create(ADDRESS, HASH, FIRST)
        self.assertEqual((await accounts.find_account(permanent_id)).address, "renamed@example.org")

    async def test_returning_account_keeps_its_permanent_id_which_no_second_account_can_get(self) -> None:
        accounts, permanent_id = self.store.accounts, PermanentId(str(uuid4()))
        self.assertIsNone(await accounts.find_account(permanent_id))
        account = await accounts.create("back@example.org", HASH, FIRST, permanent_id=permanent_id)
        self.assertEqual((await accounts.find_account(permanent_id)).id, account)
        with self.assertRaisesRegex(AccountExists, "exists under another address"):
            await accounts.create("twin@example.org", HASH, FIRST, permanent_id=permanent_id)

    async def test_new_group_with_the_name_of_a_deleted_one_has_another_permanent_id(self) -> None:
        grants = self.store.grants
        await grants.create_group("$sales@example.org")
        first = await grants.read_group_id("$sales@example.org")
        self.assertEqual(await grants.find_group(first), "$sales@example.org")
        await grants.delete_group("$sales@example.org")
        await grants.create_group("$sales@example.org")
        self.assertIsNone(await grants.find_group(first))

    async def test_shared_mailboxes_alone_do_not_make_a_domain_served(self) -> None:
        await self.store.grants.create_domain_mailbox("example.net", "Team", ALL_RIGHTS, None)
        self.assertFalse(await self.store.accounts.has_domain("example.net"))

    async def test_looking_up_an_unknown_login_address_returns_no_account(self) -> None:
        self.assertIsNone(await self.store.accounts.find_login_account("nobody@example.org"))

    async def test_login_lookup_of_an_alias_returns_the_primary_address(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.org")
        self.assertEqual((await self.store.accounts.find_login_account("al@example.org")).address, ADDRESS)

    async def test_account_lookup_for_a_login_reports_a_deleted_account_as_deleted(self) -> None:
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertIs((await self.store.accounts.find_login_account(ADDRESS)).status, AccountStatus.DELETED)

    async def test_database_always_returns_the_same_secret_key_for_fake_scram_salts(self) -> None:
        key = await self.store.accounts.read_salt_key()
        self.assertEqual((len(key), await self.store.accounts.read_salt_key()), (32, key))

    async def test_two_accounts_cannot_have_one_address(self) -> None:
        with self.assertRaises(AccountExists):
            await self.store.accounts.create(ADDRESS, HASH, FIRST)

    async def test_account_is_not_created_if_one_of_its_aliases_is_already_taken(self) -> None:
        with self.assertRaises(AccountExists):
            await self.store.accounts.create("bob@example.org", HASH, FIRST, aliases=[ADDRESS])
        self.assertIsNone(await self.store.accounts.find_login_account("bob@example.org"))

    async def test_account_is_created_with_its_mailboxes_and_aliases(self) -> None:
        first = [NewMailbox("INBOX", subscribed=True), NewMailbox("Old/Mail", "\\Archive")]
        bob = await self.store.accounts.create("bob@example.org", HASH, first, aliases=["b@example.org"])
        listing = await self.store.mailboxes.read_listing(bob)
        self.assertEqual([row.name for row in listing.mailboxes], ["INBOX", "Old", "Old/Mail"])
        self.assertEqual([row.special_use for row in listing.mailboxes], [None, None, "\\Archive"])
        self.assertEqual(listing.subscriptions, ("INBOX",))
        self.assertEqual((await self.store.accounts.read_account("b@example.org")).id, bob)

    async def test_creation_time_given_for_a_new_account_is_stored_to_the_microsecond(self) -> None:
        accounts, moment = self.store.accounts, datetime(2015, 3, 4, 5, 6, 7, 123_457, tzinfo=UTC)
        bob = await accounts.create("bob@example.org", HASH, FIRST, aliases=["b@example.org"], created_at=moment)
        self.assertEqual((await accounts.read_account("bob@example.org")).created_at, moment)
        await accounts.make_primary(bob, "b@example.org")
        self.assertEqual([row.created_at for row in await accounts.list_accounts() if row.id == bob], [moment])

    async def test_creation_time_of_a_new_account_defaults_to_the_current_time(self) -> None:
        await self.store.accounts.create("bob@example.org", HASH, FIRST, created_at=None)
        first, second = [await self.store.accounts.read_account(one) for one in (ADDRESS, "bob@example.org")]
        self.assertTrue(timedelta(0) <= second.created_at - first.created_at < timedelta(minutes=5))

    async def test_recipient_lookup_omits_unknown_addresses(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.org")
        wanted = [ADDRESS, "al@example.org", "nobody@example.org"]
        found = await self.store.accounts.find_recipients(wanted)
        self.assertEqual(set(found), {ADDRESS, "al@example.org"})
        self.assertEqual(found["al@example.org"].address, ADDRESS)
        self.assertEqual(found["al@example.org"].inbox, self.inbox)
        self.assertEqual(found[ADDRESS].account, self.account)

    async def test_recipient_lookup_with_an_empty_address_list_returns_nothing(self) -> None:
        self.assertEqual(await self.store.accounts.find_recipients([]), {})

    async def test_suspended_account_accepts_mail_but_deleted_account_does_not(self) -> None:
        await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
        found = await self.store.accounts.find_recipients([ADDRESS])
        self.assertIs(found[ADDRESS].status, AccountStatus.SUSPENDED)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await self.store.accounts.find_recipients([ADDRESS]), {})

    async def test_domain_exists_only_as_long_as_some_account_has_an_address_in_that_domain(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.net")
        for domain, there in (("example.org", True), ("example.net", True), ("org", False), ("ple.org", False)):
            self.assertIs(await self.store.accounts.has_domain(domain), there, domain)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        for domain in ("example.org", "example.net"):
            self.assertFalse(await self.store.accounts.has_domain(domain))

    async def test_deleted_account_can_be_reactivated_within_the_grace_period(self) -> None:
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.store.bodies.collect_garbage(grace=3600, generation=3600, limit=10)
        await self.store.accounts.set_status(self.account, AccountStatus.ACTIVE)
        self.assertEqual(set(await self.store.accounts.find_recipients([ADDRESS])), {ADDRESS})

    async def test_account_list_is_paginated_and_sorted_by_address(self) -> None:
        for name in ("carol@example.net", "bob@example.org", "dave@example.org"):
            await self.store.accounts.create(name, HASH, FIRST)
        first = await self.store.accounts.list_accounts(limit=2)
        self.assertEqual([row.address for row in first], [ADDRESS, "bob@example.org"])
        rest = await self.store.accounts.list_accounts(after=first[-1].address)
        self.assertEqual([row.address for row in rest], ["carol@example.net", "dave@example.org"])
        of_domain = await self.store.accounts.list_accounts(domain="example.net")
        self.assertEqual([row.address for row in of_domain], ["carol@example.net"])

    async def test_account_details_include_the_number_and_total_size_of_messages(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.org")
        new = new_message(self.inbox, trace=b"Return-Path: <>\r\n")
        await self.insert(new)
        row = await self.store.accounts.read_account(ADDRESS)
        self.assertEqual((row.mailboxes, row.messages, row.size), (3, 1, 17 + new.body.size))
        self.assertEqual((row.aliases, row.status), (("al@example.org",), AccountStatus.ACTIVE))

    async def test_reading_the_account_of_an_unknown_address_raises_no_such_account(self) -> None:
        with self.assertRaises(NoSuchAccount):
            await self.store.accounts.read_account("nobody@example.org")

    async def test_setting_a_password_replaces_the_old_password_hash(self) -> None:
        before = await self.store.accounts.find_login_account(ADDRESS)
        await self.store.accounts.set_password(self.account, "{NEW}")
        after = await self.store.accounts.find_login_account(ADDRESS)
        self.assertEqual([credential.hash for credential in after.credentials], ["{NEW}"])
        self.assertNotEqual(before.credentials[0].id, after.credentials[0].id)

    async def test_upgrading_a_password_hash_does_nothing_if_the_password_changed_meanwhile(self) -> None:
        credential = (await self.store.accounts.find_login_account(ADDRESS)).credentials[0]
        await self.store.accounts.replace_hash(credential.id, "{OTHER}", "{WRONG}")
        self.assertEqual((await self.store.accounts.find_login_account(ADDRESS)).credentials[0].hash, HASH)
        await self.store.accounts.replace_hash(credential.id, HASH, "{STRONG}")
        self.assertEqual((await self.store.accounts.find_login_account(ADDRESS)).credentials[0].hash, "{STRONG}")

    async def test_account_cannot_take_the_address_of_another_account_as_an_alias(self) -> None:
        await self.store.accounts.create("bob@example.org", HASH, FIRST)
        with self.assertRaises(AccountExists):
            await self.store.accounts.add_alias(self.account, "bob@example.org")

    async def test_given_up_address_takes_neither_mail_nor_sign_ins_until_it_is_confirmed(self) -> None:
        accounts, alias = self.store.accounts, "al@example.org"

        async def describe() -> tuple[object, ...]:
            rows = await accounts.find_recipients([alias, ADDRESS])
            return (
                [name for name, row in rows.items() if row.is_given_up],
                [(await accounts.find_login_account(name)).status.value for name in (alias, ADDRESS)],
                (await accounts.read_account(ADDRESS)).given_up_addresses,
                await accounts.list_given_up_addresses(limit=9),
            )

        await accounts.add_alias(self.account, alias)
        self.assertTrue(await accounts.mark_given_up(self.account, alias))
        await accounts.set_status(self.account, AccountStatus.ACTIVE)
        self.assertEqual(await describe(), ([alias], ["suspended", "active"], (alias,), [alias]))
        await accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await accounts.list_given_up_addresses(limit=9), [])
        await accounts.set_status(self.account, AccountStatus.ACTIVE)
        await accounts.confirm_address(self.account, alias)
        self.assertEqual(await describe(), ([], ["active", "active"], (), []))

    async def test_address_is_not_marked_as_given_up_if_the_account_lacks_it_or_has_got_it_later(self) -> None:
        accounts, moment = self.store.accounts, datetime(1960, 1, 1, tzinfo=UTC)
        await accounts.create("bob@example.org", HASH, FIRST)
        self.assertFalse(await accounts.mark_given_up(self.account, "bob@example.org"))
        self.assertFalse(await accounts.mark_given_up(self.account, ADDRESS, given_before=moment))
        self.assertEqual(await accounts.list_given_up_addresses(limit=9), [])

    async def test_alias_that_was_removed_is_free_again(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.org")
        await self.store.accounts.remove_alias(self.account, "al@example.org")
        self.assertIsNone(await self.store.accounts.find_login_account("al@example.org"))
        await self.store.accounts.create("al@example.org", HASH, FIRST)

    async def test_alias_can_become_the_primary_address(self) -> None:
        accounts = self.store.accounts
        await accounts.add_alias(self.account, "ann.married@example.org")
        for _ in range(2):
            await accounts.make_primary(self.account, "ann.married@example.org")
        row = await accounts.read_account(ADDRESS)
        self.assertEqual((row.id, row.address, row.aliases), (self.account, "ann.married@example.org", (ADDRESS,)))
        login = await accounts.find_login_account(ADDRESS)
        assert login is not None
        self.assertEqual(login.address, "ann.married@example.org")
        bob = await accounts.create("bob@example.org", HASH, FIRST)
        for account in (self.account, bob):
            with self.assertRaises(NoSuchAccount):
                await accounts.make_primary(account, "nobody@example.org")
        with self.assertRaises(NoSuchAccount):
            await accounts.make_primary(bob, ADDRESS)

    async def test_removing_an_alias_fails_if_the_address_is_primary_or_unknown(self) -> None:
        with self.assertRaises(NoSuchAccount):
            await self.store.accounts.remove_alias(self.account, ADDRESS)
        with self.assertRaises(NoSuchAccount):
            await self.store.accounts.remove_alias(self.account, "nobody@example.org")

    async def test_garbage_collection_removes_a_deleted_account_and_frees_its_address(self) -> None:
        await self.fill(2)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        for _ in range(4):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertIsNone(await self.store.accounts.find_login_account(ADDRESS))
        self.assertEqual(await self.store.accounts.list_accounts(), [])
        again = await self.store.accounts.create(ADDRESS, HASH, FIRST)
        self.assertEqual((await self.store.mailboxes.find(again, "INBOX")).messages, 0)

    async def test_deleted_account_can_be_purged_before_the_grace_period_ends(self) -> None:
        accounts = self.store.accounts
        await self.fill(2)
        bob = await accounts.create("bob@example.org", HASH, FIRST)
        with self.assertRaises(Impossible):
            await accounts.purge(self.account)
        for account in (self.account, bob):
            await accounts.set_status(account, AccountStatus.DELETED)
        await self.store.recoveries.set_hold(self.account, "case 12")
        with self.assertRaises(Impossible):
            await accounts.purge(self.account)
        await self.store.recoveries.set_hold(self.account, None)
        await accounts.purge(self.account)
        for _ in range(4):
            await self.store.bodies.collect_garbage(grace=86_400.0, generation=0.0, limit=100)
        self.assertEqual([row.id for row in await accounts.list_accounts()], [bob])

    async def test_creating_an_account_with_a_taken_address_fails_and_names_the_owner(self) -> None:
        await self.store.accounts.add_alias(self.account, "al@example.org")
        with self.assertRaisesRegex(AccountExists, f"^al@example.org is taken by {ADDRESS}$"):
            await self.store.accounts.create("bob@example.org", HASH, FIRST, aliases=["al@example.org"])
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        with self.assertRaisesRegex(AccountExists, f"^{ADDRESS} is taken by a deleted account$"):
            await self.store.accounts.create(ADDRESS, HASH, FIRST)

    async def test_undeleting_an_account_gives_it_back_its_former_addresses(self) -> None:
        accounts = self.store.accounts
        await accounts.add_alias(self.account, "al@example.org")
        self.assertEqual(await accounts.release_addresses([ADDRESS, "nobody@example.org"]), [])
        await accounts.set_status(self.account, AccountStatus.DELETED)
        names = await accounts.release_addresses([ADDRESS, "al@example.org"])
        self.assertEqual(sorted(names), [f"(deleted-{self.account}){one}" for one in ("al@example.org", ADDRESS)])
        self.assertEqual(await accounts.release_addresses(names), [])
        self.assertIsNone(await accounts.find_login_account(ADDRESS))
        row = await accounts.read_account(make_released_name(ADDRESS, self.account))
        self.assertEqual((row.id, row.status), (self.account, AccountStatus.DELETED))
        await accounts.set_status(self.account, AccountStatus.ACTIVE)
        row = await accounts.read_account(ADDRESS)
        self.assertEqual((row.id, row.aliases), (self.account, ("al@example.org",)))

    async def test_reactivated_account_gets_back_only_the_addresses_that_are_still_free(self) -> None:
        accounts = self.store.accounts
        await accounts.add_alias(self.account, "al@example.org")
        await accounts.set_status(self.account, AccountStatus.DELETED)
        await accounts.release_addresses([ADDRESS, "al@example.org"])
        successor = await accounts.create(ADDRESS, HASH, FIRST)
        await accounts.set_status(self.account, AccountStatus.SUSPENDED)
        row = await accounts.read_account("al@example.org")
        self.assertEqual((row.id, row.address, row.aliases), (self.account, "al@example.org", ()))
        self.assertEqual((await accounts.read_account(ADDRESS)).id, successor)

    async def test_undeleting_an_account_fails_if_all_its_addresses_in_its_domain_are_taken(self) -> None:
        accounts = self.store.accounts
        await accounts.set_status(self.account, AccountStatus.DELETED)
        (name,) = await accounts.release_addresses([ADDRESS])
        await accounts.create(ADDRESS, HASH, FIRST)
        await accounts.add_alias(self.account, "alice@another.example")
        with self.assertRaisesRegex(AccountExists, f"^{ADDRESS} belongs to another account now$"):
            await accounts.set_status(self.account, AccountStatus.ACTIVE)
        self.assertIs((await accounts.read_account(name)).status, AccountStatus.DELETED)
        await accounts.add_alias(self.account, "alice2@example.org")
        await accounts.set_status(self.account, AccountStatus.ACTIVE)
        row = await accounts.read_account("alice2@example.org")
        self.assertEqual(
            (row.id, row.address, row.aliases), (self.account, "alice2@example.org", ("alice@another.example",))
        )

    async def test_setting_the_status_of_an_unknown_account_fails(self) -> None:
        with self.assertRaises(NoSuchAccount):
            await self.store.accounts.set_status(AccountId(10**9), AccountStatus.ACTIVE)

    async def test_accounts_can_be_found_by_a_substring_of_their_address_or_alias(self) -> None:
        accounts = self.store.accounts
        await accounts.create("bob@example.net", HASH, FIRST, aliases=["robert@example.org"])
        await accounts.create("rob%@example.org", HASH, FIRST)
        rows = await accounts.list_accounts(address_part="rob")
        self.assertEqual([row.address for row in rows], ["bob@example.net", "rob%@example.org"])
        self.assertEqual(
            [row.address for row in await accounts.list_accounts(address_part="rob", domain="example.org")],
            ["rob%@example.org"],
        )
        self.assertEqual([row.address for row in await accounts.list_accounts(address_part="b%")], ["rob%@example.org"])
        self.assertEqual(await accounts.list_accounts(address_part="rob", after="rob%@example.org"), [])

    async def test_creating_an_account_raises_the_total_counts_of_accounts_and_mailboxes(self) -> None:
        before = await self.store.accounts.estimate_totals()
        await self.store.accounts.create("new@example.org", HASH, FIRST)
        after = await self.store.accounts.estimate_totals()
        self.assertEqual((after.accounts, after.mailboxes), (before.accounts + 1, before.mailboxes + len(FIRST)))

    async def test_domains_are_listed_with_their_account_counts(self) -> None:
        accounts = self.store.accounts
        for address in ("a@b.example", "b@b.example", "a@c.example"):
            await accounts.create(address, HASH, FIRST, aliases=["x" + address.replace("b.", "alias.")])
        self.assertEqual(await accounts.list_domains(limit=2), [("b.example", 2), ("c.example", 1)])
        self.assertEqual(await accounts.list_domains(after="b.example"), [("c.example", 1), ("example.org", 1)])
        self.assertEqual(await accounts.list_domains(after="example.org"), [])
