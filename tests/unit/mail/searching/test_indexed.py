"""Tests of when a search uses the text index."""

from array import array
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import succeed
from twisted.trial import unittest

from sora.core import limits
from sora.core.language.text import fold_text
from sora.core.mailbox.flags import SEEN
from sora.core.mailbox.uidset import UidSet
from sora.core.mailbox.view import ExpungePolicy, SessionView
from sora.core.search import criteria as keys
from sora.core.search.criteria import SearchCriteria
from sora.jobs.text_index import TextIndexer
from sora.mail.searching import searcher
from sora.mail.searching.in_packs import StepMatches
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.storage.interfaces.text_index import SegmentRows
from tests.contract.mail import message
from tests.unit.mail.fixture import MailFixture, RecordingProxy

SEGMENT = 8


def body(needle: str) -> keys.TextCriterion:
    """Seek a text in bodies."""
    return keys.TextCriterion(keys.SearchField.BODY, needle)


def make_indexer(fixture: MailFixture) -> TextIndexer:
    """Return the job that builds text indexes, with segments of eight messages."""
    store = fixture.store
    return TextIndexer(store.text_indexes, clock=store.clock, feed=store.feed, segment=8)


class RecordingStore(RecordingProxy):
    """Also records the arguments of searches."""

    def __init__(self, inner: Any) -> None:
        super().__init__(inner)
        self.asked: list[Any] = []

    def read_rows(self, mailbox: Any, places: Any, *, creates_missing: bool) -> Any:
        self.asked.append((len(places), creates_missing))
        return self._inner.read_rows(mailbox, places, creates_missing=creates_missing)

    def search(self, *args: Any, among: Any = None, **kwargs: Any) -> Any:
        self.asked.append(among)
        return self._inner.search(*args, among=among, **kwargs)


