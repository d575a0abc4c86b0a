"""`sora-admin` and a running server, over the socket in the state directory."""

import json
import socket
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result
from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from sora.admin.cli import main
from sora.app.control.client import ControlRequestRefused, ServerNotRunning, send_control_request, shorten_socket_path
from sora.app.control.server import LINE_MAX, ControlSocketServer
from sora.core.processes.process_requests import THROTTLE_LIST, ProcessRequest
from tests.support.long import long_test

ENTRY = {"name": "ann@example.org", "network": "192.0.2.7", "failures": 20, "delay": 0.0, "blocked": 890.5}
WAITING = {"name": "bob@example.org", "network": "2001:db8::/64", "failures": 4, "delay": 4.0, "blocked": 0.0}


class ControlSocketTests(unittest.TestCase):
    """The control socket of a server with two processes."""

    async def setUp(self) -> None:
        # Longer than a socket's path may be.
        self.state = Path(self.mktemp()).absolute() / ("long" * 30)
        self.asked: list[dict[str, Any]] = []
        self.server = ControlSocketServer(self.state, self.handle_request, reactor)
        self.server.open()
        self.addCleanup(self.server.close)

    async def handle_request(self, request: dict[str, Any]) -> list[Any]:
        if request["errand"] == "begin command":
            raise ValueError("this server cannot run administration commands")
        self.asked.append(request)
        if request["errand"] == "throttle list":
            return [[ENTRY], [{**ENTRY, "blocked": 0.0, "delay": 1.0}, WAITING]]
        if request["errand"] == "throttle clear":
            return [None, None]
        if request["errand"] == "impairment":
            return [""]
        if request["errand"] == "health":
            return [self.trouble]
        raise ValueError("unheard of") if request["errand"] == "nonsense" else KeyError("a bug")

    async def admin(self, *arguments: str, state: Path | None = None) -> Result:
        """Run `sora-admin throttle`."""
        words = ["--state", str(state or self.state), "throttle", *arguments]
        return await deferToThread(CliRunner().invoke, main, words)

    def send_raw_line(self, line: bytes) -> bytes:
        """Send a raw line that the regular client would not send."""
        with shorten_socket_path(self.server.path) as path, socket.socket(socket.AF_UNIX) as client:
            client.settimeout(100)
            client.connect(path)
            client.sendall(line)
            with client.makefile("rb") as answer:
                return answer.readline()

    async def test_cli_lists_throttled_logins_and_shows_how_long_each_is_delayed_or_blocked(self) -> None:
        listed = await self.admin("list", "--json")
        self.assertEqual(json.loads(listed.output), [ENTRY, WAITING])
        lines = (await self.admin("list", "192.0.2.0/24")).output.splitlines()
        self.assertEqual(lines[1].split()[:3], ["ann@example.org", "192.0.2.7", "20"])
        self.assertTrue(lines[1].endswith("blocked for 0:14:50"), lines[1])
        self.assertTrue(lines[2].endswith("waits 4s"), lines[2])
        self.assertEqual([request.get("network") for request in self.asked], [None, "192.0.2.0/24"])

    async def test_health_command_exits_with_0_if_healthy_1_if_unhealthy_and_75_if_no_server_runs(self) -> None:
        for self.trouble, told, status in (("", "ok\n", 0), ("no worker serves", "no worker serves\n", 1)):
            found = await deferToThread(CliRunner().invoke, main, ["--state", str(self.state), "health"])
            self.assertEqual(found.exit_code, status, found.output)
            self.assertTrue(found.output.endswith(told), found.output)
        await self.server.close()
        found = await deferToThread(CliRunner().invoke, main, ["--state", str(self.state), "health"])
        self.assertEqual(found.exit_code, 75)

    async def test_admin_can_clear_the_login_throttle_for_an_account_or_a_network(self) -> None:
        whom = {"Ann+x@Example.org": {"name": "ann@example.org"}, "2001:db8::1": {"network": "2001:db8::1/128"}}
        for word, told in whom.items():
            self.assertEqual((await self.admin("clear", word)).exit_code, 0)
            self.assertEqual(self.asked.pop(), {"errand": "throttle clear", **told})
        self.assertEqual((await self.admin("clear")).output, "cleared: all\n")
        self.assertEqual((await self.admin("clear", "nonsense")).exit_code, 2)

    async def test_admin_socket_is_accessible_only_to_its_owner(self) -> None:
        self.assertEqual(self.server.path.stat().st_mode & 0o777, 0o600)
        with self.assertRaises(ControlRequestRefused) as refused:
            await deferToThread(send_control_request, self.state, ProcessRequest("nonsense"), {})
        self.assertEqual(str(refused.exception), "unheard of")
        with self.assertRaises(ControlRequestRefused):
            await deferToThread(send_control_request, self.state, ProcessRequest("a bug"), {})
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)

    @long_test
    async def test_control_socket_refuses_malformed_and_overlong_requests(self) -> None:
        for line in (b"nonsense\n", b"[]\n", b'"\xff"\n'):
            self.assertIn("error", json.loads(await deferToThread(self.send_raw_line, line)))
        self.assertEqual(await deferToThread(self.send_raw_line, b"x" * (LINE_MAX + 1)), b"")
        self.assertEqual(self.asked, [])

    async def test_admin_command_exits_with_75_if_the_server_is_down(self) -> None:
        await self.server.close()
        with self.assertRaises(ServerNotRunning):
            await deferToThread(send_control_request, self.state, THROTTLE_LIST, {})
        self.assertEqual((await self.admin("list")).exit_code, 75)
