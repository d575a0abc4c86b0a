"""Tests of self-signed certificates and of reloading certificate files."""

import os
import ssl
from pathlib import Path
from typing import Any

from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from sora.net import tls


class CertificateTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.mktemp())
        self.directory.mkdir()
        self.now = 0.0

    def test_self_signed_certificate_is_created_once_with_key_mode_0600(self) -> None:
        cert, key = tls.ensure_self_signed(self.directory, "mail.example.org")
        first = cert.read_bytes()
        self.assertEqual(os.stat(key).st_mode & 0o777, 0o600)
        names = x509.load_pem_x509_certificate(first).extensions.get_extension_for_class(x509.SubjectAlternativeName)
        self.assertEqual(names.value.get_values_for_type(x509.DNSName), ["mail.example.org", "localhost"])
        self.assertEqual(tls.ensure_self_signed(self.directory, "mail.example.org"), (cert, key))
        self.assertEqual(cert.read_bytes(), first)
        self.assertEqual(sorted(entry.name for entry in self.directory.iterdir()), ["tls-cert.pem", "tls-key.pem"])

    def test_self_signed_certificate_changes_only_from_a_container_id_to_a_real_name(self) -> None:
        names = ("0123456789ab", "ba9876543210", "sora.localdomain", "mail.example.org", "mx.example.org")
        texts = [tls.ensure_self_signed(self.directory, name)[0].read_bytes() for name in names]
        self.assertEqual(texts, [texts[0]] * 3 + [texts[3]] * 2)
        self.assertEqual(x509.load_pem_x509_certificate(texts[3]).subject.rfc4514_string(), "CN=mail.example.org")

    def test_expired_or_incomplete_self_signed_certificate_is_recreated(self) -> None:
        self.patch(tls, "SELF_SIGNED_DAYS", 0)
        cert, key = tls.ensure_self_signed(self.directory, "h")
        self.patch(tls, "SELF_SIGNED_DAYS", 825)
        first = cert.read_bytes()
        tls.ensure_self_signed(self.directory, "h")
        self.assertNotEqual(cert.read_bytes(), first)
        second = cert.read_bytes()
        key.unlink()
        tls.ensure_self_signed(self.directory, "h")
        self.assertNotEqual(cert.read_bytes(), second)

    def served(self, certificates: tls.ServerCertificates) -> Any:
        return certificates.ssl_context()

    def test_ssl_context_is_rebuilt_after_the_certificate_files_change(self) -> None:
        cert, key = tls.ensure_self_signed(self.directory, "h")
        certificates = tls.ServerCertificates(cert, key, clock=lambda: self.now)
        first = certificates.ssl_context()
        self.assertIs(certificates.ssl_context(), first)
        self.assertGreaterEqual(first.minimum_version, ssl.TLSVersion.TLSv1_2)
        for option in (ssl.OP_NO_RENEGOTIATION, ssl.OP_NO_COMPRESSION):
            self.assertTrue(first.options & option)
        key.unlink()
        tls.ensure_self_signed(self.directory, "h")
        self.now += tls.FILE_CHECK_INTERVAL
        self.assertIsNot(certificates.ssl_context(), first)

    def test_server_keeps_its_old_certificate_if_the_new_file_is_broken(self) -> None:
        cert, key = tls.ensure_self_signed(self.directory, "h")
        certificates = tls.ServerCertificates(cert, key, clock=lambda: self.now)
        first = self.served(certificates)
        for ruin in (lambda: cert.write_text("half"), cert.unlink):
            ruin()
            self.now += tls.FILE_CHECK_INTERVAL
            self.assertIs(self.served(certificates), first)

    def test_unreadable_tls_key_is_retried_until_it_can_be_loaded(self) -> None:
        cert, key = tls.ensure_self_signed(self.directory, "h")
        certificates = tls.ServerCertificates(cert, key, clock=lambda: self.now)
        first = certificates.ssl_context()
        before = cert.read_bytes()
        key.unlink()
        tls.ensure_self_signed(self.directory, "h")
        readable, refused = Path.read_bytes, True

        def read_bytes(file: Path) -> bytes:
            if refused and file == key:
                raise PermissionError(13, "Permission denied")
            return readable(file)

        self.patch(Path, "read_bytes", read_bytes)
        heard: list[str] = []
        self.patch(tls.ServerCertificates, "log", WarningLog(heard))
        for _ in range(3):
            self.now += tls.FILE_CHECK_INTERVAL
            self.assertIs(certificates.ssl_context(), first)
            self.assertFalse(certificates.reload())
        self.assertEqual(len(heard), 1)
        self.assertIn(f"{key}: the user ", heard[0])
        self.assertIn("may not read it", heard[0])
        refused = False
        self.now += tls.FILE_CHECK_INTERVAL
        self.assertIsNot(certificates.ssl_context(), first)
        self.assertNotEqual(cert.read_bytes(), before)

    def test_self_signed_certificate_has_the_idna_form_of_the_host(self) -> None:
        for host, names in (
            ("mail.bücher.example", ["mail.xn--bcher-kva.example", "localhost"]),
            ("192.0.2.1", ["localhost"]),
            ("no name", ["localhost"]),
            ("x" * 70 + ".example", ["localhost"]),
        ):
            directory = self.directory / host
            directory.mkdir()
            cert, _ = tls.ensure_self_signed(directory, host)
            made = x509.load_pem_x509_certificate(cert.read_bytes())
            found = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            self.assertEqual(found.get_values_for_type(x509.DNSName), names)
            there = "192.0.2.1" in map(str, found.get_values_for_type(x509.IPAddress))
            self.assertEqual(there, host == "192.0.2.1")


class WarningLog:
    """A log that keeps its warnings."""

    def __init__(self, lines: list[str]) -> None:
        self._lines = lines

    def warn(self, text: str, **values: object) -> None:
        self._lines.append(text.format(**values))

    def info(self, text: str, **values: object) -> None:
        """Take no notice."""
