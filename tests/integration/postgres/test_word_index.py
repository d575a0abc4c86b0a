"""A reader's search in text packs gives the same answers with and without word indexes."""

import os
from array import array
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
import psutil
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock

from sora import aio
from sora.core import limits
from sora.core.errors import LimitReached, TooCostly
from sora.core.language.word_patterns import WordMatch
from sora.core.search.criteria import SearchField, TextCriterion, make_reader_criterion, make_word_criterion
from sora.jobs.cache_expiry import CacheExpirer
from sora.mail.reading.part_reader import run_at_once
from sora.mail.searching import in_packs, word_indexing
from sora.mail.searching.in_packs import PackedTextSearch, StepMatches
from sora.mail.searching.shared_search_cache import MailboxEdition
from sora.storage import word_index
from sora.storage.interfaces.texts import TextGroup
from sora.storage.postgres.schema import migrate
from tests.integration.database import server
from tests.integration.postgres.text_pack_case import MAIL, TextPackCase, make_numbered_mail
from tests.support.long import long_test

LETTERS = (
    "From: José <j@example.net>\r\nSubject: Report\r\n\r\n> the annual\r\n> report of Müller\r\n".encode(),
    b'Content-Type: text/html\r\n\r\n<title>heading</title><a href="/4711" title="hint">report annual</a>\r\n',
    b'Content-Type: application/pdf; name="lease.pdf"\r\n\r\n%PDF\r\n',
    MAIL[5],
    *make_numbered_mail(300),
)
FOUND = {
    (SearchField.TEXT, "jose"): {1},
    (SearchField.BODY, "jose"): set(),
    (SearchField.BODY, "ull"): {1},
    (SearchField.TEXT, "annual"): {1, 2},
    (SearchField.TEXT, "annual report"): {1},
    (SearchField.SUBJECT, "report"): {1},
    (SearchField.TEXT, "hint"): {2},
    (SearchField.TEXT, "heading"): set(),
    (SearchField.TEXT, "4711"): set(),
    (SearchField.TEXT, "application"): set(),
    (SearchField.TEXT, "lease.pdf"): {3},
    (SearchField.FILE_NAMES, "lease"): {3},
    (SearchField.BODY, "word99."): {104},
    (SearchField.BODY, "word"): {4, *range(5, 305)},
}


