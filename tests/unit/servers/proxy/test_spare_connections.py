"""Tests of spare backend connections, which are opened in advance or reused."""

from typing import Any
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial import unittest

from sora import aio
from sora.net.timer_wheel import TimerWheel
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import BackendConnection
from sora.servers.proxy.spare_connections import SPARE_LIFETIME, SPARES_MAX, USES_MAX, SpareConnections


class Transport(StringTransport):
    connected = True


class SparesTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.wheel = TimerWheel(self.clock)
        self.backend = Backend(host="mail1", port=143, hash_key="mail1")
        self.made: list[BackendConnection] = []
        self.answer: Deferred[None] | None = None
        self.spares = SpareConnections(self.call, self.wheel.now)

    async def call(self) -> BackendConnection:
        link = BackendConnection(self.backend, self.wheel)
        link.makeConnection(Transport())  # type: ignore[no-untyped-call]
        self.made.append(link)
        if self.answer is not None:
            await self.answer
        return link

    def take(self) -> BackendConnection | None:
        """Advance the clock a little and take a spare connection."""
        self.clock.advance(0.1)
        return self.spares.take_connection()

    def test_proxy_opens_no_spare_backend_connections_if_clients_are_infrequent(self) -> None:
        for _ in range(3):
            self.assertIsNone(self.spares.take_connection())
            self.clock.advance(SPARE_LIFETIME)
        self.assertEqual(self.made, [])

    def test_proxy_opens_a_spare_backend_connection_under_load(self) -> None:
        self.take()
        self.assertIsNone(self.take())
        self.assertEqual(self.backend.connections, 0)
        found = self.take()
        self.assertIn(found, self.made)
        self.assertEqual(self.backend.connections, 1)
        assert found is not None
        found.connectionLost()
        self.assertEqual(self.backend.connections, 0)

    def test_proxy_does_not_use_a_closed_or_expired_spare_backend_connection(self) -> None:
        self.take()
        self.take()
        self.made[0].dataReceived(b"* BYE\r\n")
        self.assertIsNone(self.take())
        self.made[1].connectionLost()
        self.assertIsNone(self.take())
        self.clock.pump([1.0] * (int(SPARE_LIFETIME) + 2))
        self.assertIsNone(self.take())
        self.assertEqual(self.backend.connections, 0)

    def test_proxy_opens_a_limited_number_of_spare_backend_connections(self) -> None:
        self.answer = Deferred()
        for _ in range(50):
            self.take()
        self.assertEqual(len(self.made), SPARES_MAX)
        self.spares.close()
        self.answer = None
        self.assertIsNone(self.take())

    def leave(self, link: BackendConnection) -> None:
        """Have its user sign out."""
        link.start_forwarding(Mock())
        self.assertTrue(self.spares.can_reuse(link))
        link.sign_out_user(b"x UNAUTHENTICATE\r\n", b"x OK")
        self.spares.keep_connection(link)

    def test_proxy_reuses_a_backend_connection_once_the_backend_confirms_unauthenticate(self) -> None:
        left: list[None] = []
        link = aio.start(self.call()).result
        link.on_lost = lambda: left.append(None)
        for _ in range(USES_MAX):
            self.leave(link)
            self.assertEqual(self.backend.connections, 0)
            link.dataReceived(b"* 7 EXISTS\r\nx O")
            self.assertIsNone(self.spares.take_connection())
            link.dataReceived(b"K forgotten\r\n")
            self.assertIs(self.spares.take_connection(), link)
            self.assertEqual(self.backend.connections, 1)
        self.assertEqual((self.made, left), ([link], [None]))
        self.assertFalse(self.spares.can_reuse(link))

    def test_proxy_does_not_reuse_a_backend_connection_whose_unauthenticate_gets_no_answer(self) -> None:
        for end in (
            lambda link: link.connectionLost(),
            lambda link: self.clock.pump([1.0] * (int(SPARE_LIFETIME) + 2)),
        ):
            link = aio.start(self.call()).result
            self.leave(link)
            end(link)
            self.assertTrue(link.is_ended)
            self.assertIsNone(self.spares.take_connection())

    def test_proxy_opens_no_spare_backend_connections_for_a_single_burst_of_clients(self) -> None:
        for _ in range(50):
            self.spares.take_connection()
        self.assertEqual(self.made, [])

    def tearDown(self) -> Any:
        self.wheel.stop()
