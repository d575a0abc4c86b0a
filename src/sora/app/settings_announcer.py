"""Tells the other nodes of a database with which shared settings this one runs.

| a node                                | its differences are                | jobs keep data for its periods |
|---------------------------------------|------------------------------------|--------------------------------|
| runs                                  | an alarm                           | yes                            |
| has just changed a setting            | named, without an alarm            | yes                            |
| has stopped, perhaps only to restart  | left out                           | yes                            |
| is retired                            | left out                           | no                             |

A node is retired when another one has run for `RESTART_TIME` without it. So an outage of all nodes, or of the database,
retires none.
"""

import hashlib
import secrets
import socket
import time
from contextlib import suppress
from typing import Final

import attrs
from twisted.internet.defer import DeferredLock
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import LoopingCall

from sora import aio
from sora.config.model import Configuration
from sora.config.shared_settings import read_shared_values
from sora.core.errors import SoraError, Temporary
from sora.storage.interfaces.node_settings import RESTART_TIME, NodeSettings, NodeSettingsStore

INTERVAL: Final = 60.0
_LIFE: Final = 90.0
"""Seconds for which a node that was killed still counts as running."""
_STOP_TIMEOUT: Final = 2.0


def make_node_settings(configuration: Configuration) -> NodeSettings:
    """Return the record of the node that runs on this host with a configuration."""
    # Nodes may share `process.hostname`, and a copied file may still have the `node_id` of its original.
    host = socket.gethostname()
    name = configuration.cluster.node_id or host
    id = hashlib.sha256(ascii((host, name, str(configuration.embedded.state))).encode()).hexdigest()[:16]
    return NodeSettings(id=id, name=name, values=read_shared_values(configuration))


async def list_other_nodes(store: NodeSettingsStore, own: NodeSettings) -> list[NodeSettings]:
    """Return the other nodes that are not retired."""
    return [node for node in await store.list_nodes() if node.id != own.id]


class SettingsAnnouncer:
    """The role of a process that keeps its node's record up to date."""

    def __init__(self, store: NodeSettingsStore, configuration: Configuration, clock: IReactorTime) -> None:
        self._store = store
        self._clock = clock
        self._node = make_node_settings(configuration)
        self._announced: NodeSettings | None = None
        self._process = secrets.randbits(31)
        self._rounds_without_outage = 0
        self._lock = DeferredLock()
        self._renewals = LoopingCall(self._announce)
        self._renewals.clock = clock

    async def start(self) -> None:
        """Announce the node now, and from now on."""
        self._renewals.start(INTERVAL, now=False)
        await self._announce()

    def apply_configuration(self, configuration: Configuration) -> None:
        """Announce the settings that have taken effect at once."""
        self._node = attrs.evolve(self._node, values=read_shared_values(configuration))
        if self._renewals.running:
            self._announce()

    async def stop(self) -> None:
        """Let the node count as stopped, unless the database is away."""
        if self._renewals.running:
            self._renewals.stop()
            with suppress(SoraError):
                stopping = self._lock.run(self._store.record_stop, self._node.id, self._process)
                await aio.timeout(stopping, _STOP_TIMEOUT, self._clock, Temporary)

    @aio.returns_deferred
    async def _announce(self) -> None:
        async with self._lock:
            try:
                node = self._announced = await self._date_changes(self._node)
                forgets_retired = self._rounds_without_outage * INTERVAL >= RESTART_TIME
                await self._store.announce(node, self._process, seconds=_LIFE, forgets_retired=forgets_retired)
            except SoraError:
                # The health check reports an outage of the database.
                self._rounds_without_outage = 0
            else:
                self._rounds_without_outage += 1

    async def _date_changes(self, node: NodeSettings) -> NodeSettings:
        """Return a record with the times of its changes. A new node has changed nothing."""
        former = self._announced or next((one for one in await self._store.list_nodes() if one.id == node.id), node)
        changed = [name for name, value in node.values.items() if former.values.get(name, value) != value]
        return attrs.evolve(node, changed_at={**former.changed_at, **dict.fromkeys(changed, time.time())})
