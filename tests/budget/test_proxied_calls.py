"""The budget of function calls for LOGIN and LOGOUT through a proxy, counted as in `test_calls`."""

import tempfile
from pathlib import Path
from typing import Any, Final

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import globalLogPublisher
from twisted.trial import unittest

from sora.app.wiring.proxy_listeners import ProxyOnlyServer
from sora.config.load import parse_configuration
from sora.core.network.origin import UNKNOWN_ORIGIN
from sora.servers.proxy import pool as pools
from tests.budget.call_counting import TOLERANCE, count_calls
from tests.dialogs.connections import MemoryClient, MemoryTransport

CALLS: Final = 531
"""Calls for one whole connection that reuses the backend connection of the previous client."""
GREETING: Final = b"* OK [CAPABILITY IMAP4rev1 ID SASL-IR AUTH=PLAIN] ready\r\n"
WELCOME: Final = b"* ID NIL\r\nI OK done\r\nA OK [CAPABILITY IMAP4rev1 UNAUTHENTICATE] signed in\r\n"


class ProxiedCallTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(globalLogPublisher, "_observers", [])
        self.patch(pools, "connect_to_host", self.connect)
        self.clock = Clock()
        self.behind: list[MemoryTransport] = []
        state = tempfile.TemporaryDirectory()
        self.addCleanup(state.cleanup)
        text = f"""
[embedded]
state = "{state.name}"
[servers.imap_proxy]
addr = "127.0.0.1:0"
remote_addrs = ["127.0.0.1:143"]
"""
        node: Any = ProxyOnlyServer(parse_configuration(text, Path(state.name)), self.clock)
        self.factory = next(iter(node.find_factories("imap_proxy")))
        pool = self.factory.services.pool
        # As a health check does.
        self.successResultOf(Deferred.fromCoroutine(pool.connect_backend(pool.backends[0], UNKNOWN_ORIGIN))).close(
            at_once=True
        )

    async def connect(self, host: str, port: int, protocol: Any, **_: object) -> None:
        """Connect to a server that greets."""
        transport = MemoryTransport(self.clock)
        transport.server = protocol
        self.behind.append(transport)
        protocol.makeConnection(transport)
        transport.deliver(GREETING)

    def count_login_and_logout(self) -> int:
        """Sign in and out; return the number of function calls, without the client's own."""
        came: list[MemoryClient] = []
        calls = count_calls(lambda: came.append(MemoryClient(self.factory, self.clock)))
        client = came[0]
        calls += count_calls(lambda: client.send_without_waiting(b"a LOGIN anna@example.org secret\r\n"))
        there = self.behind[-1]
        calls += count_calls(lambda: there.deliver(WELCOME))
        calls += count_calls(lambda: client.send_without_waiting(b"b LOGOUT\r\n"))
        forgotten = there.value().splitlines()[-1].partition(b" ")[0] + b" OK done\r\n"
        there.clear()
        calls += count_calls(lambda: there.deliver(forgotten))
        calls += count_calls(lambda: self.clock.advance(0))
        self.assertTrue(client.rest().endswith(b"b OK LOGOUT completed\r\n"))
        return calls

    def test_proxied_imap_login_and_logout_meet_their_performance_budget(self) -> None:
        for _ in range(3):
            self.count_login_and_logout()
        calls = self.count_login_and_logout()
        self.assertEqual(len(self.behind), 2)
        self.assertLess(calls, CALLS * TOLERANCE, f"counted {calls}")
