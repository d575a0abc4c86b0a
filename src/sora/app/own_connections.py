"""Lets a worker ask all processes for the connections of a signed-in user."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from twisted.internet.defer import DeferredLock
from twisted.internet.interfaces import IReactorFromThreads, IReactorTime

from sora import aio
from sora.app.control.client import ControlRequestRefused, send_control_request
from sora.auth.sessions import TokenHolder
from sora.core.errors import Impossible
from sora.core.ids import AccountId
from sora.core.processes.process_requests import ProcessRequest
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.mail.access.connections import OpenConnections, find_open_connections

_ANSWER_LIFETIME: Final = 2.0
"""Seconds for which an answer is used again: each question makes all workers look at all their connections."""
_ANSWERS_MAX: Final = 1_000
_PATIENCE: Final = 3.0
"""Seconds after which the user gets her list without connections."""


class OwnConnectionFinder:
    """Asks through the control socket, one question at a time."""

    def __init__(self, reactor: IReactorFromThreads, clock: IReactorTime, state: Path, *, has_cluster: bool) -> None:
        self._reactor = reactor
        self._clock = clock
        self._state = state
        self._has_cluster = has_cluster
        self._turn = DeferredLock()
        self._answers = BoundedCache[AccountId, tuple[float, int, OpenConnections]](_ANSWERS_MAX)

    async def find_connections(self, holder: TokenHolder) -> OpenConnections:
        """Return the connections of a user's account, except those of masters."""
        try:
            return await aio.timeout(aio.start(self._find_in_turn(holder)), _PATIENCE, self._clock, TimeoutError)
        except TimeoutError:
            return OpenConnections((), is_complete=False)

    async def _find_in_turn(self, holder: TokenHolder) -> OpenConnections:
        async with self._turn:
            until, generation, found = self._answers.get(holder.account) or (0.0, 0, None)
            if found is None or self._clock.seconds() >= until or generation != holder.generation:
                found = await find_open_connections(
                    self._ask, holder.address, holder.permanent_id, has_cluster=self._has_cluster, with_masters=False
                )
                self._answers.put(holder.account, (self._clock.seconds() + _ANSWER_LIFETIME, holder.generation, found))
            return found

    async def _ask[D: Mapping[str, object], A](self, request: ProcessRequest[D, A], details: D) -> list[A]:
        try:
            return await aio.run_in_own_thread(self._reactor, send_control_request, self._state, request, details)
        except ControlRequestRefused as error:
            raise Impossible(str(error)) from None
