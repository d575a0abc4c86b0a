"""Tests of the user API on a complete server: the documented examples, several servers, and mail events."""

import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any

import jwt

from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.integration.servers.user_api_clients import TABLE, TIMEOUT, Browser, Listener
from tests.integration.serving import (
    ANNA,
    HOST,
    PASSWORD,
    PASSWORD_HASH,
    RunningServer,
    ServiceTests,
    in_thread,
    message,
)
from tests.support.long import long_test
from tests.support.needs import require

ROOT = Path(__file__).resolve().parents[3]
LINE = re.compile(r"(?m)^    ((?:TOKEN=|printf |curl ).*)$")


class UserApiTests(ServiceTests):
    """Requests from users and their programs."""

    reuses_connections = True

    async def browser(self, answers: RunningServer, token: str | None = None) -> Browser:
        return await in_thread(Browser, answers.ports["http_user_api"], token)  # type: ignore[no-any-return]

    @long_test
    async def test_every_curl_example_in_the_user_api_documentation_works(self) -> None:
        require("curl")
        await self.store.accounts.create("ann@example.org", PASSWORD_HASH, DEFAULT_MAILBOXES)
        _, answers = await self.serve(TABLE)
        lines = LINE.findall((ROOT / "docs/reference/user-api.md").read_text())
        self.assertGreater(len(lines), 8)
        script = "set -e\n" + "\n".join(line for line in lines if "/events" not in line)
        script = script.replace("localhost:8081", f"{HOST}:{answers.ports['http_user_api']}")
        script = script.replace("curl ", "curl --silent --show-error --fail-with-body ")

        def run() -> subprocess.CompletedProcess[bytes]:
            return subprocess.run(["sh", "-c", script], env=os.environ, capture_output=True, check=False)

        done = await in_thread(run)
        self.assertEqual(done.returncode, 0, f"{done.stdout.decode()}{done.stderr.decode()}")
        self.assertEqual(len(done.stdout.splitlines()), len(lines) - 2)

    async def test_user_api_announces_new_mail_and_flag_changes_in_its_event_stream(self) -> None:
        _, answers = await self.serve(TABLE)
        browser = await self.browser(answers)
        listener = await in_thread(Listener, browser)
        self.assertEqual((await in_thread(listener.next))[0], "ready")
        sent = message("hello", 2_000_000)
        await in_thread(answers.deliver, sent)
        name, told = await in_thread(listener.next)
        self.assertEqual((name, told["mailbox"], len(told["arrived"])), ("messages", "INBOX", 1))
        [id] = told["arrived"]

        def read() -> bytes:
            with browser.open("GET", f"/messages/{id}/raw") as answer:
                return bytes(answer.read())

        raw = await in_thread(read)
        self.assertTrue(raw.endswith(sent))
        self.assertTrue(raw.startswith(b"Return-Path:"))
        shown = await in_thread(browser.call, "GET", f"/messages/{id}")
        self.assertEqual(shown["summary"]["subject"], "hello")
        found = await in_thread(browser.call, "GET", "/mailboxes/INBOX/messages?q=hello")
        self.assertEqual(found["total"], 1)
        await in_thread(browser.call, "PATCH", f"/messages/{id}", {"add_flags": ["\\Seen"]})
        self.assertEqual((await in_thread(listener.next))[1]["changed"], [id])
        await in_thread(listener.answer.close)

    @long_test
    async def test_logout_revokes_the_user_api_token_on_all_servers(self) -> None:
        _, here = await self.serve(TABLE)
        _, there = await self.serve(TABLE, state=self.state / "other")
        browser = await self.browser(here)
        other = await self.browser(there, browser.token)
        self.assertEqual(await in_thread(other.status), 200)
        said = jwt.decode(browser.token, options={"verify_signature": False})
        self.assertLess(abs(said["iat"] - time.time()), 60)
        self.assertIn(said["exp"] - said["iat"], range(3_595, 3_606))
        await in_thread(browser.call, "POST", "/auth/logout")
        self.assertEqual(await in_thread(browser.status), 401)
        await self.wait_for_401(other)
        again = await self.browser(there)
        self.assertEqual(await in_thread(again.status), 200)
        await self.store.accounts.set_password(self.account, PASSWORD_HASH)
        await self.wait_for_401(again)

    async def wait_for_401(self, browser: Browser) -> None:
        """Wait until a server rejects a token."""
        for _ in range(600):
            if await in_thread(browser.status) == 401:
                return
            await self.pause(0.1)
        self.fail("the server did not hear of it")

    @long_test
    async def test_jmap_creates_a_large_draft_with_an_attachment(self) -> None:
        _, answers = await self.serve(TABLE)
        port = answers.ports["http_user_api"]
        password = b64encode(f"{ANNA}:{PASSWORD}".encode()).decode()

        def ask(path: str, body: bytes | None = None) -> Any:
            headers = {"Authorization": f"Basic {password}", "Content-Type": "application/json"}
            request = urllib.request.Request(f"http://{HOST}:{port}{path}", body, headers)
            with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:  # noqa: S310
                return json.loads(answer.read())

        def call(name: str, **arguments: Any) -> Any:
            using = [f"urn:ietf:params:jmap:{one}" for one in ("core", "mail")]
            sent = {"using": using, "methodCalls": [[name, {"accountId": account, **arguments}, "c"]]}
            return ask("/jmap/api", json.dumps(sent).encode())["methodResponses"][0][1]

        account = next(iter((await in_thread(ask, "/.well-known/jmap"))["accounts"]))
        blob = (await in_thread(ask, f"/jmap/upload/{account}", b"\0\1" * 1_000_000))["blobId"]
        inbox = next(one["id"] for one in (await in_thread(call, "Mailbox/get"))["list"] if one["role"] == "inbox")
        draft = {
            "mailboxIds": {inbox: True},
            "textBody": [{"partId": "t", "type": "text/plain"}],
            "bodyValues": {"t": {"value": "Grüße, " * 10_000}},
            "attachments": [{"blobId": blob, "type": "application/zip", "name": "a.zip"}],
        }
        made = (await in_thread(lambda: call("Email/set", create={"k": draft})))["created"]["k"]
        [email] = (await in_thread(lambda: call("Email/get", ids=[made["id"]], fetchTextBodyValues=True)))["list"]
        self.assertEqual([one["value"] for one in email["bodyValues"].values()], ["Grüße, " * 10_000])
        self.assertEqual([one["size"] for one in email["attachments"]], [2_000_000])
