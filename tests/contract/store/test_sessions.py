"""The contract of `SessionStore`."""

from datetime import UTC, datetime, timedelta

from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.sessions import NewSession
from tests.contract.base import ADDRESS, HASH
from tests.contract.store_cases import BlockingStoreCase


class SessionsTests(BlockingStoreCase):
    """A session belongs to one sign-in and serves many requests."""

    async def read_credential_id(self) -> int:
        return (await self.store.accounts.find_login_account(ADDRESS)).credentials[0].id

    async def begin(self, id: str = "one", *, lasts: float = 3_600.0, count_max: int = 10) -> datetime | None:
        new = NewSession(
            id=id,
            account=self.account,
            credential=await self.read_credential_id(),
            client="Ünd '\\ 1.0",
            peer="192.0.2.7",
        )
        return await self.store.sessions.add(new, generation=2**62, lifetime=lasts, count_max=count_max)

    async def test_login_session_is_found_by_its_id_and_account(self) -> None:
        ends = await self.begin()
        found = await self.store.sessions.find(self.account, "one")
        self.assertEqual((found.id, found.account, found.address), ("one", self.account, ADDRESS))
        self.assertEqual((found.client, found.peer, found.expires_at), ("Ünd '\\ 1.0", "192.0.2.7", ends))
        self.assertEqual(found.credential, await self.read_credential_id())
        self.assertLess(abs(found.expires_at - found.created_at - timedelta(hours=1)), timedelta(seconds=1))
        self.assertIsNone(await self.store.sessions.find(self.account, "two"))
        self.assertIsNone(await self.store.sessions.find(AccountId(10**9), "one"))

    async def test_expired_login_session_cannot_be_looked_up_or_renewed(self) -> None:
        await self.begin(lasts=-1.0)
        self.assertIsNone(await self.store.sessions.find(self.account, "one"))
        self.assertIsNone(await self.store.sessions.renew(self.account, "one", lifetime=60.0, age_max=3_600.0))
        self.assertEqual(await self.store.sessions.list_sessions(self.account), [])

    async def test_password_change_ends_the_login_sessions_that_used_the_old_password(self) -> None:
        before = await self.read_credential_id()
        await self.begin()
        await self.store.accounts.replace_hash(before, HASH, "{STRONG}")
        self.assertIsNotNone(await self.store.sessions.find(self.account, "one"))
        await self.store.accounts.set_password(self.account, "{NEW}")
        self.assertIsNone(await self.store.sessions.find(self.account, "one"))
        late = NewSession(id="late", account=self.account, credential=before, client="", peer="")
        self.assertIsNone(await self.store.sessions.add(late, generation=2**62, lifetime=60.0, count_max=10))

    async def test_login_session_cannot_be_renewed_beyond_its_maximum_age(self) -> None:
        await self.begin(lasts=60.0)
        longer = await self.store.sessions.renew(self.account, "one", lifetime=600.0, age_max=3_600.0)
        found = await self.store.sessions.find(self.account, "one")
        self.assertEqual(found.expires_at, longer)
        self.assertGreater(longer - found.created_at, timedelta(seconds=500))
        last = await self.store.sessions.renew(self.account, "one", lifetime=600.0, age_max=300.0)
        self.assertEqual(last - found.created_at, timedelta(seconds=300))
        self.assertIsNone(await self.store.sessions.renew(self.account, "two", lifetime=600.0, age_max=300.0))

    async def test_login_session_is_not_found_after_logout(self) -> None:
        await self.begin()
        self.assertFalse(await self.store.sessions.end(AccountId(10**9), "one"))
        self.assertTrue(await self.store.sessions.end(self.account, "one"))
        self.assertFalse(await self.store.sessions.end(self.account, "one"))
        self.assertIsNone(await self.store.sessions.find(self.account, "one"))

    async def test_oldest_login_sessions_are_ended_when_an_account_has_too_many(self) -> None:
        for id in ("one", "two", "three", "four"):
            await self.begin(id, count_max=3)
        rows = await self.store.sessions.list_sessions(self.account)
        self.assertEqual([row.id for row in rows], ["four", "three", "two"])
        self.assertGreater(rows[0].expires_at, datetime(2020, 1, 1, tzinfo=UTC))

    async def test_suspending_an_account_deletes_its_login_sessions(self) -> None:
        await self.begin()
        await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
        self.assertIsNone(await self.store.sessions.find(self.account, "one"))
