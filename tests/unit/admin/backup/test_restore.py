"""Tests of choosing the backup to restore and of the owner of the restored state directory."""

import os
import pwd
import stat
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
from sora.admin.backup.restore import ChosenBackup, RestoreRun, choose_backup, make_state_directory
from twisted.trial import unittest

from sora import aio
from sora.admin.backup import restore
from sora.config.model import Configuration
from sora.config.storage import EmbeddedSection
from sora.recovery.backup.database_dump import BackupHistory
from sora.recovery.backup.repository import BackupFailed, parse_backup_name
from sora.storage.disk import root_access
from sora.storage.postgres.connection.settings import DatabaseSettings
from tests.unit.recovery.memory_backups import FIRST, MemoryBackupCase


class ChooseBackupTests(MemoryBackupCase):
    def choose(self, at: datetime | None = None) -> ChosenBackup:
        return self.wait(choose_backup(self.repository, at))

    def test_restore_selects_a_backup_by_its_time_even_if_the_microseconds_are_omitted(self) -> None:
        backups = [self.back_up(day).backup for day in range(3)]
        shown = backups[1].moment.replace(microsecond=0)
        self.assertEqual(self.choose().source.backup, backups[2])
        self.assertEqual(self.choose(shown).source.backup, backups[1])
        self.assertEqual(self.choose(parse_backup_name(backups[1].name)).source.backup, backups[1])
        self.assertEqual(self.choose(shown - timedelta(seconds=1)).source.backup, backups[0])

    def test_restore_to_a_time_before_the_first_backup_fails(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "no backup is complete"):
            self.choose()
        self.back_up(0)
        with self.assertRaisesRegex(BackupFailed, "the first one is of 2026-05-01 12:00:00 UTC"):
            self.choose(datetime(2026, 4, 1, tzinfo=UTC))

    def test_restore_skips_and_reports_a_backup_that_lacks_its_database_dump(self) -> None:
        old = self.back_up(0).backup
        self.add_body(b"mail")
        new = self.back_up(1).backup
        self.remove_files(new.dump[0])
        chosen = self.choose()
        self.assertEqual(chosen.source.backup, old)
        self.assertIn(f"backup {new.name} cannot be restored", chosen.skipped[0])
        run = RestoreRun(Configuration(), chosen, self.reactor, lambda *_: None)
        with self.assertRaisesRegex(BackupFailed, f"--at {old.name}"):
            run._check_target(attrs.evolve(self.facts, accounts=1), replace=True)

    def test_restore_prefers_the_latest_real_backup_to_a_future_dated_one(self) -> None:
        misdated = self.back_up(5_000).backup
        self.assertEqual(self.wait(choose_backup(self.repository, None, FIRST)).source.backup, misdated)
        outcome = self.back_up(0)
        self.assertIn(misdated.name, outcome.warnings[0])
        chosen = self.wait(choose_backup(self.repository, None, FIRST))
        self.assertEqual(chosen.source.backup, outcome.backup)
        self.assertIn(f"{misdated.name} is dated in the future", chosen.warnings[0])
        self.assertEqual(self.choose(misdated.moment).source.backup, misdated)

    def test_restore_refuses_a_backup_with_a_newer_database_schema(self) -> None:
        self.version = 9999
        self.back_up(0)
        with self.assertRaisesRegex(BackupFailed, "newer version of sora"):
            self.choose()

    def test_restore_waits_until_the_database_has_no_other_connections(self) -> None:
        self.back_up(0)
        counts = iter((2, 1, 0, 7))
        self.patch(restore, "read_facts", lambda _: attrs.evolve(self.facts, connections=next(counts)))
        run = RestoreRun(Configuration(), self.choose(), self.reactor, lambda *_: None)
        waiting = aio.start(run._wait_until_unused(DatabaseSettings()))
        self.assertNoResult(waiting)
        self.reactor.pump([0.1, 0.1])
        self.assertEqual(self.successResultOf(waiting).connections, 0)

    def test_restore_refuses_to_overwrite_a_cell_with_the_backup_of_another_cell(self) -> None:
        self.back_up(0)
        chosen = self.choose()

        def check(saved: str, present: str, selected: str = "", name: str = "another") -> list[str]:
            chosen.source.inventory.cell = saved
            self.patch(restore, "read_cell_name", lambda _: present)
            self.patch(restore, "read_history", lambda _: BackupHistory(name, []))
            run = RestoreRun(Configuration(selected_cell=selected), chosen, self.reactor, lambda *_: None)
            return self.wait(run._check_cell(DatabaseSettings()))

        for names in (("one", "two"), ("one", "", "two"), ("", "two")):
            with self.assertRaisesRegex(BackupFailed, "cannot replace the cell two"):
                check(*names)
        self.assertEqual(check("", ""), [])
        self.assertIn("cells sync", check("one", "one")[0])
        self.assertIn("directory anew", check("", "one", name=chosen.source.inventory.database)[0])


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
