"""Follows the states of accounts (RFC 8620 7.1): once for each account, however many clients listen."""

import hashlib
from collections.abc import Callable, Hashable, Mapping
from typing import Final, Self
from weakref import WeakKeyDictionary

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.core.errors import SoraError
from sora.core.ids import AccountId
from sora.core.processes.events import (
    EVERYONE_FEED_ID,
    AccountChanged,
    AccountFeedEvent,
    FeedEvent,
    FeedLost,
    MailboxChanged,
    MailboxInvalidated,
    ManyAccountsChanged,
    ObjectsChanged,
    PushSubscribed,
    get_account_feed_id,
    get_objects_feed_id,
)
from sora.mail.emails.account_view import AccountView
from sora.mail.mailbox.sharing import SharedAccount
from sora.protocols.jmap.state_changes import States, choose_types, find_changed_states, write_delivery_state
from sora.protocols.jmap.states import write_mailbox_state
from sora.servers.http.change_stream import FeedSubscriptions, FollowingClient
from sora.servers.jmap.calls.context import JmapContext, JmapServices, write_account_id
from sora.servers.jmap.calls.master_rights import MASTER_STATE_TYPES
from sora.servers.jmap.calls.objects import write_state
from sora.servers.jmap.mailbox.mailboxes import make_known_mailboxes
from sora.servers.jmap.settings.quotas import PresentQuotas, read_quotas
from sora.servers.jmap.table import OBJECT_TYPES

GATHER_TIME: Final = 0.05
"""Seconds between two readings of the states, so that changes at nearly the same time are reported together."""
RETRY_TIME: Final = 1.0
"""Seconds until states are read again after a failure."""
SIGN_IN_CHECK_INTERVAL: Final = 25.0
"""Seconds after which the sign-in of a connection is checked even if it neither asks nor is told anything."""
_ACCESS: Final = "access"
"""Stands as a type for the user's rights in the accounts of others, which are not reported to clients by themselves."""

_PUSH_STATE_TYPES: Final = ("Mailbox", *(kind.name for kind in OBJECT_TYPES))
"""The types whose states also contain those of all other types."""
_known_states: Final[WeakKeyDictionary[AccountView, States]] = WeakKeyDictionary()


async def list_states(view: AccountView, clock: IReactorTime) -> States:
    """Return the state of each type whose objects are in the mailboxes."""
    states = _known_states.get(view)
    if states is None:
        state = write_state(view)
        states = _known_states[view] = {
            "Email": state,
            "Thread": state,
            "Mailbox": write_mailbox_state(await make_known_mailboxes(view, lambda: aio.sleep(clock, 0))),
            "EmailDelivery": write_delivery_state(view.newest_emails),
        }
    return states


async def list_shared_states(access: SharedAccount, view: AccountView, clock: IReactorTime) -> States:
    """Return the states of an account that another user shares."""
    return {f"{write_account_id(access)}/{type}": state for type, state in (await list_states(view, clock)).items()}


def write_object_states(states: Mapping[str, int]) -> States:
    """Return the state of each type whose changes are logged."""
    return {type.name: str(states.get(type.name, 0)) for type in OBJECT_TYPES}


