"""Imports for several accounts: their list, and the paths of their filter scripts."""

import os
import re
from unittest import mock

import click
from click.testing import Result
from twisted.internet.defer import maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from sora.admin.migration.maildir_commands import find_sieve_paths, read_users
from sora.migration.maildir.scripts import write_scripts
from sora.storage.disk.file_threads import FileThreads
from sora.storage.interfaces.model import Actor
from tests.contract.mail import message, new_message
from tests.unit.admin.cli_case import USER, CliTestCase

ACCOUNTS = [("ann@a.example", "one"), ("ann@b.example", "two")]


class SievePathTests(SynchronousTestCase):
    """`--sieve-path`."""

    def test_each_of_several_accounts_gets_its_own_path(self) -> None:
        self.assertEqual(find_sieve_paths("s", ACCOUNTS[:1]), {"ann@a.example": "s"})
        self.assertEqual(find_sieve_paths("s", ACCOUNTS)["ann@b.example"], "s/ann@b.example")
        self.assertEqual(find_sieve_paths("{domain}/{name}", ACCOUNTS)["ann@b.example"], "b.example/ann")

    def test_path_that_is_the_same_for_namesakes_is_refused(self) -> None:
        self.assertRaises(click.UsageError, find_sieve_paths, "s/{name}", ACCOUNTS)


class ManyUsersTests(CliTestCase):
    """`import-maildir --users`."""

    def test_no_user_gets_the_filter_of_another(self) -> None:
        self.patch(FileThreads, "run", lambda _, function, *args: maybeDeferred(function, *args))
        users = (USER, "without@example.com", "linked@example.com")
        for user in users:
            self.create(user)
            for name in ("cur", "new"):
                (self.folder / user / name).mkdir(parents=True)
        write_scripts(self.folder / USER, {"main": b"keep;", "secret": b"stop;"}, "main")
        (self.folder / users[2] / ".dovecot.sieve").symlink_to(f"../{USER}/secret.sieve")
        (self.folder / "users").write_text("".join(f"{user} {self.folder}/{user}\n" for user in users))
        words = ("import-maildir", "-c", str(self.config), "--users", f"{self.folder}/users", "--sieve-path")
        self.assertIn("no account has filters of its own", self.admin(*words, f"{self.folder}/{USER}").stderr)
        result = self.admin(*words, f"{self.folder}/{{user}}/.dovecot.sieve")
        self.assertEqual(
            re.findall(r"(\S+): .* copied, 1 (.*)", result.stdout), [(USER, "filter scripts"), (users[2], "problems")]
        )

    def test_list_of_users_may_begin_with_a_byte_order_mark(self) -> None:
        (users := self.folder / "users").write_text(f"{USER} Müller\r\n", "utf-8-sig")
        with users.open("rb") as file:
            self.assertEqual(read_users(None, None, file), [(USER, "Müller")])

    def test_list_of_users_in_another_encoding_is_refused(self) -> None:
        for encoding, words in (("utf-16", ["import-maildir"]), ("cp1252", ["pull", "--host", "127.0.0.1"])):
            (users := self.folder / "users").write_text(f"{USER} Müller\n", encoding)
            self.assertIn("as UTF-8", self.admin(*words, "-c", str(self.config), "--users", str(users)).stderr)

    def test_empty_list_of_users_gives_a_warning(self) -> None:
        (users := self.folder / "users").touch()
        self.assertIn("is empty", self.admin("import-maildir", "-c", str(self.config), "--users", str(users)).stderr)


class ExportOptionTests(CliTestCase):
    """`export-maildir`."""

    def setUp(self) -> None:
        super().setUp()
        self.patch(FileThreads, "run", lambda _, function, *args: maybeDeferred(function, *args))
        self.create(USER)

    def export(self, name: str, *options: str) -> Result:
        path = str(self.folder / name)
        return self.admin("export-maildir", "-c", str(self.config), "--email", USER, "--path", path, *options)

    def test_account_with_held_mail_is_exported_only_with_a_decision_about_it(self) -> None:
        store = self.storage.store
        account = self.successResultOf(store.accounts.read_account(USER)).id
        inbox = self.successResultOf(store.mailboxes.find(account, "INBOX")).id
        self.successResultOf(store.messages.insert([new_message(inbox, message("a"))]))
        self.successResultOf(store.recoveries.set_hold(account, "audit"))
        self.assertEqual(self.export("nothing deleted").exit_code, 0)
        self.successResultOf(store.messages.remove(inbox, [1], Actor(None, "user", "imap", "")))
        refused = self.export("undecided")
        self.assertEqual((refused.exit_code, (self.folder / "undecided").exists()), (1, False))
        self.assertRegex(refused.stderr, "--with-held-mail .* --without-held-mail")
        self.assertEqual(self.export("both", "--with-held-mail", "--without-held-mail").exit_code, 2)
        for name in ("with", "without"):
            self.export(name, f"--{name}-held-mail")
            self.assertTrue((self.folder / name / "cur").exists())
            self.assertEqual(any((self.folder / name).glob(".Deleted on hold*")), name == "with")
        self.assertEqual(self.export("without", "--without-held-mail").exit_code, 0)
        refused = self.export("with", "--without-held-mail")
        self.assertEqual((refused.exit_code, "an earlier export has put held mail" in refused.stderr), (1, True))
        for options in (("--delete",), ()):
            self.assertEqual(self.export("with", "--without-held-mail", *options).exit_code, 0)
            self.assertEqual(list((self.folder / "with").glob(".Deleted on hold*/*/*")), [])

    def test_imports_of_many_users_copy_nothing_if_two_of_them_lead_to_one_account(self) -> None:
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "former@example.com")
        (users := self.folder / "users").write_text(f"{USER} first\nnobody@example.com x\nFormer@example.com second\n")
        pull = ("pull", "--host", "127.0.0.1", "--password-from", f"file:{self.config}")
        for words in (("import-maildir",), pull):
            result = self.admin(*words, "-c", str(self.config), "--users", str(users))
            self.assertEqual((result.exit_code, result.stdout), (1, ""))
            self.assertIn(f"former@example.com (second), {USER} (first) would share the account {USER}", result.stderr)

    def test_container_for_one_command_exports_only_into_a_volume(self) -> None:
        self.patch(os.path, "ismount", lambda path: path.name in ("", "volume"))
        (self.folder / "volume").mkdir()
        with mock.patch.dict(os.environ, SORA_ONE_COMMAND="1"):
            self.assertIn("would end with this container", self.export("lost").stderr)
            self.assertEqual(self.export("volume/ann").exit_code, 0)
        self.assertEqual(self.export("lost").exit_code, 0)
