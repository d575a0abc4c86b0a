"""The contract for the end of sign-ins, for links with providers, and for domains without main passwords."""

from collections.abc import Awaitable, Callable

import attrs

from sora.core.errors import AuthenticationFailed
from sora.core.ids import PermanentId
from sora.core.processes.events import PasswordRevoked
from sora.storage.interfaces.accounts import AccountStatus, LoginAccount
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.push_subscriptions import SubscriptionOwner
from sora.storage.interfaces.sessions import NewSession
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from tests.contract.base import ADDRESS, HASH
from tests.contract.event_recorder import EventRecorder
from tests.contract.push_subscriptions import SUBSCRIPTION
from tests.contract.store_cases import BlockingStoreCase

LINK = ProviderLink(LinkPurpose.SINGLE_SIGN_ON, "https://one.example", "Ünd '\\ {1},")
DOMAIN = ADDRESS.partition("@")[2]


# Covers P9 of docs/develop/test-cases.md.
class SignInsTests(BlockingStoreCase):
    """One generation of each account stands for all its sign-ins."""

    async def read_login(self, address: str = ADDRESS) -> LoginAccount:
        return await self.store.accounts.find_login_account(address)

    async def add_session(self, id: str, generation: int) -> bool:
        new = NewSession(id=id, account=self.account, credential=None, client="", peer="")
        return await self.store.sessions.add(new, generation=generation, lifetime=60.0, count_max=9) is not None

    async def subscribe(self, owner: SubscriptionOwner) -> None:
        subscription = attrs.evolve(SUBSCRIPTION, id=f"W{owner.credential}")
        await self.store.push_subscriptions.add(owner, subscription, count_max=9, hourly_max=99)

    async def test_each_ending_raises_the_generation_and_deletes_sessions_and_subscriptions(self) -> None:
        accounts, account = self.store.accounts, self.account
        endings: list[Callable[[], Awaitable[object]]] = [
            lambda: accounts.set_password(account, "{NEW}"),
            lambda: accounts.set_password(account, None),
            lambda: accounts.set_password(account, "{FIRST}"),
            lambda: accounts.set_status(account, AccountStatus.SUSPENDED),
            lambda: accounts.set_status(account, AccountStatus.DELETED),
            lambda: self.store.second_factors.reset_factors(account),
            lambda: accounts.disconnect(account),
        ]
        for number, end in enumerate(endings):
            generation = (await self.read_login()).generation
            owner = SubscriptionOwner(account, None, None, generation)
            self.assertTrue(await self.add_session("early", generation))
            await self.subscribe(owner)
            await end()
            await accounts.set_status(account, AccountStatus.ACTIVE)
            self.assertGreater((await self.read_login()).generation, generation, number)
            self.assertFalse(await self.add_session("late", generation))
            with self.assertRaises(AuthenticationFailed):
                await self.subscribe(owner)
            self.assertEqual(await self.store.sessions.list_sessions(account), [])
            self.assertEqual(await self.store.push_subscriptions.list_subscriptions(owner), [])

    async def test_account_that_returns_with_its_permanent_id_has_ended_its_former_sign_ins(self) -> None:
        permanent_id = PermanentId("6f1c1c0e-5d0b-4a55-9d0e-3b1f6a7c8d9e")
        await self.store.accounts.create("back@example.org", HASH, (), permanent_id=permanent_id)
        self.assertGreater((await self.read_login("back@example.org")).sign_ins_ended_at, 0)

    async def test_stronger_hash_and_app_passwords_end_no_other_sign_in(self) -> None:
        before, heard = await self.read_login(), EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(heard))
        await self.store.accounts.replace_hash(before.credentials[0].id, HASH, "{STRONG}")
        await self.store.accounts.set_status(self.account, AccountStatus.ACTIVE)
        app = await self.store.credentials.add(self.account, NewCredential(hash=HASH, name="phone"), count_max=9)
        await self.store.credentials.revoke(self.account, app)
        await heard.until(lambda event: event == PasswordRevoked(self.account, app))
        after = await self.read_login()
        self.assertEqual((after.generation, after.sign_ins_ended_at), (before.generation, 0.0))

    async def test_subscription_of_an_app_password_outlasts_a_new_password_but_no_kick(self) -> None:
        app = await self.store.credentials.add(self.account, NewCredential(hash=HASH, name="phone"), count_max=9)
        owner = SubscriptionOwner(self.account, app, None)
        await self.subscribe(owner)
        await self.store.accounts.set_password(self.account, "{NEW}")
        self.assertEqual(len(await self.store.push_subscriptions.list_subscriptions(owner)), 1)
        await self.add_session("kept", (await self.read_login()).generation)
        await self.store.accounts.disconnect(self.account, kept_session="kept")
        self.assertEqual(await self.store.push_subscriptions.list_subscriptions(owner), [])
        self.assertIsNotNone(await self.store.sessions.find(self.account, "kept"))

    async def test_account_has_one_user_of_a_provider_and_one_provider_for_a_purpose(self) -> None:
        login, tokens = await self.read_login(), LinkPurpose.BEARER_TOKEN
        for changes, expected in (
            *(({}, True), ({}, True), ({"subject": "2"}, False), ({"issuer": "two"}, False)),
            *(({"purpose": tokens, "subject": "2"}, False), ({"purpose": tokens, "issuer": "two"}, True)),
        ):
            self.assertEqual(await self.store.accounts.link_provider(login, attrs.evolve(LINK, **changes)), expected)
        links = {LINK, attrs.evolve(LINK, purpose=tokens, issuer="two")}
        self.assertEqual(set((await self.read_login()).provider_links), links)
        self.assertEqual(set(await self.store.single_sign_on.list_links(self.account)), links)

    async def test_user_of_a_provider_gets_another_account_only_after_the_first_is_deleted(self) -> None:
        accounts = self.store.accounts
        await accounts.create("new@example.net", None, ())
        await accounts.link_provider(await self.read_login(), LINK)
        self.assertFalse(await accounts.link_provider(await self.read_login("new@example.net"), LINK))
        await accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertTrue(await accounts.link_provider(await self.read_login("new@example.net"), LINK))

    async def test_deleted_account_keeps_its_user_for_the_tokens_from_before_the_deletion(self) -> None:
        accounts = self.store.accounts
        await accounts.create("new@example.net", None, ())
        await accounts.link_provider(await self.read_login(), LINK)
        await accounts.set_status(self.account, AccountStatus.DELETED)
        deleted_at, login = (await self.read_login()).sign_ins_ended_at, await self.read_login("new@example.net")
        self.assertFalse(await accounts.link_provider(login, LINK, deleted_at - 1))
        self.assertTrue(await accounts.link_provider(login, LINK, deleted_at + 1))

    async def test_release_concerns_only_the_named_links_and_ends_the_sign_ins(self) -> None:
        release = self.store.single_sign_on.release_links
        for own, other in (
            ({"account": self.account}, {"account": self.account + 1}),
            ({"domain": DOMAIN}, {"domain": "example.net"}),
            ({"issuer": LINK.issuer}, {"domain": DOMAIN, "issuer": "two"}),
        ):
            before = await self.read_login()
            await self.store.accounts.link_provider(before, LINK)
            self.assertEqual([await release(**other), await release(**own)], [0, 1])
            after = await self.read_login()
            self.assertEqual((after.provider_links, after.generation > before.generation), ((), True))

    async def test_main_passwords_are_turned_off_in_one_domain(self) -> None:
        await self.store.credentials.add(self.account, NewCredential(hash=HASH, name="phone"), count_max=9)
        for domain, is_off, expected in (("example.net", True, False), (DOMAIN, True, True), (DOMAIN, False, False)):
            await self.store.single_sign_on.set_passwordless(domain, is_passwordless=is_off)
            self.assertEqual(await self.store.single_sign_on.is_passwordless(DOMAIN), expected)
            self.assertEqual([one.is_turned_off for one in (await self.read_login()).credentials], [expected, False])
