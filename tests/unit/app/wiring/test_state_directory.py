"""Tests of choosing the state directory."""

from pathlib import Path

from twisted.trial import unittest

from sora.app.wiring.state_directory import choose_state_directory
from sora.config.load import load_configuration
from sora.config.location import has_state
from sora.core.errors import ConfigurationInvalid


class StateTests(unittest.SynchronousTestCase):
    """A configuration in one directory, a server started in another."""

    def setUp(self) -> None:
        root = Path(self.mktemp()).absolute()
        self.beside, self.here = root / "etc", root / "work"
        self.beside.mkdir(parents=True)
        self.here.mkdir()
        self.file = self.beside / "sora.toml"
        self.file.write_text("")

    def choose_directory(self, state: Path | None = None) -> Path:
        return choose_state_directory(load_configuration(self.file), self.file, state, self.here).embedded.state

    def create_state(self, folder: Path) -> Path:
        (folder / "var" / "postgres").mkdir(parents=True)
        return folder / "var"

    def test_default_state_directory_is_next_to_the_config_file(self) -> None:
        self.assertEqual(self.choose_directory(), self.beside / "var")
        (self.here / "var").mkdir()
        self.assertEqual(self.choose_directory(), self.beside / "var")

    def test_server_reuses_an_existing_state_directory_below_the_working_directory(self) -> None:
        kept = self.create_state(self.here)
        self.assertEqual(self.choose_directory(), kept)
        self.file.write_text('[embedded]\nstate = "mail"\n')
        self.assertEqual(self.choose_directory(), self.beside / "mail")
        self.assertEqual(self.choose_directory(self.beside / "other"), self.beside / "other")

    def test_startup_fails_if_it_finds_two_state_directories_with_data(self) -> None:
        here, beside = self.create_state(self.here), self.create_state(self.beside)
        error = self.assertRaises(ConfigurationInvalid, self.choose_directory)
        self.assertIn(str(here), error.complaints[0])
        self.assertIn(str(beside), error.complaints[0])

    def test_directory_counts_as_a_state_directory_only_if_it_contains_server_data(self) -> None:
        self.assertFalse(has_state(self.here))
        self.assertFalse(has_state(self.here / "none"))
        self.assertFalse(has_state(self.file))
        self.assertTrue(has_state(self.create_state(self.here)))
