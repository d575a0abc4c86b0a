"""Tests which certificates of other servers a client accepts, by handshakes in memory."""

import contextlib
import ssl
import tempfile
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from twisted.trial import unittest

from sora.core.errors import ConfigurationInvalid
from sora.core.network.tls_context import describe_tls_error, make_client_context
from tests.unit.net.authorities import MIDDLE, ROOT, Authority


def make_plain_authority() -> Authority:
    """Return an authority without a key usage, as `openssl req -x509` makes it."""
    authority = Authority("firm")
    times = authority.certificate.not_valid_before_utc, authority.certificate.not_valid_after_utc
    builder = x509.CertificateBuilder(authority.name, authority.name, authority.key.public_key(), 1, *times)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    authority.certificate = builder.sign(authority.key, hashes.SHA256())
    return authority


class ClientContextTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def shake_hands(self, shown: Authority, trusted: Authority, host: str = "mail.example.org") -> str:
        """Return why the client refuses the server; nothing if it accepts it."""
        (file := self.folder / "server.pem").write_bytes(shown.pem + shown.private())
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = make_client_context(ca_file=trusted.pem).wrap_bio(down, up, server_hostname=host)
        for side in (client, context.wrap_bio(up, down, server_side=True)):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        try:
            client.do_handshake()
        except ssl.SSLCertVerificationError as error:
            return describe_tls_error(error).removeprefix("TLS failed: ")
        return ""

    def test_authority_with_the_defaults_of_openssl_is_accepted(self) -> None:
        authority = make_plain_authority()
        self.assertEqual(self.shake_hands(Authority("mail.example.org", authority), authority), "")

    def test_trusted_file_may_have_an_intermediate_or_the_servers_own_certificate(self) -> None:
        shown = Authority("mail.example.org", MIDDLE)
        self.assertEqual([self.shake_hands(shown, trusted) for trusted in (MIDDLE, shown)], ["", ""])
        self.assertIn("unable to get local issuer", self.shake_hands(shown, Authority("another", ROOT)))

    def test_refusal_names_the_host_and_the_cause(self) -> None:
        for host, name, hosts in (
            ("relay.local", "a.example", ["*.local"]),
            ("127.0.0.1", "127.0.0.1", []),
            ("relay", "a.example", []),
        ):
            reason = self.shake_hands(Authority(name, ROOT, hosts=hosts), ROOT, host)
            self.assertRegex(reason, f"certificate verify failed: .* mismatch, certificate is not valid for '{host}'")

    def test_host_may_have_an_umlaut_or_an_underscore(self) -> None:
        shown = Authority("a.example", ROOT, hosts=["xn--mller-kva.example", "my_relay"])
        self.assertEqual([self.shake_hands(shown, ROOT, host) for host in ("müller.example", "my_relay")], ["", ""])

    def test_file_is_read_as_people_save_it(self) -> None:
        text = "# Müller AG\n".encode() + ROOT.pem + b"\n" + MIDDLE.pem
        for content in (text, text.replace(b"\n", b"\r\n"), b"\xef\xbb\xbf" + ROOT.pem + MIDDLE.pem):
            (file := self.folder / "ca.pem").write_bytes(content)
            counts = [len(make_client_context(ca_file=source).get_ca_certs()) for source in (file, content)]
            self.assertEqual(counts, [2, 2])

    def test_unusable_file_is_an_error_of_the_configuration(self) -> None:
        (self.folder / "key.pem").write_bytes(ROOT.private())
        for name, cause in (("none.pem", "No such file"), ("key.pem", "it contains no certificate")):
            with self.assertRaisesRegex(ConfigurationInvalid, f"{name}: {cause}"):
                make_client_context(ca_file=self.folder / name)
