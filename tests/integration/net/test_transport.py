"""The transport contract, with and without TLS.

Each test steps its own reactor by hand and uses a plain socket as the client, to check what a peer sees.
"""

import contextlib
import socket
import ssl
import struct
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from OpenSSL import SSL
from twisted.internet.error import ConnectionAborted, ConnectionDone, ConnectionLost
from twisted.internet.interfaces import IConsumer, IPushProducer, ITransport
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from sora.core.network.listening import UnixAddress
from sora.net.listeners import bind_socket, serve_socket
from sora.net.tls import ensure_self_signed
from tests.integration.net.transports import LARGE_SIZE, Recorder, SteppedReactorCase


class TransportContract(SteppedReactorCase):
    """The tests for all transports."""

    # ------------------------------------------------------------ writing

    def test_transport_sends_many_writes_in_order(self) -> None:
        client = self.connect()
        pieces = [bytes([number % 251]) * (number * 13 % 9000) for number in range(300)]
        for piece in pieces:
            self.server.transport.write(piece)
        self.server.transport.writeSequence([b"the", b" ", b"end"])
        wanted = b"".join(pieces) + b"the end"
        self.assertEqual(self.read(client, len(wanted)), wanted)

    def test_transport_sends_one_large_write_completely(self) -> None:
        client = self.connect()
        data = bytes(range(256)) * (LARGE_SIZE // 256)
        self.server.transport.write(data)
        self.assertEqual(self.read(client, len(data)), data)

    def test_transport_raises_type_error_if_anything_except_bytes_is_written(self) -> None:
        self.connect()
        for wrong in ("text", None, 1):
            with contextlib.suppress(TypeError):
                self.server.transport.write(wrong)
                self.fail("it was taken")

    def test_transport_sends_data_that_is_written_inside_a_protocol_callback(self) -> None:
        self.server.on_made = lambda server: server.transport.write(b"hello ")
        self.server.on_data = lambda server, data: server.transport.write(data.upper())
        client = self.connect()
        client.send(b"abc")
        self.assertEqual(self.read(client, 9), b"hello ABC")

    def test_transport_pauses_its_producer_until_the_peer_reads(self) -> None:
        client = self.connect()
        left = [LARGE_SIZE]

        def produce(server: Recorder) -> None:
            while left[0] and server.calls[-1] != "pause":
                left[0] -= 20_000
                server.transport.write(b"x" * 20_000)

        self.server.on_resumed = produce
        self.server.transport.registerProducer(self.server, True)
        produce(self.server)
        self.assertEqual(self.server.calls[-1], "pause")
        self.assertTrue(left[0] > LARGE_SIZE / 2)
        self.assertEqual(len(self.read(client, LARGE_SIZE)), LARGE_SIZE)
        self.assertIn("resume", self.server.calls)
        self.server.transport.unregisterProducer()

    # ------------------------------------------------------------ reading

    def test_transport_delivers_no_data_while_reading_is_paused(self) -> None:
        client = self.connect()
        self.server.on_data = lambda server, data: server.transport.pauseProducing()
        client.send(b"one")
        self.until(lambda: self.server.received == b"one")
        client.send(b"two")
        self.turn(20)
        self.assertEqual(self.server.received, b"one")
        self.server.on_data = None
        self.server.transport.resumeProducing()
        self.until(lambda: self.server.received == b"onetwo")

    def test_transport_delivers_large_input_completely(self) -> None:
        client = self.connect()
        data = bytes(range(256)) * 4000
        sent = 0

        def arrived() -> bool:
            nonlocal sent
            with contextlib.suppress(BlockingIOError, ssl.SSLWantWriteError):
                sent += client.send(data[sent : sent + 50_000]) if sent < len(data) else 0
            return len(self.server.received) == len(data)

        self.until(arrived)
        self.assertEqual(self.server.received, data)

    def test_transport_keeps_reading_after_it_is_paused_and_immediately_resumed(self) -> None:
        client = self.connect()

        def pause_and_resume(server: Recorder, data: bytes) -> None:
            server.transport.pauseProducing()
            server.transport.resumeProducing()

        self.server.on_data = pause_and_resume
        for _ in range(3):
            client.send(b"x" * 1000)
            self.turn(3)
        self.until(lambda: len(self.server.received) == 3000)

    # ------------------------------------------------------------ ends

    def test_closing_a_transport_sends_pending_output_before_it_reports_the_disconnect(self) -> None:
        client = self.connect()
        self.server.transport.write(b"x" * LARGE_SIZE)
        self.server.transport.write(b"bye")
        self.server.transport.loseConnection()
        self.assertEqual(self.server.calls, ["made"])
        got = self.read_to_end(client)
        self.assertEqual((len(got), got[-3:]), (LARGE_SIZE + 3, b"bye"))
        self.leave(client)
        self.assertEqual(self.wait_for_close(), ConnectionDone)
        self.assertEqual(self.server.calls, ["made", "lost"])

    def test_transport_reports_a_disconnect_only_after_the_read_callback_returns(self) -> None:
        seen: list[list[str]] = []

        def leave(server: Recorder, data: bytes) -> None:
            server.transport.write(b"bye")
            server.transport.loseConnection()
            seen.append(list(server.calls))

        self.server.on_data = leave
        client = self.connect()
        client.send(b"logout")
        self.assertEqual(self.read_to_end(client), b"bye")
        self.leave(client)
        self.assertEqual((self.wait_for_close(), seen), (ConnectionDone, [["made"]]))

    def test_transport_sends_all_data_and_closes_after_unregisterproducer_and_loseconnection(self) -> None:
        client = self.connect()
        self.server.transport.registerProducer(self.server, True)
        self.server.transport.write(b"x" * 1000)
        self.server.transport.unregisterProducer()
        self.server.transport.loseConnection()
        self.assertEqual(len(self.read_to_end(client)), 1000)
        self.leave(client)
        self.assertEqual(self.wait_for_close(), ConnectionDone)

    def test_aborting_a_transport_drops_pending_output_and_reports_connection_aborted(self) -> None:
        client = self.connect()
        self.server.transport.registerProducer(self.server, True)
        self.server.transport.write(b"x" * LARGE_SIZE)
        self.server.transport.abortConnection()
        self.server.transport.abortConnection()
        self.server.transport.write(b"more")
        self.assertIn(self.wait_for_close(), [ConnectionAborted])
        self.assertEqual(self.server.calls.count("lost"), 1)
        self.assertIn("stop", self.server.calls)
        with contextlib.suppress(OSError):
            self.assertTrue(len(self.read_to_end(client)) < LARGE_SIZE)

    def test_aborted_transport_calls_connectionlost_only_after_datareceived_has_returned(self) -> None:
        seen: list[list[str]] = []

        def abort(server: Recorder, data: bytes) -> None:
            server.transport.write(b"x" * LARGE_SIZE)
            server.transport.abortConnection()
            server.transport.loseConnection()
            seen.append(list(server.calls))

        self.server.on_data = abort
        client = self.connect()
        client.send(b"x")
        self.wait_for_close()
        self.assertEqual((seen, self.server.calls), ([["made"]], ["made", "lost"]))

    def test_aborting_a_closing_transport_reports_the_disconnect_only_once(self) -> None:
        self.connect()
        self.server.transport.write(b"x" * LARGE_SIZE)
        self.server.transport.loseConnection()
        self.turn(3)
        self.assertEqual(self.server.calls, ["made"])
        self.server.transport.abortConnection()
        self.wait_for_close()
        self.turn(3)
        self.assertEqual(self.server.calls, ["made", "lost"])

    def test_transport_delivers_the_remaining_data_and_closes_when_the_peer_half_closes(self) -> None:
        client = self.connect()
        client.send(b"last words")
        if self.secure:
            with contextlib.suppress(ssl.SSLWantReadError):
                client.unwrap()
        client.shutdown(socket.SHUT_WR)
        self.assertEqual(self.wait_for_close(), ConnectionDone)
        self.assertEqual(self.server.received, b"last words")

    def test_transport_reports_a_lost_connection_if_the_peer_resets_while_output_is_pending(self) -> None:
        client = self.connect()
        self.server.transport.registerProducer(self.server, True)
        self.server.transport.write(b"x" * LARGE_SIZE)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        self.assertEqual(self.wait_for_close(), ConnectionLost)
        self.assertEqual(self.server.calls[:2], ["made", "pause"])
        self.assertEqual(self.server.calls[-2:], ["stop", "lost"])
        self.server.transport.write(b"more")
        self.server.transport.loseConnection()
        self.turn(3)
        self.assertEqual(self.server.calls.count("lost"), 1)

    def test_writing_to_a_reset_connection_raises_no_exception(self) -> None:
        client = self.connect()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        for _ in range(3):
            self.server.transport.write(b"is anybody there?")
        self.assertEqual(self.server.calls, ["made"])
        self.assertIn(self.wait_for_close(), (ConnectionLost, ConnectionDone))

    def test_exception_in_a_protocol_handler_is_logged_and_closes_only_its_connection(self) -> None:
        client = self.connect()
        other = self.connect_another()

        def fail(server: Recorder, data: bytes) -> None:
            raise ValueError("a bug")

        self.server.on_data = fail
        client.send(b"x")
        self.assertIn(self.wait_for_close(), [ValueError])
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)
        self.more[1].on_data = lambda server, data: server.transport.write(data)
        other.send(b"still there")
        self.assertEqual(self.read(other, 11), b"still there")

    def test_exception_in_a_disconnect_handler_does_not_affect_other_connections(self) -> None:
        client = self.connect()
        other = self.connect_another()

        def fail() -> None:
            raise ValueError("a bug")

        self.server.on_lost = fail
        client.close()
        self.wait_for_close()
        self.turn(2)
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)
        self.more[1].on_data = lambda server, data: server.transport.write(data)
        other.send(b"still there")
        self.assertEqual(self.read(other, 11), b"still there")

    def connect_another(self) -> Any:
        """Return a second client."""
        calls, self.server.calls = self.server.calls, ["made"]
        other = self.connect()
        self.server.calls = calls
        self.until(lambda: len(self.more) == 2)
        return other

    # ------------------------------------------------------------ addresses and options

    def test_transport_reports_the_addresses_and_options_of_its_socket(self) -> None:
        client = self.connect()
        transport = self.server.transport
        self.assertEqual((transport.getPeer().host, transport.getPeer().port), client.getsockname())
        self.assertEqual((transport.getHost().host, transport.getHost().port), client.getpeername())
        for accepted in self.accepted():
            self.assertEqual(accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY), 1)
            self.assertEqual(accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE), 1)
        self.assertEqual(hasattr(transport, "getPeerCertificate"), self.secure)
        verifyObject(ITransport, transport)
        for interface in (IConsumer, IPushProducer):
            self.assertTrue(interface.providedBy(transport))

    def accepted(self) -> Iterator[socket.socket]:
        for reader in self.reactor.getReaders():
            handle = getattr(reader, "socket", None) or getattr(reader, "_socket", None)
            if isinstance(handle, socket.socket) and handle.getsockname() == self.listening.getsockname():
                with contextlib.suppress(OSError):
                    handle.getpeername()
                    yield handle

    def test_existing_connections_stay_open_when_their_listener_is_stopped(self) -> None:
        client = self.connect()
        self.port.stopListening()
        self.turn(2)
        self.server.transport.write(b"hello")
        self.assertEqual(self.read(client, 5), b"hello")
        again = serve_socket(self.listening, self.factory, self.reactor)
        with socket.socket() as other:
            other.connect(self.listening.getsockname())
            self.until(lambda: len(self.more) == 2)
        self.until(lambda: self.more[1].reason is not None)
        again.stopListening()
        self.turn(2)

    def test_connection_is_closed_if_the_factory_builds_no_protocol(self) -> None:
        self.factory.buildProtocol = lambda addr: None  # type: ignore[method-assign,assignment]
        with socket.socket() as client:
            client.connect(self.listening.getsockname())
            client.setblocking(False)
            self.assertEqual(self.read_to_end(client), b"")


