"""The contract of `CredentialStore`."""

import math
from datetime import UTC, datetime, timedelta
from ipaddress import ip_network
from typing import Any

from sora.core.errors import CredentialExists, LimitReached, NoSuchAccount, NoSuchCredential
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import FORMER_PASSWORDS_MAX, CredentialKind, StoredCredentialHash
from sora.storage.interfaces.credentials import NewCredential
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.store_cases import BlockingStoreCase

KEYS = "{SCRAM-SHA-256}4096,c2FsdA==,c3RvcmVk,c2VydmVy"
NETWORKS = (ip_network("192.0.2.0/24"), ip_network("2001:db8::/32"))


class CredentialsTests(BlockingStoreCase):
    """The main password of an account, and its app passwords."""

    async def add(self, name: str = "phone", *, count_max: int = 10, **more: Any) -> int:
        """Add an app password."""
        new = NewCredential(hash=f"{{{name}}}", name=name, **more)
        return await self.store.credentials.add(self.account, new, count_max=count_max)

    async def read_login_credentials(self) -> tuple[StoredCredentialHash, ...]:
        """Return the credentials that a sign-in is checked against."""
        return (await self.store.accounts.find_login_account(ADDRESS)).credentials

    async def test_jmap_does_not_report_a_new_main_password_as_an_app_password_change(self) -> None:
        gone = await self.add()
        since = (await self.store.object_changes.read_states(self.account))["AppPassword"]
        await self.store.accounts.set_password(self.account, HASH)
        made = await self.add("laptop")
        await self.store.credentials.revoke(self.account, gone)
        found = await self.store.object_changes.list_changes(self.account, "AppPassword", since)
        assert found is not None
        self.assertEqual((found.created, found.updated, found.destroyed), ([f"P{made}"], [], [f"P{gone}"]))

    async def test_app_password_is_read_back_with_its_allowed_protocols_and_networks(self) -> None:
        bounded = {"protocols": ("imap", "smtp"), "networks": NETWORKS, "scram": KEYS}
        one, two = await self.add(**bounded), await self.add("ünd '\\")
        main, *others = await self.read_login_credentials()
        self.assertEqual(main, StoredCredentialHash(main.id, HASH))
        self.assertEqual(
            others,
            [
                StoredCredentialHash(one, "{phone}", kind=CredentialKind.APP, name="phone", **bounded),
                StoredCredentialHash(two, "{ünd '\\}", kind=CredentialKind.APP, name="ünd '\\"),
            ],
        )

    async def test_credentials_are_listed_without_their_hashes(self) -> None:
        until = datetime(2100, 1, 2, tzinfo=UTC)
        added = await self.add(networks=NETWORKS, protocols=("imap",), expires_at=until)
        main, phone = await self.store.credentials.list_credentials(self.account)
        self.assertEqual((main.kind, main.name, main.expires_at), (CredentialKind.MAIN, "", None))
        self.assertEqual((phone.id, phone.kind, phone.name), (added, CredentialKind.APP, "phone"))
        self.assertEqual((phone.protocols, phone.networks), (("imap",), ("192.0.2.0/24", "2001:db8::/32")))
        self.assertEqual((phone.expires_at, phone.last_used), (until, None))
        self.assertLess(abs(phone.created_at - main.created_at), timedelta(minutes=5))
        self.assertEqual(await self.store.credentials.list_credentials(AccountId(10**9)), [])

    async def test_expired_app_password_is_listed_but_unusable(self) -> None:
        await self.add(expires_at=datetime(2001, 1, 1, tzinfo=UTC))
        self.assertEqual([one.hash for one in await self.read_login_credentials()], [HASH])
        self.assertEqual(len(await self.store.credentials.list_credentials(self.account)), 2)

    async def test_account_lookup_reports_how_soon_the_next_app_password_expires(self) -> None:
        self.assertEqual((await self.store.accounts.find_login_account(ADDRESS)).expires_in, math.inf)
        now = datetime.now(UTC)
        for name, days in (("gone", -1), ("soon", 365), ("late", 3650)):
            await self.add(name, expires_at=now + timedelta(days=days))
        lasts = (await self.store.accounts.find_login_account(ADDRESS)).expires_in
        self.assertTrue(0 < lasts < 400 * 86_400, lasts)

    async def test_app_passwords_of_an_account_have_unique_names_and_are_limited_in_number(self) -> None:
        await self.add(count_max=2)
        with self.assertRaises(CredentialExists):
            await self.add()
        with self.assertRaises(LimitReached):
            await self.add("laptop", count_max=2)
        bob = await self.store.accounts.create("bob@example.org", HASH, FIRST)
        await self.store.credentials.add(bob, NewCredential(hash="x", name="phone"), count_max=2)
        with self.assertRaises(NoSuchAccount):
            await self.store.credentials.add(AccountId(10**9), NewCredential(hash="x"), count_max=2)

    async def test_account_cannot_revoke_an_app_password_of_another_account(self) -> None:
        added = await self.add()
        bob = await self.store.accounts.create("bob@example.org", HASH, FIRST)
        for account in (bob, AccountId(10**9)):
            with self.assertRaises(NoSuchCredential):
                await self.store.credentials.revoke(account, added)
        await self.store.credentials.revoke(self.account, added)
        self.assertEqual([one.hash for one in await self.read_login_credentials()], [HASH])
        with self.assertRaises(NoSuchCredential):
            await self.store.credentials.revoke(self.account, added)

    async def test_changing_or_removing_the_main_password_keeps_app_passwords(self) -> None:
        await self.add()
        await self.store.accounts.set_password(self.account, "{NEW}", scram=KEYS)
        found = {one.hash: one.scram for one in await self.read_login_credentials()}
        self.assertEqual(found, {"{phone}": None, "{NEW}": KEYS})
        await self.store.accounts.set_password(self.account, None)
        self.assertEqual([one.hash for one in await self.read_login_credentials()], ["{phone}"])
        for hash in (None, "{NEW}"):
            with self.assertRaises(NoSuchAccount):
                await self.store.accounts.set_password(AccountId(10**9), hash)

    async def test_account_can_be_created_without_a_password_or_with_scram_keys(self) -> None:
        await self.store.accounts.create("bob@example.org", None, FIRST)
        self.assertEqual((await self.store.accounts.find_login_account("bob@example.org")).credentials, ())
        carol = await self.store.accounts.create("carol@example.org", HASH, FIRST, scram=KEYS, networks=NETWORKS)
        for _ in range(2):
            (main,) = (await self.store.accounts.find_login_account("carol@example.org")).credentials
            self.assertEqual((main.kind, main.scram, main.networks), (CredentialKind.MAIN, KEYS, NETWORKS))
            await self.store.accounts.set_password(carol, HASH, scram=KEYS, networks=NETWORKS)

    async def test_upgrading_a_password_hash_keeps_the_scram_keys(self) -> None:
        (main,) = await self.read_login_credentials()
        await self.store.accounts.replace_hash(main.id, "{OTHER}", HASH, scram=KEYS)
        self.assertEqual(await self.read_login_credentials(), (main,))
        await self.store.accounts.replace_hash(main.id, HASH, HASH, scram=KEYS)
        await self.store.accounts.replace_hash(main.id, HASH, "{STRONG}")
        self.assertEqual(await self.read_login_credentials(), (StoredCredentialHash(main.id, "{STRONG}", KEYS),))

    async def test_database_keeps_the_scram_keys_of_old_passwords_until_the_salt_changes(self) -> None:
        async def read_former() -> list[str]:
            (main,) = await self.read_login_credentials()
            return await self.store.accounts.read_former_scrams(main.id)

        self.assertEqual(await read_former(), [])
        every = [f"{{SCRAM-SHA-256}}4096,c2FsdA==,{number},c2VydmVy" for number in range(6)]
        for scram in every:
            await self.store.accounts.set_password(self.account, HASH, scram=scram)
        self.assertEqual(await read_former(), every[-2 : -2 - FORMER_PASSWORDS_MAX : -1])
        await self.store.accounts.set_password(self.account, HASH, scram="{SCRAM-SHA-256}4096,b3RoZXI=,1,2")
        self.assertEqual(await read_former(), [])
        await self.store.accounts.set_password(self.account, HASH)
        self.assertEqual(await read_former(), [])
        self.assertEqual(await self.store.accounts.read_former_scrams(0), [])

    async def test_time_when_a_password_was_last_used_is_recorded(self) -> None:
        added, other = await self.add(), await self.add("laptop")
        await self.store.accounts.record_credential_uses({added, 10**9})
        used = {row.id: row.last_used for row in await self.store.credentials.list_credentials(self.account)}
        self.assertIsNone(used[other])
        self.assertIsNotNone(used[added])
        await self.store.accounts.record_credential_uses([])
