"""The bases of tests whose commands run in a server, by the HTTP API or the control socket."""

import json
import os
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from click.testing import CliRunner, Result
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.admin import invocation
from sora.admin.cli import main
from sora.admin.client import server_caller
from sora.app.control.client import ControlRequestRefused
from sora.app.control_requests import require_same_server
from sora.app.wiring.operation_requests import OperationRequests
from sora.app.wiring.state_directory import NothingKept
from sora.auth.networks import LOOPBACK
from sora.config.model import Configuration
from sora.core.errors import SoraError
from sora.core.processes.process_requests import BEGIN_COMMAND, ProcessRequest
from sora.servers.admin_api.calls import WRONG_KEY_DELAY
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.server import ApiFactory
from tests.unit.admin.cli_case import CliTestCase
from tests.unit.servers.admin_api import api_case

REMOTE_CONFIG = f'\n[admin_cli]\naddr = "http://127.0.0.1:1"\napi_key = "{api_case.KEY}"\n'


class RemoteCliTestCase(CliTestCase):
    """Sends every command to an HTTP API server over an in-memory transport."""

    def setUp(self) -> None:
        super().setUp()
        self.config.write_text(self.config.read_text() + REMOTE_CONFIG)
        self.patch(os, "environ", {**os.environ, "SORA_CONFIG": str(self.config)})
        self.api = api_case.ApiTestCase()
        self.api.serve_store(self.storage.store)
        self.serve()
        self.asked: list[str] = []
        self.patch(HTTPConnection, "request", self._send_request)
        self.patch(HTTPConnection, "getresponse", self._read_response)

    def serve(self) -> None:
        """Have the API use the store of this test."""
        self.api.clock, self.api.store = self.clock, self.storage.store
        self.api.services = self.api.make_services()
        self.api.factory = ApiFactory(
            self.api.make_calls(), reactor=self.clock, connection_limits=HttpConnectionLimits(LOOPBACK, 50)
        )

    def _send_request(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> None:
        self.asked.append(f"{method} {path}")
        self.serve()
        protocol, transport = self.api.connect()
        protocol.dataReceived(self.api.request(method, path, body or b"", key=None, headers=headers))
        if not transport.value():
            # The answer to a wrong key is delayed.
            self.clock.advance(WRONG_KEY_DELAY)
        [self._answer] = api_case.parse_responses(bytes(transport.value()))
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]

    def _read_response(self) -> SimpleNamespace:
        answer = self._answer
        return SimpleNamespace(status=answer.status, getheader=answer.headers.get, read=lambda: answer.body)

    async def _open(self, configuration: Any, _: Any) -> Any:
        raise NothingKept(["no server has kept anything here"])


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
            running = OperationRequests(self.api.make_services()).run(request)
            return [json.loads(json.dumps(self._run_now(lambda _: running)))]
        except (SoraError, ValueError) as error:
            raise ControlRequestRefused(str(error)) from None

    def admin(self, *arguments: str, stdin: str | bytes | None = None) -> Result:
        called = invocation.Invocation(open_storage=self.opener, run=self._run_now)
        return CliRunner().invoke(main, list(arguments), input=stdin, obj=called)
