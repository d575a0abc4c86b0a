"""The cache of the results of searches."""

from array import array

from twisted.trial import unittest

from sora.core.criteria import SearchField, TextCriterion
from sora.core.ids import MailboxId
from sora.mail.searching.answers import CACHED_MESSAGES_MAX, SearchAnswerCache
from sora.mail.searching.shared_search_cache import MailboxEdition, SharedSearchCache


class SearchAnswerCacheTests(unittest.TestCase):
    def test_long_questions_about_a_small_mailbox_do_not_fill_the_memory(self) -> None:
        cache, edition, uids = (
            SearchAnswerCache(SharedSearchCache()),
            MailboxEdition(MailboxId(1), 1, 0),
            array("I", [1]),
        )
        steps = [TextCriterion(SearchField.BODY, f"{number:1000}") for number in range(CACHED_MESSAGES_MAX // 1_000)]
        for step in steps:
            cache.store_answer(edition, step, uids, 0, checked_count=1)
        self.assertEqual([cache.is_complete(edition, steps[at], uids) for at in (0, -1)], [False, True])
