"""The contract of `PushSubscriptionStore`."""

from datetime import UTC, datetime

import attrs

from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.storage.interfaces.push_subscriptions import SubscriptionOwner, TooManyNewSubscriptions
from tests.contract.push_subscriptions import SUBSCRIPTION
from tests.contract.store_cases import BlockingStoreCase


class PushSubscriptionsTests(BlockingStoreCase):
    """A subscription belongs to one sign-in, and is served by one process at a time."""

    async def setUp(self) -> None:
        await super().setUp()
        self.owner = SubscriptionOwner(self.account, None, None)

    async def add(self, **changes: object) -> None:
        await self.store.push_subscriptions.add(
            self.owner, attrs.evolve(SUBSCRIPTION, **changes), count_max=2, hourly_max=4
        )

    async def test_push_subscription_is_hidden_from_a_login_with_another_password(self) -> None:
        store = self.store.push_subscriptions
        await self.add()
        self.assertEqual(await store.list_subscriptions(self.owner), [SUBSCRIPTION])
        other = attrs.evolve(self.owner, credential=1)
        self.assertEqual(await store.list_subscriptions(other), [])
        await store.update(other, attrs.evolve(SUBSCRIPTION, types=None))
        await store.remove(AccountId(self.account + 1), "W1")
        self.assertEqual(await store.list_subscriptions(self.owner), [SUBSCRIPTION])
        await store.remove(self.account, "W1")
        self.assertEqual(await store.list_subscriptions(self.owner), [])

    async def test_expired_push_subscriptions_are_not_listed_or_counted(self) -> None:
        await self.add(id="W0", expires_at=datetime(2000, 1, 1, tzinfo=UTC))
        for id in ("W1", "W2"):
            await self.add(id=id)
        with self.assertRaises(LimitReached):
            await self.add(id="W3")
        self.assertEqual(len(await self.store.push_subscriptions.list_subscriptions(self.owner)), 2)

    async def test_deleting_push_subscriptions_does_not_reset_their_rate_limit(self) -> None:
        for id in ("W1", "W2", "W3"):
            await self.add(id=id)
            await self.store.push_subscriptions.remove(self.account, id)
        await self.add(id="W4", expires_at=datetime(2000, 1, 1, tzinfo=UTC))
        with self.assertRaises(TooManyNewSubscriptions):
            await self.add(id="W5")
        self.assertEqual(await self.store.push_subscriptions.list_subscriptions(self.owner), [])

    async def test_pending_push_notification_is_handed_to_only_one_process(self) -> None:
        store = self.store.push_subscriptions
        await self.add()
        [due] = await store.claim_due(None, limit=5, lease=60.0)
        self.assertEqual(
            (due.subscription, due.account, due.pushed_states, due.attempts), (SUBSCRIPTION, self.account, None, 1)
        )
        self.assertEqual(await store.claim_due(None, limit=5, lease=60.0), [])
        await store.record_pushed_states("W1", {"Email": "s"}, due.change_count, pause=0.0)
        await self.fill(1)
        self.assertEqual(await store.claim_due([self.account], limit=5, lease=60.0), [])
        await store.update(self.owner, attrs.evolve(SUBSCRIPTION, is_verified=True))
        self.assertEqual(await store.claim_due([AccountId(self.account + 1)], limit=5, lease=60.0), [])
        [due] = await store.claim_due([self.account], limit=5, lease=60.0)
        self.assertEqual(due.pushed_states, {"Email": "s"})
        await store.postpone("W1", 0.0)
        [due] = await store.claim_due([self.account], limit=5, lease=60.0)
        self.assertEqual(due.attempts, 2)
        await store.record_pushed_states("W1", {}, due.change_count, pause=0.0)
        self.assertEqual(await store.claim_due(None, limit=5, lease=60.0), [])

    async def test_web_push_watches_only_accounts_that_have_a_push_subscription(self) -> None:
        store = self.store.push_subscriptions
        self.assertEqual(await store.list_followed(None), [])
        await self.add()
        found = await store.list_followed(None)
        self.assertIn((self.account, self.inbox), found)
        self.assertEqual(await store.list_followed([self.account]), found)
        self.assertEqual(await store.list_followed([AccountId(self.account + 1)]), [])
