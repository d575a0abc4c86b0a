"""What keeps the site of a database, and what changes it."""

import shutil
import socket
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from sora.config.load import parse_configuration
from sora.config.model import Configuration
from sora.recovery.journal import site
from sora.storage.postgres.connection.settings import DatabaseSettings


def configure(state: Path, more: str = "") -> Configuration:
    return parse_configuration(f'[embedded]\nstate = "{state}"\n{more}')


def name_site(state: Path) -> str:
    return site.name_site(configure(state), DatabaseSettings(socket_dir=str(state)))


class SiteTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.state = Path(self.mktemp()).absolute()
        (self.state / "objects").mkdir(parents=True)
        self.other = self.state.with_name("other")
        self.name = name_site(self.state)

    def test_new_host_name_and_new_path_keep_the_site(self) -> None:
        self.patch(socket, "gethostname", lambda: "0123456789ab")
        self.assertEqual(name_site(self.state.rename(self.other)), self.name)

    def test_copied_directory_is_another_site(self) -> None:
        self.assertNotEqual(name_site(shutil.copytree(self.state, self.other)), self.name)

    def test_machine_with_other_network_cards_is_another_site(self) -> None:
        self.patch(site, "_list_network_cards", lambda: ["of the clone"])
        self.assertNotEqual(name_site(self.state), self.name)

    def test_only_objects_within_the_state_directory_are_private(self) -> None:
        self.assertTrue(site.has_private_store(configure(self.state)))
        self.assertFalse(site.has_private_store(configure(self.state, '[database]\nhosts = ["localhost"]')))
        (self.state / "objects").rename(self.other)
        (self.state / "objects").symlink_to(self.other)
        self.assertFalse(site.has_private_store(configure(self.state)))
