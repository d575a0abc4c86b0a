"""The contract of `ScriptStore`."""

from blake3 import blake3

from sora.core.errors import LimitReached, NoSuchScript, ScriptActive, ScriptExists
from sora.core.ids import AccountId
from sora.storage.interfaces.scripts import ActiveScript
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase


class ScriptsTests(BlockingStoreCase):
    """An account's scripts, of which one may be active."""

    async def store_script(self, name: str, text: bytes = b"keep;", count_max: int = 10) -> None:
        """Store a script of the account."""
        await self.store.scripts.store_script(self.account, name, text, count_max=count_max)

    async def read_active_script(self) -> ActiveScript | None:
        """Return the data about the account's script that a delivery gets."""
        return (await self.store.accounts.find_recipients([ADDRESS]))[ADDRESS].script

    async def test_stored_sieve_scripts_can_be_listed_and_read(self) -> None:
        await self.store_script("b ü", b"stop;")
        await self.store_script("a", b"\0\xff")
        rows = await self.store.scripts.list_script_rows(self.account)
        self.assertEqual(
            [(row.name, row.size, row.active, row.failure) for row in rows],
            [("a", 2, False, None), ("b ü", 5, False, None)],
        )
        self.assertEqual(await self.store.scripts.read_script(self.account, "a"), b"\0\xff")
        other = AccountId(10**9)
        found = await self.store.scripts.read_scripts([(self.account, "b ü"), (self.account, "x"), (other, "a")])
        self.assertEqual(found, {(self.account, "b ü"): b"stop;"})

    async def test_sieve_script_keeps_its_id_when_it_is_renamed_or_edited(self) -> None:
        await self.store_script("a")
        await self.store_script("b")
        before = {row.name: row for row in await self.store.scripts.list_script_rows(self.account)}
        await self.store.scripts.rename(self.account, "a", "c")
        await self.store_script("c", b"stop;")
        after = {row.name: row for row in await self.store.scripts.list_script_rows(self.account)}
        self.assertEqual((after["c"].id, after["b"].id), (before["a"].id, before["b"].id))
        self.assertNotEqual(after["c"].id, after["b"].id)
        self.assertEqual((after["c"].hash, after["b"].hash), (blake3(b"stop;").digest(), before["b"].hash))

    async def test_changes_to_sieve_scripts_appear_in_the_jmap_change_log(self) -> None:
        log = self.store.object_changes
        await self.store_script("a")
        await self.store_script("b")
        since = (await log.read_states(self.account))["SieveScript"]
        await self.store_script("c")
        await self.store.scripts.activate(self.account, "a")
        await self.store.scripts.save_failure(self.account, "c", "line 1: no")
        await self.store.scripts.delete(self.account, "b")
        ids = {row.name: f"C{row.id}" for row in await self.store.scripts.list_script_rows(self.account)}
        found = await log.list_changes(self.account, "SieveScript", since)
        assert found is not None
        self.assertEqual((found.created, found.updated, len(found.destroyed)), ([ids["c"]], [ids["a"]], 1))

    async def test_number_of_sieve_scripts_per_account_is_limited(self) -> None:
        await self.store_script("a", count_max=1)
        await self.store_script("a", b"stop;", count_max=1)
        with self.assertRaises(LimitReached):
            await self.store_script("b", count_max=1)

    async def test_recipient_lookup_returns_the_active_sieve_script_with_its_hash(self) -> None:
        self.assertIsNone(await self.read_active_script())
        await self.store_script("a")
        await self.store_script("b")
        await self.store.scripts.activate(self.account, "a")
        first = await self.read_active_script()
        await self.store.scripts.rename(self.account, "a", "c")
        renamed = await self.read_active_script()
        await self.store_script("c", b"stop;")
        changed = await self.read_active_script()
        assert first is not None
        assert renamed is not None
        assert changed is not None
        self.assertEqual((first.name, renamed.name, changed.name), ("a", "c", "c"))
        self.assertEqual((renamed.hash, len(first.hash)), (first.hash, 32))
        self.assertNotEqual(changed.hash, first.hash)
        await self.store.scripts.activate(self.account, "b")
        self.assertEqual(
            [row.name for row in await self.store.scripts.list_script_rows(self.account) if row.active], ["b"]
        )
        await self.store.scripts.activate(self.account, None)
        self.assertIsNone(await self.read_active_script())

    async def test_active_sieve_script_cannot_be_deleted(self) -> None:
        await self.store_script("a")
        await self.store.scripts.activate(self.account, "a")
        with self.assertRaises(ScriptActive):
            await self.store.scripts.delete(self.account, "a")
        await self.store.scripts.activate(self.account, None)
        await self.store.scripts.delete(self.account, "a")
        self.assertEqual(await self.store.scripts.list_script_rows(self.account), [])

    async def test_unknown_or_conflicting_sieve_script_names_are_refused(self) -> None:
        scripts = self.store.scripts
        for attempt in (
            lambda: scripts.read_script(self.account, "x"),
            lambda: scripts.delete(self.account, "x"),
            lambda: scripts.rename(self.account, "x", "y"),
            lambda: scripts.activate(self.account, "x"),
        ):
            with self.assertRaises(NoSuchScript):
                await attempt()
        await self.store_script("a")
        await self.store_script("b")
        with self.assertRaises(ScriptExists):
            await scripts.rename(self.account, "a", "b")
        await scripts.rename(self.account, "a", "a")

    async def test_last_runtime_error_of_a_sieve_script_is_kept_until_the_script_changes(self) -> None:
        await self.store_script("a")
        await self.store.scripts.save_failure(self.account, "a", "line 1: no")
        await self.store.scripts.save_failure(self.account, "gone", "line 1: no")
        (row,) = await self.store.scripts.list_script_rows(self.account)
        self.assertEqual((row.failure, row.failed_at is not None), ("line 1: no", True))
        await self.store_script("a", b"stop;")
        (row,) = await self.store.scripts.list_script_rows(self.account)
        self.assertEqual((row.failure, row.failed_at), (None, None))
