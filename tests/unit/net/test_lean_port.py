"""Tests of `LeanPort`: batched accepts, exhausted resources and connections that fail at once."""

# ruff: noqa: N802  Twisted's names

import errno
import socket
from typing import Any

from twisted.internet.protocol import Factory
from twisted.internet.task import Clock
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from sora.net import lean_port
from sora.net.lean_port import LeanPort


class Reactor(Clock):
    """A clock that records its readers."""

    def __init__(self) -> None:
        super().__init__()
        self.readers: list[Any] = []

    def addReader(self, reader: Any) -> None:
        self.readers.append(reader)

    def removeReader(self, reader: Any) -> None:
        self.readers.remove(reader)


class FakeSocket:
    """A connected socket."""

    family = socket.AF_INET

    def __init__(self) -> None:
        self.closed = False

    def setblocking(self, blocking: bool) -> None:
        pass

    def fileno(self) -> int:
        return -1 if self.closed else 9

    def close(self) -> None:
        self.closed = True


class FakeListeningSocket:
    """A listening socket that gives what a test put there."""

    family = socket.AF_INET

    def __init__(self, *given: Any) -> None:
        self.given = list(given)
        self.closed = False

    def setblocking(self, blocking: bool) -> None:
        pass

    def accept(self) -> Any:
        if not self.given:
            raise BlockingIOError
        one = self.given.pop(0)
        if isinstance(one, int):
            raise OSError(one, "no")
        return one, ("192.0.2.1", 1000)

    def fileno(self) -> int:
        return -1 if self.closed else 5

    def close(self) -> None:
        self.closed = True


class PortTests(SynchronousTestCase):
    def port(self, *given: Any, build: Any = None, tls: Any = None) -> LeanPort:
        self.reactor = Reactor()
        self.made: list[Any] = []
        self.factory = Factory()
        self.factory.noisy = False
        self.factory.buildProtocol = build or self.build  # type: ignore[method-assign]
        port = LeanPort(FakeListeningSocket(*given), self.factory, reactor=self.reactor, tls=tls)  # type: ignore[arg-type]
        port.startListening()
        self.addCleanup(port.stopListening)
        return port

    def build(self, address: Any) -> Any:
        self.made.append(FakeProtocol())
        return self.made[-1]

    def test_listener_accepts_a_limited_number_of_connections_per_reactor_iteration(self) -> None:
        port = self.port(*(FakeSocket() for _ in range(lean_port.ACCEPTS_PER_TURN + 1)))
        port.doRead()
        self.assertEqual(len(self.made), lean_port.ACCEPTS_PER_TURN)
        port.doRead()
        self.assertEqual(len(self.made), lean_port.ACCEPTS_PER_TURN + 1)

    def test_listener_keeps_accepting_after_econnaborted(self) -> None:
        port = self.port(errno.ECONNABORTED, errno.EPERM, FakeSocket())
        port.doRead()
        self.assertEqual(len(self.made), 1)

    def test_listener_closes_pending_connections_if_it_runs_out_of_file_descriptors(self) -> None:
        waiting = [FakeSocket() for _ in range(3)]
        port = self.port(errno.EMFILE, *waiting)
        with capturedLogs() as events:
            port.doRead()
        self.assertEqual([event["event"] for event in events], ["connections-refused"])
        self.assertEqual([one.closed for one in waiting], [True] * 3)
        self.assertIn(port, self.reactor.readers)
        self.assertEqual(self.made, [])
        port.socket.given.append(errno.EMFILE)  # type: ignore[attr-defined]
        port.socket.given.append(last := FakeSocket())  # type: ignore[attr-defined]
        port.doRead()
        self.assertTrue(last.closed)

    def test_listener_pauses_after_enomem_and_then_resumes_accepting(self) -> None:
        port = self.port(errno.ENOMEM, FakeSocket())
        port.doRead()
        self.assertEqual(self.reactor.readers, [])
        self.reactor.advance(lean_port.ACCEPT_PAUSE)
        self.assertIn(port, self.reactor.readers)
        port.doRead()
        self.assertEqual(len(self.made), 1)

    def test_listener_leaves_no_retry_timer_behind_if_it_is_stopped_while_paused(self) -> None:
        port = self.port(errno.ENFILE)
        port.doRead()
        self.reactor.readers.append(port)
        port.stopListening()
        port.stopListening()
        self.assertEqual(self.reactor.getDelayedCalls(), [])
        self.assertEqual((port.fileno(), self.reactor.readers), (-1, []))

    def test_socket_is_closed_if_the_factory_builds_no_protocol(self) -> None:
        refused = FakeSocket()
        self.port(refused, build=lambda address: None).doRead()
        self.assertTrue(refused.closed)

    def test_listener_closes_the_connection_if_the_protocol_raises_on_connect(self) -> None:
        bad, good = FakeSocket(), FakeSocket()
        port = self.port(bad, good)
        self.patch(FakeProtocol, "failing", True)
        port.doRead()
        self.assertEqual([made.lost for made in self.made], [True, True])
        self.assertEqual((bad.closed, good.closed, self.reactor.readers), (True, True, [port]))
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 2)

    def test_listener_closes_the_socket_of_a_client_that_disconnects_before_the_tls_handshake(self) -> None:
        class Certificates:
            def ssl_context(self) -> Any:
                return self

            def wrap_socket(self, plain: Any, **options: Any) -> Any:
                raise OSError(errno.ENOTCONN, "gone")

        gone = FakeSocket()
        self.port(gone, tls=Certificates()).doRead()
        self.assertEqual((self.made, gone.closed), ([], True))


class FakeProtocol:
    """A protocol."""

    failing = False
    lost = False

    def makeConnection(self, transport: Any) -> None:
        if self.failing:
            raise ValueError("a bug")

    def connectionLost(self, reason: Any) -> None:
        self.lost = True
