"""Tests of Web Push: verification, coalescing of changes, and retries."""

import json
from datetime import UTC, datetime
from typing import Any

import attrs
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.ids import AccountId
from sora.jobs.web_push import CODE_ATTEMPTS_MAX, GATHER_TIME, PAUSE, WebPushSender
from sora.protocols.jmap.web_push import PAYLOAD_MAX
from sora.relay.push_service import PushFailed, PushSubscriptionGone
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.push_subscriptions import PushSubscription, SubscriptionOwner
from tests.contract.push_subscriptions import SUBSCRIPTION
from tests.support.blocking_store import BlockingStore


class FakePushClient:
    """Remembers what it was given to send."""

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []
        self.error: Exception | None = None
        self.answer: Deferred[None] | None = None

    async def push(self, subscription: PushSubscription, message: dict[str, Any]) -> None:
        self.sent.append(message)
        if self.error is not None:
            raise self.error
        if self.answer is not None:
            await self.answer


class WebPushTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(1_800_000_000)
        self.store, self.client = BlockingStore(self.clock), FakePushClient()
        self.account = self.successResultOf(self.store.accounts.create("a@example.org", "x", (NewMailbox("INBOX"),)))
        self.owner = SubscriptionOwner(self.account, None, None)
        self.states = {"Email": "s1", "Mailbox": "s1"}
        self.sender = WebPushSender(
            self.store.push_subscriptions, self.client, self.read_states, clock=self.clock, feed=self.store.feed
        )
        self.sender.startService()
        self.addCleanup(self.sender.stopService)

    async def read_states(self, account: AccountId) -> dict[str, str]:
        return dict(self.states)

    def subscribe(self, *, is_verified: bool = True, **changes: Any) -> None:
        subscription = attrs.evolve(SUBSCRIPTION, types=None, **changes)
        self.successResultOf(self.store.push_subscriptions.add(self.owner, subscription, count_max=5, hourly_max=9))
        self.clock.pump((GATHER_TIME, PAUSE))
        if is_verified:
            verified = attrs.evolve(subscription, is_verified=True)
            self.successResultOf(self.store.push_subscriptions.update(self.owner, verified))
            self.client.sent.clear()

    def change(self, state: str) -> None:
        """Change something in the account."""
        self.states["Email"] = state
        self.successResultOf(self.store.mailboxes.create(self.account, NewMailbox(state)))
        self.clock.advance(GATHER_TIME)

    def test_unverified_web_push_subscription_gets_only_its_verification_code(self) -> None:
        self.subscribe(is_verified=False)
        code = {"@type": "PushVerification", "pushSubscriptionId": "W1", "verificationCode": "code"}
        self.assertEqual(self.client.sent, [code])
        self.change("s2")
        self.clock.advance(100)
        self.assertEqual(self.client.sent, [code])

    def test_web_push_sends_the_first_change_promptly_and_coalesces_later_ones(self) -> None:
        self.subscribe()
        self.change("s2")
        changed = {f"A{self.account}": {"Email": "s2"}}
        self.assertEqual(self.client.sent, [{"@type": "StateChange", "changed": changed}])
        for state in ("s3", "s4"):
            self.change(state)
        self.assertEqual(len(self.client.sent), 1)
        self.clock.pump((GATHER_TIME, PAUSE))
        self.assertEqual([one["changed"][f"A{self.account}"]["Email"] for one in self.client.sent], ["s2", "s4"])

    def test_web_push_is_not_sent_for_a_jmap_data_type_that_the_client_did_not_subscribe_to(self) -> None:
        self.subscribe()
        subscription = attrs.evolve(SUBSCRIPTION, types=("Mailbox",), is_verified=True)
        self.successResultOf(self.store.push_subscriptions.update(self.owner, subscription))
        self.change("s2")
        self.assertEqual(self.client.sent, [])

    def test_retry_of_a_failed_web_push_carries_the_newest_state(self) -> None:
        self.subscribe()
        self.client.error = PushFailed("503")
        self.change("s2")
        self.client.error = None
        self.change("s3")
        self.assertEqual(len(self.client.sent), 1)
        self.clock.advance(60)
        self.assertEqual([one["changed"][f"A{self.account}"]["Email"] for one in self.client.sent], ["s2", "s3"])

    def test_web_push_subscription_is_removed_after_a_410_response(self) -> None:
        self.subscribe()
        self.client.error = PushSubscriptionGone("410")
        self.change("s2")
        self.assertEqual(self.successResultOf(self.store.push_subscriptions.list_subscriptions(self.owner)), [])

    def test_web_push_subscription_is_removed_if_its_verification_code_cannot_be_sent(self) -> None:
        self.client.error = PushFailed("refused")
        self.subscribe(is_verified=False)
        for _ in range(100):
            self.clock.advance(600)
        self.assertEqual(len(self.client.sent), CODE_ATTEMPTS_MAX)
        self.assertEqual(self.successResultOf(self.store.push_subscriptions.list_subscriptions(self.owner)), [])

    def test_web_push_does_not_resend_a_verification_code_after_the_push_service_answers_400(self) -> None:
        self.client.error = PushFailed("400", was_received=True)
        self.subscribe(is_verified=False)
        self.clock.pump([600] * 10)
        self.assertEqual(len(self.client.sent), 1)

    def test_web_push_waits_as_long_as_the_push_service_asks_before_retrying(self) -> None:
        self.subscribe()
        self.client.error = PushFailed("429", was_received=True, retry_after=3_000)
        self.change("s2")
        self.clock.pump([100] * 29)
        self.assertEqual(len(self.client.sent), 1)
        self.clock.pump([100] * 2)
        self.assertEqual(len(self.client.sent), 2)

    def test_deleting_the_newest_email_does_not_push_a_jmap_emaildelivery_change(self) -> None:
        self.states["EmailDelivery"] = "d10"
        self.subscribe()
        for number, newest in enumerate(("d9", "d11")):
            self.states["EmailDelivery"] = newest
            self.change(f"t{number}")
            self.clock.advance(PAUSE)
        told = [message["changed"][f"A{self.account}"].get("EmailDelivery") for message in self.client.sent]
        self.assertEqual(told, [None, "d11"])

    def test_one_web_push_message_has_room_for_the_changes_of_60_shared_accounts(self) -> None:
        self.subscribe()
        self.states |= {f"A9{number}/{type}": "d1" for number in range(60) for type in ("Email", "EmailDelivery")}
        self.change("s2")
        [message] = self.client.sent
        self.assertLess(len(json.dumps(message, separators=(",", ":"))), PAYLOAD_MAX)
        self.assertEqual(sum("EmailDelivery" in states for states in message["changed"].values()), 60)
        self.assertIn("Email", message["changed"][f"A{self.account}"])

    def test_slow_web_push_service_does_not_delay_other_subscriptions(self) -> None:
        self.client.answer = Deferred()
        self.subscribe(is_verified=False)
        self.subscribe(is_verified=False, id="W2")
        self.assertEqual([one["pushSubscriptionId"] for one in self.client.sent], ["W1", "W2"])

    def test_oversized_push_payload_is_shortened(self) -> None:
        self.subscribe(expires_at=datetime(2100, 1, 1, tzinfo=UTC))
        self.change("s" * 5_000)
        [message] = self.client.sent
        self.assertEqual(len(message["changed"][f"A{self.account}"]["Email"]), 16)
