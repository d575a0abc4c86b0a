"""A real server announces each way of delivering a message, and no other way in which one gets into a mailbox."""

import imaplib
import itertools
from contextlib import ExitStack
from typing import Any

from twisted.trial import unittest

from tests.support.blocking_clients import request, send_by_lmtp
from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.package_resources import share_in_package
from tests.support.programs import ProgramFailed, free_ports
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until
from tests.support.webhook_sink import WebhookSink

KEY = "the-key-of-this-test"
SENDER = "bob@example.net"
_SETTINGS = """
[process]
workers = 1
[servers.http_api]
addr = "127.0.0.1:{api}"
api_key = "{key}"
[relay]
type = "smtp"
smtp_host = "127.0.0.1:{relay}"
smtp_tls = false
[relay_queue]
worker_interval = "1s"
retry_backoff = ["1s"]
max_attempts = 1000
[quota]
notify = false
"""


@share_in_package
def start_announcing_server(stack: ExitStack) -> tuple[Lab, int, WebhookSink]:
    [api], relay, sink = free_ports(1), stack.enter_context(SmtpSink()), stack.enter_context(WebhookSink())
    lab = Lab(_SETTINGS.format(api=api, key=KEY, relay=relay.port))
    stack.callback(lab.remove)
    lab.start(api)
    lab.admin("webhooks", "add", "all", sink.url, "--config", str(lab.config))
    return lab, api, sink


