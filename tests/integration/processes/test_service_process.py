"""`twistd sora` as a process: on embedded defaults, beside `sora-admin`, killed and started again, failing to start."""

import contextlib
import imaplib
import json
import os
import re
import signal
import socket
import time
from pathlib import Path

from sora.embedded.postgres import find_running_server
from tests.integration.processes.process_case import DEMO, LIMIT, ProcessTests
from tests.support import warm
from tests.support.long import long_test
from tests.support.prepared import make_state
from tests.support.programs import (
    environment,
    free_ports,
    run,
    wait_until_listening,
)
from tests.support.server import TWISTD, TWISTD_WITH_LOGGER, stop_sora
from tests.support.waiting import wait_until
from tests.support.warm import Program


class EmbeddedDefaultsTests(ProcessTests):
    """A new user's first steps."""

    @long_test
    def test_example_commands_printed_in_demo_mode_work_when_pasted_into_a_shell(self) -> None:
        process = self.twistd()
        said = self.wait_for_output("ls '")
        deliver, read, look = [line for line in said.splitlines() if line[:1] not in "#"]
        self.assertIn(f"using the configuration file {self.config}", self.log.read_text().splitlines()[0])
        self.assertNotIn("pop3", self.log.read_text())
        password = self.state / "demo-password"
        self.assertEqual(password.stat().st_mode & 0o777, 0o600)
        self.assertNotIn(self.password(), said + self.log.read_text())
        run("/bin/sh", "-c", deliver)
        self.assertIn("It works", run("/bin/sh", "-c", read).stdout)
        self.assertIn("demo-password", run("/bin/sh", "-c", look).stdout)
        [(_, data)] = self.inbox()
        self.assertIn(b"It works", data)
        self.assertIn(b"From: ben@example.org\r\nTo: demo@example.org\r\n", data)
        run("/bin/sh", "-c", deliver)
        (_, first), (_, second) = self.inbox()
        self.assertEqual(first, data)
        self.assertIn(second[second.index(b"It works") :].decode().strip(), run("/bin/sh", "-c", read).stdout)
        # Restart on the same state: password and mail must be unchanged.
        before = self.inbox()
        self.assertIn(stop_sora(process), (0, -signal.SIGTERM))
        self.assertIsNone(find_running_server(self.state))
        made = password.read_text()
        process = self.twistd()
        self.assertEqual(password.read_text(), made)
        self.assertEqual(self.inbox(), before)
        self.assertIn(stop_sora(process), (0, -signal.SIGTERM))
        self.assertNotIn("Traceback", self.log.read_text())

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    def test_killed_server_restarts_with_all_acknowledged_mail(self) -> None:
        make_state(self.state)
        process = self.twistd()
        deliver = next(line for line in self.wait_for_output("ls '").splitlines() if line[:1] not in "#")
        run("/bin/sh", "-c", deliver)
        before = self.inbox()
        process.kill()
        process.wait()
        former = self.log.read_text()
        self.log.write_text("")
        process = self.twistd(ports=())
        # The killed server's children may still accept connections.
        self.wait_for_log(f"listening on 127.0.0.1:{self.lmtp}")
        self.assertEqual(self.inbox(), before)
        self.assertIn(stop_sora(process), (0, -signal.SIGTERM))
        self.assertIsNone(find_running_server(self.state))
        self.assertNotIn("Traceback", former + self.log.read_text())

    @long_test
    def test_admin_commands_work_while_the_server_runs(self) -> None:
        make_state(self.state)
        process = self.twistd()
        self.wait_for_output("ls '")

        def run_admin(*arguments: str, stdin: str = "") -> str:
            return warm.run("sora-admin", *arguments, "--config", str(self.config), stdin=stdin).stdout

        def login(password: str) -> str:
            client = imaplib.IMAP4("127.0.0.1", self.imap, timeout=LIMIT)
            try:
                return str(client.login("new@example.org", password)[0])
            except imaplib.IMAP4.error as error:
                return str(error)
            finally:
                client.shutdown()

        create = ("accounts", "create", "--email", "new@example.org", "--password-stdin")
        self.assertEqual(run_admin(*create, stdin="first\n"), "created new@example.org\n")
        self.assertIn("new@example.org", run_admin("accounts", "list"))
        self.assertEqual(login("first"), "OK")
        run_admin("accounts", "update", "--email", "new@example.org", "--password-stdin", stdin="second\n")
        # The server hears of a change a moment after the commit.
        wait_until(lambda: "AUTHENTICATIONFAILED" in login("first"), "the refusal of the former password")
        self.assertEqual(login("second"), "OK")
        self.assertIn("nothing is wrong", run_admin("check"))
        run_admin("accounts", "delete", "--email", "new@example.org", "--yes")
        wait_until(lambda: "AUTHENTICATIONFAILED" in login("second"), "the refusal of the deleted account")
        self.assertIsNone(process.poll())
        # And without a server: the command starts PostgreSQL for itself, and ends it.
        stop_sora(process)
        self.assertIn(DEMO, run_admin("accounts", "list"))
        self.assertIsNone(find_running_server(self.state))

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    def test_server_recovers_after_embedded_postgresql_is_killed(self) -> None:
        make_state(self.state)
        process = self.twistd()
        self.wait_for_output("ls '")
        os.kill(_postmaster(self.state), signal.SIGKILL)
        self.wait_for_log("the embedded PostgreSQL is running again")
        self.assertEqual(self.inbox_soon(), [])
        self.assertIsNone(process.poll())

    @long_test
    def test_stopping_the_server_during_startup_leaves_no_postgresql_process_running(self) -> None:
        home = self.state / "postgres"
        for reached in (
            (home / "data.new").is_dir,
            (home / "data" / "postmaster.pid").exists,
            lambda: find_running_server(self.state) is not None,
        ):
            process = self.twistd(ports=())
            deadline = time.monotonic() + LIMIT
            while not reached():
                self.assertLess(time.monotonic(), deadline, self.log.read_text())
                time.sleep(0.01)
            self.assertIn(stop_sora(process), (0, -signal.SIGTERM))
            self.assertIsNone(find_running_server(self.state))
            self.assertEqual(_find_processes(self.state), [])

    @long_test
    def test_configured_log_format_applies_without_twistd_options(self) -> None:
        make_state(self.state)
        self.configure('[logging]\nformat = "json"\n')
        process = self.twistd(start=TWISTD, is_warm=False)
        self.wait_for_log("listening on")
        stop_sora(process)
        lines = [json.loads(line) for line in self.log.read_text().splitlines()]
        self.assertIn(
            (f"listening on 127.0.0.1:{self.imap} (imap)", "info"), {(one["message"], one["level"]) for one in lines}
        )
        # With twistd's --logfile option, the log goes there in twistd's format.
        self.log.write_text("")
        process = self.twistd(start=(*TWISTD, f"--logfile={self.directory}/twistd.log"))
        self.wait_for_log(f"listening on 127.0.0.1:{self.imap}", self.directory / "twistd.log")
        # The children's log lines are forwarded.
        with imaplib.IMAP4("127.0.0.1", self.imap, timeout=LIMIT) as client:
            self.assertRaises(imaplib.IMAP4.error, client.login, DEMO, "wrong")
        self.wait_for_log('"event": "sign-in-refused"', self.directory / "twistd.log")
        stop_sora(process)
        self.assertEqual(self.log.read_text(), "")

    @long_test
    def test_twistd_plugins_for_lmtp_and_for_imap_each_open_only_their_own_port(self) -> None:
        make_state(self.state)
        process = self.twistd("sora-lmtp", ports=(self.lmtp,))
        self.assertRaises(OSError, socket.create_connection, ("127.0.0.1", self.imap), 2)
        stop_sora(process)
        self.twistd("sora-imap", ports=(self.imap,))
        self.assertRaises(OSError, socket.create_connection, ("127.0.0.1", self.lmtp), 2)


