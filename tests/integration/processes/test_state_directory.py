"""The server and `sora-admin` find the same state directory from any working directory."""

import os
import signal
from pathlib import Path

from tests.integration.processes.process_case import DEMO, SERVERS, ProcessTests
from tests.support import warm
from tests.support.long import long_test
from tests.support.prepared import make_state
from tests.support.programs import environment, wait_until_listening
from tests.support.server import TWISTD_WITH_LOGGER
from tests.support.warm import Program


class StateDirectoryTests(ProcessTests):
    """A configuration in one directory, programs started in others."""

    def setUp(self) -> None:
        super().setUp()
        self.work = self.directory / "work"
        self.work.mkdir()
        self.config.write_text(SERVERS.format(imap=self.imap, lmtp=self.lmtp))

    def admin(self, *arguments: str, cwd: Path, code: int = 0) -> str:
        done = warm.run("sora-admin", *arguments, cwd=cwd, env=environment(self.directory), expect=code)
        return done.stdout + done.stderr

    def serve(self, cwd: Path, *options: str, start: tuple[str, ...] = TWISTD_WITH_LOGGER) -> Program:
        with self.log.open("ab") as log:
            words = (*start, "sora", "--try", "--config", str(self.config), *options)
            process = Program(*words, stdout=log, stderr=log, cwd=cwd)
        self.addCleanup(self.stop, process)
        wait_until_listening(self.imap, process, self.log)
        return process

    def stop(self, process: Program) -> None:
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
        process.wait(60)

    def test_admin_command_does_not_create_a_missing_state_directory(self) -> None:
        for arguments in ((), ("--config", str(self.config)), ("--state", str(self.directory / "none"))):
            said = self.admin("accounts", "list", *arguments, cwd=self.work, code=2)
            self.assertIn("no server has stored anything in ", said)
        self.assertEqual(sorted(os.listdir(self.directory)), ["sora.toml", "work"])
        self.assertEqual(os.listdir(self.work), [])

    @long_test
    def test_state_directory_defaults_to_a_folder_next_to_the_configuration_file(self) -> None:
        process = self.serve(self.work)
        self.assertIn(DEMO, self.admin("accounts", "list", "--config", str(self.config), cwd=self.work))
        self.stop(process)
        self.assertTrue((self.directory / "var" / "demo-password").exists())
        self.assertEqual(os.listdir(self.work), [])

    @long_test
    def test_server_warns_if_it_uses_the_var_folder_of_the_working_directory_for_its_state(self) -> None:
        kept = self.work / "var"
        make_state(kept)
        self.stop(self.serve(self.directory, "--state", str(kept)))
        made = (kept / "demo-password").read_text()
        self.log.write_text("")
        # Only twistd's own log lets the workers be forked with the parent's early messages.
        process = self.serve(self.work, start=("twistd", "--nodaemon", "--pidfile="))
        self.wait_for_log("listening on")
        self.stop(process)
        self.assertEqual(self.log.read_text().count(f'write state = "{kept}" into [embedded] of {self.config}'), 1)
        self.assertEqual((kept / "demo-password").read_text(), made)
        self.assertFalse((self.directory / "var").exists())
        said = self.admin("accounts", "list", "--config", str(self.config), cwd=self.work, code=2)
        self.assertIn(f"there is a state directory in {kept}", said)
