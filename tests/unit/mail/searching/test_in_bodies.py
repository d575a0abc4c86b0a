"""Searches in messages whose stored texts are cut."""

import base64
from functools import partial

import attrs
from twisted.internet.defer import fail
from twisted.trial import unittest

from sora.core.errors import BodyUnavailable, TooCostly
from sora.core.language.word_patterns import WordMatch
from sora.core.limits import MIME_DEPTH_MAX, MIME_PARTS_MAX
from sora.core.mailbox.view import SessionView
from sora.core.search import criteria as keys
from sora.mail.reading.part_reader import run_at_once
from sora.mail.searching import body_matching, in_bodies
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.mime import whole_text
from sora.mime.describe import make_description, make_minimal_description
from sora.mime.parse import SHOWN_STRUCTURE
from sora.storage.transfers.budget import MemoryClaim, MessageMemory
from tests.budget.call_counting import count_calls
from tests.contract.mail import message, new_body
from tests.unit.mail.fixture import MailFixture

LATE_PART = b"Content-Transfer-Encoding: base64\r\n\r\n" + base64.b64encode(b"latecomer")
MULTIPART = b"Content-Type: multipart/mixed; boundary=%b\r\n\r\n"
NOT, BOTH = keys.NotOperator(), keys.AndOperator(2)


def body(needle):
    return keys.TextCriterion(keys.SearchField.BODY, needle)


def make_wide_message(count):
    return MULTIPART % b"b" + b"--b\r\n\r\nearly\r\n" * count + b"--b\r\n" + LATE_PART + b"\r\n--b--\r\n"


def make_deep_message(depth):
    return b"".join(MULTIPART % b"%dx" % level + b"--%dx\r\n" % level for level in range(depth)) + LATE_PART


