"""A JMAP submission reaches the relay once, even if another server has to send it."""

import json
import urllib.request
from base64 import b64encode
from typing import Any

from tests.integration.serving import ANNA, HOST, PASSWORD, TIMEOUT, ServiceTests, in_thread
from tests.support.long import long_test
from tests.support.smtp_sink import SmtpSink

TABLES = """
[servers.http_user_api]
addr = "127.0.0.1:0"

[relay]
type = "smtp"
smtp_host = "127.0.0.1:{port}"
smtp_tls = false
"""
DRAFT = f"From: {ANNA}\r\nTo: zoe@example.net\r\nSubject: later\r\n\r\ntext\r\n"


class JmapSendingTests(ServiceTests):
    """A relay on this host."""

    @long_test
    async def test_delayed_jmap_submission_is_sent_exactly_once_after_a_server_restart(self) -> None:
        sink = self.enterContext(SmtpSink())
        tables = TABLES.format(port=sink.port)
        sora, answers = await self.serve(tables)
        port = answers.ports["http_user_api"]
        headers = {
            "Authorization": "Basic " + b64encode(f"{ANNA}:{PASSWORD}".encode()).decode(),
            "Content-Type": "application/json",
        }

        def ask(path: str, body: bytes | None = None) -> Any:
            request = urllib.request.Request(f"http://{HOST}:{port}{path}", body, headers)
            with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:  # noqa: S310
                return json.loads(answer.read())

        def call(name: str, arguments: Any) -> Any:
            using = [f"urn:ietf:params:jmap:{one}" for one in ("core", "mail", "submission")]
            sent = {"using": using, "methodCalls": [[name, {"accountId": account, **arguments}, "c"]]}
            return ask("/jmap/api", json.dumps(sent).encode())["methodResponses"][0][1]

        account = next(iter((await in_thread(ask, "/.well-known/jmap"))["accounts"]))
        blob = (await in_thread(ask, f"/jmap/upload/{account}", DRAFT.encode()))["blobId"]
        boxes = {one["role"]: one["id"] for one in (await in_thread(call, "Mailbox/get", {}))["list"]}
        draft = {"blobId": blob, "mailboxIds": {boxes["drafts"]: True}}
        email = (await in_thread(call, "Email/import", {"emails": {"k": draft}}))["created"]["k"]["id"]
        identity = (await in_thread(call, "Identity/get", {}))["list"][0]["id"]
        envelope = {
            "mailFrom": {"email": ANNA, "parameters": {"HOLDFOR": "3600"}},
            "rcptTo": [{"email": "zoe@example.net"}],
        }
        submission = {"emailId": email, "identityId": identity, "envelope": envelope}
        made = await in_thread(call, "EmailSubmission/set", {"create": {"k": submission}})
        self.assertIsNone(made["notCreated"])
        await sora.stopService()
        self.assertEqual(sink.subjects, {})
        self.sql("UPDATE outbox SET next_at = next_at - interval '1 hour'")
        await self.serve(tables)
        await self.until(lambda: bool(sink.subjects))
        found = await self.store.submissions.list_submissions(self.account)
        while found[0].status.value == "pending":
            found = await self.store.submissions.list_submissions(self.account)
        self.assertEqual((dict(sink.subjects), len(found)), ({"later": 1}, 1))
