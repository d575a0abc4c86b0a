"""Tests of the admin HTTP API on a complete server: the documented curl examples, and kicking connections."""

import json
import os
import re
import subprocess
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from sora.core.network.listening import TcpAddress
from tests.integration.admin.admin_case import KEY, TABLE
from tests.integration.servers.user_api_clients import TABLE as USER_API
from tests.integration.servers.user_api_clients import Browser, Listener
from tests.integration.serving import ANNA, HOST, ServiceTests, in_thread, message
from tests.support import warm
from tests.support.long import long_test
from tests.support.needs import require

ROOT = Path(__file__).resolve().parents[3]
SCRIPT_COMMANDS = (
    r"""curl -H "Authorization: Bearer $API_KEY" \
  http://localhost:8080/api/v1/accounts""",
    r"""curl -H "Authorization: Bearer $API_KEY" \
  http://localhost:8080/api/v1/health/overview""",
    r"""curl -X POST -H "Authorization: Bearer $API_KEY" \
  http://localhost:8080/api/v1/connections/kick \
  -d '{"email": "anna@example.org"}'""",
)
"""Commands from existing user scripts; curl sends the last one as a form."""
CURL = re.compile(r"(?m)^    ((?:printf .* \| )?curl .*)$")


class ApiTests(ServiceTests):
    """Requests made with curl."""

    reuses_connections = True

    async def serve_api(self, *tables: str) -> tuple[Any, str]:
        sora, answers = await self.serve(TABLE, *tables)
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["http_api"].bound_address
        assert isinstance(bound, TcpAddress)
        return answers, f"{HOST}:{bound.port}"

    async def curl(self, line: str, place: str) -> Any:
        """Run a curl command against the server and return the decoded response."""
        require("curl")
        command = line.replace("localhost:8080", place).replace("curl ", "curl --silent --show-error --fail-with-body ")
        shell = ["sh", "-c", command]
        environment = {**os.environ, "API_KEY": KEY}
        done = await in_thread(lambda: subprocess.run(shell, env=environment, capture_output=True, check=False))
        self.assertEqual(done.returncode, 0, f"{line}\n{done.stdout.decode()}{done.stderr.decode()}")
        return json.loads(done.stdout)

    async def admin(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        """Call `sora-admin`, which has a reactor of its own."""
        config = self.state / "sora.toml"
        config.write_text(self.text())
        return await in_thread(partial(warm.run, "sora-admin", "--config", str(config), *arguments, expect=code))

    async def test_every_curl_example_in_the_admin_api_documentation_works(self) -> None:
        require("curl")
        _, place = await self.serve_api()
        lines = CURL.findall((ROOT / "docs/reference/http.md").read_text())
        self.assertGreater(len(lines), 8)
        for line in lines:
            self.assertTrue(await self.curl(line, place))

    @long_test
    async def test_example_curl_commands_for_the_admin_api_work(self) -> None:
        require("curl")
        _, place = await self.serve_api()
        accounts, health, kicked = [await self.curl(line, place) for line in SCRIPT_COMMANDS]
        self.assertEqual([row["email"] for row in accounts["accounts"]], [ANNA])
        self.assertEqual((health["healthy"], health["overall_status"]), (True, "healthy"))
        self.assertEqual(kicked, {"email": ANNA, "connections": 0})

    @long_test
    async def test_admin_api_can_close_all_connections_of_an_account(self) -> None:
        answers, place = await self.serve_api()
        idler = await self.idle(answers)
        kick = f"""curl -X POST -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1/connections/kick \\
          -d '{{"email": "{ANNA}"}}'"""
        listed = await self.curl(
            'curl -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1/connections', place
        )
        self.assertEqual((listed["total"], listed["connections"][0]["email"]), (1, ANNA))
        printed = await self.admin("connections")
        self.assertRegex(printed.stdout, rf"\A{ANNA} +imap +127.0.0.1 +[0-9a-f]+ +last minute .+\n\Z")
        nobody = await self.admin("connections", "list", "--user", "x@example.org", code=1)
        self.assertEqual(nobody.stdout, "")
        self.assertEqual(await self.curl(kick, place), {"email": ANNA, "connections": 1})
        rest = await in_thread(idler.rest)
        self.assertTrue(any(line.startswith(b"* BYE") for line in rest), rest)

    @long_test
    async def test_admin_api_can_close_connections_by_session_id_or_client_address(self) -> None:
        answers, place = await self.serve_api()
        base = 'curl -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1/connections'
        first, second = await self.idle(answers), await self.idle(answers)
        stats = await self.curl(f"{base}/stats", place)
        self.assertEqual((stats["total_connections"], stats["connections_by_protocol"]["imap"]), (2, 2))
        session = (await self.curl(base, place))["connections"][0]["session"]
        for chosen, count in (
            ({"session": session}, 1),
            ({"address": "192.0.2.0/24"}, 0),
            ({"address": HOST, "protocol": "imap"}, 1),
        ):
            told = await self.curl(f"{base}/kick -d '{json.dumps(chosen)}'", place)
            self.assertEqual(told, {"email": None, "connections": count})
        for idler in (first, second):
            rest = await in_thread(idler.rest)
            self.assertTrue(any(line.startswith(b"* BYE") for line in rest), rest)
        self.assertEqual((await self.curl(f"{base}/stats", place))["total_connections"], 0)

    @long_test
    async def test_admin_api_lists_an_http_event_stream_as_a_connection_and_can_close_it(self) -> None:
        answers, place = await self.serve_api(USER_API)
        base = 'curl -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1/connections'
        browser = await in_thread(Browser, answers.ports["http_user_api"])
        listener = await in_thread(Listener, browser)
        self.assertEqual((await in_thread(listener.next))[0], "ready")
        [waiting] = (await self.curl(f"{base}?protocol=http", place))["connections"]
        self.assertEqual((waiting["email"], waiting["peer"]), (ANNA, HOST))
        kicked = await self.curl(f"{base}/kick -d '{json.dumps({'session': waiting['session']})}'", place)
        self.assertEqual(kicked["connections"], 1)
        self.assertEqual((await in_thread(listener.next))[0], "end")

    @long_test
    async def test_delivery_log_and_audit_log_name_the_user_who_expunged_a_message(self) -> None:
        answers, place = await self.serve_api()
        received = b"Received: from x\r\n\tby mx (Postfix) with ESMTP id 4VfX2s1Q2Z; now\r\n"
        await in_thread(answers.deliver, received + message("followed"))
        idler = await self.idle(answers)
        idler.client.send(b"DONE\r\nx STORE 1 +FLAGS \\Deleted\r\nx EXPUNGE\r\nx LOGOUT\r\n")
        await in_thread(idler.rest)
        base = 'curl -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1'

        async def poll(path: str, name: str) -> list[Any]:
            while not (found := (await self.curl(f"{base}{path}", place))[name]):
                await self.pause(0.2)
            return list(found)

        [traced] = await poll("/messages/trace?queue_id=4VfX2s1Q2Z", "messages")
        self.assertEqual((traced["mailbox"], traced["uid"], traced["now"]), ("INBOX", 1, []))
        self.assertEqual((traced["removed"]["by"], traced["removed"]["protocol"]), (ANNA, "imap"))
        [event] = await poll("/audit?action=expunge", "events")
        self.assertEqual((event["who"], event["peer"], event["uids"]), (ANNA, HOST, "1"))
        # The timestamps must come from the wall clock, not from the monotonic clock.
        for at in (traced["at"], event["at"]):
            self.assertLess(abs(datetime.now(UTC) - datetime.fromisoformat(at)), timedelta(minutes=5))

    @long_test
    async def test_admin_api_reports_cache_statistics_and_can_empty_the_cache(self) -> None:
        answers, place = await self.serve_api()
        await in_thread(answers.deliver, message("cached"))
        await in_thread(answers.inbox)
        base = 'curl -H "Authorization: Bearer $API_KEY" http://localhost:8080/api/v1/cache'
        self.assertGreater((await self.curl(f"{base}/stats", place))["hits"], 0)
        [metric] = (await self.curl(f"{base}/metrics", place))["metrics"]
        self.assertEqual((metric["server_hostname"], metric["total_operations"] > 0), ("localhost", True))
        purged = await self.curl(f"{base}/purge -X POST", place)
        self.assertEqual(purged["stats_after"]["object_count"], 0)
        self.assertEqual(len(await in_thread(answers.inbox)), 1)
