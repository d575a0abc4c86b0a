"""Tests of the shared change page, the answer cache and the feed's heartbeat, without a database."""

import os
from typing import Any

import psycopg2
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial import unittest

from sora.core.processes.events import FeedLost
from sora.storage.postgres.answer_cache import AnswerCache
from sora.storage.postgres.connection.change_page import ENTRIES, ChangePage, create_page
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.pool import ConnectionPool
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.feed.database_feed import CURRENT_TIME, PostgresFeed


class ChangePageTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        descriptor = create_page()
        self.addCleanup(os.close, descriptor)
        self.one, self.other = ChangePage(descriptor), ChangePage(descriptor)

    def test_change_page_marks_one_mailbox_as_changed_without_affecting_the_others(self) -> None:
        before, beside = self.other.read_mark((7, -3)), self.other.read_mark((8,))
        self.assertEqual(self.other.read_mark((7, -3)), before)
        self.one.write_change((-3,))
        self.assertNotEqual(self.other.read_mark((7, -3)), before)
        self.assertEqual(self.other.read_mark((8,)), beside)
        self.one.write_all_changed()
        self.assertNotEqual(self.other.read_mark((8,)), beside)

    def test_change_page_keeps_only_the_last_written_modseq_if_two_mailboxes_share_a_slot(self) -> None:
        same_entry = 7 + ENTRIES - 1
        self.one.write_modseq(7, 5)
        self.assertEqual((self.other.find_modseq(7), self.other.find_modseq(same_entry)), (5, 0))
        self.one.write_modseq(same_entry, 9)
        self.assertEqual((self.other.find_modseq(7), self.other.find_modseq(same_entry)), (0, 9))

    def test_modseq_cache_is_ignored_while_database_notifications_lag(self) -> None:
        is_feed_current = True
        pool: Any = None
        database = DatabaseClient(pool, self.other, is_feed_current=lambda: is_feed_current)
        self.one.write_modseq(7, 5)
        self.assertEqual([database.is_modseq_outdated(7, modseq) for modseq in (4, 5)], [True, False])
        is_feed_current = False
        self.assertFalse(database.is_modseq_outdated(7, 4))

    def test_change_page_stores_a_unique_value_each_time_a_mailbox_changes(self) -> None:
        seen = {self.one.read_mark((7,))}
        for _ in range(100):
            for board in (self.one, self.other):
                board.write_change((7,))
                self.assertNotIn(board.read_mark((7,)), seen)
                seen.add(board.read_mark((7,)))

    def test_cached_mailbox_stays_valid_if_its_modseq_matches_the_change_page(self) -> None:
        mark = self.other.read_mark((7, 8))
        self.one.write_modseq(7, 5)
        # Until a mailbox is named its entry has another number.
        self.assertFalse(self.other.is_unchanged_since(mark, ((7, 5), (8, 0))))
        mark = self.other.read_mark((7, 8))
        self.one.write_modseq(7, 6)
        self.assertFalse(self.other.is_unchanged_since(mark, ((7, 5), (8, 0))))
        self.assertTrue(self.other.is_unchanged_since(mark, ((7, 6), (8, 0))))
        self.other.write_modseq(7, 4)
        self.assertFalse(self.one.is_unchanged_since(mark, ((7, 5), (8, 0))))
        self.one.write_change((7,))
        self.assertFalse(self.other.is_unchanged_since(mark, ((7, 6), (8, 0))))

    def test_modseq_cache_never_confuses_two_mailboxes_with_the_same_hash(self) -> None:
        beside = 7 + ENTRIES - 1
        self.one.write_modseq(7, 5)
        mark = self.one.read_mark((7,))
        self.other.write_modseq(7, 9)
        self.other.write_modseq(beside, 2)
        self.assertFalse(self.one.is_unchanged_since(mark, ((7, 5),)))
        mark = self.one.read_mark((7,))
        self.other.write_modseq(beside, 3)
        self.assertTrue(self.one.is_unchanged_since(mark, ((7, 9),)))
        # This modseq was written before, but a reader of the entry must treat it as a change.
        self.other.write_modseq(7, 9)
        self.assertFalse(self.one.is_unchanged_since(mark, ((7, 9),)))

    def test_change_page_does_not_mark_everything_as_changed_when_individual_mailboxes_change(self) -> None:
        everything = self.one.read_mark(())
        self.one.write_change(range(-ENTRIES, ENTRIES))
        self.one.write_change((2**62, -(2**62)))
        self.assertEqual(self.one.read_mark(()), everything)


class AnswerCacheTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.board, self.feed_is_current = ChangePage(), True
        pool = ConnectionPool(DatabaseSettings(), Clock())
        self.known: AnswerCache[str, str] = AnswerCache(
            DatabaseClient(pool, self.board, is_feed_current=lambda: self.feed_is_current), 2_500, len
        )

    def store_answer(self, key: str, *about: int) -> None:
        """Ask twice."""
        for _ in range(2):
            self.known.store(key, tuple((one, 5) for one in about), self.known.mark_scope(key), f"of {key}")

    def test_cached_query_result_is_dropped_only_when_the_underlying_data_changes(self) -> None:
        self.store_answer("a", 1, 2)
        self.board.write_change((3,))
        self.assertEqual(self.known.get("a"), "of a")
        self.board.write_change((2,))
        self.assertIsNone(self.known.get("a"))
        self.assertEqual(self.known.get("a", first=1), "of a")

    def test_cached_query_result_is_dropped_when_the_modseq_of_the_mailbox_increases(self) -> None:
        self.board.write_modseq(1, 4)
        self.store_answer("a", 1)
        self.board.write_modseq(1, 5)
        self.assertEqual(self.known.get("a"), "of a")
        self.board.write_modseq(1, 6)
        self.assertIsNone(self.known.get("a"))

    def test_query_result_is_not_cached_if_the_data_changed_while_the_query_ran(self) -> None:
        self.store_answer("a", 1)
        before = self.known.mark_scope("a")
        self.board.write_change((1,))
        self.known.store("a", ((1, 5),), before, "old or new")
        self.assertIsNone(self.known.get("a"))

    def test_query_cache_is_bypassed_while_database_notifications_lag(self) -> None:
        self.store_answer("a", 1)
        self.feed_is_current = False
        self.assertIsNone(self.known.get("a"))
        self.store_answer("b", 1)
        self.feed_is_current = True
        self.assertIsNone(self.known.get("b"))
        self.assertEqual(self.known.get("a"), "of a")

    def test_number_of_cached_query_results_is_limited(self) -> None:
        for key in "abc":
            self.store_answer(key, 1)
        self.assertEqual([self.known.get(key) for key in "abc"], [None, "of b", "of c"])


class _Connection:
    """A connection to a server that may say nothing."""

    is_busy = False
    is_alive = True
    asked_at = 0.0

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.asked: list[Deferred[Any]] = []

    def query(self, _: str) -> Deferred[Any]:
        self.is_busy, self.asked_at = True, self.clock.seconds()
        self.asked.append(Deferred())
        return self.asked[-1]

    def answer(self, *rows: tuple[Any, ...]) -> None:
        self.is_busy = False
        self.asked[-1].callback(list(rows))

    def give_up(self) -> None:
        self.is_busy = self.is_alive = False
        self.asked[-1].errback(Failure(psycopg2.OperationalError("the server does not answer")))

    def close(self) -> None:
        self.is_alive = False


# Covers P11 of docs/develop/test-cases.md.
class HeartbeatTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(100)
        settings = DatabaseSettings(silence_max=10.0)
        self.feed = PostgresFeed(settings, self.clock, ChangePage())
        self.connection = _Connection(self.clock)

        async def listen() -> None:
            if self.feed._connection is None:
                self.feed._connection = self.connection  # type: ignore[assignment]

        self.patch(self.feed, "_listen", listen)
        self.successResultOf(Deferred.fromCoroutine(self.feed.start()))
        self.addCleanup(lambda: self.successResultOf(Deferred.fromCoroutine(self.feed.stop())))

    def test_database_notifications_are_trusted_only_after_a_recent_heartbeat(self) -> None:
        self.assertFalse(self.feed.is_current)
        self.clock.advance(1)
        self.connection.answer((False,))
        self.assertTrue(self.feed.is_current)
        self.clock.pump([0.5] * int(2 * (CURRENT_TIME - 1)))
        self.assertFalse(self.feed.is_current)

    def test_change_feed_is_considered_stale_while_connected_to_a_standby_database(self) -> None:
        self.connection.answer((True,))
        self.assertFalse(self.feed.is_current)

    def test_change_feed_closes_its_database_connection_after_ten_seconds_of_silence(self) -> None:
        told: list[Any] = []
        self.feed.subscribe_to_all(told.append)
        self.clock.pump([1.0] * 10)
        self.assertEqual((self.connection.is_alive, told), (True, []))
        self.clock.advance(1)
        self.assertFalse(self.connection.is_alive)
        self.assertEqual(told, [FeedLost(), FeedLost()])
