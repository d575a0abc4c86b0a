"""Tests of loading certificate and key files, and of the error messages for unusable files."""

import ssl
import threading
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.trial.unittest import SynchronousTestCase

from sora.config.secret import Secret
from sora.core.errors import ConfigurationInvalid
from sora.net import key_pair
from sora.net.tls import ServerCertificates
from tests.unit.net.authorities import LEAF, MIDDLE, ROOT, UNRELATED

PASSWORD = b"sesame \xc3\xbc"


class KeyPairTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.mktemp())
        self.directory.mkdir()
        self.cert = self.file("cert.pem", LEAF.pem + MIDDLE.pem)
        self.key = self.file("key.pem", LEAF.private())

    def file(self, name: str, content: bytes) -> Path:
        path = self.directory / name
        path.write_bytes(content)
        return path

    def complaint(self, cert: Path, key: Path, password: bytes | None = None) -> str:
        with self.assertRaises(ConfigurationInvalid) as caught:
            key_pair.read_key_pair(cert, key, password)
        return str(caught.exception)

    def sent(self, certificates: ServerCertificates) -> list[x509.Certificate]:
        """Return the chain that a client gets."""
        context: Any = ssl.create_default_context(cadata=ROOT.pem.decode())
        here, there = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = context.wrap_bio(here, there, server_hostname="mail.example.org")
        server = certificates.ssl_context().wrap_bio(there, here, server_side=True)
        for _ in range(3):
            for end in (client, server):
                try:
                    end.do_handshake()
                except ssl.SSLWantReadError:
                    continue
        return [x509.load_der_x509_certificate(client.getpeercert(True))]

    def test_server_sorts_a_certificate_chain_that_is_in_the_wrong_order_in_the_file(self) -> None:
        for parts in ((MIDDLE, LEAF), (ROOT, MIDDLE, LEAF), (LEAF, ROOT, MIDDLE), (UNRELATED, LEAF, MIDDLE)):
            cert = self.file("other.pem", b"\n".join(one.pem for one in parts))
            pair = key_pair.read_key_pair(cert, self.key)
            self.assertEqual(pair.chain[:2], (LEAF.certificate, MIDDLE.certificate))
            self.assertEqual(len(pair.chain), len(parts))
            self.assertFalse(pair.is_chain_ordered)
            # A client that trusts only the root accepts it, so the intermediates were sent.
            certificates = ServerCertificates(cert, self.key)
            self.assertEqual(self.sent(certificates), [LEAF.certificate])
        self.assertTrue(key_pair.read_key_pair(self.cert, self.key).is_chain_ordered)
        self.assertEqual(self.sent(ServerCertificates(self.cert, self.key)), [LEAF.certificate])

    def test_certificate_and_key_may_be_one_file(self) -> None:
        for content in (LEAF.pem + LEAF.private(), LEAF.private(PrivateFormat.TraditionalOpenSSL) + LEAF.pem):
            both = self.file("both.pem", b"Bag Attributes\n    friendlyName: mail\n" + content + MIDDLE.pem)
            self.assertEqual(self.sent(ServerCertificates(both, both)), [LEAF.certificate])

    def test_pem_files_with_crlf_line_ends_are_accepted(self) -> None:
        for parts in ((LEAF, MIDDLE), (MIDDLE, LEAF)):
            cert = self.file("dos.pem", b"".join(one.pem for one in parts).replace(b"\n", b"\r\n"))
            for sealed in (None, PASSWORD):
                key = self.file("dos.key", LEAF.private(password=sealed).replace(b"\n", b"\r\n"))
                secret = None if sealed is None else Secret(sealed.decode())
                self.assertEqual(self.sent(ServerCertificates(cert, key, password=secret)), [LEAF.certificate])

    def test_encrypted_tls_key_is_decrypted_with_the_configured_password(self) -> None:
        for shape in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL):
            key = self.file("sealed.pem", LEAF.private(shape, PASSWORD))
            certificates = ServerCertificates(self.cert, key, password=Secret(PASSWORD.decode()))
            self.assertEqual(self.sent(certificates), [LEAF.certificate])
            self.assertIn(
                f"{key}: the configured password does not decrypt it", self.complaint(self.cert, key, b"wrong")
            )
        # An unneeded password is ignored.
        ServerCertificates(self.cert, self.key, password=Secret("x"))

    def test_encrypted_tls_key_without_a_password_fails_instead_of_prompting(self) -> None:
        answered = threading.Event()

        def read(key: Path) -> None:
            with self.assertRaises(ConfigurationInvalid) as caught:
                ServerCertificates(self.cert, key)
            self.assertIn("tls.key_password", str(caught.exception))
            answered.set()

        for shape in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL):
            answered.clear()
            key = self.file("sealed.pem", LEAF.private(shape, PASSWORD))
            # A question on the terminal would keep the thread for ever.
            threading.Thread(target=read, args=(key,), daemon=True).start()
            self.assertTrue(answered.wait(30))

    def test_unusable_certificate_or_key_file_is_reported_with_path_and_reason(self) -> None:
        none, text = self.directory / "none.pem", self.file("text.pem", b"hello")
        der = self.file("cert.der", LEAF.certificate.public_bytes(Encoding.DER))
        key_der = self.file("key.der", LEAF.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))
        half = self.file("half.pem", LEAF.pem[:200])
        foreign = self.file("foreign.pem", UNRELATED.private())
        for cert, key, reasons in (
            (none, self.key, [f"{none}: No such file"]),
            (self.cert, none, [f"{none}: No such file"]),
            (none, text, [f"{none}: No such file", f"{text}: contains no private key in PEM format"]),
            (self.directory, self.key, [f"{self.directory}: Is a directory"]),
            (text, self.key, [f"{text}: contains no certificate in PEM format"]),
            (half, self.key, [f"{half}: its certificate is damaged"]),
            (self.cert, self.cert, [f"{self.cert}: contains no private key"]),
            (self.key, self.key, [f"{self.key}: contains no certificate"]),
            (der, self.key, [f"{der}: is DER, not PEM"]),
            (self.cert, key_der, [f"{key_der}: is DER, not PEM"]),
            (self.cert, foreign, [f"{foreign}: is not the key of {self.cert}", "CN=mail.example.org"]),
        ):
            said = self.complaint(cert, key)
            for reason in reasons:
                self.assertIn(reason, said)

    def test_damaged_rsa_key_is_detected(self) -> None:
        good = rsa.generate_private_key(65537, 2048)
        numbers = good.private_numbers()
        bad = rsa.RSAPrivateNumbers(
            p=numbers.p,
            q=numbers.q,
            d=numbers.d + 2,
            dmp1=numbers.dmp1 + 2,
            dmq1=numbers.dmq1,
            iqmp=numbers.iqmp,
            public_numbers=numbers.public_numbers,
        ).private_key(unsafe_skip_rsa_key_validation=True)
        for key, said in ((good, "is not the key of"), (bad, "its RSA key is damaged")):
            file = self.file("rsa.pem", key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
            self.assertIn(said, self.complaint(self.cert, file))

    def test_repr_of_a_tls_key_pair_hides_the_private_key(self) -> None:
        pair = key_pair.read_key_pair(self.cert, self.key)
        self.assertNotIn("PrivateKey", repr(pair))
