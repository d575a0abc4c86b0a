"""Searches in messages whose stored texts are cut."""

import base64
from functools import partial

import attrs
from twisted.internet.defer import fail
from twisted.trial import unittest

from sora.core import criteria as keys
from sora.core.errors import TooCostly
from sora.core.limits import MIME_DEPTH_MAX, MIME_PARTS_MAX
from sora.core.mailbox.view import SessionView
from sora.mail.reading.part_reader import run_at_once
from sora.mail.searching import in_bodies
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.mime import whole_text
from sora.mime.describe import make_description, make_minimal_description
from sora.mime.parse import SHOWN_STRUCTURE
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
        mailbox = self.fixture.open()
        view = SessionView(mailbox.version, recent_from=1)
        return self.fixture.get_result(self.searcher.search(mailbox, view, keys.SearchCriteria(steps)))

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
        few, many = (partial(in_bodies.match_whole_text, header + make_wide_message(n), [step]) for n in (1, 200))
        self.assertEqual([few(), many()], [[True], [True]])
        self.assertEqual(count_calls(many), count_calls(few))

    def test_header_of_a_cut_message_is_read_in_the_charset_of_its_text(self):
        part = b"--b\r\nContent-Type: text/plain; charset=koi8-r\r\n\r\ntext\r\n--b--\r\n"
        raw = "Subject: привет\r\n".encode("koi8-r") + MULTIPART % b"b" + part
        self.assertEqual(in_bodies.match_whole_text(raw, [keys.HeaderCriterion("subject", "привет")]), [True])

    def test_messages_are_searched_in_portions(self):
        self.patch(in_bodies, "_RESULTS_AT_ONCE", 4)
        for text in ("a b", "a", "b a", "b", "a b c"):
            self.fixture.deliver(body=new_body(message(text=text), body_text="", text_complete=False))
        self.assertEqual(self.search(body("a"), body("b"), BOTH), [1, 3, 5])

    def test_message_that_was_too_costly_is_searched_whole_once_the_limit_allows_it(self):
        self.deliver(make_wide_message(3), make_minimal_description)
        self.assert_only_their_texts_are_found(1)

    def assert_only_the_header_rules_out(self):
        self.assertEqual(self.search(body("latecomer")), [1])
        self.assertEqual(self.search(body("absent"), NOT), [1])
        self.assertEqual(self.search(keys.TextCriterion(keys.SearchField.SUBJECT, "other")), [])
        self.assertEqual(self.search(keys.HeaderCriterion("x-none", ""), body("latecomer"), BOTH), [])

    def test_message_that_is_still_too_costly_is_not_missed_and_is_parsed_only_once(self):
        attempts = []

        def parse(function, raw, *arguments):
            if function is not in_bodies.match_whole_text:
                return run_at_once(function, raw, *arguments)
            attempts.append(raw)
            return fail(TooCostly("too slow"))

        self.open_searcher(parse)
        self.deliver(b"Subject: costly\r\n" + make_wide_message(3), make_minimal_description)
        self.assert_only_the_header_rules_out()
        self.assertEqual(len(attempts), 1)

    def test_message_with_more_parts_than_a_search_reads_is_not_missed(self):
        self.patch(whole_text, "_SEARCHED_STRUCTURE", SHOWN_STRUCTURE)
        self.deliver(make_wide_message(MIME_PARTS_MAX))
        self.assert_only_the_header_rules_out()
