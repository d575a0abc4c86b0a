"""Imports for several accounts: their list, and the paths of their filter scripts."""

import re

import click
from twisted.internet.defer import maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from sora.admin.migration.maildir_commands import find_sieve_paths, read_users
from sora.migration.maildir.scripts import write_scripts
from sora.storage.disk.file_threads import FileThreads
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
