"""JMAP: the messages that Email/set writes for unusual addresses, ids, parameters and attachments."""

from email import message_from_bytes, policy
from typing import Any

from tests.unit.servers.jmap.changing_case import ChangingTestCase
from tests.unit.servers.jmap.jmap_case import RAW

CARL = {"name": None, "email": "carl@example.net"}
TEXT = {"bodyValues": {"t": {"value": '<img src="cid:logo%40a">'}}}


class WritingTestCase(ChangingTestCase):
    """A test that reads the message of a draft."""

    def blob(self, data: bytes) -> str:
        """Upload octets and return their id."""
        return str(self.http("POST", f"/jmap/upload/{self.account_id}", data).json["blobId"])

    def raw(self, **properties: Any) -> bytes:
        """Return the octets of a new draft."""
        return self.http("GET", f"/jmap/download/{self.account_id}/{self.draft(**properties)['blobId']}/x").body

    def parsed(self, **properties: Any) -> Any:
        """Return a new draft as Python's email package reads it."""
        return message_from_bytes(self.raw(**properties), policy=policy.default)

    def refusal(self, **properties: Any) -> str:
        """Return the type of the error for a draft."""
        value = {"mailboxIds": {self.mailbox("drafts"): True}, **properties}
        return str(self.set(create={"k": value})["notCreated"]["k"]["type"])


class HeaderWritingTests(WritingTestCase):
    """Header fields."""

    def test_jmap_draft_keeps_a_valid_recipient_that_follows_a_malformed_one(self) -> None:
        for text in (
            "Bob Smith",
            'bob"@example.net',
            "bob(@example.net",
            "bob@[x",
            "a@x.net, b@y.net",
            "team:",
            "Jörg@",
            "a\\",
        ):
            for name in (None, "Bob"):
                to = [{"name": name, "email": text}, CARL]
                self.assertEqual(self.email(self.draft(to=to)["id"], "to")["to"], to)

    def test_jmap_draft_with_more_than_1000_recipients_in_one_field_is_refused(self) -> None:
        self.assertEqual(self.refusal(bcc=[CARL] * 1_001), "invalidProperties")

    def test_jmap_draft_uses_punycode_domains_where_possible(self) -> None:
        raw = self.raw(**{"from": [{"email": "ann@bücher.example"}], "cc": [{"email": "jörg@bücher.example"}]})
        self.assertIn(b"From: ann@xn--bcher-kva.example\r\n", raw)
        self.assertIn("Cc: jörg@bücher.example\r\n".encode(), raw)
        self.assertRegex(raw, rb"Message-ID: <\w+@xn--bcher-kva\.example>")

    def test_jmap_draft_can_reply_to_a_message_with_an_unusual_message_id(self) -> None:
        for written in (b"1,2;3@a", b'"a\\"b"@c', "grüße@a".encode(), b"a@[1:2]", b"x" * 1_500 + b"@a"):
            self.upload(RAW.replace(b"<1@example.org>", b"<%b>" % written))
            [id] = self.emails()
            original = self.email(id, "messageId", "threadId")
            reply = self.draft(inReplyTo=original["messageId"], references=original["messageId"])
            self.assertEqual(self.email(reply["id"], "inReplyTo")["inReplyTo"], original["messageId"])
            self.assertEqual(reply["threadId"], original["threadId"])
            self.set(destroy=[id, reply["id"]])
        self.assertIn("In-Reply-To: <grüße@a>".encode(), self.raw(inReplyTo=["grüße@a"]))

    def test_references_header_of_a_jmap_draft_may_contain_a_message_id_without_a_domain(self) -> None:
        ids = ["3a53c9f2-1a8e", "1@example.org"]
        self.assertEqual(self.email(self.draft(references=ids)["id"], "references")["references"], ids)

    def test_overlong_jmap_draft_header_is_folded_or_refused(self) -> None:
        raw = self.raw(**{"header:X-A": " word" * 500})
        self.assertLessEqual(max(map(len, raw.split(b"\r\n"))), 998)
        self.assertIn(b"X-A:" + b" word" * 500, raw.replace(b"\r\n ", b" "))
        self.assertEqual(self.refusal(**{"header:X-A": "x" * 1_000}), "invalidProperties")


