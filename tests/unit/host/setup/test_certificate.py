"""The certificate that quickstart puts where sora and Postfix read it."""

import shutil
from pathlib import Path

from twisted.trial import unittest

from sora.core.errors import ConfigurationInvalid
from sora.host.setup import certificate
from sora.net import key_pair
from sora.net.tls import ensure_self_signed


class InstallCertificateTests(unittest.SynchronousTestCase):
    """A host on which quickstart may have run before."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.file, self.key = self.folder / "tls-cert.pem", self.folder / "tls-key.pem"
        self.patch(certificate, "TLS_FOLDER", self.folder)
        self.patch(certificate, "CERTIFICATE_FILE", self.file)
        self.patch(certificate, "KEY_FILE", self.key)
        self.patch(shutil, "chown", lambda *_: None)

    def names(self) -> set[str]:
        """Return the hosts that the certificate is for."""
        return set(key_pair.read_key_pair(self.file, self.key).hostnames)

    def test_quickstart_creates_a_certificate_if_the_host_has_none(self) -> None:
        certificate.install_certificate(None, "mail.example.org")
        self.assertIn("mail.example.org", self.names())
        self.assertEqual(sorted(one.name for one in self.folder.iterdir()), ["tls-cert.pem", "tls-key.pem"])

    def test_quickstart_keeps_an_existing_certificate_for_the_same_host(self) -> None:
        certificate.install_certificate(None, "mail.example.org")
        before = self.file.read_bytes()
        certificate.install_certificate(None, "mail.example.org")
        self.assertEqual(self.file.read_bytes(), before)

    def test_quickstart_backs_up_and_replaces_a_certificate_that_is_for_another_host_name(self) -> None:
        certificate.install_certificate(None, "old.example.org")
        before = (self.file.read_bytes(), self.key.read_bytes())
        certificate.install_certificate(None, "mail.example.org")
        self.assertIn("mail.example.org", self.names())
        kept = [self.folder / f"{one.name}.old" for one in (self.file, self.key)]
        self.assertEqual(tuple(one.read_bytes() for one in kept), before)

    def test_quickstart_replaces_its_self_signed_certificate_with_the_operators_certificate(self) -> None:
        certificate.install_certificate(None, "mail.example.org")
        source = Path(self.mktemp())
        source.mkdir()
        given = certificate.OperatorCertificate(*ensure_self_signed(source, "mail.example.org"))
        certificate.install_certificate(given, "mail.example.org")
        self.assertTrue(certificate.is_installed(given))
        self.assertEqual(self.key.stat().st_mode & 0o777, 0o640)

    def test_quickstart_refuses_a_certificate_issued_for_another_host(self) -> None:
        source = Path(self.mktemp())
        source.mkdir()
        files = ensure_self_signed(source, "mail.example.org")
        self.assertEqual(certificate.check_certificate(*files, "mail.example.org").cert_file, files[0])
        error = self.assertRaises(ConfigurationInvalid, certificate.check_certificate, *files, "imap.example.net")
        self.assertIn("not for imap.example.net", str(error))
