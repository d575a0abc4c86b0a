"""T5 on sockets: the data after a PROXY header is served normally, by both transports, with and without TLS."""

import contextlib
import socket
import tempfile
from ipaddress import ip_network
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.core.network.listening import UnixAddress
from sora.core.network.origin import ForwardedOrigin
from sora.net.connection_limits import TrustedProxies
from sora.net.listeners import bind_socket, serve_socket
from sora.net.proxied_port import ProxiedPort
from tests.integration.net.transports import Recorder, SteppedReactorCase
from tests.unit.protocols.wire.headers import CLIENT, binary, line

LOOPBACK = [ip_network("127.0.0.0/8")]
ORIGIN = ForwardedOrigin(address=CLIENT, port=56324)


class ProxiedPortCase(SteppedReactorCase):
    """A port behind proxies, and what it logs."""

    def setUp(self) -> None:
        super().setUp()
        self.lines: list[str] = []
        self.patch(ProxiedPort, "log", self)
        self.server.on_data = lambda server, data: server.transport.write(data)

    def warn(self, text: str, **values: Any) -> None:
        """Record a warning in place of the log."""
        self.lines.append(text.format(**values))

    def connect_and_send(self, *pieces: bytes) -> socket.socket:
        """Connect and send some pieces, each seen by the server before the next one leaves."""
        client = socket.create_connection(self.listening.getsockname())
        self.addCleanup(client.close)
        client.setblocking(False)
        self.turn()
        for piece in pieces:
            client.send(piece)
            self.turn(2)
        return client

    def end_wait_for_header(self) -> None:
        """Let the timeout for the header pass at once."""
        for call in self.reactor.getDelayedCalls():
            call.reset(0)

    def assert_closed(self, client: socket.socket) -> None:
        """Assert that the connection closes without data; unread bytes turn the close into a reset."""
        with contextlib.suppress(ConnectionResetError):
            self.assertEqual(self.read_to_end(client), b"")

    def assert_echo(self, client: socket.socket) -> None:
        """Send data, over TLS if configured, and assert that it is echoed."""
        speaking = self.handshake(client) if self.secure else client
        speaking.send(b"some words")
        self.assertEqual(self.read(speaking, 10), b"some words")


class RequiredHeaderCase(ProxiedPortCase):
    """A port that requires a PROXY header."""

    proxies = TrustedProxies(networks=LOOPBACK, timeout=600.0)

    # Covers T5 of docs/develop/test-cases.md.
    def test_server_takes_the_client_address_from_the_proxy_protocol_header(self) -> None:
        for header in (line(), binary(checksum=True)):
            self.server = Recorder()
            self.server.on_data = lambda server, data: server.transport.write(data)
            self.factory.buildProtocol = lambda addr: self.server  # type: ignore[method-assign,assignment]
            self.assert_echo(self.connect_and_send(header))
            self.assertEqual((self.server.origin, self.server.received), (ORIGIN, b"some words"))

    # Covers T5 of docs/develop/test-cases.md.
    def test_proxy_protocol_header_is_parsed_even_if_it_arrives_one_octet_at_a_time(self) -> None:
        header = binary()
        client = self.connect_and_send(*(header[at : at + 1] for at in range(len(header))))
        self.assert_echo(client)
        self.assertEqual(self.server.origin, ORIGIN)

    # Covers T5 of docs/develop/test-cases.md.
    def test_server_closes_a_connection_that_sends_a_second_proxy_protocol_header(self) -> None:
        self.assert_closed(self.connect_and_send(line() + binary()))
        self.assertIn("two PROXY headers", self.lines[0])
        self.assertEqual(self.more, [])

    # Covers T5 of docs/develop/test-cases.md.
    def test_invalid_proxy_header_is_logged_with_the_reason(self) -> None:
        self.assert_closed(self.connect_and_send(line().replace(b"7", b"777", 1)))
        self.assertIn("it has a wrong address", self.lines[0])

    # Covers T5 of docs/develop/test-cases.md.
    def test_server_closes_a_connection_that_lacks_the_required_proxy_protocol_header(self) -> None:
        self.assert_closed(self.connect_and_send(b"\x16\x03\x01 or a1 NOOP"))
        self.assertIn("begins without a PROXY header", self.lines[0])
        client = self.connect_and_send(b"PROX")
        self.end_wait_for_header()
        self.assert_closed(client)
        self.assertIn("no PROXY header has come within 600 seconds", self.lines[1])
        self.assertEqual(self.more, [])

    def test_server_logs_nothing_if_a_client_disconnects_before_the_proxy_protocol_header(self) -> None:
        self.connect_and_send().close()
        port: Any = self.port
        self.until(lambda: not port.pending_connections)
        self.assertEqual((self.lines, self.more), ([], []))

    def test_stopping_a_listener_closes_connections_whose_proxy_protocol_header_is_incomplete(self) -> None:
        client = self.connect_and_send(b"PROXY")
        self.port.stopListening()
        self.assert_closed(client)
        self.assertEqual(self.reactor.getDelayedCalls(), [])

    def test_proxy_protocol_header_is_trusted_if_it_arrives_over_a_unix_socket(self) -> None:
        if self.secure:
            return
        # The path of a unix socket must be short.
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        path = f"{directory.name}/s"
        listening = bind_socket(UnixAddress(path))
        self.addCleanup(listening.close)
        port = serve_socket(listening, self.factory, self.reactor, proxies=TrustedProxies(networks=[]))
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
            client.setblocking(False)
            client.send(line())
            self.assert_echo(client)
        self.assertEqual(self.server.origin, ORIGIN)
        self.wait_for_close()
        port.stopListening()
        self.turn(2)