class PlainContract(TransportContract):
    """The tests for connections that begin without TLS."""

    secure = False

    def test_transport_discards_incoming_data_once_it_starts_to_close(self) -> None:
        client = self.connect()
        self.server.transport.write(b"x" * LARGE_SIZE)
        self.server.transport.loseConnection()
        client.send(b"too late")
        with contextlib.suppress(ConnectionResetError):
            # What was sent too late makes the kernel reset the connection in the end.
            self.read_to_end(client)
        self.wait_for_close()
        self.assertEqual(self.server.received, b"")

    def test_data_that_was_written_before_starttls_is_sent_as_plain_text(self) -> None:
        client = self.connect()
        transport = self.server.transport
        transport.registerProducer(self.server, True)
        transport.write(b"y" * 200_000 + b"OK begin TLS")
        transport.startTLS(self.certificates)
        transport.write(b"in TLS ")
        self.assertEqual(self.read(client, 200_012)[-12:], b"OK begin TLS")
        secured = self.handshake(client)
        self.server.on_data = lambda server, data: server.transport.write(data.upper())
        secured.send(b"hello")
        self.assertEqual(self.read(secured, 12), b"in TLS HELLO")
        self.assertEqual(self.server.received, b"hello")
        self.assertTrue(hasattr(transport, "getPeerCertificate"))
        transport.unregisterProducer()
        transport.loseConnection()
        self.assertEqual(self.read_to_end(secured), b"")
        secured.close()
        self.wait_for_close()

    def test_transport_closes_the_connection_if_plain_text_arrives_after_starttls(self) -> None:
        client = self.connect()

        def secure(server: Recorder, data: bytes) -> None:
            server.transport.write(b"OK")
            server.transport.startTLS(self.certificates)

        self.server.on_data = secure
        client.send(b"STARTTLS\r\n")
        self.assertEqual(self.read(client, 2), b"OK")
        client.send(b"a LOGIN eve secret\r\n")
        self.wait_for_close()
        self.assertEqual(self.server.received, b"STARTTLS\r\n")

    def test_transport_works_on_a_unix_socket(self) -> None:
        path = f"{tempfile.gettempdir()}/sora-{id(self):x}"
        listening = bind_socket(UnixAddress(path))
        self.addCleanup(Path(path).unlink)
        self.addCleanup(listening.close)
        port = serve_socket(listening, self.factory, self.reactor)
        self.server.on_data = lambda server, data: server.transport.write(repr(server.transport.getPeer()).encode())
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
            client.setblocking(False)
            client.send(b"who am I?")
            self.assertIn(b"UNIXAddress", self.read(client, 11))
        self.wait_for_close()
        port.stopListening()
        self.turn(2)


