"""Asks the database which sign-ins have ended, and closes their connections.

Most endings have a notice that names the account. This check is for the others: those that a process could not hear,
and the end of a master's rights, which concerns any account.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.auth.login import SignedIn
from sora.core.errors import Temporary
from sora.net.client_connection import ClientConnection, ClientConnectionFactory
from sora.storage.interfaces.masters import MasterStore
from sora.storage.postgres.accounts.administration import PostgresAccounts

_RETRY_INTERVAL: Final = 1.0
"""Seconds until the database is asked again if it did not answer."""


class EndedSignInsCheck:
    """Compares the open connections of a process with the database."""

    def __init__(
        self,
        accounts: PostgresAccounts,
        masters: MasterStore,
        find_factories: Callable[[], Iterable[ClientConnectionFactory[Any]]],
        clock: IReactorTime,
    ) -> None:
        self._accounts = accounts
        self._masters = masters
        self._find_factories = find_factories
        self._clock = clock
        self._accounts_check: Deferred[None] = succeed(None)
        self._masters_check: Deferred[None] = succeed(None)

    def check_all(self, *, has_cells: bool) -> None:
        """Start to check all connections, in place of a check that still runs."""
        self._accounts_check.cancel()
        close = partial(self._close_for_accounts, has_cells=has_cells)
        self._accounts_check = aio.start(self._repeat_until_answered(close))
        self.check_masters()

    def check_masters(self) -> None:
        """Start to check the connections of masters, in place of such a check that still runs."""
        self._masters_check.cancel()
        self._masters_check = aio.start(self._repeat_until_answered(self._close_for_masters))

    def cancel(self) -> None:
        """End the running checks."""
        self._accounts_check.cancel()
        self._masters_check.cancel()

    async def _repeat_until_answered(self, check: Callable[[], Awaitable[None]]) -> None:
        with suppress(CancelledError):
            while True:
                try:
                    return await check()
                except Temporary:
                    await aio.sleep(self._clock, _RETRY_INTERVAL)

    def _list_users(self) -> dict[ClientConnection[Any], SignedIn]:
        return {
            connection: connection.user
            for factory in self._find_factories()
            for connection in factory.connections
            if connection.user is not None
        }

    def _select_unchanged(
        self, users: dict[ClientConnection[Any], SignedIn]
    ) -> list[tuple[ClientConnection[Any], SignedIn]]:
        """Return those connections that are still open, with the same sign-in."""
        present = self._list_users()
        return [(connection, user) for connection, user in users.items() if present.get(connection) is user]

    async def _close_for_accounts(self, *, has_cells: bool) -> None:
        if not (users := self._list_users()):
            return
        accounts = {user.account for user in users.values()}
        absent = await self._accounts.find_absent_accounts(accounts) if has_cells else set()
        generations = await self._accounts.read_generations(accounts)
        for connection, user in self._select_unchanged(users):
            if user.account in absent:
                connection.close_after_move()
            elif user.permanent_id and _has_ended(user, generations.get(user.account)):
                # A user without a permanent id was verified by a backend, which ends the connection itself.
                connection.close_for_administrator()

    async def _close_for_masters(self) -> None:
        users = {connection: user for connection, user in self._list_users().items() if user.master_id is not None}
        if not users:
            return
        masters = {name: await self._masters.find(name) for name in {user.master for user in users.values()}}
        # An account may have got an address in another domain since the sign-in.
        limited = {user.permanent_id for user in users.values() if (one := masters[user.master]) and one.domains}
        locations = await self._accounts.locate_accounts(limited) if limited else {}
        for connection, user in self._select_unchanged(users):
            master, location = masters[user.master], locations.get(user.permanent_id)
            address = user.address if location is None else location.address
            if master is None or master.id != user.master_id or not master.covers(address):
                connection.close_for_administrator()


def _has_ended(user: SignedIn, present: tuple[int, list[int]] | None) -> bool:
    if present is None:
        return True
    generation, credentials = present
    return generation > user.generation or user.credential not in (None, *credentials)
