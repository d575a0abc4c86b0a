"""The service that is built of a configuration file."""

import os
from pathlib import Path

from twisted.trial import unittest

from sora.app.run import make_service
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
