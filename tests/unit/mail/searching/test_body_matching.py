"""Large texts are searched in pieces and windows, with the results of the whole and in little memory."""

import base64
import quopri
import random
import tracemalloc
from itertools import pairwise

from twisted.trial import unittest

from sora.core.language.word_patterns import WordMatch
from sora.core.search import criteria as keys
from sora.mail.searching import body_matching
from sora.mail.searching.body_matching import match_header, match_whole_text
from sora.mime import whole_text
from sora.mime.search_texts import make_search_texts
from sora.storage.text_matching import make_text_test
from sora.storage.text_packs import TextTable, encode_texts

BODY, SUBJECT = keys.SearchField.BODY, keys.SearchField.SUBJECT
SEPARATORS = {
    "plain": [" ", " ", "\r\n", "\r\n> "],
    "plain; format=flowed; delsp=yes": [" ", " \r\n", "  \r\n"] * 2 + [" x \r\ny\r\n"],
    "html": [" ", "<b>", "</p>\r\n<p>", "<!-- a hid <p> den -->", "<style>a { hid den }</style>", '<a href="link">'],
}
CARD = "\r\nBEGIN:VCARD\r\nPRODID:hid den\r\nFN:Kim\r\n  Lee\r\nX-OTHER:hid den\r\nEND:VCARD\r\n"


def make_message(text, subtype="plain", charset="utf-8", encoding="8bit"):
    encode = {"8bit": bytes, "base64": base64.encodebytes, "quoted-printable": quopri.encodestring}[encoding]
    header = f"Content-Type: text/{subtype}; charset={charset}\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n"
    return header.encode() + encode(text.encode(charset))


class WindowTests(unittest.SynchronousTestCase):
    def test_pieces_and_windows_match_what_the_whole_text_matches(self):
        self.patch(whole_text, "PIECE_SIZE", 40)
        self.patch(body_matching, "WINDOW_SIZE", 200)
        self.patch(body_matching, "OVERLAP_MIN", 120)
        chance = random.Random(1)  # noqa: S311  no secret
        for subtype, separators in SEPARATORS.items():
            for charset in ("utf-8", "koi8-r", "utf-16", "iso-2022-jp", "shift_jis"):
                words = [f"{chance.choice(['word', 'слово'])}{number}z" for number in range(150)]
                text = "".join(word + chance.choice(separators) for word in words)
                if subtype == "plain":
                    text = text.replace("word7", CARD + "word7")
                raw = make_message(text, subtype, charset, "base64")
                phrases = [f"{one} {other}" for one, other in pairwise(words)]
                steps = [
                    *(keys.TextCriterion(BODY, needle) for needle in (*words, *phrases, "hid", "link")),
                    *(keys.make_reader_criterion(BODY, needle) for needle in (*phrases, "den", "link", "kim lee")),
                    *(keys.make_word_criterion(BODY, [word[1:]], WordMatch.EXACT) for word in words[::5]),
                ]
                table = TextTable.from_texts({0: encode_texts(b"", make_search_texts(raw))})
                verdicts = zip(steps, match_whole_text(raw, steps), strict=True)
                wrong = [step for step, found in verdicts if found != make_text_test(step)(table, 0)]
                self.assertEqual(wrong, [], (subtype, charset))

    def test_targets_of_links_stay_unseen_in_all_windows(self):
        links = "".join(f'<a href="https://example.net/target{number}">x</a> ' for number in range(20_000))
        steps = [keys.make_reader_criterion(BODY, "target"), keys.TextCriterion(BODY, "target19999")]
        self.assertEqual(match_whole_text(make_message(links, "html"), steps), [False, True])

    def test_language_of_the_beginning_holds_in_all_windows(self):
        step = keys.make_word_criterion(BODY, ["rate"], WordMatch.LOOSE)
        for beginning, expected in (("das ist nicht die und wir", True), ("this is the and with you", False)):
            raw = make_message(f"{beginning}\r\n" + "1234 5678\r\n" * 40_000 + "Monatsrate")
            self.assertEqual(match_whole_text(raw, [step]), [expected])

    def test_large_text_needs_at_most_five_times_its_size(self):
        line = "17;Müller;Überweisung;3,50 € \U0001f600;Köln zebra"
        steps = [keys.make_reader_criterion(BODY, "koln koln"), keys.TextCriterion(BODY, "absent")]
        for subtype, end, encoding in (
            ("csv", "\n", "base64"),
            ("plain", " ", "8bit"),
            ("html", "<br>\n", "quoted-printable"),
        ):
            raw = make_message((line + end) * 35_000, subtype, encoding=encoding)
            tracemalloc.start()
            try:
                self.assertEqual(match_whole_text(raw, steps), [False, False])
                peak = tracemalloc.get_traced_memory()[1]
            finally:
                tracemalloc.stop()
            self.assertLess(len(raw) + peak, 5 * len(raw), subtype)


class HeaderTests(unittest.SynchronousTestCase):
    def test_fields_beyond_the_searched_header_count_as_no_text(self):
        self.patch(whole_text, "SEARCHED_HEADER_MAX", 100)
        raw = b"From: kim@example.net\r\n" + b"X-Field: \xe4\r\n" * 20 + b"Subject: l\xe4te\r\n\r\nword"
        steps = [
            keys.TextCriterion(*step) for step in ((keys.SearchField.FROM, "kim"), (SUBJECT, "te"), (BODY, "word"))
        ]
        self.assertEqual(match_header(raw, steps), [True, False, None])
        self.assertEqual(match_whole_text(raw, steps), [True, False, True])

    def test_fields_of_contained_messages_beyond_the_limit_count_as_no_text(self):
        self.patch(whole_text, "SEARCHED_FIELDS_MAX", 2)
        posts = b"".join(b"--b\r\n\r\nSubject: topic%d\r\n\r\ntext%d\r\n" % (n, n) for n in range(3))
        raw = b"Content-Type: multipart/digest; boundary=b\r\n\r\n" + posts
        steps = [keys.TextCriterion(BODY, needle) for needle in ("topic1", "topic2", "text2")]
        self.assertEqual(match_whole_text(raw, steps), [True, False, True])

    def test_only_the_body_decides_a_field_without_a_charset(self):
        header = "From: kim@example.net\r\nSubject: привет\r\n\r\n".encode("koi8-r")
        steps = [keys.TextCriterion(SUBJECT, "привет"), keys.TextCriterion(keys.SearchField.FROM, "bob")]
        self.assertEqual(match_header(header, steps), [None, False])

    def test_only_the_body_decides_a_word_that_depends_on_the_language(self):
        steps = [keys.make_word_criterion(SUBJECT, [word], WordMatch.LOOSE) for word in ("rate", "other")]
        self.assertEqual(match_header(b"Subject: Monatsrate\r\n\r\n", steps), [None, False])
