"""Closes the connections that should have ended while this process could not hear the database's notifications."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.auth.login import SignedIn
from sora.core.errors import Temporary
from sora.net.client_connection import ClientConnectionFactory
from sora.storage.postgres.accounts.administration import PostgresAccounts

_RETRY_INTERVAL: Final = 1.0
"""Seconds until the database is asked again if it did not answer."""


class MissedEndingsCheck:
    """Asks the database which accounts have moved to another cell, and which sign-ins have ended."""

    def __init__(
        self,
        accounts: PostgresAccounts,
        find_factories: Callable[[], Iterable[ClientConnectionFactory[Any]]],
        clock: IReactorTime,
    ) -> None:
        self._accounts = accounts
        self._find_factories = find_factories
        self._clock = clock
        self._check: Deferred[None] = succeed(None)

    def start(self, *, has_cells: bool) -> None:
        """Start a check, in place of one that still runs."""
        self.cancel()
        self._check = aio.start(self._check_until_answered(has_cells=has_cells))

    def cancel(self) -> None:
        """End the running check."""
        self._check.cancel()

    async def _check_until_answered(self, *, has_cells: bool) -> None:
        with suppress(CancelledError):
            while True:
                try:
                    return await self._close_ended_connections(has_cells=has_cells)
                except Temporary:
                    await aio.sleep(self._clock, _RETRY_INTERVAL)

    async def _close_ended_connections(self, *, has_cells: bool) -> None:
        signed_in = {
            connection: connection.user
            for factory in self._find_factories()
            for connection in factory.connections
            if connection.user is not None
        }
        if not signed_in:
            return
        accounts = {user.account for user in signed_in.values()}
        absent = await self._accounts.find_absent_accounts(accounts) if has_cells else set()
        generations = await self._accounts.read_generations(accounts)
        still_open = {connection for factory in self._find_factories() for connection in factory.connections}
        for connection, user in signed_in.items():
            if connection not in still_open or connection.user is not user:
                continue
            if user.account in absent:
                connection.close_after_move()
            elif user.permanent_id and _has_ended(user, generations.get(user.account)):
                # A user without a permanent id was verified by a backend, which ends the connection itself.
                connection.close_for_administrator()


def _has_ended(user: SignedIn, present: tuple[int, list[int]] | None) -> bool:
    if present is None:
        return True
    generation, credentials = present
    return generation > user.generation or user.credential not in (None, *credentials)
