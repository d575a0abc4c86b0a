"""The container's script copies certificates for a web server on the machine."""

import subprocess
from pathlib import Path

from twisted.trial import unittest

from tests.support.programs import CHECKOUT

# Root can read any file, so a function stands in for the server's account. Not every machine has flock and cmp.
SCRIPT = """
. "$0" nothing
read_as_server() { grep -v unreadable "$3"; }
flock() { :; }
cmp() { [ -e "$3" ] && [ "$(< "$2")" = "$(< "$3")" ]; }
AS_SORA=(read_as_server) ISSUED_CERTIFICATES=issued OWN_CERTIFICATES=own SHARED_CERTIFICATES=shared
share_certificates
"""


class SharedCertificateTests(unittest.SynchronousTestCase):
    def share(self, files: dict[str, str]) -> tuple[int, dict[str, str]]:
        folder = Path(self.mktemp())
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"{text}\n")
        done = subprocess.run(["bash", "-c", SCRIPT, CHECKOUT / "etc/host/bin/run-service"], cwd=folder, check=False)
        return done.returncode, {path.name: path.read_text().strip() for path in (folder / "shared").iterdir()}

    def test_unreadable_certificate_keeps_its_copy_and_does_not_stop_later_ones(self) -> None:
        files = {"shared/a.pem": "old", "issued/a.pem": "unreadable", "issued/b.pem": "new"}
        self.assertEqual(self.share(files), (1, {"a.pem": "old", "b.pem": "new", "changed": ""}))

    def test_certificate_is_copied_only_with_its_key(self) -> None:
        files = {"shared/tls-cert.pem": "old", "own/tls-cert.pem": "new"}
        self.assertEqual(self.share(files | {"own/tls-key.pem": "unreadable"}), (1, {"tls-cert.pem": "old"}))
        self.assertEqual(
            self.share(files | {"own/tls-key.pem": "key"}),
            (0, {"tls-cert.pem": "new", "tls-key.pem": "key", "changed": ""}),
        )

    def test_unchanged_certificate_causes_no_reload(self) -> None:
        self.assertEqual(self.share({"shared/a.pem": "old", "issued/a.pem": "old"}), (0, {"a.pem": "old"}))
