"""JMAP: read receipts are sent once, and read as objects (RFC 9007)."""

from email import message_from_bytes, policy
from typing import Any

import attrs

from sora.config.outgoing import SubmissionSection
from sora.storage.interfaces.identities import IdentitySettings
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN

ASKED = b"Disposition-Notification-To: Bob <bob@example.org>\r\n" + RAW
DISPOSITION = {"actionMode": "manual-action", "sendingMode": "mdn-sent-manually", "type": "displayed"}


class ReceiptTests(JmapTestCase):
    """Ann sends a read receipt for Bob's message."""

    def setUp(self) -> None:
        super().setUp()
        self.upload(ASKED)
        [self.email_id] = self.emails()
        self.identity = self.method("Identity/get")["list"][0]["id"]

    def send(self, *, patch: Any = None, **properties: Any) -> list[Any]:
        """Return the responses to MDN/send."""
        receipt = {"forEmailId": self.email_id, "disposition": DISPOSITION, **properties}
        patches = {"#k": {"keywords/$mdnsent": True} if patch is None else patch}
        arguments = {"identityId": self.identity, "send": {"k": receipt}, "onSuccessUpdateEmail": patches}
        return list(self.post(["MDN/send", {"accountId": self.account_id, **arguments}, "c"])["methodResponses"])

    def refuse(self, **properties: Any) -> str:
        """Return the error of a receipt that is not sent."""
        [[_, answer, _]] = self.send(**properties)
        return str(answer["notSent"]["k"]["type"])

    def queue(self) -> list[Any]:
        """Return the messages that wait to be sent."""
        return list(self.successResultOf(self.store.outbox.claim(10, 60.0)))

    def test_jmap_sends_a_read_receipt_and_sets_the_mdnsent_keyword(self) -> None:
        sent, update = self.send(subject="Read", textBody="I have read it.", extensionFields={"X-Note": "é"})
        made = sent[1]["sent"]["k"]
        self.assertEqual((made["finalRecipient"], made["originalMessageId"]), (f"rfc822;{ANN}", "<1@example.org>"))
        self.assertEqual((update[0], update[1]["updated"]), ("Email/set", {self.email_id: None}))
        self.assertEqual(self.email(self.email_id, "keywords")["keywords"], {"$mdnsent": True})
        [mail] = self.queue()
        self.assertEqual((mail.sender, mail.recipient), ("", "bob@example.org"))
        letter = message_from_bytes(mail.head, policy=policy.default)
        self.assertEqual((letter["subject"], letter["in-reply-to"]), ("Read", "<1@example.org>"))
        self.assertEqual(letter.get_body(("plain",)).get_content().strip(), "I have read it.")
        blob = self.http("POST", f"/jmap/upload/{self.account_id}", mail.head).json["blobId"]
        parsed = self.method("MDN/parse", blobIds=[blob])["parsed"][blob]
        self.assertEqual((parsed["forEmailId"], parsed["disposition"]), (self.email_id, DISPOSITION))
        self.assertEqual((parsed["subject"], parsed["extensionFields"]), ("Read", {"x-note": "é"}))

    def test_read_receipts_count_towards_the_sending_limit(self) -> None:
        self.jmap = attrs.evolve(self.jmap, sending=SubmissionSection(rate_limit=2))
        self.make_responder()
        self.send()
        self.upload(b"Disposition-Notification-To: a@example.net, b@example.net\r\n" + RAW)
        [other] = set(self.emails()) - {self.email_id}
        self.assertEqual(self.refuse(forEmailId=other), "rateLimit")
        self.assertEqual(len(self.queue()), 1)

    def test_jmap_refuses_a_read_receipt_from_an_address_that_the_account_no_longer_has(self) -> None:
        add = self.store.identities.add_identity(self.ids[ANN], "boss@example.org", IdentitySettings(), count_max=1)
        self.identity = self.successResultOf(add).id
        self.assertEqual(self.refuse(finalRecipient=f"rfc822;{ANN}"), "forbiddenFrom")

    def test_read_receipt_is_never_sent_twice(self) -> None:
        self.send()
        self.assertEqual(self.refuse(), "mdnAlreadySent")
        self.method("Email/set", update={self.email_id: {"keywords/$mdnsent": None}})
        self.send()
        self.assertEqual(len(self.queue()), 1)

    def upload_with(self, fields: bytes) -> str:
        """Store the message that asks for a receipt with further fields on top, and return its id."""
        before = set(self.emails())
        self.upload(fields + b"\r\n" + ASKED)
        [added] = set(self.emails()) - before
        return str(added)

    def test_no_receipt_answers_a_receipt_or_a_request_with_a_required_option(self) -> None:
        for field in (
            b'Content-Type: multipart/report; Report-Type="disposition-notification"; boundary=b',
            b"Disposition-Notification-Options: a=optional,b;\r\n signed-receipt-protocol=Required, pkcs7-signature",
        ):
            self.assertEqual(self.refuse(forEmailId=self.upload_with(field)), "notFound", field)
        self.send(forEmailId=self.upload_with(b"Disposition-Notification-Options: a=optional,required,b"))
        self.assertEqual(len(self.queue()), 1)

    def test_read_receipt_goes_only_to_the_field_that_clients_show(self) -> None:
        self.send(forEmailId=self.upload_with(b"Disposition-Notification-To: hidden@example.net"))
        self.assertEqual([mail.recipient for mail in self.queue()], ["bob@example.org"])

    def test_invalid_read_receipt_is_refused_and_not_queued(self) -> None:
        for properties, error in (
            ({"patch": {}}, "invalidProperties"),
            ({"patch": {"keywords/$seen": True}}, "invalidProperties"),
            ({"patch": {"keywords": 5}}, "invalidProperties"),
            ({"disposition": {"type": "displayed"}}, "invalidProperties"),
            ({"extensionFields": {"Disposition": "x"}}, "invalidProperties"),
            ({"forEmailId": "M999"}, "notFound"),
            ({"finalRecipient": "rfc822; bob@example.org"}, "forbiddenFrom"),
        ):
            self.assertEqual(self.refuse(**properties), error, properties)
        self.upload(RAW.replace(b"<1@", b"<2@"))
        [other] = {*self.emails()} - {self.email_id}
        self.assertEqual(self.refuse(forEmailId=other), "notFound")
        self.assertEqual(self.queue(), [])
        self.assertEqual(self.error("MDN/send", identityId="I9", send={})["type"], "invalidArguments")

    def test_jmap_mdn_send_attaches_the_original_message_on_request(self) -> None:
        self.send(includeOriginalMessage=True)
        [mail] = self.queue()
        self.assertIn(b"Content-Type: message/rfc822\r\n\r\n" + ASKED[:50], mail.head)

    def test_jmap_mdn_parse_answers_notparsable_for_a_message_that_is_not_an_mdn(self) -> None:
        blob = self.email(self.email_id, "blobId")["blobId"]
        found = self.method("MDN/parse", blobIds=[blob, "U1"])
        self.assertEqual((found["parsed"], found["notParsable"], found["notFound"]), (None, [blob], ["U1"]))
