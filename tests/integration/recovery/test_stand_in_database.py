"""A host with a user directory starts without the disk of its state."""

import shutil
import tempfile

from twisted.trial import unittest

from tests.integration.database import server
from tests.support import warm
from tests.support.blocking_clients import send_by_lmtp
from tests.support.lab import LIMIT, Lab
from tests.support.long import long_test

PERSON, STRANGER = "dora@example.org", "info@example.org"
SETTINGS = """
[backup]
place = "{place}"
[directory]
domains = ["example.org"]
timeout = "30s"
[directory.sql]
hosts = ["{host}"]
name = "postgres"
query = "SELECT 1 AS id, text '{person}' AS address, NULL::text[] AS aliases, text '{{PLAIN}}word' AS password_hash"
"""


@long_test
class StandInDatabaseTests(unittest.SynchronousTestCase):
    def deliver(self, lab: Lab, recipient: str) -> str:
        return send_by_lmtp(("127.0.0.1", lab.lmtp), "kim@example.net", recipient, b"Subject: hello\r\n\r\nHello\r\n")[
            :3
        ]

    def run_command(self, lab: Lab, *words: str) -> None:
        warm.run("sora-admin", *words, "--config", str(lab.config), timeout=LIMIT)

    def test_empty_database_takes_mail_only_if_the_backups_are_its_own(self) -> None:
        place = self.enterContext(tempfile.TemporaryDirectory())
        lab = self.enterContext(Lab(SETTINGS.format(place=place, host=server().directory, person=PERSON)))
        self.run_command(lab, "backup")
        self.assertEqual([self.deliver(lab, STRANGER), self.deliver(lab, PERSON)], ["550", "250"])

        lab.stop()
        shutil.rmtree(lab.state)
        lab.start()
        self.assertEqual([self.deliver(lab, PERSON), self.deliver(lab, STRANGER)], ["451", "451"])

        self.run_command(lab, "accounts", "create", "--email", "postmaster@example.org", "--no-password")
        self.assertEqual([self.deliver(lab, PERSON), self.deliver(lab, STRANGER)], ["250", "550"])
