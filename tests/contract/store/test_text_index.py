"""The contract of `TextIndexStore`: a search with an index has the same results as without."""

import random
from array import array
from typing import Any

from twisted.internet.task import Clock

from sora.core.ids import MailboxId, Uid
from sora.core.language.text import fold_text
from sora.core.mailbox.flags import DELETED, FLAGGED, FlagChangeMode
from sora.core.mailbox.uidset import UidSet
from sora.core.mailbox.view import ExpungePolicy, SessionView
from sora.core.search import criteria as keys
from sora.core.search.criteria import SearchCriteria
from sora.core.search.signature_tables import build_segment
from sora.jobs.text_index import TextIndexer
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.searcher import Searcher
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.storage.interfaces.model import RecentChanges
from tests.contract.mail import message, new_body, new_message
from tests.contract.store_cases import BlockingStoreCase
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader

SEGMENT = 16
LONG = 10**6
WORDS = (
    "report",
    "Rechnung",
    "Straße",
    "東京",
    "京都",
    "no",
    "a",
    "Ünal",
    "port",
    "2026-11-21",
    "x@example.org",
    "ion",
)
TRACE = b"Return-Path: <Bounce%d@example.net>\r\nReceived: from mx\r\n\tby Host%d\r\n"


class SearchRecorder:
    """Forwards calls to the messages of a store, and records the UIDs to which an index limits searches."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner
        self.among: list[int | None] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def search(self, *args: Any, among: Any = None, **kwargs: Any) -> Any:
        self.among.append(None if among is None else len(among))
        return self._inner.search(*args, among=among, **kwargs)


class TextIndexTests(BlockingStoreCase):
    """Indexes of the texts in INBOX and Work."""

    async def setUp(self) -> None:
        await super().setUp()
        self.indexes = self.store.text_indexes

    async def claim(self, messages: int = 1, lease: float = 0.0) -> tuple[MailboxId, int] | None:
        """Claim a mailbox."""
        return await self.indexes.claim_mailbox(messages=messages, lease=lease)

    async def texts(self, after: int = 0, limit: int = LONG, octets_max: int = LONG) -> dict[int, bytes | None]:
        """Return texts of INBOX."""
        found = await self.indexes.read_texts(self.inbox, after=after, limit=limit, octets_max=octets_max)
        return {text.uid: text.text for text in found}

    async def add(self, after: int, uids: list[int], *texts: str, mailbox: MailboxId | None = None) -> None:
        """Add a segment, by default to INBOX."""
        octets = [text.encode() for text in texts]
        bits = build_segment(b"".join(octets), [len(text) for text in octets])
        where = self.inbox if mailbox is None else mailbox
        await self.indexes.add_segment(where, after, array("I", uids), bits)

    async def uids_indexed(self) -> list[list[int]]:
        """Return the UIDs of each segment of INBOX."""
        return [list(rows.uids) for rows in await self.indexes.read_rows(self.inbox, (0,), creates_missing=False)]

    async def request_index(self, mailbox: MailboxId) -> None:
        """Request an index."""
        self.assertEqual(await self.indexes.read_rows(mailbox, (), creates_missing=True), [])

    # ------------------------------------------------------------ which mailboxes have an index

    async def test_mailbox_gets_no_text_index_until_one_is_requested(self) -> None:
        await self.fill(1)
        self.assertEqual(await self.uids_indexed(), [])
        self.assertIsNone(await self.claim())
        for _ in range(2):
            await self.request_index(self.inbox)
        self.assertEqual(await self.uids_indexed(), [])
        self.assertEqual(await self.claim(), (self.inbox, 0))
        await self.request_index(MailboxId(987_654))

    async def test_only_one_search_indexer_can_claim_a_mailbox_with_new_mail(self) -> None:
        await self.fill(3)
        await self.fill(2, self.work)
        self.assertIsNone(await self.claim())
        await self.request_index(self.inbox)
        self.assertIsNone(await self.claim(4))
        self.assertEqual(await self.claim(3, 600.0), (self.inbox, 0))
        self.assertIsNone(await self.claim())
        await self.request_index(self.work)
        self.assertEqual(await self.claim(2, 600.0), (self.work, 0))
        await self.add(0, [1, 2], "", "")
        self.assertEqual(await self.claim(), (self.inbox, 2))
        self.assertIsNone(await self.claim(2))

    async def test_claim_among_changes_finds_changed_mailboxes_and_recent_requests(self) -> None:
        await self.fill(1)
        await self.request_index(self.inbox)
        unchanged, changed = RecentChanges((), -600.0), RecentChanges((self.inbox,), -600.0)
        claims = [
            await self.indexes.claim_mailbox(changes, messages=1, lease=0.0)
            for changes in (unchanged, changed, RecentChanges((), 600.0))
        ]
        self.assertEqual(claims, [None, (self.inbox, 0), (self.inbox, 0)])

    async def test_expunged_messages_do_not_count_towards_the_threshold_for_updating_the_text_index(self) -> None:
        await self.fill(3)
        await self.request_index(self.inbox)
        await self.change([2], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        self.assertEqual([await self.claim(3), await self.claim(2)], [None, (self.inbox, 0)])

    async def test_text_index_accepts_a_batch_only_if_the_batch_continues_from_the_last_indexed_uid(self) -> None:
        await self.fill(5)
        await self.add(0, [1, 2], "", "")
        self.assertEqual(await self.uids_indexed(), [])
        await self.request_index(self.inbox)
        await self.add(0, [1, 2], "", "")
        await self.add(0, [1, 2, 3], "", "", "")
        await self.add(2, [4, 5], "", "")
        self.assertEqual(await self.uids_indexed(), [[1, 2], [4, 5]])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_text_index_is_deleted_if_it_is_unused_or_all_its_messages_are_expunged(self) -> None:
        await self.fill(5)
        await self.request_index(self.inbox)
        await self.request_index(self.work)
        await self.fill(1, self.work)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        self.assertEqual(await self.claim(5, 600.0), (self.inbox, 0))
        self.assertIsNone(await self.claim())
        await self.add(0, [1, 2, 3, 4], "", "", "", "")
        self.assertEqual(await self.indexes.delete_unused(unused=3_600.0), 0)
        await self.change([2, 3, 4, 5], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, [2, 3, 4], self.actor)
        self.assertEqual(await self.indexes.delete_unused(unused=3_600.0), 0)
        await self.store.messages.expunge(self.inbox, [5], self.actor)
        self.assertEqual(await self.indexes.delete_unused(unused=3_600.0), 1)
        self.assertEqual(await self.uids_indexed(), [])
        self.assertIsNone(await self.claim())
        await self.request_index(self.inbox)
        self.assertEqual(await self.indexes.delete_unused(unused=-1.0), 1)

    # ------------------------------------------------------------ the contents of an index

    async def test_headers_and_body_text_are_case_folded_for_the_text_index(self) -> None:
        await self.fill(1)
        raw = message("Straße", text="Groß\r\n")
        await self.insert(new_message(self.inbox, raw, trace=TRACE % (2, 2)), new_message(self.inbox, raw))
        cut = new_body(message("cut"), text_complete=False)
        await self.insert(new_message(self.inbox, body=cut), new_message(self.inbox, message(text="x" * 5_000)))
        found = await self.texts(octets_max=4_000)
        self.assertEqual(list(found), [1, 2, 3, 4, 5])
        for word in ("strasse", "gross", "bounce2@example.net", "host2"):
            self.assertIn(word.encode(), found[2] or b"")
        self.assertNotIn(b"host2", found[3] or b"")
        self.assertEqual((found[4], found[5]), (None, None))
        self.assertEqual(list(await self.texts(after=1, limit=2)), [2, 3])
        self.assertIn(b"xxx", (await self.texts(after=4))[5] or b"")

    async def test_database_returns_the_rows_of_the_text_index_in_the_requested_order(self) -> None:
        await self.request_index(self.inbox)
        await self.fill(12)
        for uids, places in ((array("I", range(1, 10)), 512), (array("I", [10, 12]), 256)):
            width = 2 if len(uids) > 8 else 1
            bits = b"".join(place.to_bytes(2, "big")[-width:] for place in range(places))
            await self.indexes.add_segment(self.inbox, uids[0] - 1, uids, bits)
        read = await self.indexes.read_rows(self.inbox, (700, 3, 3, 300), creates_missing=False)
        self.assertEqual([list(rows.uids) for rows in read], [[*range(1, 10)], [10, 12]])
        self.assertEqual([rows.uids.typecode for rows in read], ["I", "I"])
        first, second = [rows.rows for rows in read]
        self.assertEqual(first, b"".join(place.to_bytes(2, "big") for place in (188, 3, 3, 300)))
        self.assertEqual(second, bytes([188, 3, 3, 44]))

    # ------------------------------------------------------------ searching

    async def test_search_can_be_restricted_to_a_list_of_uids(self) -> None:
        await self.fill(6)
        body = keys.SearchCriteria((keys.TextCriterion(keys.SearchField.BODY, "shall"),))
        for among, expected in (([2, 5, 9], [2, 5]), ([], []), (range(1, 7), [1, 2, 3, 4])):
            found = await self.store.messages.search(
                self.inbox, body, recent_from=Uid(1), uid_max=4 if len(among) > 3 else 9, among=list(among)
            )
            self.assertEqual(list(found.uids), expected)

    async def test_search_gives_the_same_results_with_and_without_an_index(self) -> None:
        chance = random.Random(20261121)  # noqa: S311  the same each time
        await self._fill(chance, 5 * SEGMENT + 3)
        await self.request_index(self.inbox)
        clock = Clock()
        indexer = TextIndexer(self.indexes, clock=clock, feed=self.store.feed, segment=SEGMENT)
        for _ in range(4):
            await indexer.step()
        self.assertEqual(len(await self.uids_indexed()), 4)
        # Some messages are not indexed, and some indexed ones will be expunged.
        await self._fill(chance, 5)
        mailbox_states = MailboxStateCache(self.store.mailboxes, self.store.feed)
        mailbox = await mailbox_states.open(self.account, "INBOX", claim_recent=False)
        view = SessionView(mailbox.version, recent_from=1)
        watched = SearchRecorder(self.store.messages)
        reader = UncachedBodyReader(self.store.bodies, MemoryObjects(clock))
        indexed = Searcher(watched, reader, IndexedTextSearch(self.indexes, segment=SEGMENT))
        passing = Searcher(self.store.messages, reader, IndexedTextSearch(self.indexes, segment=LONG))
        for number in range(120):
            if number == 60:
                await self.change([3, 20, 21, 80], FlagChangeMode.ADD, DELETED)
                await self.store.messages.expunge(self.inbox, None, self.actor)
                await mailbox.refresh()
                view.update(mailbox.version, ExpungePolicy.ALLOWED)
            program = _program(chance)
            self.assertEqual(
                await indexed.search(mailbox, view, program), await passing.search(mailbox, view, program), program
            )
        narrowed = [count for count in watched.among if count is not None]
        self.assertGreater(len(narrowed), 20)

    async def _fill(self, chance: random.Random, count: int) -> None:
        for _ in range(count):
            text = " ".join(chance.choices(WORDS, (1, 1, 1, 1, 1, 9, 9, 1, 1, 1, 1, 1), k=6))
            raw = message(chance.choice(WORDS), text=text + "\r\n", Comments=chance.choice(WORDS))
            around = {"trace": TRACE % ((chance.randrange(9),) * 2), "flags": chance.choice((0, FLAGGED))}
            cut = {} if chance.randrange(10) else {"text_complete": False, "body_text": ""}
            await self.insert(new_message(self.inbox, body=new_body(raw, **cut), **around))


def _program(chance: random.Random) -> SearchCriteria:
    """Return a random search for texts and other criteria."""
    steps: list[keys.Step] = []
    height = 0
    for _ in range(chance.randrange(1, 6)):
        steps.append(_leaf(chance, first=not height))
        height += 1
        if chance.randrange(4) == 0:
            steps.append(keys.NotOperator())
        if height > 1 and chance.randrange(2):
            steps.append(chance.choice((keys.AndOperator, keys.OrOperator))(2))
            height -= 1
    return SearchCriteria((*steps, chance.choice((keys.AndOperator, keys.OrOperator))(height)))


def _leaf(chance: random.Random, *, first: bool) -> keys.Step:
    kind = 0 if first else chance.randrange(5)
    if kind == 3:
        return keys.FlagCriterion(FLAGGED)
    if kind == 4:
        low = chance.randrange(90)
        return keys.UidCriterion(UidSet(((low + 1, low + 40),)))
    word = fold_text(" ".join(chance.choices((*WORDS, "Bounce3", "host1", "nowhere"), k=chance.choice((1, 1, 1, 2)))))
    start = chance.randrange(2)
    needle = word[start : start + chance.randrange(1, 12)]
    return keys.TextCriterion(
        chance.choice((keys.SearchField.BODY, keys.SearchField.TEXT, keys.SearchField.TEXT, keys.SearchField.SUBJECT)),
        needle,
    )
