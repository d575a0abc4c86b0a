"""Tells a node's cell that the node runs, so that moves and `sora-admin doctor cells` can rely on it."""

import secrets
from contextlib import suppress
from typing import Final

from twisted.internet.defer import DeferredLock
from twisted.internet.task import LoopingCall

from sora import aio
from sora.config.model import Configuration
from sora.core.errors import SoraError
from sora.storage.postgres.cells.running_nodes import RunningNode, announce_node
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.seal import KeyRing

_INTERVAL: Final = 10.0
_LIFE: Final = 30.0
"""Seconds for which a process that was killed still counts as running."""
_STOP_TIMEOUT: Final = 2.0


def describe_node(configuration: Configuration, ring: KeyRing | None) -> RunningNode:
    """Return what a host says about itself. `ring` has its sealing keys."""
    factor_keys = []
    if texts := [key.reveal() for key in configuration.auth.second_factor_keys if key]:
        from sora.auth.second_factors import derive_factor_keys

        factor_keys = KeyRing(derive_factor_keys(texts)).list_key_ids()
    hosts = {server.addr.rpartition(":")[0].strip("[]") for server in configuration.list_started_servers()}
    return RunningNode(
        addresses=sorted(hosts - {"", "unix", "0.0.0.0", "::"}),  # noqa: S104  nothing is bound here
        is_sealing=configuration.storage.sealing.enabled,
        sealing_keys=[] if ring is None else ring.list_key_ids(),
        second_factor_keys=factor_keys,
    )


class NodePresence:
    """Announces one process of a node from `start` to `stop`."""

    def __init__(self, database: DatabaseClient, node: RunningNode, reactor: aio.Reactor) -> None:
        self._database = database
        self._node = node
        self._reactor = reactor
        self._process = secrets.token_hex(8)
        self._lock = DeferredLock()
        self._renewals = LoopingCall(self._announce, _LIFE)
        self._renewals.clock = reactor

    async def start(self) -> None:
        """Announce the process now, and from now on."""
        self._renewals.start(_INTERVAL, now=False)
        await self._announce(_LIFE)

    async def stop(self) -> None:
        """Withdraw the announcement, unless the database is away."""
        self._renewals.stop()
        with suppress(TimeoutError):
            await aio.timeout(self._announce(0), _STOP_TIMEOUT, self._reactor, TimeoutError)

    @aio.returns_deferred
    async def _announce(self, seconds: float) -> None:
        async with self._lock:
            # The health check reports an outage of the database.
            with suppress(SoraError):
                await announce_node(self._database, self._process, self._node, seconds)
