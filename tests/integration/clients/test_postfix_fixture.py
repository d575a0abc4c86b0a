"""Tests of the throw-away Postfix itself."""

import socket
import tempfile
from pathlib import Path

from twisted.trial import unittest

from tests.integration.clients.postfix import Postfix
from tests.support.long import long_test
from tests.support.programs import free_ports, run
from tests.support.waiting import wait_until


@long_test
class PostfixFixtureTests(unittest.SynchronousTestCase):
    def make_postfix(self, main: str = "") -> Postfix:
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="sora-client-", ignore_cleanup_errors=True))
        return Postfix(Path(folder), free_ports(1)[0], main=main)

    def test_setting_replaces_the_default_without_a_warning(self) -> None:
        postfix = self.make_postfix("# a comment\n\nrelay_domains = example.com\n")
        shown = run("postconf", "-c", str(postfix.directory / "config"), "-h", "relay_domains")
        self.assertEqual((shown.stdout, shown.stderr), ("example.com\n", ""))

    def test_stop_closes_the_port(self) -> None:
        postfix = self.make_postfix()
        postfix.start()
        postfix.stop()

        def is_closed() -> bool:
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", postfix.port)) != 0

        wait_until(is_closed, "the port to close")