class SearchTextsTests(unittest.SynchronousTestCase):
    """mail/searching/indexed.py, through mail/searching/searcher.py"""

    def setUp(self) -> None:
        self.patch(searcher, "_FEW", 2)
        self.fixture = MailFixture(self)
        self.fixture.deliver(*[message(text=f"word{number}") for number in range(10, 10 + SEGMENT)], flags=SEEN)
        self.fixture.deliver(message(text="other"))
        self.mailbox = self.fixture.open()
        self.view = SessionView(self.mailbox.version, recent_from=1)
        self.indexes, self.messages = (
            RecordingStore(self.fixture.store.text_indexes),
            RecordingStore(self.fixture.store.messages),
        )
        self.searcher = self.make(SEGMENT)

    def make(self, segment: int) -> Searcher:
        """Make a searcher for segments of a length."""
        return Searcher(self.messages, self.fixture.reader, IndexedTextSearch(self.indexes, segment=segment))

    def find(self, *steps: keys.Step) -> list[int]:
        """Search INBOX, and forget what was asked before."""
        self.indexes.asked.clear()
        self.messages.asked.clear()
        return self.fixture.get_result(self.searcher.search(self.mailbox, self.view, SearchCriteria(steps)))

    def test_repeated_text_search_builds_and_then_uses_an_index(self) -> None:
        for wanted, text in ((False, "word13"), (True, "word14")):
            self.assertEqual(self.find(body(text)), [int(text[-1]) + 1])
            self.assertEqual((self.indexes.asked, self.messages.asked), ([(7, wanted)], [None]))
        self.fixture.get_result(make_indexer(self.fixture).step())
        self.assertEqual(self.find(body("word12")), [3])
        # The candidate, and what came after the index was made.
        self.assertEqual(self.messages.asked, [[3, 9]])
        self.assertEqual(self.find(body("word")), [1, 2, 3, 4, 5, 6, 7, 8])
        self.assertEqual(self.messages.asked, [None])

    def index_accents(self) -> None:
        """Give INBOX an index whose second segment has "Müller" in the last of its messages, UID 16."""
        self.fixture.deliver(*[message(text=f"filler{number}") for number in range(6)], message(text="Müller"))
        self.view = SessionView(self.mailbox.version, recent_from=1)
        for text in ("first", "second"):
            self.find(keys.make_reader_criterion(keys.SearchField.TEXT, text))
        indexer = make_indexer(self.fixture)
        while self.fixture.get_result(indexer.step()):
            pass

    def test_index_serves_a_search_without_accents(self) -> None:
        self.index_accents()
        self.assertEqual(self.find(keys.make_reader_criterion(keys.SearchField.TEXT, "muller")), [16])
        self.assertEqual(self.messages.asked, [[16]])

    def test_segments_of_older_programs_exclude_nothing_from_a_search_without_accents(self) -> None:
        self.index_accents()
        old = SegmentRows(array("I", range(1, 17)), bytes(24), has_reader_words=False)
        self.patch(self.indexes, "read_rows", lambda *_, **__: succeed([old]))
        self.assertEqual(self.find(keys.make_reader_criterion(keys.SearchField.TEXT, "muller")), [16])
        self.assertEqual(self.find(body("filler")), [])

    def test_exact_search_also_finds_the_composed_text_of_older_descriptions(self) -> None:
        loosened = keys.loosen_criteria(SearchCriteria((body(fold_text("MÜLLER")),)))
        self.assertEqual(loosened.steps, (body("mu\u0308ller"), body("m\u00fcller"), keys.OrOperator(2)))

    def test_store_searches_only_what_the_packs_have_left_open(self) -> None:
        step = keys.make_reader_criterion(keys.SearchField.BODY, "word")

        async def match_steps(*_: Any) -> Any:
            yield step, StepMatches({1}, {2, 7, 8})

        packs: Any = SimpleNamespace(match_steps=match_steps)
        self.searcher = Searcher(self.messages, self.fixture.reader, IndexedTextSearch(self.indexes), packs=packs)
        self.assertEqual(self.find(step), [1, 2, 7, 8])
        self.assertEqual(self.messages.asked, [[2, 7, 8]])

    def test_answer_of_the_packs_follows_messages_that_leave_and_arrive_meanwhile(self) -> None:
        def make_masks(*octets: list[int]) -> Any:
            return tuple(int.from_bytes(bytes(some), "little") for some in octets)

        moved = searcher._move_masks(
            array("I", [1, 2, 3, 4]), make_masks([0, 1, 0, 0], [0, 1, 1, 0]), array("I", [2, 3, 4, 5])
        )
        self.assertEqual(moved, make_masks([1, 0, 0, 0], [1, 1, 0, 1]))

    def test_answer_for_several_words_is_cached(self) -> None:
        for asked in ([None], []):
            self.assertEqual(self.find(body("word"), body("13"), keys.AndOperator(2)), [4])
            self.assertEqual(self.messages.asked, asked)

    def test_search_among_some_messages_returns_no_others_and_is_not_taken_for_a_whole_answer(self) -> None:
        criteria = SearchCriteria((body("word"),))
        for among in ([2, 9], [1, 2, 3, 4, 5], None):
            found = self.fixture.get_result(self.searcher.search(self.mailbox, self.view, criteria, among=among))
            self.assertEqual(found, [uid for uid in among or range(1, 9) if uid < 9])

    def test_repeating_a_search_uses_the_cached_result_and_scans_only_new_messages(self) -> None:
        unseen = (body("word"), keys.FlagCriterion(SEEN, False), keys.AndOperator(2))
        self.assertEqual(self.find(*unseen), [])
        self.assertEqual(self.find(body("word")), [*range(1, SEGMENT + 1)])
        self.assertEqual(self.messages.asked, [None])
        self.assertEqual(self.find(body("word")), [*range(1, SEGMENT + 1)])
        self.assertEqual(self.find(body("word"), keys.NotOperator()), [SEGMENT + 1])
        self.assertEqual(self.find(*unseen), [])
        self.assertEqual((self.indexes.asked, self.messages.asked), ([], []))
        self.fixture.deliver(message(text="words"), message(text="none"))
        self.fixture.get_result(self.mailbox.refresh())
        self.view.update(self.mailbox.version, ExpungePolicy.ALLOWED)
        self.assertEqual(self.find(*unseen), [SEGMENT + 2])
        self.assertEqual(self.messages.asked, [[SEGMENT + 2, SEGMENT + 3]])
        self.assertEqual(self.find(body("word"), keys.NotOperator()), [SEGMENT + 1, SEGMENT + 3])
        self.assertEqual(self.find(body("word")), [*range(1, SEGMENT + 1), SEGMENT + 2])
        self.assertEqual(self.messages.asked, [])

    def test_full_search_cache_evicts_the_least_recently_used_result(self) -> None:
        def queries_store(text: str) -> bool:
            self.find(body(text))
            return bool(self.messages.asked)

        self.assertEqual([queries_store("word"), queries_store("word")], [True, False])
        self.searcher.forget(self.mailbox.row.id)
        self.assertEqual([queries_store("word"), queries_store("word")], [True, False])
        self.searcher._answers._answers.weight_max = 2.5 * self.searcher._answers._answers.weight
        self.assertEqual([queries_store("word1"), queries_store("word"), queries_store("word11")], [True, False, True])
        self.assertEqual([queries_store("word"), queries_store("word1")], [False, True])

    def test_text_search_in_a_large_mailbox_is_split_into_two_database_queries(self) -> None:
        self.patch(searcher, "_HALVED", 4)
        self.assertEqual(self.find(body("word")), [*range(1, SEGMENT + 1)])
        self.assertEqual(self.messages.asked, [None, None])
        self.assertEqual(
            self.find(body("word1"), keys.NotOperator(), keys.FlagCriterion(SEEN), keys.OrOperator(2)),
            [*range(1, SEGMENT + 2)],
        )
        self.assertEqual(self.find(body("other")), [SEGMENT + 1])
        self.assertEqual(self.find(body("other"), keys.UidCriterion(UidSet(((1, 3),))), keys.AndOperator(2)), [])
        self.assertEqual(self.find(body("13"), keys.UidCriterion(UidSet(((1, 3), (4, 8)))), keys.AndOperator(2)), [4])
        self.assertEqual(self.messages.asked, [None, None])

    def test_search_reads_no_messages_if_the_text_index_rules_out_all_of_them(self) -> None:
        self.find(body("first"))
        self.find(body("second"))
        self.fixture.get_result(make_indexer(self.fixture).step())
        self.assertEqual(self.find(body("nowhere"), keys.FlagCriterion(SEEN), keys.AndOperator(2)), [])
        self.assertEqual((len(self.indexes.asked), self.messages.asked), (1, []))

    def test_text_search_skips_the_index_if_few_messages_match_the_flag_criteria(self) -> None:
        self.assertEqual(self.find(body("other"), keys.FlagCriterion(SEEN, False), keys.AndOperator(2)), [9])
        self.assertEqual((self.indexes.asked, self.messages.asked), ([], [[9]]))
        self.assertEqual(
            self.find(
                body("other"), keys.FlagCriterion(SEEN), keys.NotOperator(), keys.NotOperator(), keys.OrOperator(2)
            ),
            [*range(1, 10)],
        )
        self.assertEqual((self.indexes.asked, self.messages.asked), ([], [[9]]))

    def test_search_that_cannot_match_any_message_makes_no_query(self) -> None:
        self.assertEqual(self.find(body("other"), keys.AllMessages(), keys.NotOperator(), keys.AndOperator(2)), [])
        self.assertEqual((self.indexes.asked, self.messages.asked), ([], []))

    def test_search_skips_the_index_for_small_mailboxes_and_short_strings(self) -> None:
        self.find(body("wo"))
        self.find(keys.TextCriterion(keys.SearchField.SUBJECT, "lunch"))
        self.searcher = self.make(SEGMENT + 2)
        self.find(body("word12"))
        self.assertEqual(self.indexes.asked, [])

    def test_number_of_index_lookups_per_search_is_limited(self) -> None:
        most = limits.TEXT_SOUGHT_MAX
        steps = [body(f"x{number:04}") for number in range(most + 3)]
        self.find(*steps, keys.OrOperator(len(steps)))
        ((count, _),) = self.indexes.asked
        self.assertLessEqual(count, most * limits.TEXT_GRAMS_MAX)
        self.assertGreater(count, (most - 1) * 4)
        self.assertLess(count, (most + 1) * 5)
