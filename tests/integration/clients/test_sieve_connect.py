"""sieve-connect manages scripts over TLS, and the active script filters mail."""

import os
from typing import ClassVar

from tests.integration.clients import oracle
from tests.support.lab import ClientTestCase
from tests.support.programs import run

SCRIPT = 'require ["fileinto", "mailbox"];\nif header :contains "subject" "anvil" { fileinto :create "Work"; }\n'


class SieveConnectTests(ClientTestCase):
    programs: ClassVar = ("sieve-connect",)

    def connect(self, *arguments: str, expect: int | None = 0) -> str:
        """Run the program with the account's password on a descriptor of its own."""
        done = run(
            *("sieve-connect", "--server", "localhost", "--port", str(self.lab.sieve)),
            *("--user", self.account.address, "--tlscafile", str(self.lab.certificate), "--passwordfd", "0"),
            *arguments,
            stdin=self.account.password + os.linesep,
            expect=expect,
        )
        return done.stdout + done.stderr

    def test_sieve_script_can_be_uploaded_and_activated_with_the_sieve_connect_program(self) -> None:
        script = self.directory / "mine.sieve"
        script.write_text(SCRIPT)
        upload = ("--upload", "--localsieve", str(script), "--remotesieve", "mine")
        self.connect(*upload)
        self.connect("--activate", "--remotesieve", "mine")
        self.assertEqual(self.connect("--list").split(), ['"mine"', "ACTIVE"])
        back = self.directory / "back.sieve"
        self.connect("--download", "--remotesieve", "mine", "--localsieve", str(back))
        self.assertEqual(back.read_text(), SCRIPT)
        oracle.deliver(
            self.lab, self.account, [b"Subject: your anvil\r\n\r\ntext\r\n", b"Subject: lunch\r\n\r\ntext\r\n"]
        )
        self.assertEqual(
            [b"anvil" in one.data for one in oracle.fetch_messages(self.lab, self.account, "Work")], [True]
        )
        self.assertEqual([b"anvil" in one.data for one in oracle.fetch_messages(self.lab, self.account)], [False])

    def test_managesieve_upload_of_an_invalid_script_reports_line_and_column(self) -> None:
        script = self.directory / "mine.sieve"
        script.write_text("fileinto;")
        refused = self.connect("--upload", "--localsieve", str(script), "--remotesieve", "mine", expect=1)
        self.assertIn("line 1, column 1", refused)
