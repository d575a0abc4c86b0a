"""Tests of deliveries over HTTP."""

import json

import attrs

from sora.core.errors import Busy
from sora.mail.filing_decision import ArrivalInfo, FilingDecision
from sora.mail.passed_on import SUPPLIED_MARK
from sora.mail.storing.described_body import DescribedBody
from tests.unit.administration.operations.mail_case import BOB, MailApiTestCase
from tests.unit.servers.admin_api.api_case import HttpResponse

RAW = b"From: eve@example.net\r\nTo: Ann <ann@example.org>, bob@example.org\r\nMessage-ID: <1@x>\r\n\r\n\xff\r\n"
MAIL = {"Content-Type": "message/rfc822"}


class DeliveryApiTests(MailApiTestCase):
    def outcomes(self, answer: HttpResponse) -> list[tuple[str, bool, bool]]:
        return [(one["email"], one["accepted"], one["transient"]) for one in answer.json["recipients"]]

    def test_http_delivery_takes_the_recipients_from_the_message_header_if_none_are_given(self) -> None:
        answer = self.call("POST", "/mail/deliver", RAW, headers=MAIL)
        self.assertEqual((answer.status, answer.json["success"], answer.json["message_id"]), (200, True, "<1@x>"))
        self.assertEqual(self.outcomes(answer), [("ann@example.org", True, False), (BOB, True, False)])
        [mail] = self.stored("ann@example.org")
        self.assertTrue(mail.endswith(RAW))
        self.assertIn(b"Delivered-To: ann@example.org\r\nReceived: from [127.0.0.1] ([127.0.0.1])\r\n", mail)
        self.assertIn(b"\tby mx.example.org with HTTP id ", mail)
        again = self.call("POST", "/mail/deliver", RAW, headers=MAIL)
        self.assertEqual([one["duplicate"] for one in again.json["recipients"]], [True, True])
        self.assertEqual(len(self.stored(BOB)), 1)

    def test_http_delivery_hides_the_bcc_field_from_all_recipients(self) -> None:
        message = f"To: ann@example.org\nBCC: Bob\n <{BOB}>\nSubject: %s\n\nBcc: is a field\n"
        self.call_ok("POST", "/mail/deliver", {"message": message % 1})
        self.call_ok("POST", "/mail/deliver", {"message": message % 2, "recipients": ["ann@example.org", BOB]})
        for address in ("ann@example.org", BOB):
            for number, mail in zip((1, 2), self.stored(address), strict=True):
                rest = b"To: ann@example.org\r\nSubject: %d\r\n\r\nBcc: is a field\r\n" % number
                self.assertTrue(mail.endswith(rest), mail)

    def test_http_delivery_into_a_named_mailbox_keeps_the_bcc_field(self) -> None:
        message = "Bcc: zoe@example.net\r\n\r\nhello\r\n"
        self.call_ok("POST", "/mail/deliver", {"message": message, "recipients": [BOB], "mailbox": "INBOX"})
        self.assertEqual(self.stored(BOB), [message.encode()])

    def test_http_delivery_accepts_the_envelope_in_each_supported_format(self) -> None:
        text = "Subject: {}\n\nhello\n"
        form = (
            b'--b\r\nContent-Disposition: form-data; name="recipients"\r\n\r\nbob@example.org\r\n'
            b'--b\r\nContent-Disposition: form-data; name="from"\r\n\r\neve@example.net\r\n--b\r\n'
            b'Content-Disposition: form-data; name="message"; filename="m"\r\nContent-Type: message/rfc822\r\n\r\n'
            + text.format(4).encode()
            + b"\r\n--b--\r\n"
        )
        said = {"message": text.format(1), "recipients": [f"<{BOB}>"], "from": "eve@example.net"}
        self.call_ok("POST", "/mail/deliver", said)
        query = f"?recipients={BOB}&from=eve@example.net"
        self.call_ok("POST", f"/mail/deliver{query}", text.format(2).encode(), headers=MAIL)
        named = {**MAIL, "X-Recipients": BOB, "X-From": "eve@example.net"}
        self.call_ok("POST", "/mail/deliver", text.format(3).encode(), headers=named)
        self.call_ok("POST", "/mail/deliver", form, headers={"Content-Type": 'multipart/form-data; boundary="b"'})
        mails = self.stored(BOB)
        self.assertEqual(len(mails), 4)
        for number, mail in enumerate(mails, 1):
            self.assertTrue(mail.startswith(b"Return-Path: <eve@example.net>\r\n"), mail)
            self.assertTrue(mail.endswith(text.format(number).replace("\n", "\r\n").encode()), mail)

    def test_http_delivery_answers_503_for_temporary_and_400_for_permanent_failures(self) -> None:
        outcomes: dict[str, Exception] = {}

        async def decide(arrival: ArrivalInfo, examined: DescribedBody) -> FilingDecision:
            if arrival.envelope_recipient in outcomes:
                raise outcomes[arrival.envelope_recipient]
            return await self.decide(arrival, examined)

        deliverer = self.services.deliverer
        deliverer._services = attrs.evolve(deliverer._services, decide=decide)
        body = {"message": RAW.decode("latin-1"), "recipients": ["ann@example.org", "nobody@example.org"]}
        answer = self.call("POST", "/mail/deliver", body)
        self.assertEqual(answer.status, 207)
        self.assertEqual(
            self.outcomes(answer), [("ann@example.org", True, False), ("nobody@example.org", False, False)]
        )
        answer = self.call("POST", "/mail/deliver", {**body, "recipients": ["nobody@example.org", "x"]})
        self.assertEqual((answer.status, answer.json["success"]), (400, False))
        outcomes[BOB] = Busy("later")
        answer = self.call("POST", "/mail/deliver", {**body, "recipients": [BOB, "nobody@example.org"]})
        self.assertEqual((answer.status, answer.headers["retry-after"]), (503, "5"))
        self.assertEqual([one[2] for one in self.outcomes(answer)], [True, False])

    def test_http_delivery_to_a_named_mailbox_stores_the_message_unchanged(self) -> None:
        body = {"message": "Subject: x\r\n\r\n", "recipients": [BOB], "mailbox": "Archive"}
        self.call_ok("POST", "/mail/deliver", body)
        self.assertEqual(self.stored(BOB, "Archive"), [b"Subject: x\r\n\r\n"])
        self.assertEqual(self.stored(BOB), [])
        self.assertEqual(self.call("POST", "/mail/deliver", {**body, "mailbox": "No"}).status, 400)

    def test_malformed_http_delivery_request_is_refused(self) -> None:
        self.refused(422, "POST", "/mail/deliver", {"message": "Subject: x\r\n\r\n"})
        self.refused(422, "POST", "/mail/deliver", {"recipients": [BOB]})
        self.refused(422, "POST", "/mail/deliver", b"", headers=MAIL)
        self.refused(422, "POST", "/mail/deliver?x=1", RAW, headers=MAIL)
        headers = {"Content-Type": "multipart/form-data; boundary=b"}
        for form in (b"", b"--b", b"--b\r\n\r\nx\r\n--b--", b"x--b--"):
            self.refused(400, "POST", "/mail/deliver", form, headers=headers)
        headers["Content-Type"] = "multipart/form-data"
        self.refused(400, "POST", "/mail/deliver", RAW, headers=headers)

    def test_api_key_limited_to_a_domain_delivers_only_to_accounts_of_that_domain(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "own@two.example", "aliases": ["own@example.org"]})
        key = self.key("tenant", domain="two.example")
        body = {"message": "Subject: x\r\n\r\n", "recipients": [BOB, "own@example.org", "nobody@example.org"]}
        answer = self.call("POST", "/mail/deliver", body, key=key)
        self.assertEqual([one[1] for one in self.outcomes(answer)], [False, True, False])
        self.assertEqual(len({one["error"] for one in answer.json["recipients"] if one["error"]}), 1)
        self.assertEqual((self.stored(BOB), json.loads(answer.body)["success"]), ([], False))

    def test_foreign_sender_from_a_domains_key_reaches_other_domains_only_through_the_gate(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "own@two.example"})
        self.call_ok("PUT", "/forwards/all@two.example", {"targets": ["own@two.example", BOB]})
        key = self.key("tenant", domain="two.example")
        for number, (author, sender) in enumerate(((BOB, ""), ("own@two.example", BOB), ("own@two.example", ""))):
            body = {"message": f"From: {author}\n\n{number}", "from": sender, "recipients": ["all@two.example"]}
            self.call_ok("POST", "/mail/deliver", body, key=key)
        queued = self.successResultOf(self.store.outbox.list_messages())
        self.assertEqual([(mail.recipient, mail.head.startswith(SUPPLIED_MARK)) for mail in queued], [(BOB, True)] * 2)
        self.assertEqual((len(self.stored("own@two.example")), len(self.stored(BOB))), (3, 1))
