"""Tests of SCRAM-SHA-256 login with real programs."""

import tempfile
from contextlib import ExitStack
from pathlib import Path

from twisted.trial import unittest

from tests.integration.clients.client_programs import CONFIGURATION
from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.package_resources import share_in_package
from tests.support.programs import free_ports, run

USER, PASSWORD = "jörg@example.org", "pässword, =2C"
SERVER = """
[servers.starttls]
type = "imap"
addr = "127.0.0.1:{port}"
tls_use_starttls = true
"""


@share_in_package
def get_server(stack: ExitStack) -> tuple[Lab, int]:
    """Return a server that offers SCRAM and its STARTTLS port, starting it on first use."""
    (port,) = free_ports(1)
    lab = stack.enter_context(Lab(SERVER.format(port=port), auth='scram = "offer"'))
    create = ("accounts", "create", "--config", str(lab.config), "--email", USER, "--password-stdin")
    lab.admin(*create, stdin=PASSWORD)
    return lab, port


@long_test
class ScramTests(unittest.SynchronousTestCase):
    def gsasl(self, *options: str, password: str = PASSWORD, expect: int = 0) -> str:
        require("gsasl")
        lab, port = get_server()
        command = ["gsasl", "--imap", f"--connect=localhost:{port}", "--verbose", f"--x509-ca-file={lab.certificate}"]
        return run(*command, f"--authentication-id={USER}", f"--password={password}", *options, expect=expect).stdout

    def test_scram_login_with_gsasl_succeeds_only_with_the_right_password(self) -> None:
        self.assertIn(". OK [CAPABILITY", self.gsasl("--mechanism=SCRAM-SHA-256", "--no-cb"))
        said = self.gsasl("--mechanism=SCRAM-SHA-256", "--no-cb", password="wrong", expect=1)
        self.assertIn(". NO [AUTHENTICATIONFAILED]", said)

    def test_mbsync_logs_in_with_scram_through_cyrus_sasl(self) -> None:
        require("mbsync")
        lab, _ = get_server()
        with tempfile.TemporaryDirectory(prefix="sora-client-") as made:
            directory = Path(made)
            (directory / "mail").mkdir()
            settings = CONFIGURATION.format(
                port=lab.imaps, user=USER, password=f'"{PASSWORD}"', certificate=lab.certificate, directory=directory
            )
            (directory / "mbsyncrc").write_text(settings.replace("SSLType", "AuthMechs SCRAM-SHA-256\nSSLType"))
            before = lab.log.stat().st_size
            run("mbsync", "--config", "mbsyncrc", "both", home=directory)
        self.assertIn(b"signed in with SCRAM-SHA-256", lab.log.read_bytes()[before:])
