"""Copies from a real Dovecot are stopped or killed at random. Dovecot must stay the same, and the move succeed.

These tests run with Dovecot 2.3 and 2.4.
"""

import contextlib
import os
import random
import re
import shutil
import signal
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.doveadm import Dovecot
from tests.integration.clients.panel_dovecot import HOST, start_panel_dovecot
from tests.support import warm
from tests.support.blocking_clients import BlockingImapClient
from tests.support.lab import shared_lab
from tests.support.long import choose_size, long_test
from tests.support.needs import require

FOLDERS = ("INBOX", "Work", "Work/B&APw-ro")
MESSAGES_PER_ROUND = 40
STORAGES = (
    ("maildir", "folder keys"),
    ("mdbox",),
    ("maildir", "global key"),
    ("sdbox", "folder keys"),
    ("mdbox", "global key"),
    ("sdbox",),
    ("mdbox", "folder keys"),
    ("maildir",),
)
INTERRUPTIONS = (
    (os.killpg, signal.SIGINT),
    (os.killpg, signal.SIGTERM),
    (os.killpg, signal.SIGKILL),
    (os.kill, signal.SIGKILL),
)
"""After the last one, dsync continues without the command."""


def read_mail(client: BlockingImapClient) -> dict[str, object]:
    """Return the flags, the date and the text of each message, by its mailbox, UIDVALIDITY and UID."""
    mail: dict[str, object] = {}
    for name in [line.decode().partition('"/" ')[2].strip('"') for line in client.run('LIST "" *')]:
        if name and client.ask_imap(f'EXAMINE "{name}"').ok:
            [validity] = re.findall(rb"UIDVALIDITY (\d+)", b"".join(client.run(f'EXAMINE "{name}"')))
            for line in client.run("UID FETCH 1:* (FLAGS INTERNALDATE BODY.PEEK[])"):
                if uid := re.search(rb"FETCH .*?UID (\d+)", line):
                    facts = re.findall(rb"\\Flagged|\\Seen|[1-9]?\d-\w{3}-\d{4}|Subject: \d+\r\n\r\ntext", line)
                    mail[f"{name} {int(validity)} {int(uid[1])}"] = sorted(facts)
    return mail