class WordIndexTests(TextPackCase):
    async def setUp(self) -> None:
        await super().setUp()
        await self.add(self.inbox, LETTERS, packed=True)
        await self.settle()
        self.edition = MailboxEdition(self.inbox, 1, 0)
        self.delay: Deferred[Any] = Deferred()
        self.builds: list[Deferred[Any]] = []
        start = SimpleNamespace(start=lambda building: self.builds.append(aio.start(building)))
        self.patch(word_indexing, "aio", start)

    async def build_indexes(self) -> None:
        """Let the indexes be built that searches have requested, and wait for them."""
        self.delay.callback(None)
        self.delay = Deferred()
        while self.builds:
            await self.builds.pop()

    def open_search(self) -> PackedTextSearch:
        return PackedTextSearch(self.store.texts, self.reader, background=run_at_once, sleep=lambda _: self.delay)

    async def match_step(
        self, search: PackedTextSearch, step: TextCriterion, uids: Sequence[int]
    ) -> dict[TextCriterion, StepMatches]:
        return {one: found async for one, found in search.match_steps(self.edition, [step], uids)}

    async def assert_found(self, search: PackedTextSearch, cases: dict[tuple[SearchField, str], set[int]]) -> None:
        for (field, text), expected in cases.items():
            step = make_reader_criterion(field, text)
            found = (await self.match_step(search, step, range(1, 305)))[step]
            self.assertEqual(found.matching, expected, text)
            self.assertLessEqual(found.undecided, {4}, text)

    @long_test
    async def test_index_answers_as_the_texts_do_and_needs_them_only_for_substrings_of_several_words(self) -> None:
        await self.assert_found(self.open_search(), FOUND)
        await self.build_indexes()
        await self.assert_found(self.open_search(), FOUND)
        self.patch(self.reader, "read_sections", lambda *_, **__: fail(AssertionError("the texts are read")))
        await self.assert_found(self.open_search(), {case: uids for case, uids in FOUND.items() if case[1].isalnum()})

    @long_test
    async def test_two_packs_with_the_same_content_are_both_searched(self) -> None:
        await self.assert_found(self.open_search(), {(SearchField.TEXT, "annual"): {1, 2}})
        await self.build_indexes()
        (group,) = await self.store.texts.locate_texts(self.inbox, [1, 2])
        assert group.pack is not None
        packs = (group.pack, attrs.evolve(group.pack, key=f"{group.pack.key}-copy"))
        await self.objects.put(packs[1].key, await self.objects.get(group.pack.key))
        groups = [
            TextGroup(pack, [uid], [body]) for pack, uid, body in zip(packs, group.uids, group.bodies, strict=True)
        ]
        self.patch(self.store.texts, "locate_texts", lambda *_: succeed(groups))
        step = make_reader_criterion(SearchField.TEXT, "annual")
        self.assertEqual(await self.match_step(self.open_search(), step, [1, 2]), {step: StepMatches({1, 2})})

    async def index_further_pack(self, first: int, count: int = 200) -> None:
        """Add a pack of messages from a UID on, and index all."""
        await self.add(self.inbox, make_numbered_mail(count, first + 1_000), packed=True)
        await self.settle()
        step = make_reader_criterion(SearchField.TEXT, "secret")
        await self.match_step(self.open_search(), step, range(1, first + count))
        await self.build_indexes()

    async def expire_unused_files(self) -> None:
        for file in (self.folder / "cache").iterdir():
            os.utime(file, (0, 0))
        await CacheExpirer(None, self.reader, self.store.texts, clock=Clock(), age=60).step()

    def count_indexed_packs(self) -> int:
        """Return the most packs that one file serves."""
        names = [file.stem for file in (self.folder / "cache").glob("*.words*")]
        return max(map(len, word_indexing.read_indexed_packs(self.reader.cache, names).values()), default=0)

    @long_test
    async def test_unused_files_expire_except_the_index_of_mail_that_exists(self) -> None:
        await self.index_further_pack(305)
        indexes = set((self.folder / "cache").glob("*.words*"))
        await self.expire_unused_files()
        self.assertEqual((set((self.folder / "cache").iterdir()), len(indexes)), (indexes, 2))
        self.sql("UPDATE text_packs SET headers_hash = sha256('rewritten') WHERE id = (SELECT max(id) FROM text_packs)")
        await self.expire_unused_files()
        self.assertEqual(list((self.folder / "cache").iterdir()), [])

    @long_test
    async def test_used_index_with_a_former_pack_is_replaced_once_its_mark_has_expired(self) -> None:
        await self.index_further_pack(305)
        listed = await self.store.texts.list_account_packs(self.inbox)
        oldest = next(iter(listed))
        self.patch(self.store.texts, "list_account_packs", lambda _: succeed({oldest: listed[oldest]}))
        indexer = word_indexing.WordIndexer(
            self.store.texts, self.reader, background=run_at_once, sleep=lambda _: self.delay
        )
        for expected in (2, 1):
            indexer.request_indexes(self.inbox, [oldest])
            await self.build_indexes()
            self.assertEqual(self.count_indexed_packs(), expected)
            await self.expire_unused_files()

    @long_test
    async def test_node_without_a_local_cache_searches_the_texts(self) -> None:
        self.patch(self.reader, "cache", None)
        await self.assert_found(self.open_search(), FOUND)

    @long_test
    async def test_search_that_ends_early_leaves_no_index_open(self) -> None:
        await self.assert_found(self.open_search(), FOUND)
        await self.build_indexes()
        self.patch(in_packs, "_run_slice", lambda work: next(work) or next(work) or True)
        self.patch(limits, "PACKED_SEARCH_TIME_MAX", -1.0)
        try:
            await self.match_step(self.open_search(), make_reader_criterion(SearchField.TEXT, "w"), [1])
        except LimitReached:
            self.assertEqual([file for file in psutil.Process().open_files() if ".words" in file.path], [])
        else:
            self.fail("the search has not ended early")

    @long_test
    async def test_damaged_index_is_not_used_but_built_again(self) -> None:
        await self.assert_found(self.open_search(), FOUND)
        await self.build_indexes()
        (path,) = (self.folder / "cache").glob("*.words*")
        intact = path.read_bytes()
        for damaged in (b"", intact[:100], intact[: -len(intact) // 4]):
            path.write_bytes(damaged)
            await self.assert_found(self.open_search(), FOUND)
            await self.build_indexes()
            self.assertEqual(path.read_bytes(), intact)

    @long_test
    async def test_index_of_an_earlier_format_is_replaced_in_its_file(self) -> None:
        earlier_format = self.patch(word_index, "INDEX_FORMAT", "an earlier format")
        await self.assert_found(self.open_search(), FOUND)
        await self.build_indexes()
        (path,) = (self.folder / "cache").glob("*.words*")
        earlier = path.read_bytes()
        earlier_format.restore()
        await self.assert_found(self.open_search(), FOUND)
        await self.build_indexes()
        self.assertEqual(list((self.folder / "cache").glob("*.words*")), [path])
        self.assertNotEqual(path.read_bytes(), earlier)

    @long_test
    async def test_index_decides_about_a_message_whose_stored_text_is_cut(self) -> None:
        step = make_word_criterion(SearchField.TEXT, ["words", "latecomer"], WordMatch.EXACT)
        for expected in (StepMatches(set(), {4}), StepMatches({4}, set())):
            found = (await self.match_step(self.open_search(), step, range(1, 305)))[step]
            self.assertEqual(found, expected)
            await self.build_indexes()

    @long_test
    async def test_places_of_earlier_searches_serve_searches_in_other_messages(self) -> None:
        search, step = self.open_search(), make_word_criterion(SearchField.BODY, ["word"], WordMatch.LOOSE)
        for uids in (range(5, 9), range(5, 20), range(100, 103), range(5, 305), range(7, 305), range(7, 305)):
            found = (await self.match_step(search, step, uids))[step]
            self.assertEqual((found.matching & set(uids), found.undecided), (set(uids), set()), uids)

    @long_test
    async def test_messages_of_an_unreadable_pack_are_not_reported_as_searched(self) -> None:
        self.empty_caches()
        self.stop_object_store()
        step = make_reader_criterion(SearchField.TEXT, "annual")
        self.assertEqual(await self.match_step(self.open_search(), step, [1, 2]), {})

    @long_test
    async def test_message_that_waits_for_a_pack_is_undecided(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2, 900), packed=True)
        step = make_reader_criterion(SearchField.TEXT, "annual")
        matches = await self.match_step(self.open_search(), step, [1, 305])
        self.assertEqual((matches[step].matching, matches[step].undecided), ({1}, {305}))

    @long_test
    async def test_search_for_many_words_in_many_messages_pauses_between_the_words(self) -> None:
        self.patch(in_packs, "_COLLECTED_AT_ONCE", 500)
        self.patch(self.reader, "cache", None)
        pauses: list[float] = []
        search = PackedTextSearch(
            self.store.texts, self.reader, background=run_at_once, sleep=lambda seconds: succeed(pauses.append(seconds))
        )
        steps = [make_word_criterion(SearchField.BODY, [letter], WordMatch.LOOSE) for letter in "abcde"]
        counts = [len(pauses) async for _ in search.match_steps(self.edition, steps, range(1, 305))]
        self.assertEqual(counts, [0, 0, 1, 1, 2])

    @long_test
    async def test_segments_from_before_cards_were_read_exclude_nothing_after_the_upgrade(self) -> None:
        indexes = self.store.text_indexes
        await indexes.read_rows(self.inbox, [0], creates_missing=True)
        await indexes.add_segment(self.inbox, 0, array("I", [1]), bytes(8))
        (delta,) = [one for one in migrate.load_deltas() if "has_reader_words = false" in one.sql]
        server().execute(self.database_name, delta.sql)
        (segment,) = await indexes.read_rows(self.inbox, [0], creates_missing=False)
        self.assertFalse(segment.has_reader_words)

    async def add_pack(self, first: int) -> None:
        await self.add(self.inbox, make_numbered_mail(160, first), packed=True)
        await self.settle()

    def list_index_files(self) -> list[Path]:
        return [path for path in (self.folder / "cache").glob("*.words*") if path.stat().st_size > 200]

    async def find_word(self, search: PackedTextSearch, word: str) -> set[int]:
        step = make_word_criterion(SearchField.BODY, [word], WordMatch.EXACT)
        return (await self.match_step(search, step, range(1, 465)))[step].matching

    @long_test
    async def test_index_of_a_new_pack_absorbs_the_former_index(self) -> None:
        await self.find_word(self.open_search(), "word7")
        await self.build_indexes()
        await self.add_pack(900)
        await self.find_word(self.open_search(), "word7")
        await self.build_indexes()
        self.assertEqual(len(self.list_index_files()), 1)
        self.patch(self.reader, "read_sections", lambda *_, **__: fail(AssertionError("the texts are read")))
        self.assertEqual(await self.find_word(self.open_search(), "word7"), {12})
        step = make_word_criterion(SearchField.BODY, ["word901"], WordMatch.EXACT)
        self.assertEqual((await self.match_step(self.open_search(), step, [306]))[step].matching, {306})

    @long_test
    async def test_packs_that_are_too_costly_together_get_separate_indexes(self) -> None:
        def build(function: Any, frames: bytes, packs: list[Any]) -> Any:
            return fail(TooCostly("too slow")) if len(packs) > 1 else run_at_once(function, frames, packs)

        await self.add_pack(900)
        search = PackedTextSearch(self.store.texts, self.reader, background=build, sleep=lambda _: self.delay)
        await self.find_word(search, "word7")
        await self.build_indexes()
        self.assertEqual(len(self.list_index_files()), 2)
