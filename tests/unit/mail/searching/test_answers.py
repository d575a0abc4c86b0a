"""The cache of the results of searches."""

from array import array
from unittest.mock import Mock

from twisted.trial import unittest

from sora.core.ids import MailboxId
from sora.core.search.criteria import SearchField, TextCriterion
from sora.mail.searching.answers import CACHED_OCTETS_MAX, SearchAnswerCache
from sora.mail.searching.shared_search_cache import CHANGED_TEXTS_MAX, MEMORY_SIZE, MailboxEdition, SharedSearchCache


class SearchAnswerCacheTests(unittest.TestCase):
    def test_long_questions_about_a_small_mailbox_do_not_fill_the_memory(self) -> None:
        cache, edition, uids = (
            SearchAnswerCache(SharedSearchCache()),
            MailboxEdition(MailboxId(1), 1, 0),
            array("I", [1]),
        )
        steps = [TextCriterion(SearchField.BODY, f"{number:1000}") for number in range(CACHED_OCTETS_MAX // 4_000)]
        for step in steps:
            cache.store_answer(edition, step, uids, 0, checked_count=1)
        self.assertEqual([cache.is_complete(edition, steps[at], uids) for at in (0, -1)], [False, True])

    def test_only_a_changed_text_is_searched_again_also_by_another_process(self) -> None:
        memory, uids = bytearray(MEMORY_SIZE), array("I", range(1, 201))
        shared, mailbox = SharedSearchCache(memory), Mock(id=MailboxId(1), uid_validity=1)
        one, other = SearchAnswerCache(shared), SearchAnswerCache(SharedSearchCache(memory))
        body, subject = (TextCriterion(field, "a") for field in (SearchField.BODY, SearchField.SUBJECT))
        # The search has begun before the change, and ends after it.
        before = shared.find_edition(mailbox)
        shared.record_changed_text(mailbox.id, 2)
        for step in (body, subject):
            one.store_answer(before, step, uids, 0x01_00_00_01, checked_count=len(uids))
        edition = shared.find_edition(mailbox)
        for cache in (one, other):
            self.assertEqual([cache.is_complete(edition, step, uids) for step in (body, subject)], [False, True])
            self.assertEqual(cache.get_masks(edition, body, uids), (0x01_00_00_01, 0x01_00_01_01))
        for _ in range(CHANGED_TEXTS_MAX):
            shared.record_changed_text(mailbox.id, 3)
        self.assertIsNone(one.get_masks(shared.find_edition(mailbox), body, uids))
