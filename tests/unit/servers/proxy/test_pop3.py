"""The POP3 proxy keeps a connection to the backend for the next client, if the last command of a client is certain."""

import tempfile
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.app.wiring.proxy_listeners import ProxyOnlyServer
from sora.config.load import parse_configuration
from sora.core.network.origin import UNKNOWN_ORIGIN
from sora.servers.proxy import pool as pools
from tests.dialogs.connections import MemoryClient, MemoryTransport

CAPABILITIES = b"+OK\r\nSASL PLAIN\r\nXSIGNOUT\r\n.\r\n"
WELCOME = b"+OK updated\r\n+OK 1 messages\r\n"


class Pop3ProxyTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(pools, "connect_to_host", self.connect)
        self.clock = Clock()
        self.backends: list[MemoryTransport] = []
        state = tempfile.TemporaryDirectory()
        self.addCleanup(state.cleanup)
        text = f"""
[embedded]
state = "{state.name}"
[servers.pop3_proxy]
addr = "127.0.0.1:0"
remote_addrs = ["127.0.0.1:110"]
"""
        node: Any = ProxyOnlyServer(parse_configuration(text, Path(state.name)), self.clock)
        self.factory = next(iter(node.find_factories("pop3_proxy")))
        pool = self.factory.services.pool
        checked = Deferred.fromCoroutine(
            pool.connect_backend(pool.backends[0], UNKNOWN_ORIGIN, reads_capabilities=True)
        )
        self.backends[0].deliver(CAPABILITIES)
        self.successResultOf(checked).close(at_once=True)
        self.backends.clear()

    async def connect(self, host: str, port: int, protocol: Any, **_: object) -> None:
        """Connect to a backend that trusts this proxy."""
        transport = MemoryTransport(self.clock)
        transport.server = protocol
        self.backends.append(transport)
        protocol.makeConnection(transport)
        transport.deliver(b"+OK [XCLIENT] ready\r\n")

    def sign_in(self) -> MemoryClient:
        """Return a client that has signed in."""
        client = MemoryClient(self.factory, self.clock)
        client.send_without_waiting(b"USER anna@example.org\r\nPASS secret\r\n")
        self.assertIn(b"AUTH PLAIN ", self.read_command())
        self.backends[-1].deliver(WELCOME)
        self.clock.advance(0)
        return client

    def read_command(self) -> bytes:
        """Return what the latest backend has received since the last call."""
        received = self.backends[-1].value()
        self.backends[-1].clear()
        return received

    def test_pop3_proxy_reuses_the_backend_connection_for_the_next_client(self) -> None:
        for _ in range(3):
            client = self.sign_in()
            client.send_without_waiting(b"UIDL\r\n")
            self.assertEqual(self.read_command(), b"UIDL\r\n")
            self.backends[-1].deliver(b"+OK\r\n1 a\r\n")
            self.backends[-1].deliver(b".\r\n")
            client.send_without_waiting(b"quit\r\n")
            self.assertTrue(self.read_command().startswith(b"XSIGNOUT "))
            client.send_without_waiting(b"DELE 1\r\n")
            self.backends[-1].deliver(b"+OK good")
            self.backends[-1].deliver(b"bye\r\n")
            self.assertEqual(self.read_command(), b"")
            self.assertTrue(client.rest().endswith(b"+OK goodbye\r\n"))
        self.assertEqual(len(self.backends), 1)

    def test_pop3_proxy_forwards_quit_unchanged_if_an_earlier_response_may_still_be_pending(self) -> None:
        for commands, answer in (
            ((b"RETR 1\r\n",), b"+OK\r\nSubject: x\r\n"),
            ((b"STAT\r\n", b"STAT\r\n"), b"+OK 1 9\r\n"),
            ((b"RETR 1\r\nSTAT\r\n",), b"+OK\r\n\r\n.\r\n"),
            ((b"RETR 1\r\n", b"STAT\r\n"), b"+OK\r\nSubject: x\r\n"),
            ((b"STA",), b""),
            ((b"NOOP\r\n",), b""),
        ):
            client = self.sign_in()
            for command in commands:
                client.send_without_waiting(command)
            self.backends[-1].deliver(answer)
            self.read_command()
            client.send_without_waiting(b"QUIT\r\n")
            self.assertEqual(self.read_command(), b"QUIT\r\n", commands)
            self.backends[-1].end()

    def test_pop3_proxy_falls_back_to_quit_if_the_backend_refuses_xsignout(self) -> None:
        client = self.sign_in()
        client.send_without_waiting(b"QUIT\r\n")
        self.read_command()
        self.backends[-1].deliver(b"-ERR what\r\n")
        self.assertEqual(self.read_command(), b"QUIT\r\n")
        self.backends[-1].deliver(b"+OK bye\r\n")
        self.backends[-1].end()
        self.assertTrue(client.rest().endswith(b"messages\r\n+OK bye\r\n"))

    def test_pop3_proxy_sends_quit_to_a_backend_that_does_not_support_connection_reuse(self) -> None:
        self.factory.services.pool.backends[0].capabilities = (b"SASL PLAIN",)
        client = self.sign_in()
        client.send_without_waiting(b"QUIT\r\n")
        self.assertEqual(self.read_command(), b"QUIT\r\n")
