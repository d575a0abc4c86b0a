"""Finds the assigned backends of accounts, and closes connections when an account moves to another backend.

While an account is being moved, its sign-ins and deliveries wait for a while, and then get a temporary error.
"""

from collections.abc import Callable
from itertools import batched
from typing import Final

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from sora.aio import Reactor
from sora.core.addressing import address as addresses
from sora.core.errors import AccountMoved, AddressInvalid, SoraError
from sora.core.ids import AccountId
from sora.core.limits import MOVE_WAIT_MAX
from sora.servers.proxy.backend_connection import NO_BACKEND_TEXT, BackendConnection, NoBackendAvailable
from sora.storage.interfaces.accounts import LoginAccount

_BATCH_SIZE: Final = 50
"""Number of accounts that are read together."""
_CHECK_INTERVAL: Final = 1.0
"""Seconds until a waiting sign-in or delivery checks the account again without an announcement."""


@attrs.define(eq=False)
class AccountRoute:
    """The use of an account by a connection or delivery, from before its backend is known until the end."""

    assigned_accounts: AssignedAccounts
    user: str
    is_delivery: bool
    """Whether the account is used for a delivery instead of a sign-in."""
    account: LoginAccount
    link: BackendConnection | None = None
    has_moved: bool = False
    """Whether another backend has the account's mail, or will have it."""

    def mark_moved(self) -> None:
        """Close the connection, so that the client signs in again."""
        self.has_moved = True
        if self.link is not None:
            self.link.mark_moved()

    def release(self) -> None:
        """Stop following the account."""
        routes = self.assigned_accounts.routes.get(self.account.account, set())
        routes.discard(self)
        if not routes:
            self.assigned_accounts.routes.pop(self.account.account, None)


class AssignedAccounts:
    """The assigned accounts in our database, and their present connections."""

    def __init__(self, login: Callable[[str], Deferred[LoginAccount | None]], clock: Reactor) -> None:
        """`login` finds the account that has an address."""
        self._find_login = login
        self._clock = clock
        self.routes: dict[AccountId, set[AccountRoute]] = {}
        self._move_events: dict[AccountId, aio.SharedResult[None]] = {}

    async def find_account(self, user: str, *, mail: bool) -> LoginAccount | None:
        """Return the account of a user or recipient, or None. Raises `NoBackendAvailable` if that is unknown."""
        try:
            names = addresses.parse_recipient(user).account_candidates
        except AddressInvalid:
            return None
        try:
            for name in names:
                if not mail and name.startswith(f"{addresses.CATCH_ALL}@"):
                    # A catch-all account receives mail for the domain, but accepts no sign-in under other names.
                    continue
                account = await self._find_login(name)
                if account is not None:
                    return account
        except AccountMoved:
            # The cell directory decides.
            return None
        except SoraError:
            raise NoBackendAvailable(NO_BACKEND_TEXT) from None
        return None

    async def wait_until_settled(self, user: str, *, mail: bool) -> LoginAccount | None:
        """Return the account when it is not being moved. Raises `NoBackendAvailable` if that takes too long."""
        ends = self._clock.seconds() + MOVE_WAIT_MAX
        while (account := await self.find_account(user, mail=mail)) is not None and account.paused_for:
            seconds_left = ends - self._clock.seconds()
            if seconds_left <= 0:
                raise NoBackendAvailable(NO_BACKEND_TEXT)
            news = self._move_events.setdefault(account.account, aio.SharedResult())
            try:
                await aio.timeout(
                    news.wait(), min(seconds_left, account.paused_for, _CHECK_INTERVAL), self._clock, TimeoutError
                )
            except TimeoutError:
                continue
        return account

    async def follow_account(self, user: str, *, mail: bool) -> AccountRoute | None:
        """Follow an account from now on; None: it is not in our database. Raises `NoBackendAvailable`."""
        account = await self.wait_until_settled(user, mail=mail)
        if account is None:
            return None
        route = AccountRoute(self, user, mail, account)
        self.routes.setdefault(account.account, set()).add(route)
        return route

    def end_routes(self, account: AccountId) -> None:
        """Close an account's connections, because another backend has its mail or will have it."""
        for route in list(self.routes.get(account, ())):
            route.mark_moved()
        # Wake the sign-ins and deliveries that wait for the end of the move.
        news = self._move_events.pop(account, None)
        if news is not None:
            news.fire(None)

    async def check_moves(self) -> None:
        """Close the connections of accounts that moved while announcements were missed. Raises `NoBackendAvailable`."""
        routes = [route for account_routes in self.routes.values() for route in account_routes]
        for batch in batched(routes, _BATCH_SIZE):
            accounts = await aio.gather(
                [aio.start(self.find_account(route.user, mail=route.is_delivery)) for route in batch]
            )
            for route, now in zip(batch, accounts, strict=True):
                if now is not None and (now.paused_for or now.backend != route.account.backend):
                    route.mark_moved()
