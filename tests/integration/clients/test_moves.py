"""A migration from Dovecot to sora and back loses neither mail nor changes made in the meantime."""

import re
import shutil
import smtplib
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from sora.migration.maildir import writing
from sora.migration.maildir.writing import make_mailbox
from sora.migration.safe_files import open_folder
from tests.integration.clients.dovecot_server import PASSWORD
from tests.integration.clients.moving import ENCRYPTION, TO_DOVECOT, TO_SORA, MovingTests
from tests.integration.clients.working import Reader, Sender
from tests.integration.serving import ANNA, HOST, in_thread
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import run


# Covers U4 of docs/develop/test-cases.md.
class LiveMoveTests(MovingTests):
    """Migrations while the user is active."""

    @long_test
    async def test_live_migration_between_dovecot_and_sora_loses_no_mail_in_either_direction(self) -> None:
        sender, reader = await self.start_workers()
        for options in (TO_SORA, TO_DOVECOT):
            self.assertEqual(await in_thread(self.migrate, *options), 0, self.said)
            # The user continues on the new server.
            await self.wait_for_progress(sender, reader)
        await self.assert_nothing_lost(sender, reader)

    @long_test
    async def test_move_back_resumes_after_a_kill_between_creating_a_folder_and_setting_its_owner(self) -> None:
        sender, reader = await self.start_workers()
        self.assertEqual(await in_thread(self.migrate, *TO_SORA), 0, self.said)
        copy = self.copies / ANNA
        with open_folder(str(copy if copy.exists() else self.copies.parent / ANNA / "Maildir")) as root:
            for name, finished_count in ((".Drafts", 3), (".Sent", 1), (".Junk", 0)):
                outcomes = [*[mock.DEFAULT] * finished_count, SystemExit]
                with mock.patch.object(
                    writing, "_set_owner", mock.Mock(wraps=writing._set_owner, side_effect=outcomes)
                ):
                    self.assertRaises(SystemExit, make_mailbox, root, name)
        self.assertEqual(await in_thread(self.migrate, *TO_DOVECOT), 0, self.said)
        await self.assert_nothing_lost(sender, reader)


MBSYNC = """
IMAPAccount front
Host {host}
Port {imap}
User {user}
Pass {password}
SSLType None
AuthMechs LOGIN

IMAPStore far
Account front

MaildirStore near
Path {folder}/mail/
Inbox {folder}/mail/INBOX
SubFolders Verbatim

Channel both
Far :far:
Near :near:
Patterns *
Create Near
Expunge None
SyncState *
"""
FETCHMAIL = """
set invisible
set pidfile "{folder}/pid"
poll {host} service {pop3} protocol POP3 uidl auth password
    username "{user}" password "{password}" keep no rewrite no ssl sslproto "" mda "{folder}/keeper"
"""
KEEPER = '#!/bin/sh\nexec cat > "$(mktemp {folder}/kept/XXXXXXXX)"\n'


