"""A command says so if it prefers the data of a trial to the installed server."""

import contextlib
import io
from pathlib import Path

from twisted.trial import unittest

from sora.admin import invocation
from sora.admin.invocation import Invocation
from sora.config import location


def read_notes(call: Invocation) -> list[str]:
    """Return the lines that a command prints while it loads its configuration and explains the choice."""
    with contextlib.redirect_stderr(io.StringIO()) as notes:
        call.load_configuration()
        call.explain_config()
    return [line.removeprefix("sora-admin: ") for line in notes.getvalue().splitlines()]


class TrialWarningTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        folder = Path(self.mktemp()).resolve()
        self.state, self.file = folder / "var", folder / "sora.toml"
        (self.state / "objects").mkdir(parents=True)
        self.file.write_text("")
        for module in (location, invocation):
            self.patch(module, "HOST_FILE", self.file)
        self.enterContext(contextlib.chdir(folder))

    def test_one_warning_names_the_trial_and_the_installed_server(self) -> None:
        call = Invocation()
        [note] = read_notes(call)
        self.assertIn(f"warning: using the data in {self.state}, not the server of {self.file}", note)
        self.assertIsNone(call.find_config())

    def test_installed_command_ignores_the_trial_of_a_clone(self) -> None:
        Path("src/sora").mkdir(parents=True)
        self.assertEqual(read_notes(Invocation()), [f"the configuration file is {self.file}"])
        self.patch(location, "__file__", str(Path("src/sora/config/location.py").resolve()))
        self.assertIsNone(location.find_host_file())

    def test_trial_outside_a_clone_keeps_the_commands_of_its_directory(self) -> None:
        (self.state / location.DEMO_PASSWORD_FILE).touch()
        self.assertIsNone(location.find_host_file())

    def test_named_configuration_or_state_gives_no_warning(self) -> None:
        self.assertEqual(read_notes(Invocation(config=self.file)), [])
        self.assertEqual(read_notes(Invocation(state=self.state)), [])

    def test_trial_alone_gives_no_warning(self) -> None:
        self.file.unlink()
        [note] = read_notes(Invocation())
        self.assertTrue(note.startswith(f"there is no {self.file}"), note)

    def test_installed_server_alone_gives_no_warning(self) -> None:
        (self.state / "objects").rmdir()
        self.assertEqual(read_notes(Invocation()), [f"the configuration file is {self.file}"])