class PartWritingTests(WritingTestCase):
    """Parts."""

    def test_jmap_writes_exactly_one_content_type_header_for_each_part_of_a_draft(self) -> None:
        inner = [
            {"partId": "t", "type": "text/calendar; method=REPLY; charset=latin1"},
            {
                "blobId": self.blob(b"\xcf"),
                "header:content-type": " text/plain;\r\n format=flowed",
                "charset": "cp1251",
            },
        ]
        root = {"header:Content-Type": ' multipart/signed; protocol="a/b"; boundary=own', "subParts": inner}
        made = self.parsed(bodyStructure=root, **TEXT)
        self.assertEqual([len(part.get_all("Content-Type")) for part in made.walk()], [1, 1, 1])
        calendar, file = made.iter_parts()
        self.assertEqual((made.get_content_type(), made.get_param("protocol")), ("multipart/signed", "a/b"))
        self.assertEqual((calendar.get_param("method"), calendar.get_param("charset")), ("REPLY", "utf-8"))
        self.assertEqual((file.get_param("format"), file.get_content()), ("flowed", "П"))

    def test_jmap_reports_isencodingproblem_for_a_body_with_an_unknown_or_wrong_charset(self) -> None:
        for charset, data, has_problem in (
            ("x-unknown", b"a", True),
            ("utf-8", b"Gr\xfc\xdfe", True),
            ("utf-8", "Grüße".encode(), False),
            ("iso-8859-1", b"Gr\xfc\xdfe", False),
            ("us-ascii", b"a", False),
        ):
            made = self.draft(textBody=[{"blobId": self.blob(data), "charset": charset}])
            [value] = self.email(made["id"], fetchTextBodyValues=True)["bodyValues"].values()
            self.assertIs(value["isEncodingProblem"], has_problem, charset)

    def test_jmap_draft_that_specifies_a_header_field_twice_is_refused(self) -> None:
        for part in (
            {"type": "text/html", "header:Content-Type": " text/plain"},
            {"disposition": "inline", "header:Content-Disposition": " inline"},
            {"cid": "a", "header:Content-Id": " <a>"},
            {"header:Subject": " other"},
        ):
            self.assertEqual(
                self.refusal(subject="a", bodyStructure={"partId": "t", **part}, **TEXT), "invalidProperties"
            )

    def test_jmap_draft_puts_only_inline_images_into_multipart_related(self) -> None:
        blob = self.blob(b"x")
        attachments = [
            {"blobId": blob, "type": "image/png", "cid": "logo@a"},
            {"blobId": blob, "type": "image/gif", "cid": "other", "disposition": "inline"},
            {"blobId": blob, "type": "application/pdf", "cid": "f_1", "disposition": "attachment"},
        ]
        related, file = self.parsed(htmlBody=[{"partId": "t"}], attachments=attachments, **TEXT).iter_parts()
        self.assertEqual([part.get_content_subtype() for part in related.iter_parts()], ["html", "png", "gif"])
        self.assertEqual((related.get_param("type"), file.get_content_type()), ("text/html", "application/pdf"))

    def test_jmap_draft_tolerates_a_malformed_attached_message(self) -> None:
        text = b"word " * 600
        raw = self.raw(
            bodyStructure={"type": "multipart/digest", "subParts": [{"blobId": self.blob(b"A: b\n\n" + text)}]}
        )
        self.assertEqual((raw.count(b"\n"), max(map(len, raw.split(b"\n"))) < 100), (raw.count(b"\r\n"), True))
        [attached] = message_from_bytes(raw, policy=policy.default).iter_parts()
        self.assertEqual(attached.get_content().get_payload(decode=True), text)
        for data in (b"A: " + text + b"\n\nb", b"A: b\n\n\0", b"A: b\n\nc\rd"):
            [file] = self.parsed(attachments=[{"blobId": self.blob(data), "type": "message/rfc822"}]).iter_attachments()
            self.assertEqual((file.get_content_type(), file.get_content()), ("application/octet-stream", data))

    def test_jmap_refuses_a_draft_as_too_large_if_it_repeats_one_attachment_too_often(self) -> None:
        self.assertEqual(self.refusal(attachments=[{"blobId": self.blob(bytes(10_000))}] * 101), "tooLarge")
        values = {"t": {"value": "x" * 10_000}}
        self.assertEqual(self.refusal(attachments=[{"partId": "t"}] * 101, bodyValues=values), "tooLarge")

    def test_jmap_blob_uploaded_in_the_same_request_can_be_referenced_by_creation_id(self) -> None:
        account, inbox = {"accountId": self.account_id}, {"mailboxIds": {self.mailbox("inbox"): True}}
        _, imported, drafted, parsed = self.post(
            ["Blob/upload", {**account, "create": {"b": {"data": [{"data:asText": "Subject: a\r\n\r\nb"}]}}}, "0"],
            ["Email/import", {**account, "emails": {"k": {**inbox, "blobId": "#b"}}}, "1"],
            ["Email/set", {**account, "create": {"k": {**inbox, "attachments": [{"blobId": "#b"}]}}}, "2"],
            ["Email/parse", {**account, "blobIds": ["#b"]}, "3"],
        )["methodResponses"]
        self.assertEqual((imported[1]["notCreated"], drafted[1]["notCreated"], parsed[1]["notFound"]), (None,) * 3)

    def test_jmap_neither_parses_nor_imports_a_file_without_mail_headers(self) -> None:
        files = [self.blob(data) for data in (b"%PDF-1.7\n%\xe2\nTitle: a\n", b"\x89PNG\r\n\x1a\n", b"a,b\n1,2\n")]
        mail = [self.blob(start + RAW) for start in (b"From a@b Mon Jan  5\n", b"\xef\xbb\xbf", b"\r\n")]
        answer = self.method("Email/parse", blobIds=files + mail)
        self.assertEqual((answer["notParsable"], list(answer["parsed"])), (files, mail))
        emails = {blob: {"blobId": blob, "mailboxIds": {self.mailbox("inbox"): True}} for blob in files + mail}
        refused = self.method("Email/import", emails=emails)["notCreated"]
        self.assertEqual({blob: error["type"] for blob, error in refused.items()}, dict.fromkeys(files, "invalidEmail"))
