"""Finds the cell of an address or a domain, from a copy of the directory's routes in memory.

A server follows the directory: it loads all routes, and then asks for the changes. While all routes fit into the cache,
no lookup needs the directory, and unknown names take no memory. Otherwise names that are not cached are looked up.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger

from sora import aio
from sora.config.cells import CellsSection
from sora.core.addressing.address import ADDRESS_MAX, DOMAIN_MAX
from sora.core.errors import DatabaseUnavailable, SoraError
from sora.core.ids import PermanentId
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.storage.interfaces.cells import DEFAULT_ROUTE, CellDirectory, DomainPlacement, name_account_route
from sora.storage.postgres.connection.batch import RequestBatcher

PAGE_SIZE: Final = 2_000
"""Routes that are read and applied at once, in a few milliseconds."""
_NO_ROUTE: Final = ""
_NAME_MAX: Final = ADDRESS_MAX + DOMAIN_MAX + 100
"""Characters above which a name cannot have a route, even that of a deleted account."""
_UNAVAILABLE_TEXT: Final = "the cell directory does not answer, try again later"


class _RouteCopy:
    """The routes of one directory up to a version."""

    def __init__(self, size_max: int) -> None:
        self.routes = BoundedCache[str, str](size_max)
        self.identity = ""
        self.version = 0
        self.is_complete = True
        """Whether no route was dropped, so that a name that is not cached has no route."""

    def set_route(self, name: str, cell: str | None) -> None:
        if cell is None and self.is_complete:
            self.routes.drop(name)
            return
        if name not in self.routes and len(self.routes) >= self.routes.weight_max:
            self.is_complete = False
        self.routes.put(name, cell or _NO_ROUTE)


class CellRouter:
    """The routes of one process. Without `start`, as in commands, each lookup asks the directory."""

    log = Logger()

    def __init__(self, directory: CellDirectory, settings: CellsSection, reactor: aio.Reactor) -> None:
        self.directory = directory
        self.settings = settings
        self._reactor = reactor
        self._copy: _RouteCopy | None = None
        self._default_cell: str | None = None
        self._is_away = False
        self._move_sources: set[str] = set()
        self._moves_read_at = -math.inf
        self._following: Deferred[None] | None = None
        # A request joins only a batch that has not been sent, so it sees all changes from before the request.
        self._refreshes = RequestBatcher[None, None](
            self._read_changes, reactor=reactor, in_flight_max=1, count_max=100_000
        )

    def start(self) -> None:
        """Follow the directory until `stop`."""
        self._following = aio.start(self._follow_directory())

    async def stop(self) -> None:
        """Stop following the directory."""
        if self._following is not None:
            self._following.cancel()

    @property
    def cached_count(self) -> int:
        """The number of names in memory."""
        return 0 if self._copy is None else len(self._copy.routes)

    async def find_cell(self, name: str) -> str | None:
        """Return the cell of a canonical address, a domain or an account's route; None if it has no route.

        Raises `DatabaseUnavailable` if the answer is not cached and the directory is away.
        """
        domain = name.rpartition("@")[2]
        names = [route for route in dict.fromkeys((name, domain)) if 0 < len(route) <= _NAME_MAX]
        copy = self._copy
        if copy is not None:
            for route in names:
                cell = copy.routes.get(route)
                if cell:
                    return cell
                if cell is None and not copy.is_complete:
                    break
            else:
                return None
        return await self._look_up(names)

    def is_cached_in(self, cell: str, address: str, account: PermanentId) -> bool:
        """Return whether the routes in memory are enough to tell that a cell has an account and its address."""
        copy = self._copy
        if copy is None or not copy.is_complete:
            return False
        get_route = copy.routes.get
        own = (None, cell)
        return (
            get_route(name_account_route(account)) in own
            and (get_route(address) or get_route(address.rpartition("@")[2])) in own
        )

    async def find_serving_cell(self, name: str) -> str:
        """Return the cell that answers for a name: its own, or else cell 0. Raises as `find_cell`."""
        cell = await self.find_cell(name) or self._default_cell
        if cell is None:
            cell = self._default_cell = await self._look_up([DEFAULT_ROUTE])
        if cell is None:
            raise DatabaseUnavailable("the cell directory has no cell 0")
        return cell

    async def refresh(self) -> bool:
        """Read the latest changes, before an address is declared unknown. Returns whether the directory answered."""
        if self._copy is None:
            # Each lookup asks the directory.
            return not self._is_away
        try:
            await self.ask(self._refresh_copy)
        except DatabaseUnavailable:
            return False
        return True

    async def find_placement(self, domain: str) -> DomainPlacement | None:
        """Return where a domain is. Raises `DatabaseUnavailable`."""
        return await self.ask(lambda: self.directory.find_placement(domain))

    async def list_domain_cells(self, domain: str) -> tuple[str, ...]:
        """Return the cells with addresses of a domain. Raises `DatabaseUnavailable`."""
        placement = await self.find_placement(domain)
        return () if placement is None else placement.cells

    async def is_moving_from(self, cell: str) -> bool:
        """Return whether accounts are being moved out of a cell, as far as the directory answers."""
        if self._reactor.seconds() >= self._moves_read_at + self.settings.refresh_interval:
            self._moves_read_at = self._reactor.seconds()
            with suppress(DatabaseUnavailable):
                self._move_sources = {move.source for move in await self.ask(self.directory.list_moves)}
        return cell in self._move_sources

    async def _refresh_copy(self) -> None:
        await self._refreshes.add(None)

    async def _look_up(self, names: Sequence[str]) -> str | None:
        copy = self._copy
        version = None if copy is None else copy.version
        routes = await self.ask(lambda: self.directory.read_routes(names))
        # A change that was applied during the query may not be in its result.
        if copy is not None and copy.version == version and not copy.is_complete:
            for name in names:
                copy.set_route(name, routes.get(name))
        return next((routes[name] for name in names if name in routes), None)

    async def ask[T](self, query: Callable[[], Awaitable[T]]) -> T:
        """Return the directory's answer. No client waits for a directory that is known to be away."""
        if self._is_away:
            raise DatabaseUnavailable(_UNAVAILABLE_TEXT)
        if self._following is None:
            return await query()
        try:
            return await self._wait_briefly(query())
        except SoraError:
            raise DatabaseUnavailable(_UNAVAILABLE_TEXT) from None

    def _wait_briefly[T](self, query: Awaitable[T]) -> Deferred[T]:
        return aio.timeout(
            aio.start(query), self.settings.timeout, self._reactor, lambda: DatabaseUnavailable(_UNAVAILABLE_TEXT)
        )

    async def _read_changes(self, requests: list[None]) -> list[None]:
        copy = self._copy or _RouteCopy(self.settings.cache_size)
        while True:
            changes = await self._wait_briefly(self.directory.read_route_changes(copy.version, limit=PAGE_SIZE))
            if copy.identity and (changes.identity != copy.identity or changes.version < copy.version):
                # The directory was restored or created anew. The present routes serve until the new ones are loaded.
                copy = _RouteCopy(self.settings.cache_size)
                continue
            for name, cell in changes.routes:
                if name == DEFAULT_ROUTE:
                    self._default_cell = cell
                else:
                    copy.set_route(name, cell)
            copy.identity, copy.version = changes.identity, changes.version
            if len(changes.routes) < PAGE_SIZE:
                self._copy = copy
                return requests

    async def _follow_directory(self) -> None:
        try:
            while True:
                await self._check_directory()
                await aio.sleep(self._reactor, self.settings.refresh_interval)
        except CancelledError:
            return

    async def _check_directory(self) -> None:
        try:
            await self._refresh_copy()
        except CancelledError:
            raise
        except Exception as error:  # noqa: BLE001  the boundary: the routes must be followed whatever has failed
            if not self._is_away:
                self.log.warn(
                    "routing from {count} cached routes: {error}",
                    event="cell-directory-away",
                    count=self.cached_count,
                    error=error,
                )
            self._is_away = True
        else:
            if self._is_away:
                self.log.info("the cell directory answers again", event="cell-directory-back")
            self._is_away = False
