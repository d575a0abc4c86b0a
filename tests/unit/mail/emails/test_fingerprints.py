"""Tests of comparing sets of Emails by their fingerprints."""

from twisted.internet.defer import Deferred, succeed
from twisted.trial import unittest

from sora.mail.emails.email_list import CHUNK_SIZE, EmailList
from sora.mail.emails.fingerprints import EXPLAINING_MAX, differ_only_in, make_fingerprint


class FingerprintTests(unittest.TestCase):
    async def test_a_long_list_has_the_fingerprint_of_its_emails_after_an_edit(self) -> None:
        def pause() -> Deferred[None]:
            return succeed(None)

        emails = await EmailList.make(range(3 * CHUNK_SIZE), pause)
        await emails.compute_fingerprint(pause)
        edited = await (await emails.without([0], pause)).with_inserted({CHUNK_SIZE: [99_999]}, pause)
        self.assertEqual(await edited.compute_fingerprint(pause), make_fingerprint(edited))

    def test_a_difference_is_explained_only_by_all_of_its_emails(self) -> None:
        first, second = make_fingerprint(range(1, 500)), make_fingerprint(range(501, 2, -1))
        others = range(100, 100 + EXPLAINING_MAX - 4)
        self.assertTrue(differ_only_in(first, second, {1, 2, 500, 501, *others}))
        self.assertFalse(differ_only_in(first, second, {1, 3, 500, 501, *others}))

    def test_too_many_emails_explain_nothing(self) -> None:
        self.assertFalse(differ_only_in(0, make_fingerprint([5_000]), range(1_000)))
        self.assertTrue(differ_only_in(7, 7, range(1_000)))
