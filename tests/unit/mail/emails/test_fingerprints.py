"""Tests of comparing sets of Emails by their fingerprints."""

from twisted.trial import unittest

from sora.mail.emails.fingerprints import EXPLAINING_MAX, differ_only_in, make_fingerprint


class FingerprintTests(unittest.SynchronousTestCase):
    def test_a_difference_is_explained_only_by_all_of_its_emails(self) -> None:
        first, second = make_fingerprint(range(1, 500)), make_fingerprint(range(501, 2, -1))
        others = range(100, 100 + EXPLAINING_MAX - 4)
        self.assertTrue(differ_only_in(first, second, {1, 2, 500, 501, *others}))
        self.assertFalse(differ_only_in(first, second, {1, 3, 500, 501, *others}))

    def test_too_many_emails_explain_nothing(self) -> None:
        self.assertFalse(differ_only_in(0, make_fingerprint([5_000]), range(1_000)))
        self.assertTrue(differ_only_in(7, 7, range(1_000)))