# Covers P16 of docs/develop/test-cases.md.
@long_test
class InterruptedCopyTests(SynchronousTestCase):
    """Ann moves, and shares a folder with Bob."""

    def start_servers(self, driver: str, parts: list[str]) -> None:
        require("dovecot", "root")
        folder = Path(self.enterContext(TemporaryDirectory(prefix="sora-copy-", ignore_cleanup_errors=True)))
        self.lab = shared_lab()
        self.account, self.bob = self.lab.account(), self.lab.account().address
        self.ann = self.account.address
        self.old = self.enterContext(start_panel_dovecot(folder, [self.ann, self.bob], driver, parts))
        self.staging = folder / "staging"
        self.staging.mkdir()
        self.staging.chmod(0o755)
        shutil.chown(self.staging, self.random.choice(("mail", "mail", "root")))
        paths = (f"--config={self.lab.config}", f"--dovecot-config={self.old.config}", f"--staging={self.staging}")
        self.command = ("migrate-dovecot", *paths, f"--user={self.ann}")

    def sign_in_here(self) -> closing[BlockingImapClient]:
        client = BlockingImapClient((HOST, self.lab.imap))
        client.run(f'LOGIN {self.ann} "{self.account.password}"')
        return closing(client)

    def change_mail(self, client: BlockingImapClient, count: int, folders: tuple[str, ...] = FOLDERS) -> None:
        for name in folders:
            client.ask_imap(f"CREATE {name}")
            client.run(f"SUBSCRIBE {name}")
            for _ in range(count):
                number = self.random.getrandbits(48)
                message = b"Message-ID: <%d@example.net>\r\nSubject: %d\r\n\r\ntext\r\n" % (number, number)
                client.run(f'APPEND {name} "{self.random.randint(10, 28)}-Mar-2024 12:00:00 +0000"', message)
            client.run(f"SELECT {name}")
            for flag in ("Seen", "Flagged", "Deleted"):
                client.run(f"STORE {self.random.randint(1, count)} +FLAGS (\\{flag})")
            client.run("CLOSE")

    def describe_dovecot(self) -> dict[str, object]:
        """Return everything that no copy may change. Mail that can be read proves its keys."""
        ask, ann = self.old.run_doveadm, self.ann
        # Bob is first, because a session of Ann could repair the list of who shares.
        seen: dict[str, object] = {"shared": sorted(ask("mailbox", "list", "-u", self.bob).splitlines())}
        with self.old.sign_in(ann) as client:
            seen |= read_mail(client)
            for command in ('LIST "" *', 'LSUB "" *', *(f"GETMETADATA {name} /private/comment" for name in FOLDERS)):
                answer = [re.sub(rb" ?\\(Un)?Marked", b"", line) for line in client.run(command)]
                seen[command] = sorted(line for line in answer if line.startswith(b"*"))
        return seen | {
            "rights": [ask("acl", "get", "-u", ann, name) for name in FOLDERS[:2]],
            "quota": ask("quota", "get", "-u", ann),
            "filter": ask("sieve", "list", "-u", ann),
        }

    def assert_same(self, one: dict[str, object], other: dict[str, object]) -> None:
        differences = [(key, one.get(key), other.get(key)) for key in one | other if one.get(key) != other.get(key)]
        self.assertEqual(differences[:5], [], f"{len(differences)} differences: {differences[:5]}")

    def assert_both_have_the_same_mail(self) -> None:
        with self.old.sign_in(self.ann) as there, self.sign_in_here() as here:
            self.assert_same(mail := read_mail(there), read_mail(here))
        self.assertNotEqual(mail, {})

    def count_files(self) -> int:
        return sum(len(files) for _, _, files in os.walk(self.staging))

    def interrupt_command(self, is_due: Callable[[], bool], *options: str) -> None:
        """Run the command, and end it when `is_due`. On a busy machine it may finish first."""
        send, number = self.random.choice(INTERRUPTIONS)
        with TemporaryFile() as output:
            process = warm.Program("sora-admin", *self.command, *options, stdout=output, stderr=output)
            while process.returncode is None and not is_due():
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(0.001)
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    send(process.pid, number)
            process.wait(warm.LIMIT)
        if (send, number) == (os.killpg, signal.SIGKILL):
            # Dovecot can take two minutes to remove the lock of a killed process.
            for lock in self.old.folder.glob("mail/**/dovecot-uidlist.lock"):
                lock.unlink(missing_ok=True)

    def interrupt_copy(self) -> None:
        """End a copy after a random number of files, or when it begins to record a Maildir that it reads in place."""
        count = self.count_files() + self.random.randint(1, len(FOLDERS) * MESSAGES_PER_ROUND)
        journal = self.old.folder / "mail" / self.ann / "mail/sora-maildir.db-journal"
        self.interrupt_command(lambda: self.count_files() >= count or journal.exists())

    def check_move(self, seed: int) -> None:
        self.random = random.Random(seed)  # noqa: S311
        driver, *parts = STORAGES[seed % len(STORAGES)]
        quotas = ["dict quota", "domain quota", "count quota", *["dict and maildir quota"] * (driver == "maildir")]
        places = [
            "attributes in a file",
            "attributes by user",
            *["attributes in folders"] * ("folder keys" not in parts),
        ]
        parts += [self.random.choice(quotas), self.random.choice(places), *["lazy_expunge"] * (seed % 3 != 0)]
        self.start_servers(driver, parts)
        self.old.run_doveadm("sieve", "put", "-u", self.ann, "-a", "rules", stdin="keep;")
        # `doveadm` cannot read such attributes.
        lost = ["--despite-lost-settings"] * ("attributes in folders" in parts)
        for options in ((), ("--switch-to=", "--despite-sharing", *lost)):
            with self.old.sign_in(self.ann) as client:
                self.change_mail(client, MESSAGES_PER_ROUND)
                for name in FOLDERS:
                    client.run(f'SETMETADATA {name} (/private/comment "on {name}")')
            self.old.run_doveadm("acl", "set", "-u", self.ann, "Work", f"user={self.bob}", "lookup", "read")
            before = self.describe_dovecot()
            self.assertIn(f"Shared/{self.ann}/Work", before["shared"])
            self.interrupt_copy()
            self.assert_same(before, self.describe_dovecot())
            self.lab.admin(*self.command, *options)
            self.assert_same(before, self.describe_dovecot())
            self.assert_both_have_the_same_mail()
            self.assertLessEqual(set(os.listdir(self.staging)), {self.ann})

    def test_interrupted_move_back_to_an_mdbox_can_be_repeated(self) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("mdbox", ["dict quota", "folder keys", "attributes in a file"])
        with self.old.sign_in(self.ann) as client:
            self.change_mail(client, 3)
        self.assertNotIn("quota", warm.run("sora-admin", *self.command, "--switch-to=").stderr)
        with self.sign_in_here() as client:
            self.change_mail(client, 3)
        self.interrupt_command(lambda: any(self.staging.glob("*/sora-special*")), "--back", "--switch-to=")
        self.lab.admin(*self.command, "--back", "--switch-to=")
        self.assert_both_have_the_same_mail()
        self.assertRegex(self.old.run_doveadm("quota", "get", "-u", self.ann), r"MESSAGE +12 ")
        self.assertEqual(os.listdir(self.staging), [self.ann])

    def test_restore_replaces_the_mailboxes_of_an_encrypted_maildir_that_have_passed_their_uids(self) -> None:
        """A move back leaves such mailboxes if it is interrupted after the restore, and sora then gets mail."""
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("maildir", ["global key"])
        with self.old.sign_in(self.ann) as client:
            self.change_mail(client, 3)
        self.lab.admin(*self.command)
        for name in ("INBOX", "Work", "Work/Büro"):
            self.old.run_doveadm("expunge", "-u", self.ann, "mailbox", name, "1")
        Dovecot(str(self.old.config)).restore_copy(self.ann, str(self.staging / self.ann))
        self.assert_both_have_the_same_mail()

    def test_later_copy_replaces_a_staged_inbox_that_does_not_match_and_keeps_keys_and_uids(self) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("mdbox", ["folder keys", "attributes by user"])
        for is_damaged in (False, True):
            with self.old.sign_in(self.ann) as client:
                self.change_mail(client, 3)
            if is_damaged:
                # Without its UID list, this INBOX gets other UIDs than the original.
                for path in [*self.staging.glob("*/dovecot-uidlist"), *self.staging.glob("*/dovecot*index*")]:
                    path.unlink()
            self.lab.admin(*self.command)
            self.assert_both_have_the_same_mail()

    def test_mbox_is_refused_while_dovecot_takes_different_messages_of_a_folder_for_one(self) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("mbox", [])
        self.old.run_doveadm("mailbox", "create", "-u", self.ann, "Work")
        message = b"From a@example.net Sun Mar 10 12:00:00 2024\nSubject: %d\n\ntext \xe4\n\n"
        inbox = self.old.folder / "mail" / self.ann / "mail/inbox"
        inbox.write_bytes(message % 1 * 60 + message % 2)
        shutil.chown(inbox, "mail", "mail")
        (log := inbox.with_name("procmail.log")).write_text("This file is no mbox.\n" * 9)
        shutil.chown(log, "mail", "mail")
        self.assertIn("UIDs 1 and 61 in INBOX", warm.run("sora-admin", *self.command, expect=1).stderr)
        self.old.run_doveadm("move", "-u", self.ann, "Work", "mailbox", "INBOX", "uid", "61")
        self.lab.admin(*self.command)
        self.assert_both_have_the_same_mail()

    def test_mbox_whose_name_looks_like_an_option_is_copied(self) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("mbox", [])
        with self.old.sign_in(self.ann) as client:
            client.run("CREATE -old")
            for _ in range(2):
                client.run("APPEND -old", b"Subject: 1\r\n\r\ntext\r\n")
        (log := self.old.folder / "mail" / self.ann / "mail/procmail.log").write_text("This file is no mbox.\n" * 9)
        shutil.chown(log, "mail", "mail")
        self.lab.admin(*self.command)
        self.assert_both_have_the_same_mail()

    def check_round_trip(self, part: str) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("maildir", ["dict quota", "global key", "attributes in a file", part])
        with self.old.sign_in(self.ann) as client:
            self.change_mail(client, 3)
        before = self.describe_dovecot()
        self.lab.admin(*self.command, "--switch-to=")
        self.assert_same(before, self.describe_dovecot())
        with self.sign_in_here() as client:
            self.change_mail(client, 3)
        self.lab.admin(*self.command, "--back", "--switch-to=")
        self.assert_both_have_the_same_mail()
        files = [*self.old.folder.glob("mail/**/cur/*"), *self.old.folder.glob("mail/**/new/*")]
        self.assertEqual({file.read_bytes()[:7] for file in files}, {b"CRYPTED"})

    def test_dovecot_with_doveadm_workers_stays_the_same_and_gets_encrypted_mail_back(self) -> None:
        self.check_round_trip("doveadm workers")

    def test_dovecot_with_settings_by_protocol_stays_the_same_and_gets_encrypted_mail_back(self) -> None:
        self.check_round_trip("settings by protocol")

    def test_dovecot_with_settings_for_doveadm_stays_the_same_and_gets_encrypted_mail_back(self) -> None:
        self.check_round_trip("settings for doveadm")

    def test_dovecot_with_paths_by_namespace_stays_the_same_and_gets_encrypted_mail_back(self) -> None:
        self.check_round_trip("paths by namespace")

    def test_dovecot_with_a_layout_by_namespace_stays_the_same_and_gets_encrypted_mail_back(self) -> None:
        self.check_round_trip("layout by namespace")

    def fill_dovecot(self, driver: str, part: str) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers(driver, [part])
        with self.old.sign_in(self.ann) as client:
            self.change_mail(client, 3)

    def test_maildir_whose_namespace_repeats_the_usual_location_is_copied(self) -> None:
        self.fill_dovecot("maildir", "location by namespace")
        self.lab.admin(*self.command)
        self.assert_both_have_the_same_mail()

    def check_inbox_elsewhere_is_refused(self, driver: str) -> None:
        self.fill_dovecot(driver, "INBOX elsewhere")
        answer = warm.run("sora-admin", *self.command, "--switch-to=", expect=1)
        self.assertIn("INBOX is in `namespace spool`, which has its own location", answer.stdout + answer.stderr)

    def test_maildir_is_not_switched_without_an_inbox_that_is_elsewhere(self) -> None:
        self.check_inbox_elsewhere_is_refused("maildir")

    def test_mdbox_is_not_switched_without_an_inbox_that_is_elsewhere(self) -> None:
        self.check_inbox_elsewhere_is_refused("mdbox")

    def test_maildir_whose_folders_are_elsewhere_is_copied_whole_or_refused(self) -> None:
        self.fill_dovecot("maildir", "folders elsewhere")
        if self.old.is_newer:
            self.lab.admin(*self.command)
            self.assert_both_have_the_same_mail()
        else:
            answer = warm.run("sora-admin", *self.command, "--switch-to=", expect=1)
            self.assertIn("which has its own location", answer.stdout + answer.stderr)

    def test_move_back_uses_the_folders_that_dovecot_spells_in_utf8(self) -> None:
        self.random = random.Random(0)  # noqa: S311
        self.start_servers("maildir", ["names in UTF-8"])
        folders = ("INBOX", "R&-D", "B&APw-ro/Post")
        with self.old.sign_in(self.ann) as client:
            self.change_mail(client, 2, folders)
        self.lab.admin(*self.command, "--switch-to=")
        with self.sign_in_here() as client:
            self.change_mail(client, 2, (*folders, "B&APw-ro", "B&APw-ro/New"))
        self.lab.admin(*self.command, "--back", "--switch-to=")
        self.assert_both_have_the_same_mail()
        subscribed = self.old.run_doveadm("mailbox", "list", "-s", "-u", self.ann).splitlines()
        self.assertLessEqual({"R&D", "Büro", "Büro/Post", "Büro/New"}, set(subscribed))


for _seed in range(choose_size(usual=2, full=20)):
    setattr(
        InterruptedCopyTests,
        f"test_interrupted_copy_leaves_dovecot_as_it_was_with_seed_{_seed}",
        lambda self, seed=_seed: self.check_move(seed),
    )
