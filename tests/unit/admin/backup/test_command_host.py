"""Tests of the owner of the state directory that a restore creates."""

import os
import pwd
import stat
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.trial import unittest

from sora.admin.backup.command_host import make_state_directory
from sora.config.storage import EmbeddedSection
from sora.recovery.errors import BackupFailed
from sora.storage.disk import root_access


class StateDirectoryTests(unittest.SynchronousTestCase):
    """The state directory that root creates for a server that runs under its own account."""

    def setUp(self) -> None:
        self.state = Path(self.mktemp()) / "sora"
        self.owners = {self.state.parent: 0, self.state: 0}
        self.accounts = {"sora": 990, "postgres": 105}
        self.patch(os, "geteuid", lambda: 0)
        self.patch(root_access, "_is_trusted", lambda _: True)
        self.patch(os, "chown", lambda _, uid, gid, dir_fd: self.owners.update({self.state: uid}))
        self.patch(pwd, "getpwnam", self.find_account)
        self.patch(Path, "stat", lambda path, **_: self.read_status(path))

    def find_account(self, name: str) -> Any:
        return SimpleNamespace(pw_uid=self.accounts[name], pw_gid=self.accounts[name])

    def read_status(self, path: Path, **_: Any) -> Any:
        if path not in self.owners or not os.path.lexists(path):
            return os.lstat(path)
        return SimpleNamespace(st_uid=self.owners[path], st_gid=0, st_mode=stat.S_IFDIR)

    def find_owner(self, account: str | None = None) -> int:
        """Return the owner of the state directory after a call."""
        make_state_directory(EmbeddedSection(state=self.state, account=account))
        self.assertTrue(os.path.isdir(self.state))
        return self.owners[self.state]

    def test_restore_creates_the_state_directory_with_the_same_owner_as_the_directory_above_it(self) -> None:
        self.owners[self.state.parent] = 1000
        self.assertEqual(self.find_owner(), 1000)

    def test_restore_assigns_the_state_directory_to_the_servers_unix_user(self) -> None:
        self.assertEqual(self.find_owner(), 990)
        self.owners[self.state] = 0
        self.assertEqual(self.find_owner("postgres"), 105)
        self.owners[self.state] = 0
        self.accounts.clear()
        self.assertEqual(self.find_owner(), 0, "no such account")

    def test_restore_keeps_the_owner_of_an_existing_state_directory(self) -> None:
        self.state.mkdir(parents=True)
        self.owners[self.state] = 1001
        self.assertEqual(self.find_owner(), 1001)
        self.owners[self.state] = 0
        (self.state / "objects").mkdir()
        self.assertEqual(self.find_owner(), 0)

    def test_restore_refuses_a_state_directory_behind_an_untrusted_symlink(self) -> None:
        self.patch(root_access, "_is_trusted", lambda _: False)
        target = self.state.with_name("of-root").absolute()
        target.mkdir(parents=True)
        self.state.symlink_to(target)
        for state in (self.state, self.state / "below"):
            self.assertRaises(BackupFailed, make_state_directory, EmbeddedSection(state=state))
        self.assertEqual((self.owners[self.state], os.listdir(target)), (0, []))
