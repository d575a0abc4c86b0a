"""Tests of TLS channel bindings for SASL."""

import contextlib
import ssl
from typing import Any

from cryptography.hazmat.primitives import hashes
from OpenSSL import SSL
from twisted.trial.unittest import SynchronousTestCase

from sora.net.sasl import find_bindings, is_bindable
from tests.unit.net.authorities import LEAF


class Transport:
    """A transport as far as its TLS concerns us."""

    def __init__(self, handle: Any) -> None:
        self._handle = handle

    def getHandle(self) -> Any:  # noqa: N802  Twisted's name
        return self._handle


def pair() -> tuple[SSL.Connection, SSL.Connection]:
    """Return the ends of a connection whose handshake is over: the server's, the client's."""
    context = SSL.Context(SSL.TLS_SERVER_METHOD)
    context.use_certificate(LEAF.certificate)
    context.use_privatekey(LEAF.key)
    ends = SSL.Connection(context, None), SSL.Connection(SSL.Context(SSL.TLS_CLIENT_METHOD), None)
    ends[0].set_accept_state()
    ends[1].set_connect_state()
    for _ in range(4):
        for here, there in (ends, ends[::-1]):
            with contextlib.suppress(SSL.WantReadError):
                here.do_handshake()
            with contextlib.suppress(SSL.WantReadError):
                there.bio_write(here.bio_read(65_536))
    return ends


class ChannelTests(SynchronousTestCase):
    def test_tls_channel_binding_matches_that_of_the_client_and_is_unique_per_connection(self) -> None:
        (server, client), (other, _) = pair(), pair()
        found = find_bindings(Transport(server))
        self.assertEqual(found["tls-exporter"], client.export_keying_material(b"EXPORTER-Channel-Binding", 32, b""))
        self.assertNotEqual(found["tls-exporter"], find_bindings(Transport(other))["tls-exporter"])
        self.assertEqual(found["tls-server-end-point"], LEAF.certificate.fingerprint(hashes.SHA256()))

    def test_connection_without_a_completed_tls_handshake_has_no_channel_bindings(self) -> None:
        plain = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
        for transport in (Transport(plain), Transport(None), object()):
            self.assertEqual((is_bindable(transport), find_bindings(transport)), (False, {}))
