"""Tests of S3 over TLS: certificate verification, and timeouts for a silent peer."""

from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.ssl import PrivateCertificate
from twisted.trial import unittest

from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.core.errors import ObjectStoreUnavailable, StoreInterrupted
from sora.storage.s3.client import S3ObjectStore
from sora.transport import web_client
from tests.integration.s3.certificates import certificate
from tests.integration.s3.fake_s3 import ACCESS, REGION, SECRET, Fault, Server
from tests.integration.s3.quirky_s3 import FakeResolver
from tests.support.long import long_test


class Greeter(Protocol):
    """A server that sends a plain-text greeting."""

    def connectionMade(self) -> None:
        self.transport.write(b"220 mx.example.org ESMTP\r\n")


class TlsTests(unittest.TestCase):
    """A server with a certificate of its own."""

    def serve(self, name: str = "localhost") -> Server:
        key, public = certificate(name)
        self.ca_file = Path(self.mktemp())
        self.ca_file.write_bytes(b"# the one we trust\n" + public)
        server = Server(reactor, tls=PrivateCertificate.loadPEM(key + public).options())
        self.addCleanup(server.stop)
        return server

    def store(self, server: Server, **settings: Any) -> S3ObjectStore:
        values: dict[str, Any] = {
            "bucket": "mail",
            "region": REGION,
            "endpoint": server.endpoint,
            "path_style": True,
            "access_key": ACCESS,
            "secret_key": Secret(SECRET),
            "attempts_max": 1,
            "ca_file": self.ca_file,
        }
        store = S3ObjectStore(S3Section(**(values | settings)), reactor)
        self.addCleanup(store.close)
        return store

    async def test_s3_client_trusts_the_configured_certificate_authority(self) -> None:
        store = self.store(self.serve())
        await store.put("a", b"data")
        self.assertEqual(await store.get("a"), b"data")

    # Covers T2 of docs/develop/test-cases.md.
    async def test_s3_client_refuses_a_certificate_from_an_unknown_authority(self) -> None:
        server = self.serve()
        with self.assertRaises(ObjectStoreUnavailable) as caught:
            await self.store(server, ca_file=None).put("a", b"data")
        self.assertIn("not trusted: self-signed certificate (s3.ca_file", str(caught.exception))
        self.assertNotIsInstance(caught.exception, StoreInterrupted)
        self.assertEqual(server.s3.requests, [])

    # Covers T2 of docs/develop/test-cases.md.
    async def test_s3_client_refuses_a_certificate_for_another_host_name(self) -> None:
        server = self.serve("other.example.org")
        with self.assertRaises(ObjectStoreUnavailable) as caught:
            await self.store(server).put("a", b"data")
        self.assertIn("certificate does not match the host name", str(caught.exception))
        self.assertEqual(server.s3.requests, [])

    async def test_s3_client_uses_path_style_urls_if_the_certificate_does_not_cover_the_bucket_host(self) -> None:
        server = self.serve("s3.store.test")
        self.patch(web_client, "GAIResolver", lambda *_: FakeResolver(".store.test"))
        endpoint = server.endpoint.replace("localhost", "s3.store.test")
        store = self.store(server, endpoint=endpoint, path_style=None)
        await store.put("a", b"data")
        self.assertEqual(await store.get("a"), b"data")
        self.assertEqual([uri for _, uri in server.s3.requests], ["/mail/a"] * 2)

    async def test_s3_client_accepts_a_certificate_for_the_ip_address_of_the_endpoint(self) -> None:
        server = self.serve("127.0.0.1")
        store = self.store(server, endpoint=server.endpoint.replace("localhost", "127.0.0.1"), path_style=None)
        await store.put("a", b"data")
        self.assertEqual(await store.get("a"), b"data")

    async def test_s3_client_reports_a_tls_error_if_an_https_endpoint_does_not_speak_tls(self) -> None:
        self.serve()
        greeter = reactor.listenTCP(0, Factory.forProtocol(Greeter), interface="127.0.0.1")
        self.addCleanup(greeter.stopListening)
        store = self.store(self.serve(), endpoint=f"https://127.0.0.1:{greeter.getHost().port}")
        with self.assertRaises(ObjectStoreUnavailable) as caught:
            await store.get("a")
        self.assertIn("TLS failed", str(caught.exception))

    async def test_s3_client_accepts_any_certificate_if_verification_is_off(self) -> None:
        store = self.store(self.serve("other.example.org"), ca_file=None, verify=False)
        await store.put("a", b"data")
        self.assertEqual(await store.get("a"), b"data")

    async def test_s3_request_over_tls_times_out_if_the_server_never_answers(self) -> None:
        server = self.serve()
        store = self.store(server, timeout=0.2, deadline=0.3)
        server.s3.faults = lambda _: Fault.STALL
        with self.assertRaises(ObjectStoreUnavailable):
            await store.get("a")

    @long_test
    async def test_s3_download_over_tls_times_out_if_it_stalls_halfway(self) -> None:
        server = self.serve()
        store = self.store(server, timeout=0.5, deadline=0.6)
        server.s3.objects["a"] = (b"x" * 100_000, 0.0)
        server.s3.faults = lambda _: Fault.HALF
        with self.assertRaises(ObjectStoreUnavailable):
            await store.get("a")
