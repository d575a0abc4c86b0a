"""Which certificates TLS to the database relies on where the configuration names none."""

import os
from pathlib import Path

from twisted.trial import unittest

from sora.storage.postgres.connection import trust
from sora.storage.postgres.connection.hosts import make_connection_parameters
from sora.storage.postgres.connection.settings import DatabaseSettings

HOSTS = ("/run/postgresql", "db.example.org")


class TrustTests(unittest.SynchronousTestCase):
    """In a home of its own, on a system that has one bundle."""

    def setUp(self) -> None:
        self.home = Path(self.mktemp()).absolute()
        (self.home / ".postgresql").mkdir(parents=True)
        self.bundle = self.home / "bundle.pem"
        self.bundle.write_text("certificates")
        self.patch(trust, "BUNDLES", ("/nowhere", str(self.bundle), "/etc/passwd"))
        self.patch(os, "environ", {"HOME": str(self.home)})

    def test_database_client_uses_the_system_ca_bundle_only_if_sslmode_is_verify_full(self) -> None:
        self.assertEqual(
            make_connection_parameters(DatabaseSettings(sslmode="verify-full"))["sslrootcert"], str(self.bundle)
        )
        for mode in ("disable", "prefer", "require", "verify-ca"):
            self.assertNotIn("sslrootcert", make_connection_parameters(DatabaseSettings(sslmode=mode)), mode)

    def test_database_tls_prefers_the_configured_ca_file_to_the_system_bundle(self) -> None:
        chosen = make_connection_parameters(DatabaseSettings(sslmode="verify-full", ca_file="/ca.pem"))
        self.assertEqual(chosen["sslrootcert"], "/ca.pem")

    def test_database_tls_honours_the_ssl_cert_file_and_ssl_cert_dir_variables(self) -> None:
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
            os.environ[name] = str(self.bundle)
            self.assertEqual(trust.find_root_certificates("verify-full"), "system")
            self.assertIsNone(trust.find_trust_complaint("verify-full", HOSTS))
            del os.environ[name]
        os.environ["SSL_CERT_FILE"] = "/nowhere"
        self.assertIn("/nowhere, which cannot be read", str(trust.find_trust_complaint("verify-full", HOSTS)))

    def test_database_client_does_not_override_an_existing_libpq_root_certificate_file(self) -> None:
        (self.home / ".postgresql" / "root.crt").write_text("one of its own")
        for mode in ("verify-ca", "verify-full"):
            self.assertIsNone(trust.find_root_certificates(mode))
            self.assertIsNone(trust.find_trust_complaint(mode, HOSTS))

    def test_database_client_reports_an_error_if_sslmode_needs_a_ca_certificate_and_none_exists(self) -> None:
        self.assertIn("needs a ca_file", str(trust.find_trust_complaint("verify-ca", HOSTS)))
        self.patch(trust, "BUNDLES", ("/nowhere",))
        self.assertIsNone(trust.find_trust_complaint("verify-full", ["/run/postgresql"]))
        self.assertIn("no certificates to trust", str(trust.find_trust_complaint("verify-full", HOSTS)))
        self.assertIsNone(trust.find_trust_complaint("require", HOSTS))

    def test_database_client_disables_client_certificates_if_the_home_directory_is_unreadable(self) -> None:
        self.assertNotIn("sslcertmode", make_connection_parameters(DatabaseSettings()))

        def refuse(path: str) -> None:
            raise PermissionError(13, "Permission denied", path)

        self.patch(os, "stat", refuse)
        self.assertEqual(make_connection_parameters(DatabaseSettings())["sslcertmode"], "disable")
        self.assertNotIn(
            "sslcertmode", make_connection_parameters(DatabaseSettings(cert_file="/own.pem", key_file="/own.key"))
        )
