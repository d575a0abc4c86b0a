"""Tests of reading the spam headers of upstream filters."""

from twisted.trial import unittest

from sora.mail.filtering.script_facts import SpamVerdictReader, is_marked_as_spam
from sora.sieve.message import ScriptMessage


class SpamTests(unittest.TestCase):
    """Header fields of filters."""

    def spam(self, header: str) -> float | None:
        return SpamVerdictReader().read_spam_score(ScriptMessage(header.encode() + b"\r\n\r\n"))

    def test_spam_score_header_is_converted_to_a_percentage_of_the_spam_threshold(self) -> None:
        for header, share in {
            "X-Spam-Status: Yes, score=7.5 required=5.0 tests=A": 100.0,
            "X-Spam-Status: No, score=1.25\r\n\trequired=5.0": 25.0,
            "X-Spam-Status: No, score=-1.0 required=5.0": 0.0,
            "X-Spam-Status: No, score=1 score=4 required=5": 20.0,
            "X-Spamd-Result: default: False [3.75 / 15.00]; A(1.0)": 25.0,
            "X-Spam-Status: Yes, score=5": 100.0,
            "X-Spam-Flag: NO": 0.0,
            "X-Spam-Status: required=5 score=5": None,
            "X-Other: x": None,
        }.items():
            self.assertEqual(self.spam(header), share, header)

    def test_huge_number_in_a_spam_score_header_raises_no_exception(self) -> None:
        self.assertIsNotNone(self.spam(f"X-Spam-Status: Yes, score={'9' * 400} required={'9' * 400}"))

    def test_spam_is_recognised_by_any_of_the_three_x_spam_headers(self) -> None:
        for header, marked in {
            "X-Spam-Flag: YES": True,
            "X-Spam: yes": True,
            "X-Spam-Status: Yes, score=9": True,
            "X-Spam-Flag: NO\r\nX-Spam: Yes": True,
            "X-Spam-Status: No, score=9": False,
            "X-Spam-Flag: yesterday": False,
        }.items():
            self.assertEqual(is_marked_as_spam(ScriptMessage(header.encode() + b"\r\n\r\n")), marked, header)
