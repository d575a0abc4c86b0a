"""Tests of the cache of FETCH FLAGS responses: valid while the messages are unchanged, and bounded."""

from array import array

from twisted.trial.unittest import SynchronousTestCase

from sora.core.mailbox.version import MailboxVersion
from sora.mail.reading.fetch_item_cache import FlagAnswerCache

ALL = slice(0, 3)


def version(*, uids=(1, 2, 3), flags=(0, 0, 1), modseqs=(4, 5, 6), keywords=None):
    return MailboxVersion(
        9, uids=array("I", uids), flags=array("B", flags), modseqs=array("Q", modseqs), keywords=keywords or {}
    )


class FlagAnswerCacheTests(SynchronousTestCase):
    def setUp(self):
        self.kept = FlagAnswerCache()

    def get_answer(self, which, seen, text, part=ALL):
        return self.kept.get_or_write(which, seen, part, lambda: text)

    def test_imap_server_reuses_the_cached_flags_response_for_an_unchanged_mailbox(self):
        words = {2: ("Work",)}
        self.assertEqual(self.get_answer("inbox", version(keywords=words), b"first"), b"first")
        self.assertEqual(self.get_answer("inbox", version(keywords={2: ("Work",)}), b"second"), b"first")
        self.assertEqual(self.get_answer("other", version(keywords=words), b"second"), b"second")

    def test_cached_response_to_fetch_flags_is_discarded_when_any_message_changes(self):
        self.get_answer("inbox", version(), b"before")
        changes = (
            {"uids": (1, 2, 4)},
            {"flags": (0, 1, 1)},
            {"modseqs": (4, 5, 7)},
            {"keywords": {3: ("Work",)}},
            {"keywords": {3: ("Other",)}},
            {"uids": (1, 2), "flags": (0, 0), "modseqs": (4, 5)},
        )
        for number, change in enumerate(changes):
            text = b"%d" % number
            self.assertEqual(self.get_answer("inbox", version(**change), text), text, change)
            self.assertEqual(self.get_answer("inbox", version(**change), b"again"), text, change)
        self.assertEqual(self.get_answer("inbox", version(), b"back"), b"back")

    def test_cached_imap_fetch_response_stays_valid_if_only_flags_of_other_messages_change(self):
        part = slice(0, 2)
        self.get_answer("inbox", version(), b"first", part)
        self.assertEqual(self.get_answer("inbox", version(flags=(0, 0, 9)), b"second", part), b"first")

    def test_cache_for_fetched_flags_evicts_the_least_recently_used_response(self):
        self.kept = FlagAnswerCache(10_000)
        for which in ("first", "second", "first", "third"):
            self.get_answer(which, version(), which.encode() * 700)
        self.assertLessEqual(self.kept.octets, 10_000)
        found = [self.get_answer(which, version(), b"") != b"" for which in ("first", "third", "second")]
        self.assertEqual(found, [True, True, False])

    def test_cache_of_imap_flags_does_not_grow_when_an_entry_is_replaced(self):
        self.get_answer("inbox", version(), b"text")
        before = self.kept.octets
        self.get_answer("inbox", version(flags=(1, 1, 1)), b"text")
        self.assertEqual(self.kept.octets, before)

    def test_cache_for_imap_flag_responses_stores_nothing_if_its_size_is_zero(self):
        self.kept = FlagAnswerCache(0)
        self.get_answer("inbox", version(), b"first")
        self.assertEqual((self.get_answer("inbox", version(), b"second"), self.kept.octets), (b"second", 0))