class UntrustedProxyCase(ProxiedPortCase):
    """A port that does not trust this host as a proxy."""

    proxies = TrustedProxies(networks=[ip_network("192.0.2.0/24")])

    # Covers T5 of docs/develop/test-cases.md.
    def test_proxy_header_from_an_untrusted_address_is_refused(self) -> None:
        self.assert_closed(self.connect_and_send(line()))
        self.assertIn("trusted_networks names no proxy there", self.lines[0])


class OptionalHeaderCase(ProxiedPortCase):
    """A port on which the PROXY header is optional."""

    proxies = TrustedProxies(networks=LOOPBACK, is_required=False, timeout=600.0)

    def test_listener_loses_no_data_if_a_client_omits_the_optional_proxy_protocol_header(self) -> None:
        if self.secure:
            self.assert_echo(self.connect_and_send())
        else:
            client = self.connect_and_send(b"P", b"R", b"IVATE")
            self.assertEqual(self.read(client, 7), b"PRIVATE")
        self.assertEqual(self.server.origin, None)

    def test_server_sends_its_greeting_even_if_an_optional_proxy_protocol_header_never_arrives(self) -> None:
        self.server.on_made = lambda server: server.transport.write(b"hello")
        client = self.connect_and_send()
        self.end_wait_for_header()
        self.until(lambda: self.more)
        self.assertEqual(self.read(self.handshake(client) if self.secure else client, 5), b"hello")

    def test_tls_port_disconnects_a_client_that_starts_with_neither_tls_nor_a_proxy_header(self) -> None:
        if self.secure:
            self.assert_closed(self.connect_and_send(b"P", b"ASS"))
            self.assertIn("neither with a PROXY header nor with TLS", self.lines[0])


class ClearRequiredTests(RequiredHeaderCase, SynchronousTestCase):
    secure = False


class SecureRequiredTests(RequiredHeaderCase, SynchronousTestCase):
    secure = True


class ClearUntrustedTests(UntrustedProxyCase, SynchronousTestCase):
    secure = False


class SecureUntrustedTests(UntrustedProxyCase, SynchronousTestCase):
    secure = True


class ClearOptionalTests(OptionalHeaderCase, SynchronousTestCase):
    secure = False


class SecureOptionalTests(OptionalHeaderCase, SynchronousTestCase):
    secure = True
