"""The socket of `sora-admin` in the state directory."""

import socket
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import succeed
from twisted.internet.protocol import Factory
from twisted.protocols.basic import LineOnlyReceiver
from twisted.trial import unittest

from sora import aio
from sora.app.control.client import find_server_problem
from sora.app.control.server import ControlSocketServer
from sora.net import listeners


class DyingPlugin(LineOnlyReceiver):
    delimiter = b"\n"

    def lineReceived(self, line: bytes) -> None:
        self.transport.loseConnection()


class ControlSocketTests(unittest.TestCase):
    """A control socket that is opened and closed."""

    async def test_closed_control_socket_leaves_no_descriptor_or_file_behind(self) -> None:
        bound: list[socket.socket] = []
        bind = listeners.bind_socket

        def remember(*args: Any, **options: Any) -> socket.socket:
            bound.append(bind(*args, **options))
            return bound[-1]

        self.patch(listeners, "bind_socket", remember)
        # The path of a unix socket may have 107 octets.
        server = ControlSocketServer(Path(mkdtemp()), lambda request: None, reactor)  # type: ignore[arg-type,return-value]
        server.open()
        # The port that serves it has a descriptor of its own.
        self.assertEqual([one.fileno() for one in bound], [-1])
        self.assertTrue(server.path.exists())
        await server.close()
        self.assertFalse(server.path.exists())

    async def test_plugin_that_hangs_up_is_named_although_another_one_answers(self) -> None:
        server = ControlSocketServer(Path(mkdtemp()), lambda request: succeed([""]), reactor)
        server.open()
        self.addCleanup(server.close)
        self.addCleanup(reactor.listenUNIX(f"{server.path}-imap", Factory.forProtocol(DyingPlugin)).stopListening)
        problem = await aio.run_in_own_thread(reactor, find_server_problem, server.path.parent)
        self.assertIn(f"{server.path}-imap: the server hung up", problem or "")
