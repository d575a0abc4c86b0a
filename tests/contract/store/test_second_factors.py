"""The contract of `SecondFactorStore`."""

from sora.storage.interfaces.second_factors import FREE_GUESSES, FactorKind, NewFactor
from sora.storage.interfaces.sessions import NewSession, SessionProof
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase

APP = NewFactor(id="totp", kind=FactorKind.TOTP, data="sealed", moment=10)
PASSKEY = NewFactor(id="key", kind=FactorKind.PASSKEY, name="Ünd '\\ 100%", data="public")
CODES = [NewFactor(id=id, kind=FactorKind.RECOVERY) for id in ("a", "b")]


class SecondFactorsTests(BlockingStoreCase):
    """Factors belong to an account, and each proof counts once."""

    async def list_factor_ids(self) -> set[str]:
        return {row.id for row in await self.store.second_factors.list_factors(self.account)}

    async def needs_factor(self) -> bool:
        return (await self.store.accounts.find_login_account(ADDRESS)).credentials[0].has_second_factor

    async def test_adding_a_second_factor_ends_all_other_sessions(self) -> None:
        credential = (await self.store.accounts.find_login_account(ADDRESS)).credentials[0].id
        for id in ("own", "other"):
            new = NewSession(id=id, account=self.account, credential=credential, client="", peer="")
            await self.store.sessions.add(new, generation=2**62, lifetime=600.0, count_max=9)
        self.assertFalse(await self.needs_factor())
        self.assertTrue(await self.store.second_factors.add_factors(self.account, [APP], are_first=True, session="own"))
        self.assertTrue(await self.needs_factor())
        rows = await self.store.sessions.list_sessions(self.account)
        self.assertEqual([(row.id, row.proof) for row in rows], [("own", SessionProof.SECOND_FACTOR)])

    async def test_initial_two_factor_setup_fails_if_the_account_is_already_enrolled(self) -> None:
        factors = self.store.second_factors
        self.assertFalse(await factors.add_factors(self.account, [APP], are_first=False))
        await factors.add_factors(self.account, [PASSKEY], are_first=True)
        self.assertFalse(await factors.add_factors(self.account, [APP], are_first=True))
        [row] = await factors.list_factors(self.account)
        self.assertEqual((row.kind, row.name, row.data, row.last_used), (PASSKEY.kind, PASSKEY.name, "public", None))

    async def test_removing_the_last_second_factor_also_removes_the_recovery_codes(self) -> None:
        factors = self.store.second_factors
        await factors.add_factors(self.account, [APP, PASSKEY, CODES[0]], are_first=True)
        await factors.replace_recovery_codes(self.account, [CODES[1], NewFactor(id="c", kind=FactorKind.RECOVERY)])
        self.assertEqual([await factors.remove_factor(self.account, id) for id in "abb"], [False, True, False])
        await factors.remove_factor(self.account, "totp")
        self.assertEqual(await self.list_factor_ids(), {"key", "c"})
        self.assertTrue(await factors.remove_factor(self.account, "key"))
        await factors.replace_recovery_codes(self.account, CODES)
        self.assertEqual(await self.list_factor_ids(), set())

    async def test_totp_code_cannot_be_used_twice_and_the_number_of_guesses_is_limited(self) -> None:
        factors = self.store.second_factors
        await factors.add_factors(self.account, [APP], are_first=True)
        counted = [await factors.count_guess(self.account, "totp") for _ in range(FREE_GUESSES + 1)]
        self.assertEqual(counted, [True] * FREE_GUESSES + [False])
        used = [await factors.use_factor(self.account, "totp", moment, "new") for moment in (10, 11, 11)]
        self.assertEqual(used, [False, True, False])
        self.assertTrue(await factors.count_guess(self.account, "totp"))
        self.assertEqual((await factors.list_factors(self.account))[0].data, "new")

    async def test_resetting_the_second_factors_of_an_account_also_ends_its_oidc_sessions(self) -> None:
        await self.store.second_factors.add_factors(self.account, [APP, *CODES], are_first=True)
        new = NewSession(id="s", account=self.account, credential=None, client="", peer="", proof=SessionProof.PROVIDER)
        await self.store.sessions.add(new, generation=2**62, lifetime=600.0, count_max=9)
        self.assertIsNone((await self.store.sessions.find(self.account, "s")).credential)
        await self.store.second_factors.reset_factors(self.account)
        self.assertEqual(
            (await self.list_factor_ids(), await self.store.sessions.find(self.account, "s")), (set(), None)
        )

    async def test_second_factor_key_of_an_account_is_never_overwritten(self) -> None:
        keys = [await self.store.second_factors.read_key(self.account, key) for key in (b"\0one", b"two")]
        self.assertEqual(keys, [b"\0one", b"\0one"])

    async def test_requiring_a_second_factor_for_a_subdomain_does_not_affect_the_parent_domain(self) -> None:
        factors, domain = self.store.second_factors, ADDRESS.partition("@")[2]
        await factors.set_required(f"sub.{domain}", is_required=True)
        self.assertFalse(await self.needs_factor())
        for is_required in (True, True, False):
            await factors.set_required(domain, is_required=is_required)
            self.assertEqual((await factors.is_required(domain), await self.needs_factor()), (is_required, is_required))