def _postmaster(state: Path) -> int:
    at = find_running_server(state)
    assert at is not None
    return int((Path(at["socket_dir"]).parent / "data" / "postmaster.pid").read_text().splitlines()[0])


def _find_processes(state: Path) -> list[str]:
    """Return the processes that work somewhere below a state directory."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            where = os.readlink(process / "cwd")
            if where.startswith(str(state)):
                found.append(f"{process.name} in {where}")
    return found


class ProductionModeTests(ProcessTests):
    """A server that is started without --try."""

    @long_test
    def test_production_server_creates_no_demo_account(self) -> None:
        make_state(self.state)
        other, free = free_ports(2)
        with self.output.open("wb") as output, self.log.open("ab") as log:
            ports = ("--ports", f"imap={other} lmtp={free}")
            process = Program(
                *TWISTD_WITH_LOGGER, "sora", "--config", str(self.config), *ports, stdout=output, stderr=log
            )
        self.addCleanup(stop_sora, process)
        wait_until_listening(other, process, self.log)
        wait_until_listening(free, process, self.log)
        self.wait_for_log("listening on")
        done = warm.run("sora-admin", "accounts", "list", "--config", str(self.config))
        self.assertNotIn("example.org", done.stdout)
        stop_sora(process)
        self.assertEqual(self.output.read_bytes(), b"")
        self.assertFalse((self.state / "demo-password").exists())


class FailureTests(ProcessTests):
    """A failed start prints the reason once and exits with status 1."""

    def complaint(self, name: str = "sora") -> str:
        """Start a server that must fail, and return its output."""
        done = warm.run(
            *TWISTD_WITH_LOGGER, name, "--config", str(self.config), env=environment(self.directory), expect=1
        )
        said = done.stdout + done.stderr
        self.assertNotIn("Traceback", said)
        self.assertNotIn("Unhandled", said)
        return said

    @long_test
    def test_server_fails_to_start_if_its_port_is_in_use_and_suggests_another(self) -> None:
        make_state(self.state)
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", self.imap))
            taken.listen()
            said = self.complaint()
        told = (
            f"cannot start: cannot listen on 127.0.0.1:{self.imap}: another program listens there; to use another port"
        )
        self.assertIn(f"{told}: set servers.imap.addr, or start with --ports imap={self.imap + 1}", said)
        self.assertIsNone(find_running_server(self.state))
        self.assertEqual(_find_processes(self.state), [])

    def test_server_process_exits_with_an_error_if_the_database_is_unreachable_at_startup(self) -> None:
        [port] = free_ports(1)
        self.configure(f'[database]\nhosts = ["127.0.0.1"]\nport = {port}\n')
        said = self.complaint()
        self.assertRegex(said, r"error cannot start: .*refused")
        self.assertFalse((self.state / "demo-password").exists())

    def test_server_with_an_invalid_configuration_lists_each_error_with_its_line_number(self) -> None:
        self.configure("[limits]\nmessage_max = 3\nunknown = 1\n")
        said = self.complaint()
        self.assertEqual(
            re.findall(r"sora\.toml:(\d+): ([a-z_.]+):", said), [("10", "limits.message_max"), ("11", "limits.unknown")]
        )

    def test_server_fails_to_start_if_its_configuration_file_is_missing(self) -> None:
        self.config.unlink()
        self.assertIn("cannot be read: No such file or directory", self.complaint())

    def test_twistd_plugin_for_lmtp_fails_to_start_if_no_lmtp_server_is_configured(self) -> None:
        self.config.write_text('[servers.imap]\naddr = "127.0.0.1:0"\n')
        self.assertIn("there is no server of type lmtp to start", self.complaint("sora-lmtp"))

    @long_test
    def test_server_fails_to_start_if_another_one_uses_its_state_directory(self) -> None:
        make_state(self.state)
        process = self.twistd()
        self.imap, self.lmtp = free_ports(2)
        self.configure("")
        self.assertIn(f"process {process.pid} serves the state directory", self.complaint())

    def test_server_fails_to_start_if_it_cannot_create_its_state_directory(self) -> None:
        (self.directory / "file").write_text("")
        self.state = self.directory / "file" / "state"
        self.configure("")
        self.assertIn("state directory", self.complaint())

    def test_server_fails_to_start_if_it_cannot_write_its_log_file(self) -> None:
        self.configure(f'[logging]\noutput = "{self.directory}/missing/log"\n')
        self.assertIn("logging.output", self.complaint())
