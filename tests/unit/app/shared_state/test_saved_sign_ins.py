"""Tests of the private file that carries the login cache across a restart."""

import os
import time
from pathlib import Path

import attrs
from twisted.trial import unittest

from sora.app.shared_state.saved_sign_ins import FILE_NAME, SavedSignIns
from sora.auth.shared_login_cache import DIGEST_SIZE, SharedLoginCache, compute_size
from sora.config.auth import AuthSection
from sora.storage.postgres.connection.change_page import ChangePage

DIGEST = bytes(range(DIGEST_SIZE))


class SignInsTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(os, "environ", {})
        self.directory = Path(self.mktemp())
        self.directory.mkdir()
        self.file = self.directory / FILE_NAME
        self.section = AuthSection(cache_path=self.directory)

    def start_server(self, section: AuthSection | None = None) -> tuple[SavedSignIns, SharedLoginCache]:
        board = ChangePage(shared_size=compute_size(100))
        return SavedSignIns(section or self.section, board), SharedLoginCache(board.shared_memory)

    def run_once(self, section: AuthSection | None = None) -> None:
        """Have a server remember one login and end."""
        sign_ins, shelf = self.start_server(section)
        now = time.time()
        shelf.store_login(DIGEST, now + 300, 7, now=now)
        sign_ins.save()

    def test_cached_logins_survive_a_restart(self) -> None:
        self.run_once()
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o600)
        _, shelf = self.start_server()
        self.assertEqual(shelf.find(DIGEST)[1], 7)
        self.assertFalse(self.file.exists())

    def test_login_cache_is_saved_in_the_systemd_runtime_directory_by_default(self) -> None:
        os.environ["RUNTIME_DIRECTORY"] = f"{self.directory}:/run/other"
        self.run_once(AuthSection())
        self.assertTrue(self.file.exists())
        elsewhere = self.directory / "elsewhere"
        elsewhere.mkdir()
        self.run_once(attrs.evolve(self.section, cache_path=elsewhere))
        self.assertTrue((elsewhere / FILE_NAME).exists())

    def test_login_cache_is_not_saved_to_disk_if_the_cache_path_setting_is_unset(self) -> None:
        self.run_once(AuthSection())
        self.assertEqual(list(self.directory.iterdir()), [])

    def test_unreadable_or_unwritable_login_cache_file_is_ignored(self) -> None:
        self.file.symlink_to("/etc/hostname")
        _, shelf = self.start_server()
        self.assertEqual(shelf.count_logins(0.0), 0)
        self.run_once(attrs.evolve(self.section, cache_path=self.directory / "missing"))
        self.file.unlink()
        self.file.write_bytes(b"x" * 1_000)
        _, shelf = self.start_server()
        self.assertEqual(shelf.find(DIGEST)[1], 0)
