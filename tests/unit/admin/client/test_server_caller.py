"""Tests that `sora-admin` behaves the same through the control socket as with direct database access."""

import json
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result
from twisted.internet.defer import Deferred

from sora import __version__
from sora.admin import invocation
from sora.admin.cli import main
from sora.admin.client import server_caller
from sora.app.control.client import ControlRequestRefused, ServerNotRunning
from sora.app.control_requests import require_same_server
from sora.app.wiring.operation_requests import OperationRequests
from sora.config.location import compute_digest
from sora.config.model import Configuration
from sora.core.process_requests import BEGIN_COMMAND, ProcessRequest
from tests.long import long_test
from tests.unit.admin.commands import test_accounts, test_audit, test_credentials, test_recovery, test_relay, test_sieve
from tests.unit.admin.test_cli import USER, CliTestCase
from tests.unit.servers.admin_api import api_case


class RunningServerTestCase(CliTestCase):
    """A server that has read the configuration of the commands; requests pass through JSON."""

    def setUp(self) -> None:
        super().setUp()
        self.api = api_case.ApiTestCase()
        self.api.serve_store(self.storage.store)
        self.requests: list[str] = []
        self.opener = self._open
        self.patch(invocation, "open_configured", self.opener)
        self.patch(server_caller, "send_control_request", self.send)

    def send(self, _: Path, kind: ProcessRequest[Any, Any], details: Any, *, timeout: float | None = None) -> list[Any]:
        request = json.loads(json.dumps(kind.make_message(details)))
        self.requests.append(request.get("operation", kind.name))
        self.api.clock, self.api.store = self.clock, self.storage.store
        try:
            if kind is BEGIN_COMMAND:
                require_same_server(request, Configuration(digest=request["configuration"]))
            running = Deferred.fromCoroutine(OperationRequests(self.api.make_services()).run(request))
            return [json.loads(json.dumps(self.successResultOf(running)))]
        except ValueError as error:
            raise ControlRequestRefused(str(error)) from None

    def admin(self, *arguments: str, stdin: str | bytes | None = None) -> Result:
        called = invocation.Invocation(open_storage=self.opener, run=self._run_now)
        return CliRunner().invoke(main, list(arguments), input=stdin, obj=called)


@long_test
class AddressTests(test_accounts.AddressTests, RunningServerTestCase):
    """Addresses, by way of the server."""


@long_test
class SieveTests(test_sieve.SieveTests, RunningServerTestCase):
    """Filter scripts, by way of the server."""


class RelayTests(test_relay.RelayTests, RunningServerTestCase):
    """Outgoing mail, by way of the server."""


@long_test
class RecoveryTests(test_recovery.RecoveryTests, RunningServerTestCase):
    """Deleted mail, by way of the server."""


@long_test
class CredentialsTests(test_credentials.CredentialsTests, RunningServerTestCase):
    """Passwords of programs, by way of the server."""

    def test_adding_more_app_passwords_than_the_account_limit_is_refused(self) -> None:
        """The server has a limit of its own."""
        for number in range(9):
            self.run_ok("credentials", "add", USER, "--name", f"phone {number}")
        self.assertIn("at most 10", self.refused("credentials", "add", USER, "--name", "one more"))


class AuditTests(test_audit.AuditTests, RunningServerTestCase):
    """The audit trail, by way of the server."""


class ServerChoiceTests(RunningServerTestCase):
    """Which commands ask the server."""

    def test_admin_command_uses_the_running_server_instead_of_opening_the_database(self) -> None:
        self.create()
        self.assertEqual(self.requests, ["begin command", "list_accounts", "create_account"])
        self.assertEqual(self.opened, [])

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
