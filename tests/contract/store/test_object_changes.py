"""The contracts of `IdentityStore` and of `ObjectChangeLog`, which has each change of an identity."""

from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.core.processes.events import FeedEvent, ObjectsChanged, get_objects_feed_id
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.identities import IDENTITY_TYPE, IdentitySettings, StoredIdentity, make_address_id
from sora.storage.interfaces.object_changes import ObjectChanges
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase

ALIAS = "zoë@example.org"


class ObjectChangesTests(BlockingStoreCase):
    """Identities are an example of all logged object types."""

    async def add(self, address: str = ADDRESS, name: str = "") -> StoredIdentity:
        """Add an identity."""
        return await self.store.identities.add_identity(
            self.account, address, IdentitySettings(name=name), count_max=10
        )

    async def state(self) -> int:
        """Return the state of identities."""
        return (await self.store.object_changes.read_states(self.account)).get(IDENTITY_TYPE, 0)

    async def changes(self, since: int, count_max: int | None = None) -> ObjectChanges:
        """Return the changes since a state."""
        found = await self.store.object_changes.list_changes(self.account, IDENTITY_TYPE, since, count_max=count_max)
        assert found is not None
        return found

    async def test_each_address_of_an_account_has_a_jmap_identity(self) -> None:
        before = await self.state()
        await self.store.accounts.add_alias(self.account, ALIAS)
        found = await self.store.identities.list_identities(self.account)
        self.assertEqual([one.address for one in found], [ADDRESS, ALIAS])
        self.assertEqual((await self.changes(before)).created, [make_address_id(ALIAS)])
        between = await self.state()
        await self.store.accounts.make_primary(self.account, ALIAS)
        found = await self.store.identities.list_identities(self.account)
        self.assertEqual([one.address for one in found], [ALIAS, ADDRESS])
        await self.store.accounts.remove_alias(self.account, ADDRESS)
        changes = await self.changes(between)
        self.assertEqual((changes.updated, changes.destroyed), ([found[0].id], [found[1].id]))

    async def test_settings_of_a_jmap_identity_are_read_back_unchanged(self) -> None:
        settings = IdentitySettings(
            name="Zoë \0'\\",
            reply_to=((None, "a@b"), ("x", "c@d")),
            bcc=(),
            text_signature="-- \n",
            html_signature="<p>",
        )
        made = await self.add("alice+x@example.org")
        for id in (made.id, make_address_id(ADDRESS)):
            await self.store.identities.set_identity(self.account, id, settings)
        first, second = await self.store.identities.list_identities(self.account)
        self.assertEqual((first.settings, second.settings), (settings, settings))
        self.assertEqual(
            (first.is_user_defined, second), (False, StoredIdentity(made.id, made.address, settings, True))
        )

    async def test_jmap_identity_can_be_removed_only_if_the_user_created_it(self) -> None:
        made = await self.add()
        for id in (make_address_id(ADDRESS), made.id, "I0"):
            await self.store.identities.remove_identity(self.account, id)
        self.assertEqual(len(await self.store.identities.list_identities(self.account)), 1)
        for _ in range(10):
            await self.add()
        with self.assertRaises(LimitReached):
            await self.add()

    async def test_jmap_change_log_lists_each_changed_identity_only_once(self) -> None:
        old, gone = await self.add(name="old"), await self.add(name="gone")
        since = await self.state()
        new = await self.add(name="new")
        brief = await self.add(name="brief")
        await self.store.identities.set_identity(self.account, old.id, IdentitySettings(name="older"))
        await self.store.identities.set_identity(self.account, new.id, IdentitySettings(name="newer"))
        for one in (gone, brief):
            await self.store.identities.remove_identity(self.account, one.id)
        found = await self.changes(since)
        self.assertEqual((found.created, found.updated, found.destroyed), ([new.id], [old.id], [gone.id]))
        self.assertEqual((found.state, found.has_more), (await self.state(), False))
        nothing = await self.changes(found.state)
        self.assertEqual((nothing.created, nothing.updated, nothing.destroyed), ([], [], []))

    async def test_long_list_of_jmap_identity_changes_is_paginated(self) -> None:
        made = [(await self.add()).id for _ in range(5)]
        told: list[str] = []
        state, has_more = 0, True
        while has_more:
            page = await self.changes(state, 2)
            self.assertLessEqual(len(page.created), 2)
            told += page.created
            state, has_more = page.state, page.has_more
        self.assertEqual((told, state), (made, await self.state()))

    async def test_jmap_cannot_calculate_identity_changes_if_the_given_state_is_in_the_future(self) -> None:
        log = self.store.object_changes
        self.assertIsNone(await log.list_changes(self.account, IDENTITY_TYPE, await self.state() + 1))
        self.assertEqual(await log.read_states(AccountId(10**9)), {})
        found = await log.list_changes(self.account, "Other", 0)
        assert found is not None
        self.assertEqual((found.created, found.state), ([], 0))

    async def test_changing_a_jmap_identity_sends_a_change_notification(self) -> None:
        heard: list[FeedEvent] = []
        feed_id = get_objects_feed_id(self.account)
        await self.wait_for_notices()
        self.addCleanup(self.store.feed.subscribe(feed_id, heard.append))
        before = await self.state()
        await self.add()
        await self.wait_for_notices()
        self.assertEqual(heard[0], ObjectsChanged(self.account))
        self.assertGreater(await self.state(), before)

    async def test_account_with_jmap_identities_can_be_purged(self) -> None:
        await self.add()
        await self.store.accounts.add_alias(self.account, ALIAS)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.store.accounts.purge(self.account)
        for _ in range(5):
            await self.store.bodies.collect_garbage(grace=1.0, generation=1.0, limit=1_000)
        self.assertEqual(await self.store.accounts.list_accounts(), [])