class TlsContract(TransportContract):
    """The tests for TLS connections."""

    secure = True

    def test_changed_certificate_is_used_for_the_next_connection(self) -> None:
        first = self.connect().getpeercert(binary_form=True)
        directory = Path(self.mktemp())
        directory.mkdir()
        self.certificates._cert_file, self.certificates._key_file = ensure_self_signed(directory, "other")
        self.assertTrue(self.certificates.reload())
        self.server.calls.clear()
        plain = socket.create_connection(self.listening.getsockname())
        plain.setblocking(False)
        self.assertTrue(self.handshake(plain).getpeercert(binary_form=True) != first)

    def test_transport_accepts_handshakes_with_both_tls12_and_tls13(self) -> None:
        for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
            plain = socket.create_connection(self.listening.getsockname())
            plain.setblocking(False)
            client = self.handshake(plain, minimum_version=version, maximum_version=version)
            self.assertEqual(client.version(), name)
            self.assertEqual(client.selected_alpn_protocol(), None)
            self.assertEqual(client.compression(), None)
            client.close()

    def test_invalid_tls_handshake_closes_the_connection(self) -> None:
        for nonsense in (b"a CAPABILITY\r\n", b"\x16\x03\x01\xff\xff" + bytes(70_000), b""):
            count = len(self.more)
            with socket.socket() as plain:
                plain.connect(self.listening.getsockname())
                plain.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    plain.send(nonsense)
                plain.shutdown(socket.SHUT_WR)
                self.until(lambda: len(self.more) > count)  # noqa: B023  called at once
                ended = self.more[-1]
                self.until(lambda: ended.reason is not None)  # noqa: B023
            self.assertEqual(ended.received, b"")

    # Covers T6 of docs/develop/test-cases.md.
    def test_tls_1_1_is_refused(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.set_ciphers("ALL:@SECLEVEL=0")
        context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_1
        plain = socket.create_connection(self.listening.getsockname())
        self.addCleanup(plain.close)
        plain.setblocking(False)
        client = context.wrap_socket(plain, do_handshake_on_connect=False)
        self.addCleanup(client.close)

        def refused() -> bool:
            try:
                client.do_handshake()
            except ssl.SSLWantReadError:
                return False
            except OSError:
                return True
            self.fail("the version was taken")
            return True

        self.until(refused)

    def test_tls_renegotiation_is_refused(self) -> None:
        context = SSL.Context(SSL.TLS_CLIENT_METHOD)
        context.set_max_proto_version(SSL.TLS1_2_VERSION)
        plain = socket.create_connection(self.listening.getsockname())
        self.addCleanup(plain.close)
        plain.setblocking(False)
        client = SSL.Connection(context, plain)
        client.set_connect_state()

        def try_handshake() -> bool:
            with contextlib.suppress(SSL.WantReadError):
                client.do_handshake()
                return True
            return False

        self.until(try_handshake)
        client.send(b"before")
        self.until(lambda: self.server.received == b"before")
        client.renegotiate()

        def refused() -> bool:
            try:
                client.do_handshake()
            except SSL.WantReadError:
                return False
            except SSL.Error:
                return True
            self.fail("the handshake was taken")
            return True

        self.until(refused)

    def test_tls_client_gets_the_bye_even_if_the_server_sends_it_before_the_handshake(self) -> None:
        def refuse(server: Recorder) -> None:
            server.transport.write(b"* BYE too many\r\n")
            server.transport.loseConnection()

        self.server.on_made = refuse
        client = self.connect()
        self.assertEqual(self.read_to_end(client), b"* BYE too many\r\n")
        self.leave(client)
        self.assertEqual(self.wait_for_close(), ConnectionDone)

    def test_client_that_has_vanished_breaks_no_other_connection(self) -> None:
        gone, staying = self.connect(), self.connect()
        for client, server in zip((gone, staying), self.more, strict=True):
            server.transport.write(b"hello")
            self.read(client, 5)
        gone.close()
        # The first write provokes a reset, and a later one meets the broken pipe.
        for _ in range(3):
            self.server.transport.write(b"x")
        other = self.more[1]
        other.transport.write(b"y" * LARGE_SIZE)
        other.transport.doWrite()
        self.assertEqual(len(self.read(staying, LARGE_SIZE)), LARGE_SIZE)
        self.assertIsNone(other.reason)

    def test_closing_a_tls_transport_sends_close_notify(self) -> None:
        client = self.connect()
        client.suppress_ragged_eofs = False
        self.server.transport.write(b"x")
        self.server.transport.loseConnection()
        self.assertEqual(self.read_to_end(client), b"x")
        client.close()
        self.wait_for_close()


class ClearTests(PlainContract, SynchronousTestCase):
    pass


class SecureTests(TlsContract, SynchronousTestCase):
    def test_client_can_resume_a_tls_session(self) -> None:
        first = self.connect()
        self.server.transport.write(b"ticket comes first")
        self.read(first, 18)
        session = first.session
        plain = socket.create_connection(self.listening.getsockname())
        plain.setblocking(False)
        again = first.context.wrap_socket(
            plain, do_handshake_on_connect=False, server_hostname="mail.example.org", session=session
        )
        self.addCleanup(again.close)

        def done() -> bool:
            with contextlib.suppress(ssl.SSLWantReadError):
                again.do_handshake()
                return True
            return False

        self.until(done)
        self.assertTrue(again.session_reused)