class AccountFollower:
    """The present states of one account and of those that others share with it, for the clients that listen."""

    log = Logger()

    def __init__(self, account: AccountId, services: JmapServices) -> None:
        self._account = account
        self._services = services
        self._clock = services.clock
        self.states: States = {}
        """Empty until the first reading."""
        self._shared_texts: dict[Hashable, bytes] = {}
        """Texts about the present states, each made once for all clients."""
        self.listeners: set[StateListener] = set()
        self._subscriptions = FeedSubscriptions(services.mailbox_states.feed, self._on_feed_event)
        self._views: list[AccountView] = []
        """The views of the accounts, which requests of the same account reuse."""
        self._quotas: PresentQuotas | None = None
        self._object_states: States = {}
        """The states of `OBJECT_TYPES`."""
        self._are_objects_outdated = True
        self._is_outdated = False
        self._read_at = 0.0
        """When the states were last read after a change."""
        self._reading: Deferred[None] | None = None

    def start(self) -> None:
        """Read the states, and read them again after each change."""
        self._subscriptions.add(
            [get_account_feed_id(self._account), get_objects_feed_id(self._account), EVERYONE_FEED_ID]
        )
        self._handle_change()

    def stop(self) -> None:
        """Stop following the account."""
        self._subscriptions.keep_only(())
        if self._reading is not None:
            self._reading.cancel()

    def share_text(self, key: Hashable, make: Callable[[], bytes]) -> bytes:
        """Return a text about the present states, made for the first client that needs it."""
        text = self._shared_texts.get(key)
        if text is None:
            text = self._shared_texts[key] = make()
        return text

    def _on_feed_event(self, event: FeedEvent) -> None:
        if isinstance(event, FeedLost | ManyAccountsChanged):
            for listener in list(self.listeners):
                listener.recheck_master()
        match event:
            case FeedLost() | ObjectsChanged() | PushSubscribed():
                self._are_objects_outdated = True
            case AccountFeedEvent(account) if account == self._account:
                for listener in list(self.listeners):
                    listener.handle_account_change(event)
            case MailboxChanged() if event.concerns(self._account):
                pass
            case MailboxInvalidated() | AccountChanged() | ManyAccountsChanged():
                pass
            case _:
                return
        self._handle_change()

    def _handle_change(self) -> None:
        self._is_outdated = True
        if self._reading is None:
            reading = self._reading = aio.start(self._read_until_current())
            reading.addBoth(self._finish_reading)

    def _finish_reading(self, result: Failure | None) -> None:
        self._reading = None
        if isinstance(result, Failure) and not result.check(CancelledError):  # type: ignore[no-untyped-call]
            self.log.failure("the states of an account cannot be followed", result, event="jmap-states-broke")
            for listener in list(self.listeners):
                listener.end()

    async def _read_until_current(self) -> None:
        while self._is_outdated:
            # The first change is reported at once; further ones are collected.
            pause = self._read_at + GATHER_TIME - self._clock.seconds()
            if pause > 0:
                await aio.sleep(self._clock, pause)
            if self.states:
                self._read_at = self._clock.seconds()
            self._is_outdated = False
            try:
                states = await self._read_states()
            except SoraError as error:
                self.log.warn("changes cannot be read yet: {error}", event="user-events-late", error=error)
                self._is_outdated = True
                await aio.sleep(self._clock, RETRY_TIME)
                continue
            if states != self.states:
                self.states = states
                self._shared_texts.clear()
                for listener in list(self.listeners):
                    listener.wake()

    async def _read_states(self) -> States:
        if self._are_objects_outdated:
            self._object_states = await self._read_object_states()
        while True:
            shared = await self._services.sharing.list_shared_accounts(self._account, counted=False)
            owners = [self._account, *(access.owner for access in shared)]
            self._views = [await self._services.views.read_view(owner, self._account) for owner in owners]
            needed = {get_account_feed_id(owner) for owner in owners}.union(*(view.mailboxes for view in self._views))
            # A mailbox is read again after subscribing to it, so that no change is missed.
            if not self._subscriptions.add(needed):
                break
        own, *others = self._views
        states = await list_states(own, self._clock) | self._object_states
        if self._quotas is not None:
            states["Quota"] = self._quotas.make_later_state(own)
        for access, view in zip(shared, others, strict=True):
            states |= await list_shared_states(access, view, self._clock)
        states[_ACCESS] = str(
            [(access.owner, row.id, sorted(row.rights)) for access in shared for row in access.mailboxes]
        )
        return states

    async def _read_object_states(self) -> States:
        self._are_objects_outdated = False
        try:
            states = dict(await self._services.object_changes.read_states(self._account))
            directory = await self._services.sharing.find_directory(self._account)
            if directory is not None:
                self._subscriptions.add([get_objects_feed_id(directory)])
                principals = await self._services.object_changes.read_states(directory)
                states["Principal"] = principals.get("Principal", 0)
            self._quotas = await read_quotas(self._services.quotas, self._account, "")
        except SoraError:
            self._are_objects_outdated = True
            raise
        return write_object_states(states)


