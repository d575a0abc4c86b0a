"""Tells clients by Web Push that their account has changed (RFC 8620 7.2).

Every node follows the mailboxes of accounts with subscriptions. The database gives each due subscription to one node.
"""

import hashlib
import json
from bisect import bisect_left
from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import SoraError
from sora.core.ids import AccountId, MailboxId
from sora.core.processes.events import (
    AccountFeedEvent,
    FeedEvent,
    FeedLost,
    FeedUrgency,
    MailboxFeedEvent,
    ObjectsChanged,
    PushSubscribed,
    get_objects_feed_id,
)
from sora.jobs.worker import BackgroundWorker, compute_backoff
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.protocols.jmap.state_changes import choose_types, find_changed_states, group_states
from sora.protocols.jmap.web_push import PAYLOAD_MAX
from sora.relay.push_service import PushFailed, PushSubscriptionGone
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.push_subscriptions import DuePush, PushSubscription, PushSubscriptionStore

log = Logger()

AT_ONCE: Final = 20
"""Messages that are sent at the same time."""
LEASE: Final = 60.0
"""Seconds after which another node sends what this one has claimed."""
PAUSE: Final = 2.0
"""Seconds between two messages to a client. Changes in between are reported together."""
GATHER_TIME: Final = 0.25
"""Seconds for which changes are gathered before the database is asked whom they concern."""
RETRY_PAUSE: Final = 10.0
RETRY_PAUSE_MAX: Final = 6 * 3_600.0
RETRY_AFTER_MAX: Final = 86_400.0
"""The longest pause that a push service can ask for, in seconds."""
CODE_ATTEMPTS_MAX: Final = 5
"""Attempts to reach a push service with a verification code until the subscription is given up."""


class PushClient(Protocol):
    """Sends a message to a push service."""

    async def push(self, subscription: PushSubscription, message: dict[str, Any]) -> None:
        """Raises `PushSubscriptionGone`, `PushFailed`."""