# Covers P17 of docs/develop/test-cases.md.
@long_test
class AnnouncementTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.lab, self.api, self.sink = start_announcing_server()
        self.account = self.lab.account()
        self.address = self.account.address
        self.numbers = itertools.count(1)

    def call_api(self, method: str, path: str, body: Any = None) -> Any:
        headers = {"Authorization": f"Bearer {KEY}"}
        status, answer, _ = request(("127.0.0.1", self.api), method, f"/api/v1{path}", headers, body)
        self.assertLess(status, 300, answer)
        return answer

    def run_admin(self, line: str, stdin: str = "") -> str:
        return self.lab.admin(*line.split(), "--config", str(self.lab.config), stdin=stdin)

    def write_message(self) -> str:
        return f"Message-ID: <{next(self.numbers)}@example.net>\r\nFrom: {SENDER}\r\nTo: {self.address}\r\n\r\nHi\r\n"

    def deliver(self, text: bytes | None = None, to: str | None = None, sender: str = SENDER) -> str:
        door = "127.0.0.1", self.lab.lmtp
        return send_by_lmtp(door, sender, to or self.address, text or self.write_message().encode())[:3]

    def list_events(self, type: str = "message.delivered") -> list[dict[str, Any]]:
        """Return the account's events, when none waits any longer."""
        wait_until(lambda: not self.call_api("GET", "/webhooks")["webhooks"][0]["waiting"], "an empty queue")
        return [data for data in self.sink.list_data(type) if data["email"] == self.address]

    def activate_script(self, script: str) -> None:
        (file := self.lab.directory / "main.sieve").write_text(script)
        self.run_admin(f"sieve put --email {self.address} --name main --activate {file}")

    def open_inbox(self) -> imaplib.IMAP4:
        imap = self.enterContext(imaplib.IMAP4("127.0.0.1", self.lab.imap))
        imap.login(self.address, self.account.password)
        imap.select()
        return imap

    def test_events_have_their_documented_fields_and_lead_to_the_message(self) -> None:
        text, recipient = self.write_message().encode(), self.address.replace("@", "+Shop@")
        self.deliver(text, recipient)
        [delivered], [changed], imap = self.list_events(), self.list_events("account.changed"), self.open_inbox()
        content = self.call_api("GET", f"/accounts/{self.address}/bodies/{delivered['hash']}/content")
        self.assertEqual(content, text)
        expected = {
            "permanent_id": self.call_api("GET", f"/accounts/{self.address}")["permanent_id"],
            "mailbox": "INBOX",
            "uid_validity": int(imap.response("UIDVALIDITY")[1][0]),
            "size": len(imap.uid("FETCH", str(delivered["uid"]), "BODY.PEEK[]")[1][0][1]),
            "message_id": "1@example.net",
            "sender": SENDER,
            "recipient": recipient,
        }
        self.assertEqual(delivered, delivered | expected | changed)
        schemas = self.call_api("GET", "/openapi.json")["components"]["schemas"]
        self.assertCountEqual(delivered, schemas["MessageDeliveredData"]["properties"])
        self.assertCountEqual(changed, schemas["AccountChangedData"]["required"])

    def test_lmtp_http_and_the_command_announce_once_and_a_retry_does_not(self) -> None:
        text = self.write_message().encode()
        self.assertEqual([self.deliver(text), self.deliver(text)], ["250", "250"])
        self.call_api("POST", "/mail/deliver", {"recipients": [self.address], "message": self.write_message()})
        self.run_admin(f"deliver --to {self.address}", self.write_message())
        self.assertEqual([data["recipient"] for data in self.list_events()], [self.address] * 3)

    def test_bounces_with_missing_or_odd_message_ids_are_announced(self) -> None:
        fields = (b"Subject: none", b"Message-ID: <\xff\xfe@x>", b'Message-ID: <a\0"\\u0000@x>', b"Message-ID:")
        self.assertEqual([self.deliver(field + b"\r\n\r\nHi\r\n", sender="") for field in fields], ["250"] * 4)
        events = sorted(self.list_events(), key=lambda data: data["uid"])
        self.assertEqual(([data["sender"] for data in events], events[0]["message_id"]), ([""] * 4, None))

    def test_each_filed_copy_is_announced_but_no_discarded_message_or_copy_of_a_reply(self) -> None:
        self.activate_script(
            'require ["fileinto", "vacation", "fcc"]; if header :contains "Message-ID" "2@" { discard; stop; }'
            'if header :contains "Message-ID" "3@" { fileinto "Junk"; stop; }'
            'fileinto "Archive"; keep; vacation :fcc "Sent" "I am away.";'
        )
        self.assertEqual([self.deliver() for _ in range(3)], ["250"] * 3)
        self.assertEqual(self.open_inbox().select("Sent")[1], [b"1"])
        self.assertCountEqual([data["mailbox"] for data in self.list_events()], ["Archive", "INBOX", "Junk"])

    def test_queued_copy_of_a_list_is_announced_when_it_is_stored(self) -> None:
        self.run_admin(f"forwards add all@example.org {self.address} {self.lab.account().address}")
        self.call_api("PATCH", f"/accounts/{self.address}/quota", {"messages": 1})
        replies = [self.deliver(to="all@example.org"), self.deliver(to="all@example.org"), self.deliver()]
        self.assertEqual((replies, len(self.list_events())), (["250", "250", "452"], 1))
        self.call_api("PATCH", f"/accounts/{self.address}/quota", {"messages": 10})
        wait_until(lambda: len(self.list_events()) == 2, "the queued copy")
        envelopes = {(data["sender"], data["recipient"]) for data in self.list_events()}
        self.assertEqual(envelopes, {(SENDER, "all@example.org")})

    def test_append_copy_move_undeleting_and_imports_announce_nothing(self) -> None:
        self.deliver()
        imap, folder = self.open_inbox(), self.lab.directory / "Maildir"
        imap.append("INBOX", None, None, imap.fetch("1", "BODY.PEEK[]")[1][0][1])
        imap.copy("1", "Junk")
        imap.uid("MOVE", "1:*", "Archive")
        self.assertEqual(imap.select("Archive")[1], [b"2"])
        imap.store("1:*", "+FLAGS", "\\Deleted")
        imap.expunge()
        self.run_admin(f"messages restore --email {self.address} --mailbox Archive")
        self.assertEqual((imap.select("Archive")[1], len(self.list_events())), ([b"2"], 1))
        self.run_admin(f"export-maildir --email {self.address} --path {folder}")
        self.address = self.lab.account().address
        self.run_admin(f"import-maildir --email {self.address} --path {folder}")
        self.assertGreater(self.call_api("GET", f"/accounts/{self.address}")["messages"], 1)
        self.assertEqual(self.list_events(), [])

    def test_command_test_reports_whether_the_receiver_accepts(self) -> None:
        self.assertEqual(self.run_admin("webhooks test all"), "all has accepted the test event\n")
        self.call_api("POST", "/webhooks", {"name": "dead", "url": f"http://127.0.0.1:{free_ports(1)[0]}/"})
        self.addCleanup(self.call_api, "DELETE", "/webhooks/dead")
        with self.assertRaisesRegex(ProgramFailed, "not accepted the test event: cannot connect"):
            self.run_admin("webhooks test dead")
