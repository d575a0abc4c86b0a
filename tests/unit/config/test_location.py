"""The configuration file and the state directory are found without reading the other settings."""

import errno
import os
from pathlib import Path
from typing import Any

from twisted.trial import unittest

from sora.config import location
from sora.config.load import load_configuration
from sora.config.location import ServerLocation, find_host_file, locate_server


class LocationTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.file = self.folder / "sora.toml"
        self.patch(location, "HOST_FILE", self.file)
        working = Path.cwd()
        os.chdir(self.folder)
        self.addCleanup(os.chdir, working)

    def test_cli_finds_the_state_directory_without_loading_the_full_config(self) -> None:
        for text in ("", '[embedded]\nstate = "mail"', '[embedded]\nstate = "/srv/mail"', "[process]\nworkers = 2"):
            self.file.write_text(text)
            for state in (None, Path("other")):
                configuration = load_configuration(self.file).with_state_directory(state, self.file)
                expected = ServerLocation(configuration.embedded.state, configuration.digest)
                self.assertEqual(locate_server(self.file, state), expected, (text, state))
        defaults = load_configuration(None).with_state_directory(None)
        self.assertEqual(locate_server(None, None), ServerLocation(defaults.embedded.state, defaults.digest))

    def test_cli_uses_no_local_server_if_the_config_is_invalid_or_points_to_a_remote_server(self) -> None:
        for text in ("[", "embedded = 1", "[embedded]\nstate = 1", '[admin_cli]\naddr = "https://mail.example.org"'):
            self.file.write_text(text)
            self.assertIsNone(locate_server(self.file, None), text)
        self.assertIsNone(locate_server(self.folder / "none", None))

    def test_cli_ignores_the_system_wide_config_if_the_working_directory_holds_an_object_store(self) -> None:
        self.assertIsNone(find_host_file())
        self.file.write_text("")
        self.assertEqual(find_host_file(), self.file)
        (self.folder / "var" / "objects").mkdir(parents=True)
        self.assertIsNone(find_host_file())

    def refuse_paths(self, start: str) -> None:
        """Let the system refuse a look at some paths. Permissions would not stop root."""
        real_lstat = os.lstat

        def read_status(path: Any, **options: Any) -> os.stat_result:
            if str(path).startswith(start):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
            return real_lstat(path, **options)

        self.patch(os, "lstat", read_status)
        self.patch(Path, "lstat", read_status)

    def test_cli_uses_the_system_wide_config_in_a_closed_working_directory(self) -> None:
        self.file.write_text("")
        self.refuse_paths("var")
        self.assertEqual(find_host_file(), self.file)

    def test_cli_ignores_the_system_wide_config_beside_a_closed_state_directory(self) -> None:
        self.file.write_text("")
        (self.folder / "var").mkdir()
        self.refuse_paths("var/")
        self.assertIsNone(find_host_file())