# Covers U4 of docs/develop/test-cases.md.
class ProgramTests(MovingTests):
    """Client programs keep their state across a migration and fetch nothing twice."""

    async def _set_up(self) -> None:
        require("mbsync", "fetchmail")
        await super()._set_up()
        self.home = self.state / "home"
        for name in ("mail", "kept"):
            (self.home / name).mkdir(parents=True)
        known = {"host": HOST, "user": ANNA, "password": PASSWORD, "folder": self.home, **self.ports}
        for name, text, mode in (
            ("mbsyncrc", MBSYNC, 0o600),
            ("fetchmailrc", FETCHMAIL, 0o600),
            ("keeper", KEEPER, 0o700),
        ):
            (self.home / name).write_text(text.format(**known))
            (self.home / name).chmod(mode)

    def deliver(self, *subjects: str) -> None:
        """Send messages."""
        with smtplib.LMTP(HOST, self.ports["lmtp"], local_hostname="mx.example.net") as client:
            for subject in subjects:
                client.sendmail("bob@example.net", [ANNA], f"Subject: {subject}\r\n\r\nText\r\n".encode())

    def run_fetchers(self) -> tuple[int, int]:
        """Run both programs, and return how many messages they have fetched."""
        before = self.count_stored()
        run("mbsync", "--config", "mbsyncrc", "both", home=self.home)
        done = run("fetchmail", "-f", "fetchmailrc", "--nosyslog", home=self.home, expect=None)
        self.assertIn(done.returncode, (0, 1), done.stderr)
        after = self.count_stored()
        return after[0] - before[0], after[1] - before[1]

    def count_stored(self) -> tuple[int, int]:
        """Return how many messages each program has stored."""
        near = [one for name in ("cur", "new") for one in self.home.glob(f"mail/INBOX/{name}/*")]
        return len(near), len(list((self.home / "kept").iterdir()))

    def run_commands(self, *commands: str) -> bytes:
        """Log in through the proxy, select INBOX with CONDSTORE, and return the last command's response."""
        client = RawClient(self.ports["imap"])
        client.say(f"a LOGIN {ANNA} {PASSWORD}\r\nb SELECT INBOX (CONDSTORE)\r\n".encode())
        for number, command in enumerate(commands):
            client.until(b"b OK" if not number else b"%d OK" % (number - 1))
            client.say(f"{number} {command}\r\n".encode())
        said = b"".join(client.until(b"%d OK" % (len(commands) - 1) if commands else b"b OK"))
        client.close()
        return said

    def read_highest_modseq(self) -> int:
        """Return the HIGHESTMODSEQ that a client sees."""
        said = self.run_commands()
        found = re.search(rb"HIGHESTMODSEQ (\d+)", said)
        assert found is not None, said
        return int(found[1])

    @long_test
    async def test_mail_clients_do_not_download_old_mail_again_after_a_migration_from_or_to_dovecot(self) -> None:
        await in_thread(self.deliver, "one", "two", "three")
        self.assertEqual(await in_thread(self.run_fetchers), (3, 3))
        for number, options in enumerate((TO_SORA, TO_DOVECOT, TO_SORA)):
            known = await in_thread(self.read_highest_modseq)
            await in_thread(self.run_commands, f"UID STORE 2 {'-' if number % 2 else '+'}FLAGS (\\Flagged)")
            self.assertEqual(await in_thread(self.migrate, *options), 0, self.said)
            said = await in_thread(self.run_commands, f"UID FETCH 1:* (FLAGS) (CHANGEDSINCE {known})")
            self.assertRegex(said, rb"UID 2 FLAGS \([^)]*\)")
            self.assertEqual(b"\\Flagged" in said, not number % 2)
            self.assertEqual(await in_thread(self.run_fetchers), (0, 0), options)
            await in_thread(self.deliver, f"after move {number}")
            self.assertEqual(await in_thread(self.run_fetchers), (1, 1), options)


@long_test
class CopiedMoveTests(LiveMoveTests):
    """Dovecot stores mail in its own format, mdbox."""

    mail = "mdbox:~/mdbox"
    # The Maildir copies must use the same mailbox names.
    more = "namespace inbox {\n  inbox = yes\n  separator = /\n}\n"

    async def test_move_back_without_the_record_is_refused_until_the_mail_of_dovecot_is_set_aside(self) -> None:
        sender, reader = await self.start_workers()
        await self.wait_for_progress(sender, reader)
        self.assertEqual(await in_thread(self.migrate, *TO_SORA), 0, self.said)
        shutil.rmtree(self.copies / ANNA)
        self.assertEqual(await in_thread(self.migrate, *TO_DOVECOT, "--despite-problems"), 1, self.said)
        self.assertIn("the mail that Dovecot still has could be lost", self.said)
        mail = self.copies.parent / ANNA / "mdbox"
        mail.rename(mail.with_name("aside"))
        shutil.rmtree(self.copies / ANNA)
        self.assertEqual(await in_thread(self.migrate, *TO_DOVECOT, "--despite-problems"), 0, self.said)
        await self.wait_for_progress(sender, reader)
        await self.assert_nothing_lost(sender, reader)


@long_test
class EncryptedMoveTests(LiveMoveTests):
    """Dovecot encrypts and compresses mail, and only Dovecot has the key."""

    async def _set_up(self) -> None:
        made = TemporaryDirectory()
        self.addCleanup(made.cleanup)
        key = ec.generate_private_key(ec.SECP256R1())
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        for name, text in (("private.pem", private), ("public.pem", public)):
            Path(made.name, name).write_bytes(text)
        self.more = ENCRYPTION.format(folder=made.name)
        await super()._set_up()

    async def assert_nothing_lost(self, sender: Sender, reader: Reader) -> None:
        await super().assert_nothing_lost(sender, reader)
        files = [one for one in (self.state / "dovecot" / "mail" / ANNA / "Maildir").rglob("*:2,*") if one.is_file()]
        self.assertEqual({file.read_bytes()[:7] for file in files}, {b"CRYPTED"})
