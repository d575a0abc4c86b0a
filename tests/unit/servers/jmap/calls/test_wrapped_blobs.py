"""JMAP: messages within TNEF and signed data, and PDF files for the browser's viewer."""

import attrs

from sora.protocols.jmap.limits import JmapLimits
from tests.unit.mime.wrapped_samples import ENTITY, WINMAIL, write_signed
from tests.unit.servers.jmap.jmap_case import JmapTestCase


class WrappedBlobTests(JmapTestCase):
    """Email/parse and downloads."""

    def upload_blob(self, data: bytes) -> str:
        """Return the id of an uploaded blob."""
        return str(self.http("POST", f"/jmap/upload/{self.account_id}", data).json["blobId"])

    def test_jmap_email_parse_makes_the_files_in_a_winmail_dat_downloadable(self) -> None:
        id = self.upload_blob(WINMAIL)
        files = self.method("Email/parse", blobIds=[id])["parsed"][id]["attachments"]
        contents = [self.http("GET", f"/jmap/download/{self.account_id}/{file['blobId']}/x").body for file in files]
        self.assertEqual(contents, [b"%PDF-1", b"900"])

    def test_jmap_email_parse_extracts_the_text_of_an_intact_smime_signed_message(self) -> None:
        signed, *damaged = map(self.upload_blob, (write_signed(ENTITY), WINMAIL[:-18], write_signed(b"\0\1")))
        answer = self.method("Email/parse", blobIds=[signed, *damaged])
        self.assertEqual((answer["parsed"][signed]["preview"], answer["notParsable"]), ("The signed words.", damaged))
        self.assertEqual(self.http("GET", f"/jmap/download/{self.account_id}/{damaged[0]}-2/x").status, 404)

    def test_jmap_refuses_to_parse_an_smime_message_that_has_too_many_chunks(self) -> None:
        id = self.upload_blob(write_signed(ENTITY, is_streamed=True).replace(b"\x24\x80", b"\x24\x80" + b"\4\0" * 30))
        self.assertIn(id, self.method("Email/parse", blobIds=[id])["parsed"])
        self.jmap = attrs.evolve(self.jmap, limits=JmapLimits(max_size_upload=5_000))
        self.make_responder()
        self.assertEqual(self.method("Email/parse", blobIds=[id])["notParsable"], [id])

    def test_jmap_read_limit_for_an_attached_message_also_counts_the_enclosing_message(self) -> None:
        message = b"Subject: a\r\n\r\n" + b"x" * 1_000
        id = self.upload_blob(b"Content-Type: message/rfc822\r\n\r\n" + message)
        self.jmap = attrs.evolve(self.jmap, limits=JmapLimits(max_size_read=1_500))
        self.make_responder()
        [parsed] = self.method("Email/parse", blobIds=[f"{id}-1"])["parsed"].values()
        self.assertIn(
            "max_size_read", self.error("Email/parse", blobIds=[parsed["textBody"][0]["blobId"]])["description"]
        )

    def test_jmap_serves_only_pdf_downloads_inline(self) -> None:
        path = f"/jmap/download/{self.account_id}/{self.upload_blob(b'%PDF-1')}/x"
        for query, is_inline in (
            ("type=application/pdf&inline=true", True),
            ("type=application/pdf", False),
            ("type=image/svg%2Bxml&inline=true", False),
            ("type=application/pdf;,text/xml&inline=true", False),
        ):
            headers = self.http("GET", f"{path}?{query}").headers
            self.assertEqual(headers["content-disposition"].startswith("inline"), is_inline, query)
            self.assertEqual("sandbox" not in headers["content-security-policy"], is_inline, query)
