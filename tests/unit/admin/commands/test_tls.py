"""`sora-admin tls`: certificates that all nodes serve."""

import json
import time
from pathlib import Path

from sora.storage.interfaces.certificates import CertificateRow
from tests.unit.admin.cli_case import CliTestCase
from tests.unit.net.authorities import LEAF, MIDDLE, UNRELATED

HOST = "mail.example.org"


class TlsCommandTests(CliTestCase):
    """What an administrator sees and does."""

    def setUp(self) -> None:
        super().setUp()
        # The certificate is good from today on.
        self.clock.advance(time.time())
        self.folder = Path(self.mktemp())
        self.folder.mkdir()
        self.cert, self.key = self.folder / "cert.pem", self.folder / "key.pem"
        self.cert.write_bytes(LEAF.pem + MIDDLE.pem)
        self.key.write_bytes(LEAF.private())

    def test_cli_can_manage_a_tls_certificate_from_import_to_deletion(self) -> None:
        result = self.admin("tls", "import", "Mail.example.org", str(self.cert), str(self.key))
        self.assertEqual(result.exit_code, 0, result.output)
        self.assertIn("once tls.letsencrypt.domains names mail.example.org", result.stderr)
        self.assertRegex(self.run_ok("tls", "list"), rf"{HOST} +20\d\d-\S+ \S+ +20\d\d")
        shown = self.run_ok("tls", "show", HOST)
        self.assertIn("it was imported", shown)
        self.assertIn(LEAF.pem.decode(), shown)
        self.assertNotIn("PRIVATE", shown + self.run_ok("tls", "show", HOST, "--json"))
        self.assertIn("within seconds", self.run_ok("tls", "renew", HOST))
        self.assertIn("deleted", self.run_ok("tls", "delete", HOST, "--yes"))
        self.assertEqual(self.run_ok("tls", "list"), "")
        self.assertEqual(self.admin("tls", "show", HOST).exit_code, 1)

    def test_certificate_import_refuses_a_wrong_host_a_wrong_key_and_invalid_files(self) -> None:
        self.assertIn(
            "not for other.example.net",
            self.admin("tls", "import", "other.example.net", str(self.cert), str(self.key)).stderr,
        )
        self.key.write_bytes(UNRELATED.private())
        self.assertIn(
            "the private key does not match", self.admin("tls", "import", HOST, str(self.cert), str(self.key)).stderr
        )
        self.assertIn("in PEM", self.admin("tls", "import", HOST, str(self.key), str(self.cert)).stderr)
        self.assertIn("must be a host", self.admin("tls", "import", "a/../b", str(self.cert), str(self.key)).stderr)

    def test_cli_reports_the_acme_rate_limit_when_asked_to_renew_a_certificate(self) -> None:
        certificates = self.storage.store.certificates
        now = self.successResultOf(certificates.list_certificates()).now
        row = CertificateRow(name=HOST, retry_at=now, barred=True, failures=1, trouble="rateLimited: too many")
        self.successResultOf(certificates.replace_certificate(row))
        self.assertIn("allows it no sooner (rateLimited", self.run_ok("tls", "renew", HOST))
        self.assertEqual(json.loads(self.run_ok("tls", "list", "--json"))["failures"], 1)