class BodySearchTests(unittest.SynchronousTestCase):
    def setUp(self):
        self.fixture = MailFixture(self)
        self.open_searcher(run_at_once)

    def open_searcher(self, background):
        texts = IndexedTextSearch(self.fixture.store.text_indexes)
        self.searcher = Searcher(self.fixture.messages, self.fixture.reader, texts, background=background)

    def deliver(self, raw, describe=make_description):
        self.fixture.deliver(body=attrs.evolve(new_body(raw), description=describe(raw)))

    def search(self, *steps):
        return self.fixture.get_result(self.start_search(*steps))

    def start_search(self, *steps):
        mailbox = self.fixture.open()
        view = SessionView(mailbox.version, recent_from=1)
        return self.searcher.search(mailbox, view, keys.SearchCriteria(steps))

    def assert_only_their_texts_are_found(self, count):
        uids = list(range(1, count + 1))
        self.assertEqual(self.search(body("latecomer")), uids)
        self.assertEqual(self.search(keys.make_reader_criterion(keys.SearchField.TEXT, "Latecomer")), uids)
        self.assertEqual(self.search(body("absent")), [])
        self.assertEqual(self.search(body("latecomer"), NOT), [])

    def test_text_behind_the_last_shown_part_is_found(self):
        for more in (-3, -2, -1, 500):
            self.deliver(make_wide_message(MIME_PARTS_MAX + more))
        self.assert_only_their_texts_are_found(4)

    def test_text_below_the_last_shown_level_is_found(self):
        for more in (-1, 0, 1, 400):
            self.deliver(make_deep_message(MIME_DEPTH_MAX + more))
        self.deliver(b"Content-Type: message/rfc822\r\n\r\n" * (MIME_DEPTH_MAX + 20) + LATE_PART)
        self.assert_only_their_texts_are_found(5)

    def test_text_of_an_attachment_and_text_behind_the_cut_are_found_together(self):
        raw = message(text="early latecomer")
        self.fixture.deliver(body=new_body(raw, body_text="early attached", text_complete=False))
        self.assertEqual(self.search(body("attached"), body("latecomer"), BOTH), [1])

    def test_search_in_header_fields_does_not_parse_the_parts(self):
        header, step = b"Subject: many\r\n", keys.TextCriterion(keys.SearchField.SUBJECT, "many")
        few, many = (partial(body_matching.match_whole_text, header + make_wide_message(n), [step]) for n in (1, 200))
        self.assertEqual([few(), many()], [[True], [True]])
        self.assertEqual(count_calls(many), count_calls(few))

    def test_header_of_a_cut_message_is_read_in_the_charset_of_its_text(self):
        part = b"--b\r\nContent-Type: text/plain; charset=koi8-r\r\n\r\ntext\r\n--b--\r\n"
        raw = "Subject: привет\r\n".encode("koi8-r") + MULTIPART % b"b" + part
        self.assertEqual(body_matching.match_whole_text(raw, [keys.HeaderCriterion("subject", "привет")]), [True])

    def test_messages_are_searched_in_portions(self):
        self.patch(in_bodies, "_RESULTS_AT_ONCE", 4)
        for text in ("a b", "a", "b a", "b", "a b c"):
            self.fixture.deliver(body=new_body(message(text=text), body_text="", text_complete=False))
        self.assertEqual(self.search(body("a"), body("b"), BOTH), [1, 3, 5])

    def test_message_that_was_too_costly_is_searched_whole_once_the_limit_allows_it(self):
        self.deliver(make_wide_message(3), make_minimal_description)
        self.assert_only_their_texts_are_found(1)

    def watch_bodies(self, before_parsing):
        """Call a function before each body is parsed; it may return a failed Deferred."""

        def parse(function, raw, *arguments):
            failure = before_parsing() if function is body_matching.match_whole_text else None
            return run_at_once(function, raw, *arguments) if failure is None else failure

        self.open_searcher(parse)

    def test_search_that_depends_on_a_too_costly_message_fails_and_names_it(self):
        self.watch_bodies(lambda: fail(TooCostly("too slow")))
        self.deliver(message(text="latecomer"))
        self.deliver(b"Subject: costly\r\n" + make_wide_message(3), make_minimal_description)
        logged = []
        self.patch(in_bodies.log, "observer", logged.append)
        for steps in ((body("absent"),), (body("absent"), NOT)):
            error = self.failureResultOf(self.start_search(*steps), BodyUnavailable).value
            self.assertEqual(str(error), "the message with UID 2 in INBOX cannot be searched: too slow")
        self.assertEqual([(line["uid"], line["mailbox"]) for line in logged], [(2, "INBOX")] * 2)
        self.assertEqual(self.search(keys.HeaderCriterion("x-none", ""), body("absent"), BOTH), [])

    def test_killed_process_is_not_remembered(self):
        failures = [TooCostly("the end of its process")]
        self.watch_bodies(lambda: fail(failures.pop()) if failures else None)
        self.deliver(make_wide_message(3), make_minimal_description)
        self.failureResultOf(self.start_search(body("absent")), BodyUnavailable)
        self.assert_only_their_texts_are_found(1)

    def test_text_beyond_the_searched_parts_counts_as_no_text(self):
        self.patch(whole_text, "_SEARCHED_STRUCTURE", SHOWN_STRUCTURE)
        self.deliver(make_wide_message(MIME_PARTS_MAX))
        self.deliver(make_deep_message(MIME_DEPTH_MAX + 1))
        self.assertEqual(self.search(body("absent")), [])
        self.assertEqual(self.search(body("absent"), NOT), [1, 2])

    def test_body_that_its_header_rules_out_is_not_parsed(self):
        self.watch_bodies(lambda: self.fail("a body is parsed"))
        for subject in (b"night", "Grüße".encode()):
            self.deliver(b"From: kim@example.net\r\nSubject: %b\r\n" % subject + make_wide_message(MIME_PARTS_MAX))
        sender = keys.TextCriterion(keys.SearchField.FROM, "nobody")
        self.assertEqual(self.search(sender), [])
        self.assertEqual(self.search(sender, NOT), [1, 2])
        self.assertEqual(self.search(sender, body("latecomer"), BOTH), [])
        self.assertEqual(self.search(keys.make_word_criterion(keys.SearchField.FROM, ["nobody"], WordMatch.LOOSE)), [])

    def test_memory_is_returned_after_each_page(self):
        claim, held = MemoryClaim(MessageMemory()), []
        self.watch_bodies(lambda: held.append(claim.octets))
        self.fixture.deliver(body=new_body(message(text="word " * 60_000), body_text="", text_complete=False))

        async def search():
            with claim:
                await self.start_search(body("absent"))
                held.append(claim.octets)

        self.fixture.get_result(search())
        self.assertEqual([octets > 0 for octets in held], [True, False])
