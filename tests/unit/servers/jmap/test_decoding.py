"""JMAP shows a message as search and preview read it."""

import base64

from tests.unit.servers.jmap.jmap_case import JmapTestCase


def make_multipart(*parts: bytes, header: bytes = b"") -> bytes:
    body = b"".join(b"--b\r\n%b\r\n" % part for part in parts)
    return b"%bContent-Type: multipart/mixed; boundary=b\r\n\r\n%b--b--\r\n" % (header, body)


class DecodingTests(JmapTestCase):
    def receive(self, raw: bytes) -> str:
        before = self.emails()
        self.upload(raw)
        [new] = set(self.emails()) - set(before)
        return new

    def test_jmap_decodes_unencoded_8_bit_headers_with_the_charset_of_the_body(self) -> None:
        for charset, word in (("koi8-r", "Привет"), ("iso-8859-7", "Καλημέρα"), ("gbk", "你好")):
            header = f"Subject: {word}\r\nFrom: {word} <a@example.net>\r\nTo: {word}: b@example.org;\r\n".encode(
                charset
            )
            text = b"Content-Type: text/plain; charset=%b\r\n\r\nText" % charset.encode()
            for raw in (header + text, make_multipart(b"Content-Type: image/png\r\n\r\nx", text, header=header)):
                id = self.receive(raw)
                shown = self.email(id, "subject", "from", "blobId", "header:To:asGroupedAddresses")
                [group] = shown["header:To:asGroupedAddresses"]
                parsed = self.method("Email/parse", blobIds=[shown["blobId"]])["parsed"][shown["blobId"]]
                self.assertEqual({shown["subject"], shown["from"][0]["name"], group["name"], parsed["subject"]}, {word})
                self.assertIn(id, self.emails(filter={"subject": word}))

    def test_jmap_decodes_html_with_the_charset_of_its_meta_tag(self) -> None:
        id = self.receive("Content-Type: text/html\r\n\r\n<meta charset=koi8-r>Привет".encode("koi8-r"))
        shown = self.email(id, "preview", "bodyValues", fetchHTMLBodyValues=True)
        self.assertEqual((shown["preview"], shown["bodyValues"]["1"]["value"][-6:]), ("Привет", "Привет"))

    def test_image_with_a_content_id_is_not_an_attachment_by_default(self) -> None:
        for disposition, expected in ((b"Content-Disposition: attachment\r\n", True), (b"", False)):
            picture = b"Content-Type: image/jpeg\r\nContent-ID: <1>\r\n%b\r\nx" % disposition
            id = self.receive(make_multipart(b"\r\nText", picture).replace(b"/mixed", b"/related"))
            self.assertEqual(self.email(id, "hasAttachment")["hasAttachment"], expected)
            self.assertEqual(id in self.emails(filter={"hasAttachment": True}), expected)

    def test_jmap_can_parse_an_attached_message_that_is_encoded_in_base64(self) -> None:
        inner = base64.b64encode("Subject: Käse\r\n\r\nText".encode())
        for type in ("message/global", "message/rfc822"):
            part = b"Content-Type: %b; name=a.eml\r\nContent-Transfer-Encoding: base64\r\n\r\n%b" % (
                type.encode(),
                inner,
            )
            [file] = self.email(self.receive(make_multipart(b"\r\nText", part)), "attachments")["attachments"]
            parsed = self.method("Email/parse", blobIds=[file["blobId"]])["parsed"][file["blobId"]]
            self.assertEqual((file["type"], file["name"], parsed["subject"]), (type, "a.eml", "Käse"))
