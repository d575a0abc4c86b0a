"""The service that is built of a configuration file, and its notification of systemd."""

import os
import resource
import socket
import tempfile
from pathlib import Path

from twisted.logger import capturedLogs
from twisted.trial import unittest

from sora.app.run import OPEN_FILES, SOCKET_VARIABLE, make_service, notify_ready, raise_open_files_limit
from sora.core.errors import ConfigurationInvalid


class ServiceForTests(unittest.SynchronousTestCase):
    """A configuration file that is named by the command line."""

    def test_server_reads_its_configuration_file_from_an_absolute_or_a_relative_path(self) -> None:
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        (folder / "mail.toml").write_text('[servers.imap]\naddr = "nowhere"\n')
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(folder)
        for config in (folder / "mail.toml", Path("mail.toml")):
            with self.subTest(config=config):
                error = self.assertRaises(ConfigurationInvalid, make_service, config, folder / "state")
                self.assertIn("nowhere", str(error))


class NoticeTests(unittest.SynchronousTestCase):
    def receive_notification(self, address: str, named: str) -> bytes:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.settimeout(5)
            manager.bind(address)
            notify_ready({SOCKET_VARIABLE: named})
            return manager.recv(100)

    def test_systemd_can_be_notified_through_a_socket_file_or_an_abstract_socket(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            path = str(Path(folder, "notify"))
            self.assertEqual(self.receive_notification(path, path), b"READY=1")
            self.assertEqual(self.receive_notification(f"\0{path}", f"@{path}"), b"READY=1")

    def test_missing_or_unusable_systemd_notify_socket_is_ignored(self) -> None:
        for environment, expected in (
            ({}, []),
            ({SOCKET_VARIABLE: ""}, []),
            ({SOCKET_VARIABLE: "vsock:2:1"}, []),
            ({SOCKET_VARIABLE: "/nowhere/notify"}, ["manager-unreached"]),
        ):
            with capturedLogs() as events:
                notify_ready(environment)
            self.assertEqual([event.get("event") for event in events], expected)


class OpenFilesLimitTests(unittest.SynchronousTestCase):
    def test_low_limit_is_raised_and_a_high_one_stays(self) -> None:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for before, after in ((min(1_024, hard), min(OPEN_FILES, hard)), (hard, hard)):
            resource.setrlimit(resource.RLIMIT_NOFILE, (before, hard))
            raise_open_files_limit()
            self.assertEqual(resource.getrlimit(resource.RLIMIT_NOFILE), (after, hard))
