"""Computes the readiness of this node (`core/readiness`), and announces its changes to the workers and the cluster."""

from collections.abc import Awaitable, Callable
from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.config.model import Configuration
from sora.core.processes.readiness import READY, NodeState, Readiness

WATCH_INTERVAL: Final = 1.5
"""Seconds between two checks."""

ReasonFinder = Callable[[], Awaitable[str]]
"""Returns the reason for a state, or an empty text if the node is not in it."""


def may_have_twins(configuration: Configuration) -> bool:
    """Tell whether another node may be able to take this one's users. Only then are regular checks worth their cost."""
    is_behind_proxies = any(map(configuration.trusted_networks, configuration.list_started_servers()))
    return (
        configuration.cluster.enabled
        or not configuration.uses_mail_storage()
        or (configuration.database is not None and is_behind_proxies)
    )


class ReadinessWatch:
    """Checks the node regularly from `start` to `stop`, and whenever it is asked."""

    log = Logger()

    def __init__(
        self,
        reactor: Reactor,
        *,
        find_outage: ReasonFinder,
        find_impairment: ReasonFinder,
        announce: Callable[[Readiness], None],
    ) -> None:
        """An outage makes the node unready, and an impairment makes it degraded."""
        self._reactor = reactor
        self._find_outage = find_outage
        self._find_impairment = find_impairment
        self._announce = announce
        self._watching: Deferred[None] | None = None
        self.announced = READY
        """The latest result of the regular checks."""

    def start(self) -> None:
        """Begin the regular checks, unless they run."""
        if self._watching is None:
            self._announce(self.announced)
            self._watching = aio.start(self._check_repeatedly())

    def stop(self) -> None:
        """End the regular checks."""
        watching, self._watching = self._watching, None
        if watching is not None:
            watching.cancel()

    async def check_now(self) -> Readiness:
        """Return the present readiness. A probe must not wait for a silent object store, so its last result counts."""
        if outage := await self._find_outage():
            return Readiness(NodeState.UNREADY, outage)
        return self.announced if self.announced.state is NodeState.DEGRADED else READY

    async def _check_repeatedly(self) -> None:
        while True:
            try:
                await aio.sleep(self._reactor, WATCH_INTERVAL)
                readiness = await self._check_everything()
                if readiness.state not in (NodeState.READY, self.announced.state):
                    # One slow answer must not move the node's users.
                    readiness = await self._check_everything()
                if self._watching is None:
                    return
                self._record_result(readiness)
            except CancelledError:
                return
            except Exception:  # noqa: BLE001  the boundary: the checks must go on
                self.log.failure("the health of this process could not be checked", event="health-unknown")

    async def _check_everything(self) -> Readiness:
        outage, impairment = await aio.gather([aio.start(self._find_outage()), aio.start(self._find_impairment())])
        if outage:
            return Readiness(NodeState.UNREADY, outage)
        return Readiness(NodeState.DEGRADED, impairment) if impairment else READY

    def _record_result(self, readiness: Readiness) -> None:
        if readiness == self.announced:
            return
        self.announced = readiness
        if readiness == READY:
            self.log.info("this node is ready again", event="node-ready")
        else:
            self.log.warn(
                "this node is {state}: {why}", event="node-not-ready", state=readiness.state.value, why=readiness.reason
            )
        self._announce(readiness)
