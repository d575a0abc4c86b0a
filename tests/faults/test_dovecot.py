"""U7: a Maildir from Dovecot is imported and exported with kills in between, and Dovecot finds it unchanged."""

import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from twisted.internet.threads import deferToThread

from tests.faults.dovecot_process import DovecotProcess, require_dovecot
from tests.integration.admin.admin_case import USER, AdminCase
from tests.support.long import choose_size, long_test

MESSAGES = choose_size(usual=1_000, full=5_000)
MAILBOXES = ("INBOX", "Work", "Work/2026", "Work/2026/Entw&APw-rfe", "&ZeVnLIqe-", "50% off", "Sent Items", "a b")
KEYWORDS = ("$Forwarded", "Urgent", "NonJunk", "$label1")
SCRIPT = b'require "fileinto";\nif header :contains "subject" "plan" { fileinto "Work"; }\n'


def fill(dovecot: DovecotProcess, count: int) -> None:
    """Create mailboxes with messages, and expunge some of the messages."""
    draw = random.Random(7)
    with dovecot.start_client() as client:
        for name in MAILBOXES:
            if name != "INBOX":
                assert client.create(f'"{name}"')[0] == "OK"
            if draw.random() < 0.7:
                client.subscribe(f'"{name}"')
        for number in range(count):
            name = draw.choice(MAILBOXES)
            system = draw.sample(("\\Seen", "\\Answered", "\\Flagged", "\\Draft"), draw.randrange(4))
            words = draw.sample(KEYWORDS, draw.randrange(3))
            moment = datetime(2024, 1, 1, tzinfo=UTC) + timedelta(seconds=draw.randrange(60_000_000))
            text = f"{draw.random()} Größe\r\n".encode() * draw.randrange(1, 300)
            raw = b"From: ann@example.com\r\nSubject: Number %d\r\nMIME-Version: 1.0\r\n\r\n%s" % (number, text)
            flags = f"({' '.join(system + words)})"
            assert client.append(f'"{name}"', flags, f'"{moment:%d-%b-%Y %H:%M:%S +0000}"', raw)[0] == "OK"
        for name in MAILBOXES:
            client.select(f'"{name}"')
            client.uid("STORE", "3,7:9,20:25", "+FLAGS", "(\\Deleted)")
            client.expunge()
            client.uid("STORE", "11,12", "+FLAGS", "(\\Deleted)")


@long_test
class DovecotTests(AdminCase):
    """Import from Dovecot and export to it."""

    timeout = 1800

    def setUp(self) -> Any:
        require_dovecot()
        return super().setUp()

    async def run_with_kills(self, *arguments: str, code: int = 0) -> int:
        """Run a command, killing it a little later each time, until it finishes; return the number of runs."""
        for number in range(1, 100):
            words = [sys.executable, "-m", "sora.admin.cli", *arguments, "--config", str(self.config)]
            done = await deferToThread(_run_until_timeout, words, 0.2 * 1.5**number)
            if done is not None:
                self.assertEqual(done, code)
                return number
        raise AssertionError("it never ends")

    # Covers U4 of docs/develop/test-cases.md.
    async def test_maildir_import_and_export_lose_no_mail_when_killed_and_restarted(self) -> None:
        folder = Path(tempfile.mkdtemp(prefix="sora-dovecot-"))
        self.addCleanup(shutil.rmtree, folder)
        folder.chmod(0o755)
        before = DovecotProcess(folder / "first", folder / "Maildir")
        await deferToThread(fill, before, MESSAGES)
        expected = await deferToThread(before.read_mailboxes)
        scripts = folder / "sieve"
        scripts.mkdir()
        (scripts / "work.sieve").write_bytes(SCRIPT)
        (scripts / ".dovecot.sieve").symlink_to("work.sieve")
        await self.admin("accounts", "create", "--email", USER, "--password", "pass")

        source = ("--email", USER, "--path", str(before.maildir), "--sieve-path", str(scripts))
        runs = await self.run_with_kills("import-maildir", *source, "--preserve-uids")
        after = DovecotProcess(folder / "second", folder / "Back")
        target = ("--email", USER, "--path", str(after.maildir), "--sieve-path", str(folder / "scripts"))
        runs += await self.run_with_kills("export-maildir", *target)
        self.assertGreater(runs, 2, "nobody was killed")
        after.give_access(after.maildir)
        mailboxes, subscribed = await deferToThread(after.read_mailboxes)
        self.assertEqual(mailboxes.keys(), expected[0].keys())
        for name, seen in expected[0].items():
            self.assertEqual(mailboxes[name], seen)
        self.assertEqual(subscribed, expected[1])
        self.assertEqual((folder / "scripts" / ".dovecot.sieve").read_bytes(), SCRIPT)


def _run_until_timeout(words: list[str], seconds: float) -> int | None:
    """Run a command and return its exit code, or None if it was killed after `seconds`."""
    with subprocess.Popen(words, start_new_session=True, stdout=subprocess.DEVNULL) as process:
        deadline = time.monotonic() + seconds
        while process.poll() is None:
            if time.monotonic() > deadline:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                return None
            time.sleep(0.05)
        return process.returncode
