"""Tests of finding certbot's certificate by its names."""

import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from twisted.trial.unittest import SynchronousTestCase

from sora.host.setup import certificate

HOST = "mail.example.org"


class CertbotTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.patch(certificate, "LETSENCRYPT", self.folder)
        self.patch(certificate, "CERTIFICATE_FILE", self.folder / "fullchain.pem")
        self.patch(certificate, "KEY_FILE", self.folder / "privkey.pem")

    def issue(self, folder: str, *names: str, days: int = 60) -> Path:
        """Write a certificate that ends after some days, and return its folder."""
        key, pem, end = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM, datetime.now(UTC)
        end += timedelta(days)
        subject, issuer = (x509.Name.from_rfc4514_string(f"CN={name}") for name in (names[0], "Authority"))
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), 1, end - timedelta(90), end)
        builder = builder.add_extension(x509.SubjectAlternativeName(list(map(x509.DNSName, names))), critical=False)
        (path := self.folder / "live" / folder).mkdir(parents=True)
        (path / "fullchain.pem").write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem))
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (path / "privkey.pem").write_bytes(private)
        return path

    def find_folder(self) -> Path | None:
        found = certificate.find_certbot_certificate(HOST)
        return found and found.lineage

    def test_certificate_is_found_by_any_of_its_names(self) -> None:
        self.assertIsNone(self.find_folder())
        self.issue("www.example.org", "www.example.org")
        self.issue("ended", HOST, days=-1)
        (self.folder / "live/README").touch()
        self.assertIsNone(self.find_folder())
        self.assertEqual(self.issue("example.org", "example.org", HOST), self.find_folder())
        self.assertEqual(self.issue("wildcard", "*.example.org", days=70), self.find_folder())

    def test_folder_of_the_host_comes_first_unless_its_certificate_has_ended(self) -> None:
        second = self.issue(f"{HOST}-0001", HOST)
        own = self.issue(HOST, HOST, days=30)
        self.assertEqual(self.find_folder(), own)
        shutil.rmtree(own)
        self.issue(HOST, HOST, days=-1)
        self.assertEqual(self.find_folder(), second)

    def test_installed_certificate_stays_whether_it_is_certbots_or_not(self) -> None:
        installed = self.issue("example.org", "example.org", HOST, days=30)
        shutil.copytree(installed, self.folder, dirs_exist_ok=True)
        self.issue("wildcard", "*.example.org")
        self.assertEqual(self.find_folder(), installed)
        shutil.rmtree(installed)
        self.assertIsNone(self.find_folder())