class StateListener(FollowingClient):
    """A connection that reports states to a client."""

    def __init__(self, followers: dict[AccountId, AccountFollower], context: JmapContext) -> None:
        super().__init__(context.user)
        self._followers = followers
        self._context = context
        self._reported_states: States = {}
        """The states that were reported to the client."""
        self._next_check = 0.0
        """When `wait` must check the sign-in."""

    def __enter__(self) -> Self:
        """Count the connection, and follow the account. Raises `TooManyConnections`."""
        super().__enter__()
        follower = self._followers.get(self.account)
        if follower is None:
            follower = AccountFollower(self.account, self._context.services)
            self._followers[self.account] = follower
            follower.start()
        self.follower = follower
        follower.listeners.add(self)
        return self

    def __exit__(self, *_: object) -> None:
        follower = self.follower
        follower.listeners.discard(self)
        if not follower.listeners:
            self._followers.pop(self.account, None)
            follower.stop()
        super().__exit__()

    async def wait_for_states(self) -> None:
        """Wait until the present states are known. Raises `AuthenticationFailed`."""
        while not (self.follower.states or self.is_ended):
            await self._wake_signal.wait()
            self._wake_signal = aio.SharedResult()
        # The sign-in may have ended before the follower heard of the account's changes.
        await self.confirm_sign_in()
        self._reported_states = self.follower.states

    async def confirm_sign_in(self) -> None:
        """Raise `AuthenticationFailed` if the client has lost access, or an error of the store if that is unknown."""
        self._next_check = self._services.clock.seconds() + SIGN_IN_CHECK_INTERVAL
        await self._context.user.confirm_sign_in()

    def handle_account_change(self, notice: AccountFeedEvent) -> None:
        """Check whether the client may still read."""
        self.end_if_concerned(notice)
        # During this turn, the caches of sign-ins also hear of the change.
        self._services.clock.callLater(0, self._recheck_sign_in)

    def recheck_master(self) -> None:
        """If the client is a master, check whether it still exists and may open the account."""
        if self._context.user.is_master:
            self._services.clock.callLater(0, self._recheck_sign_in)

    def _recheck_sign_in(self) -> None:
        # After a reload of the configuration, only this code clears the sessions that this connection uses.
        self._services.sessions.forget_account(self.account)
        self._next_check = 0.0
        self.wake()

    async def wait(self, seconds: float) -> bool:
        """Wait for news, and return False if there are none within some seconds. Raises `AuthenticationFailed`."""
        if self._services.clock.seconds() >= self._next_check:
            await self.confirm_sign_in()
        is_woken = await self.wait_until_woken(seconds)
        if not is_woken:
            await self.confirm_sign_in()
        return is_woken

    async def take_changes(self, types: frozenset[str] | None) -> States:
        """Return the states of some types that the client was not told yet; None: of all types.

        Raises `AuthenticationFailed`.
        """
        if self.follower.states is not self._reported_states:
            await self.confirm_sign_in()
        reported_states, states = self._reported_states, self.follower.states
        if states is reported_states:
            return {}
        self._reported_states = states
        changed = find_changed_states(reported_states, states)
        if _ACCESS in changed:
            # The next response to the client contains the session's new state.
            changed["Mailbox"] = states["Mailbox"]
        return self._choose_types(changed, types)

    def choose_states(self, types: frozenset[str] | None) -> States:
        """Return the present states of some types; None: of all types."""
        return self._choose_types(self._reported_states, types)

    @property
    def push_state(self) -> str:
        """A digest of the states that were last reported. They grow with the mailboxes, and it must fit a header."""
        shared = (state for key, state in self._reported_states.items() if key.endswith("/Mailbox"))
        own = (self._reported_states[type] for type in _PUSH_STATE_TYPES if type in self._reported_states)
        return hashlib.blake2s("-".join([*own, *shared]).encode(), digest_size=12).hexdigest()

    def _choose_types(self, states: States, types: frozenset[str] | None) -> States:
        """Return the states of some types that the client may know; None: of all types."""
        if self._context.user.is_master:
            states = {key: state for key, state in states.items() if key in MASTER_STATE_TYPES}
        return choose_types({key: state for key, state in states.items() if key != _ACCESS}, types)
