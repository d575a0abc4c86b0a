"""Runs dialogs through a proxy in front of the server."""

import tempfile
from pathlib import Path
from typing import Any
from unittest import mock

from twisted.internet.protocol import Factory
from twisted.internet.task import Clock

from sora.app.wiring.proxy_listeners import ProxyOnlyServer
from sora.config.load import parse_configuration
from sora.servers.proxy import backend_health
from tests.dialogs.connections import TcpClient
from tests.dialogs.runner import Run
from tests.dialogs.script import Dialog
from tests.dialogs.world import EPOCH, TcpDialogServer
from tests.support.blocking_store import BlockingStore

_CONFIGURATION = """
[process]
hostname = "mx.example.org"
[embedded]
state = "{state}"
[server]
trusted_networks = {trusted}
[servers.{protocol}_proxy]
addr = "127.0.0.1:0"
remote_addrs = ["127.0.0.1:{port}"]
"""


class ProxiedDialogServer(TcpDialogServer):
    """A server, and a proxy that forwards to it."""

    node: ProxyOnlyServer
    _state: Any
    _type: str

    async def start_with_proxy(self, protocol: str, factory: Factory) -> None:
        """Start the server and the proxy."""
        self.listen(factory)
        self._type = f"{protocol}_proxy"
        self._state = tempfile.TemporaryDirectory()
        text = _CONFIGURATION.format(
            state=self._state.name,
            protocol=protocol,
            port=self.port.getHost().port,
            trusted=["127.0.0.0/8"] if self.settings.trusted else [],
        )
        self.node = ProxyOnlyServer(parse_configuration(text, Path(self._state.name)), self._reactor)
        # On a busy machine the proxy would give up waiting, and offer none of the backend's capabilities.
        with mock.patch.object(backend_health, "FIRST_ANSWER_TIMEOUT", 60.0):
            await self.node.start()

    async def connect(self) -> TcpClient:
        """Connect a client to the proxy."""
        address = self.node.find_plain_address(self._type)
        assert address is not None
        return await TcpClient.connect(address.port)

    async def tear_down(self) -> None:
        """Stop the proxy and the server."""
        await self.node.stop()
        self._state.cleanup()
        await super().tear_down()


async def run_behind_proxy(protocol: str, dialog: Dialog) -> None:
    """Run a dialog through a proxy."""
    from twisted.internet import reactor

    clock = Clock()
    clock.advance(EPOCH)
    world = ProxiedDialogServer(BlockingStore(clock), dialog, reactor)
    await world.set_up()
    await world.start_with_proxy(protocol, getattr(world, protocol)())
    run = Run(dialog, world)
    try:
        await run.run_steps()
    finally:
        await run.hang_up()
        await world.tear_down()
