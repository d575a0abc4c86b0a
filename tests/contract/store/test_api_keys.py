"""The contract of `ApiKeyStore` and `AdministratorStore`."""

import attrs

from sora.core.errors import ApiKeyExists, NoSuchAccount, NoSuchApiKey
from sora.core.ids import AccountId
from sora.storage.interfaces.administrators import AdministratorRow
from sora.storage.interfaces.api_keys import ApiCall, ApiKeyAccess, EarlierCall, NewApiKey, RepeatableCall
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase

KEY = NewApiKey(name="panel", hash=b"h" * 32, access=ApiKeyAccess.WRITE, domain="example.org")
CALL = ApiCall(key="panel", peer="::1", method="POST", path="/api/v1/accounts")
ONE = RepeatableCall("one", b"d" * 32)


class ApiKeysTests(BlockingStoreCase):
    """API keys, and the log of their calls."""

    async def test_api_key_is_found_by_its_hash_until_it_is_revoked(self) -> None:
        keys = self.store.api_keys
        await keys.add(KEY)
        found = await keys.find(KEY.hash)
        self.assertEqual((found.name, found.access, found.domain), ("panel", ApiKeyAccess.WRITE, "example.org"))
        self.assertIsNone(await keys.find(b"x" * 32))
        with self.assertRaises(ApiKeyExists):
            await keys.add(attrs.evolve(KEY, hash=b"i" * 32))
        await keys.revoke("panel")
        self.assertIsNone(await keys.find(KEY.hash))
        with self.assertRaises(NoSuchApiKey):
            await keys.revoke("panel")

    async def test_expired_api_key_is_listed_but_unusable(self) -> None:
        keys = self.store.api_keys
        await keys.add(KEY)
        [row] = await keys.list_keys()
        self.assertEqual((row.last_used, row.expires_at), (None, None))
        await keys.record_call(CALL, 200, keep=60.0)
        await keys.add(attrs.evolve(KEY, name="old", hash=b"o" * 32, expires_at=row.created_at))
        self.assertIsNone(await keys.find(b"o" * 32))
        old, panel = await keys.list_keys()
        self.assertEqual((old.name, old.expires_at, old.last_used), ("old", row.created_at, None))
        self.assertIsNotNone(panel.last_used)

    async def test_history_of_admin_api_calls_lists_the_http_status_of_each_call(self) -> None:
        keys = self.store.api_keys
        other = attrs.evolve(CALL, key="other", method="GET")
        await keys.record_call(other, 404, keep=60.0)
        first, second = [await keys.begin_call(CALL, None, keep=60.0) for _ in range(2)]
        await keys.end_call(first, 201, None, repeatable=False)
        self.assertEqual(
            [(past.id, past.status) for past in await keys.list_calls(limit=2)], [(second, None), (first, 201)]
        )
        [past] = await keys.list_calls(limit=9, before=first)
        self.assertEqual((past.call, past.status), (other, 404))
        self.assertEqual([past.call for past in await keys.list_calls(limit=9, key="panel")], [CALL, CALL])
        await keys.record_call(CALL, 200, keep=0.0)
        self.assertLessEqual(len(await keys.list_calls(limit=9)), 1)

    async def test_api_call_with_a_repeated_idempotency_key_gets_the_earlier_response(self) -> None:
        keys = self.store.api_keys
        await keys.add(KEY)
        id = await keys.begin_call(CALL, ONE, keep=60.0)
        self.assertEqual(await keys.begin_call(CALL, ONE, keep=60.0), EarlierCall(ONE.digest, None, None))
        await keys.end_call(id, 201, b"made", repeatable=True)
        self.assertEqual(await keys.begin_call(CALL, ONE, keep=60.0), EarlierCall(ONE.digest, 201, b"made"))
        self.assertIsInstance(await keys.begin_call(attrs.evolve(CALL, key="other"), ONE, keep=60.0), int)
        await keys.revoke("panel")
        self.assertIsInstance(await keys.begin_call(CALL, ONE, keep=60.0), int)

    async def test_api_call_can_reuse_its_idempotency_key_after_a_503(self) -> None:
        keys = self.store.api_keys
        id = await keys.begin_call(CALL, ONE, keep=60.0)
        await keys.end_call(id, 503, None, repeatable=False)
        self.assertIsInstance(await keys.begin_call(CALL, ONE, keep=60.0), int)

    async def test_domain_rights_of_an_administrator_can_be_changed_and_revoked(self) -> None:
        administrators = self.store.administrators
        self.assertIsNone(await administrators.find(self.account))
        await administrators.set_rights(self.account, None)
        self.assertEqual(await administrators.find(self.account), AdministratorRow(ADDRESS, None))
        await administrators.set_rights(self.account, ["b.example", "a.example", "b.example"])
        self.assertEqual(
            await administrators.list_administrators(), [AdministratorRow(ADDRESS, ("a.example", "b.example"))]
        )
        self.assertEqual([await administrators.remove(self.account) for _ in range(2)], [True, False])
        with self.assertRaises(NoSuchAccount):
            await administrators.set_rights(AccountId(self.account + 1_000), None)
