"""Tests of when `sora-admin` works through the control socket."""

from pathlib import Path
from typing import Any

from sora import __version__
from sora.admin.client import server_caller
from sora.app.control.client import ControlRequestRefused, ServerNotRunning
from sora.app.control_requests import require_same_server
from sora.app.wiring.operation_requests import OperationRequests
from sora.config.location import compute_digest
from sora.config.model import Configuration
from sora.core.processes.process_requests import BEGIN_COMMAND, ProcessRequest
from tests.unit.admin.cli_case import USER
from tests.unit.admin.client import caller_cases
from tests.unit.admin.client.caller_cases import RunningServerTestCase


class ServerChoiceTests(RunningServerTestCase):
    """Which commands ask the server."""

    def test_admin_command_uses_the_running_server_instead_of_opening_the_database(self) -> None:
        self.create()
        self.assertEqual(self.requests, ["begin command", "list_accounts", "create_account", "end command"])
        self.assertEqual(self.opened, [])

    def test_server_records_a_command_that_needs_no_database(self) -> None:
        self.run_ok("throttle", "clear", "192.0.2.7")
        self.assertIn("[admin] forgive: network=192.0.2.7/32", self.run_ok("audit", "--action", "throttle clear"))

    def test_further_records_of_a_command_are_not_repeated_for_the_next_ones(self) -> None:
        running = OperationRequests(self.api.make_services())
        self.patch(caller_cases, "OperationRequests", lambda _: running)
        self.create()
        self.run_ok("forwards", "add", "all@example.org", USER, "--new-domain")
        self.run_ok("accounts", "set-name", USER, "--name", "Ann")
        self.assertEqual(self.run_ok("audit").count("create list"), 1)

    def test_cli_runs_the_storage_check_locally_and_sends_no_request_to_the_server(self) -> None:
        self.create()
        self.requests.clear()
        self.run_ok("check", "--config", str(self.config))
        self.assertEqual((self.requests, len(self.opened)), ([], 1))

    def test_admin_command_uses_the_database_directly_if_the_server_is_unavailable(self) -> None:
        for error in (ServerNotRunning("no server"), ControlRequestRefused("it has another version")):

            def refuse(*_: Any, error: Exception = error, **__: Any) -> Any:
                raise error

            self.opened.clear()
            self.patch(server_caller, "send_control_request", refuse)
            self.run_ok("accounts", "list", "--config", str(self.config))
            self.assertEqual(len(self.opened), 1, error)

    def test_server_refuses_a_cli_that_has_a_different_sora_version_or_config_file(self) -> None:
        configuration = Configuration(digest=compute_digest(b""))
        request = {"version": __version__, "configuration": compute_digest(b"")}
        require_same_server(request, configuration)
        for change in ({"version": "0"}, {"configuration": compute_digest(b"#")}, {"configuration": ""}):
            self.assertRaises(ValueError, require_same_server, {**request, **change}, configuration)

    def test_admin_command_exits_with_tempfail_if_the_server_hangs_up(self) -> None:
        self.create()

        def lose(state: Path, kind: ProcessRequest[Any, Any], details: Any, **_: Any) -> Any:
            if kind is BEGIN_COMMAND:
                return self.send(state, kind, details)
            raise ControlRequestRefused("the server hung up")

        self.patch(server_caller, "send_control_request", lose)
        result = self.admin("accounts", "show", "--email", USER)
        self.assertEqual((result.exit_code, "the server hung up" in result.stderr), (75, True))
