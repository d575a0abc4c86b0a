"""The common part of event streams and WebSockets, which report the changes of an account."""

from collections.abc import Callable, Iterable
from typing import Final, Self

from sora import aio
from sora.auth.login import SignedIn
from sora.core.ids import MailboxId
from sora.core.processes.events import AccountFeedEvent, FeedEvent
from sora.self_service.caller import SignedInCaller
from sora.storage.interfaces.mail_store import ChangeFeed

_EXPIRY_MARGIN: Final = 1.0
"""Seconds after its expiry at which a sign-in is checked, and checked again if the database's clock is late."""


class FeedSubscriptions:
    """The subscriptions of one listener to mailboxes and accounts of the change feed."""

    def __init__(self, feed: ChangeFeed, listener: Callable[[FeedEvent], None]) -> None:
        self._feed = feed
        self._listener = listener
        self._unsubscribers: dict[MailboxId, Callable[[], None]] = {}

    def add(self, ids: Iterable[MailboxId]) -> bool:
        """Subscribe to feed ids, and return whether any of them is new."""
        new_ids = set(ids) - self._unsubscribers.keys()
        for id in new_ids:
            self._unsubscribers[id] = self._feed.subscribe(id, self._listener)
        return bool(new_ids)

    def keep_only(self, ids: Iterable[MailboxId]) -> None:
        """End the subscriptions to all other feed ids."""
        for id in self._unsubscribers.keys() - set(ids):
            self._unsubscribers.pop(id)()


class FollowingClient:
    """A client that waits for changes. Within its `with` block it counts as a connection of its account."""

    def __init__(self, user: SignedInCaller) -> None:
        self._user = user
        self._services = user.services
        self._wake_signal: aio.SharedResult[None] = aio.SharedResult()
        self._connected_at = user.services.clock.seconds()
        self.account = user.account
        self.address = user.address
        self.permanent_id = user.holder.permanent_id
        self.is_master = user.is_master
        self.peer = user.peer
        self.session = user.holder.session
        self.is_ended = False
        """Whether the client must connect again."""

    @property
    def duration(self) -> float:
        """Seconds since the client connected."""
        return self._services.clock.seconds() - self._connected_at

    def check_limits(self) -> None:
        """Raise `TooManyConnections` if the account has reached its limit of connections."""
        self._services.gate.release_connection(self._count_connection(), self.peer)

    def _count_connection(self) -> SignedIn:
        return self._services.gate.count_connection(SignedIn(self.account, self.address), self.peer)

    def __enter__(self) -> Self:
        """Count the connection, and show it to administrators. Raises `TooManyConnections`."""
        self._counted_user = self._count_connection()
        self._services.event_listeners.add(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._services.event_listeners.discard(self)
        self._services.gate.release_connection(self._counted_user, self.peer)

    def wake(self) -> None:
        """Let `wait_until_woken` return."""
        if not self._wake_signal.is_done:
            self._wake_signal.fire(None)

    def end_if_concerned(self, notice: AccountFeedEvent) -> None:
        """Let the client connect again if a notice about its account ends its sign-in."""
        holder = self._user.holder
        self.is_ended = self.is_ended or notice.ends_sign_in(holder.generation, holder.credential)

    def end(self) -> None:
        """Let the client connect again."""
        self.is_ended = True
        self.wake()

    async def wait_until_woken(self, seconds: float) -> bool:
        """Wait for `wake`, and return False if it is not called within some seconds, or before the sign-in expires."""
        holder = self._user.holder
        remaining = min(holder.expires_at, holder.password_expires_at) - self._services.now()
        seconds = min(seconds, max(remaining, 0.0) + _EXPIRY_MARGIN)
        try:
            await aio.timeout(self._wake_signal.wait(), seconds, self._services.clock, TimeoutError)
        except TimeoutError:
            return False
        self._wake_signal = aio.SharedResult()
        return True
