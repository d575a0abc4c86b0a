"""JMAP: search snippets with marked matches."""

from types import SimpleNamespace

from twisted.internet.defer import succeed

from sora.servers.jmap.email import search_snippets
from sora.storage.attachment_texts import encode_attachment_texts
from tests.unit.extraction.samples import attach_files
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase


class SearchSnippetTests(JmapTestCase):
    """SearchSnippet/get (RFC 8621 5)."""

    def test_jmap_search_snippet_marks_matches_in_subject_and_preview(self) -> None:
        self.upload(RAW)
        self.upload(RAW.replace(b"<1@", b"<2@").replace(b"Hello Ann", b"Viele Gr=C3=BC=C3=9Fe"), "Archive")
        filter = {"text": "grüsse hello"}
        [first] = self.emails(filter=filter)
        [second] = self.emails(filter={"body": "viele"})
        found = self.method("SearchSnippet/get", filter=filter, emailIds=[first, second, "M999"])
        marked = {"emailId": first, "subject": "<mark>Grüße</mark>", "preview": "<mark>Hello</mark> Ann"}
        self.assertEqual(found["list"], [marked, {**marked, "emailId": second, "preview": None}])
        self.assertEqual(found["notFound"], ["M999"])

    def test_text_of_an_attachment_that_arrives_later_is_found_and_its_file_is_named(self) -> None:
        self.upload(attach_files(fees_pdf=b"%PDF-"))
        filter = {"text": "mooring"}
        self.assertEqual(self.emails(filter=filter), [])
        added = encode_attachment_texts({2: "the mooring fee"})
        self.store.sql("UPDATE body_texts SET body_text = body_text || %s", (added.decode(),))
        [(inbox,)] = self.store.sql("SELECT mailbox_id FROM messages")
        self.services.searcher.forget_text(inbox, 1)
        object.__setattr__(self.jmap, "texts", SimpleNamespace(read_search_text=lambda *_: succeed(added)))
        [snippet] = self.method("SearchSnippet/get", filter=filter, emailIds=self.emails(filter=filter))["list"]
        self.assertEqual(snippet["preview"], "fees.pdf: the <mark>mooring</mark> fee")

    def test_jmap_search_snippet_marks_nothing_for_a_filter_without_text_terms(self) -> None:
        self.upload(RAW)
        ids = self.emails()
        for filter in (None, {"from": "bob"}):
            found = self.method("SearchSnippet/get", filter=filter, emailIds=ids)
            self.assertEqual(found["list"], [{"emailId": ids[0], "subject": None, "preview": None}])
            self.assertIsNone(found["notFound"])

    def test_one_call_reads_a_limited_amount_of_the_texts_of_attachments(self) -> None:
        for number in range(3):
            self.upload(attach_files(fees_pdf=b"%%PDF-%d" % number))
        text = encode_attachment_texts({2: "the mooring fee"})
        self.patch(search_snippets, "_FILE_TEXTS_MAX", 2 * len(text))
        object.__setattr__(self.jmap, "texts", SimpleNamespace(read_search_text=lambda *_: succeed(text)))
        found = self.method("SearchSnippet/get", filter={"text": "mooring"}, emailIds=self.emails())["list"]
        self.assertEqual(sorted(snippet["preview"] is None for snippet in found), [False, False, True])
