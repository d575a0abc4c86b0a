"""The base class for tests of the servers that an MTA queries: a store and client connections."""

from typing import Any

from twisted.internet.address import UNIXAddress
from twisted.internet.error import ConnectionLost
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.auth.networks import LOOPBACK
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import ConnectionLimits
from sora.net.timer_wheel import TimerWheel
from sora.storage.interfaces.model import NewMailbox
from tests.support.blocking_store import BlockingStore

ANN, ANNS_OTHER, REST = "ann@example.org", "info@example.net", "*@example.com"
LOCAL = UNIXAddress(None)


class MtaServerCase(SynchronousTestCase):
    """Ann has an account with three addresses."""

    factory: ClientConnectionFactory[Any]
    hash = ""

    def setUp(self) -> None:
        self.clock = Clock()
        self.store = BlockingStore(self.clock)
        self.account = self.successResultOf(
            self.store.accounts.create(ANN, self.hash, [NewMailbox("INBOX")], aliases=[ANNS_OTHER, REST])
        )

    def connection_limits(self, protocol: str) -> ConnectionLimits:
        """Return limits that allow two connections."""
        return ConnectionLimits(
            protocol=protocol,
            wheel=TimerWheel(self.clock),
            idle_timeout=60.0,
            max_connections=2,
            allowed_networks=LOOPBACK,
        )

    def connect(self, peer: Any = LOCAL) -> tuple[Any, StringTransport]:
        """Open a client connection."""
        protocol = self.factory.buildProtocol(None)
        transport = StringTransport(peerAddress=peer)
        protocol.makeConnection(transport)
        self.addCleanup(self.lose, protocol)
        return protocol, transport

    def lose(self, protocol: Any) -> None:
        """End a connection that is still open."""
        if not protocol.lost:
            protocol.connectionLost(Failure(ConnectionLost()))

    def exchange(self, *octets: bytes) -> bytes:
        """Connect, send the pieces, disconnect, and return all output of the server."""
        protocol, transport = self.connect()
        for piece in octets:
            protocol.dataReceived(piece)
        self.lose(protocol)
        return transport.value()
