"""A searcher with full caches finds what a new one finds, whatever was searched, delivered or marked before."""

from contextlib import closing
from random import Random

from twisted.trial import unittest

from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.view import SessionView
from sora.core.search import criteria as keys
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.storage.interfaces.model import FlagChange
from tests.support.long import long_test
from tests.unit.mail.fixture import MailFixture

WORDS = ("tulip", "poppy")
FIELDS = (keys.SearchField.FROM, keys.SearchField.TO, keys.SearchField.CC, keys.SearchField.SUBJECT)
BODY_STEPS = [keys.TextCriterion(keys.SearchField.BODY, word) for word in WORDS]
COLUMN_STEPS = [
    *(keys.TextCriterion(field, word) for field in FIELDS for word in WORDS),
    keys.SizeCriterion(keys.SearchRelation.LARGER, 80),
]
FLAG_STEPS = [
    *(keys.FlagCriterion(bit, wanted) for bit in (SEEN, FLAGGED) for wanted in (True, False)),
    *(keys.KeywordCriterion("junk", wanted) for wanted in (True, False)),
]


def draw_steps(chance: Random, depth: int) -> tuple[keys.Step, ...]:
    if not depth:
        return (chance.choice(chance.choice((BODY_STEPS, COLUMN_STEPS, FLAG_STEPS))),)
    if chance.random() < 0.15:
        return *draw_steps(chance, depth - 1), keys.NotOperator()
    operator = chance.choice((keys.AndOperator(2), keys.OrOperator(2)))
    return *draw_steps(chance, depth - 1), *draw_steps(chance, chance.randrange(depth)), operator


def draw_message(chance: Random) -> bytes:
    names = [name for name in ("From", "To", "Cc", "Subject") if chance.random() < 0.8]
    header = "".join(f"{name}: {chance.choice(WORDS)}@example.org\r\n" for name in names)
    return f"{header}\r\n{chance.choice(WORDS)}\r\n".encode()


class CachedResultTests(unittest.SynchronousTestCase):
    def make_searcher(self) -> Searcher:
        return Searcher(self.fixture.messages, self.fixture.reader, IndexedTextSearch(self.fixture.store.text_indexes))

    def search(self, searcher: Searcher, criteria: keys.SearchCriteria) -> list[int]:
        with closing(self.fixture.open()) as mailbox:
            view = SessionView(mailbox.version, recent_from=1)
            return self.fixture.get_result(searcher.search(mailbox, view, criteria))

    def change_flags(self, chance: Random, uids: list[int]) -> None:
        mode, keywords = FlagChangeMode.REPLACE, chance.choice(((), ("Junk",), ("Work", "Junk")))
        change = FlagChange((chance.choice(uids[-2:] * 5 + uids),), mode, chance.choice((0, SEEN, FLAGGED)), keywords)
        self.fixture.get_result(self.fixture.store.messages.store_flags(self.fixture.id("INBOX"), [change]))

    def run_seed(self, seed: int) -> None:
        chance, fixture = Random(seed), MailFixture(self)  # noqa: S311  the same every time
        self.fixture = fixture
        cached, uids = self.make_searcher(), fixture.deliver(draw_message(chance))

        def search_after_change(*arguments: object, **options: object) -> object:
            self.change_flags(chance, uids)
            return fixture.store.messages.search(*arguments, **options)

        for number in range(80):
            if chance.random() < 0.7:
                uids += fixture.deliver(draw_message(chance), flags=chance.choice((0, 0, FLAGGED)))
            if len(uids) > 12:
                gone = [uids.pop(chance.randrange(len(uids)))]
                fixture.get_result(fixture.store.messages.remove(fixture.id("INBOX"), gone, fixture.actor))
            criteria = keys.SearchCriteria(draw_steps(chance, chance.choice((0, 1, 1, 1, 2))))
            if chance.random() < 0.3:
                # If flags change during a search, either result is right. But later searches must not suffer.
                fixture.messages.search = search_after_change
                self.search(cached, criteria)
                del fixture.messages.search
            elif chance.random() < 0.3:
                self.change_flags(chance, uids)
            for asked in (criteria, *(keys.SearchCriteria((step,)) for step in BODY_STEPS)):
                expected = self.search(self.make_searcher(), asked)
                self.assertEqual(self.search(cached, asked), expected, f"seed {seed}, search {number}: {asked}")

    def test_cached_search_finds_what_an_uncached_one_finds(self) -> None:
        self.run_seed(6)

    @long_test
    def test_cached_search_finds_what_an_uncached_one_finds_with_further_seeds(self) -> None:
        for seed in range(7, 20):
            self.run_seed(seed)