class WebPushSender(BackgroundWorker):
    """Sends verification codes and new states."""

    def __init__(
        self,
        subscriptions: PushSubscriptionStore,
        client: PushClient,
        read_states: Callable[[AccountId], Awaitable[dict[str, str]]],
        *,
        clock: IReactorTime,
        feed: ChangeFeed,
        interval: float = 60.0,
    ) -> None:
        """`read_states` returns the present state of each JMAP type of an account."""
        super().__init__("web push", clock=clock, interval=interval)
        self._subscriptions = subscriptions
        self._client = client
        self._read_states = read_states
        self._feed = feed
        self._accounts: dict[MailboxId, set[AccountId]] = {}
        """The accounts that see the followed mailboxes, and those of the ids that stand for the accounts' objects."""
        self._unsubscribe_by_mailbox: dict[MailboxId, Callable[[], None]] = {}
        self._changed: set[AccountId] = set()
        """Accounts whose clients may have to be told something."""
        self._unfollowed: set[AccountId] = set()
        """Accounts that may have new mailboxes or their first subscription."""
        self._next_full_round = 0.0
        """When all accounts are checked, since a change may have been missed."""
        self._running: set[Deferred[None]] = set()
        self._checks: dict[str, IDelayedCall] = {}
        """The ends of the pauses, by the ids of subscriptions."""

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Hear of new subscriptions and mailboxes; those of followed accounts are subscribed one by one."""
        return self._feed.subscribe_to_all(self._on_feed_event, urgency=FeedUrgency.NEVER)

    def stopService(self) -> Deferred[None]:
        """End all messages that are being sent; another node sends them again."""
        for unsubscribe in self._unsubscribe_by_mailbox.values():
            unsubscribe()
        self._unsubscribe_by_mailbox.clear()
        for work in list(self._running):
            work.cancel()
        while self._checks:
            self._checks.popitem()[1].cancel()
        return super().stopService()

    def _on_feed_event(self, event: FeedEvent) -> None:
        match event:
            case FeedLost():
                self._next_full_round = 0.0
            case MailboxFeedEvent(mailbox) if mailbox in self._accounts:
                self._changed |= self._accounts[mailbox]
            case ObjectsChanged(account) | PushSubscribed(account) if self._is_followed(account):
                self._changed.add(account)
            case PushSubscribed(account):
                self._follow_anew(account)
            case AccountFeedEvent(account) if self._is_followed(account):
                self._follow_anew(account)
            case _:
                return
        self.wake_at(self._clock.seconds() + GATHER_TIME)

    def _is_followed(self, account: AccountId) -> bool:
        return get_objects_feed_id(account) in self._accounts

    def _follow_anew(self, account: AccountId) -> None:
        """Let the next round read which mailboxes an account sees, and tell its clients."""
        self._unfollowed.add(account)
        self._changed.add(account)

    async def step(self) -> bool:
        """Begin to tell some clients; return True if there may be more to tell."""
        now = self._clock.seconds()
        is_full = now >= self._next_full_round
        if is_full or self._unfollowed:
            await self._follow_mailboxes(all_accounts=is_full)
        room = AT_ONCE - len(self._running)
        if room <= 0 or not (is_full or self._changed):
            # The end of a message begins another round.
            return False
        accounts, self._changed = self._changed, set()
        try:
            claimed = await self._subscriptions.claim_due(None if is_full else accounts, limit=room, lease=LEASE)
        except BaseException:
            self._changed |= accounts
            raise
        for due in claimed:
            work = aio.start(self._push_to_client(due))
            if not work.called:
                self._running.add(work)
                work.addBoth(self._finish_message, work)
        if len(claimed) == room:
            self._changed |= accounts
            return True
        if is_full:
            self._next_full_round = now + self._interval
        return False

    def _finish_message(self, _: object, work: Deferred[None]) -> None:
        self._running.discard(work)
        if self._changed:
            self.wake()

    async def _follow_mailboxes(self, *, all_accounts: bool) -> None:
        accounts, self._unfollowed = self._unfollowed, set()
        try:
            followed_mailboxes = await self._subscriptions.list_followed(None if all_accounts else accounts)
        except BaseException:
            self._unfollowed |= accounts
            raise
        for seeing in self._accounts.values():
            seeing -= seeing if all_accounts else accounts
        for account, mailbox in followed_mailboxes:
            for feed_id in (mailbox, get_objects_feed_id(account)):
                if feed_id not in self._accounts:
                    self._unsubscribe_by_mailbox[feed_id] = self._feed.subscribe(feed_id, self._on_feed_event)
                self._accounts.setdefault(feed_id, set()).add(account)
        for mailbox in [mailbox for mailbox, seeing in self._accounts.items() if not seeing]:
            del self._accounts[mailbox]
            self._unsubscribe_by_mailbox.pop(mailbox)()

    async def _push_to_client(self, due: DuePush) -> None:
        """Send what a client does not know; errors do not affect others."""
        subscription, pause, item = due.subscription, PAUSE, f"account {due.account}"
        try:
            states = await self._read_states(due.account)
            message = make_message(due, states)
            if message is not None:
                await self._client.push(subscription, message)
            await self._subscriptions.record_pushed_states(subscription.id, states, due.change_count, pause=pause)
            await self.guard.withdraw(item)
        except CancelledError:
            return
        except PushSubscriptionGone as error:
            log.info("a push subscription has ended: {reason}", event="push-subscription-ended", reason=error)
            await self._subscriptions.remove(due.account, subscription.id)
            return
        except (PushFailed, SoraError) as error:
            failure = error if isinstance(error, PushFailed) else PushFailed(str(error))
            # An unverified URL gets only one request (RFC 8620 7.2).
            if due.pushed_states is None and (failure.was_received or due.attempts >= CODE_ATTEMPTS_MAX):
                log.info("a push subscription has ended: {reason}", event="push-subscription-ended", reason=error)
                await self._subscriptions.remove(due.account, subscription.id)
                return
            pause = compute_backoff(due.attempts, RETRY_PAUSE, RETRY_PAUSE_MAX)
            pause = max(pause, min(failure.retry_after or 0.0, RETRY_AFTER_MAX))
            log.info(
                "a push service took no message, again in {pause:.0f} s: {reason}",
                event="push-postponed",
                pause=pause,
                reason=error,
            )
            await self._subscriptions.postpone(subscription.id, pause)
            # A push service that fails is nothing that the operator can correct.
            if not isinstance(error, PushFailed):
                await self.guard.report(item, error, pause)
        except Exception as error:  # noqa: BLE001  a job's boundary: one client must not stop the others
            log.failure("a client could not be told of changes", event="push-broke")
            await self.guard.report(item, error, LEASE)
            return
        # What has changed meanwhile is told after the pause.
        if subscription.id in self._checks:
            self._checks[subscription.id].reset(pause)
        elif self.running:
            self._checks[subscription.id] = self._clock.callLater(
                pause, self._check_again, due.account, subscription.id
            )

    def _check_again(self, account: AccountId, subscription_id: str) -> None:
        del self._checks[subscription_id]
        self._changed.add(account)
        self.wake()


def make_message(due: DuePush, states: dict[str, str]) -> dict[str, Any] | None:
    """Return the message for a client; None if nothing has changed for it."""
    subscription, pushed_states = due.subscription, due.pushed_states
    if pushed_states is None:
        return {
            "@type": "PushVerification",
            "pushSubscriptionId": subscription.id,
            "verificationCode": subscription.verification_code,
        }
    changed = choose_types(find_changed_states(pushed_states, states), subscription.types)
    if not changed:
        return None
    if _is_too_long(changed):
        # Any other string has the client ask for the changes, too.
        changed = {key: hashlib.blake2s(state.encode(), digest_size=8).hexdigest() for key, state in changed.items()}
    if _is_too_long(changed):
        # Dozens of shared accounts have changed at once. The user's own account and notices of new mail come first.
        ordered = sorted(changed.items(), key=lambda entry: ("/" in entry[0], not entry[0].endswith("EmailDelivery")))
        count = bisect_left(range(len(ordered)), True, key=lambda last: _is_too_long(dict(ordered[: last + 1])))
        changed = dict(ordered[:count])
    return {"@type": "StateChange", "changed": group_states(write_id(ObjectKind.ACCOUNT, due.account), changed)}


def _is_too_long(changed: dict[str, str]) -> bool:
    return len(json.dumps(group_states("", changed), separators=(",", ":"))) > PAYLOAD_MAX - 200
