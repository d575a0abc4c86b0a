"""The real store for tests that run without a reactor: `BlockingStore(clock)`.

It is a `PostgresStore` with an empty database. Only its pool, its feed and its timers are replaced:

* A statement blocks until PostgreSQL has answered. So each Deferred of the store has already fired when it is returned.
* The listeners of the feed learn of a change before the call that made it returns.
* Nothing waits for a timer: batches and the audit trail are written at once.
* `now()` in SQL is the time of the test's clock.

A new store takes the database of the previous one, which then refuses each statement. So a store needs no clean-up, and
all tests of a process share one warm connection. Stores that are in use together need different values of `database`.

Tests of concurrent statements, of lost connections and of query plans use `tests/integration/database.py` instead.
"""

from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import Clock

from sora.aio import start
from sora.core.mailbox.quota import NO_LIMITS, QuotaLimits
from sora.mail.texts.text_reader import TextReader
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.connection.lock_turns import LockTurns
from sora.storage.postgres.connection.pool import PoolCounters
from sora.storage.postgres.connection.statement import Parameters, SqlStatement
from sora.storage.postgres.feed.database_feed import CHANNEL, PostgresFeed
from sora.storage.postgres.sql_store import StoragePolicy
from sora.storage.postgres.store import PostgresStore
from tests.support.blocking_database import BlockingConnection, WarmDatabase, get_result, open_database
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader


class StoreReplaced(AssertionError):
    """Raised by a store whose database belongs to a newer store."""


class TickingClock(Clock):
    """A clock that is a little later each time it is read. Statements with a grace period of zero need that."""

    def seconds(self) -> float:
        self.rightNow += 0.000_01
        return self.rightNow


class _ImmediateTimers:
    """The reactor of the store's batches. It has the test's time, and makes each delayed call at once."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock

    def seconds(self) -> float:
        return self._clock.seconds()

    def callLater(self, delay: float, function: Callable[..., object], *arguments: Any) -> None:  # noqa: N802
        function(*arguments)


class BlockingFeed(PostgresFeed):
    """A feed without a connection of its own. The pool gives it the notifications that come with each answer."""

    is_connected = is_current = True
    is_muted = False
    """Whether notifications are lost, or late, without the feed noticing it."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._payloads: deque[str] = deque()
        self._is_delivering = False

    @property
    def listener_count(self) -> int:
        """The number of subscriptions."""
        return sum(map(len, self._listeners.values()))

    def deliver_notifications(self, payloads: list[str]) -> None:
        """Notify the listeners. Changes that a listener makes are announced after the earlier ones."""
        if not self.is_muted:
            self._payloads += payloads
        if self._is_delivering:
            return
        self._is_delivering = True
        try:
            while self._payloads:
                self._handle_notification(CHANNEL, self._payloads.popleft())
        finally:
            self._is_delivering = False


class BlockingPool:
    """Stands for the `ConnectionPool` of one store. It empties the database before the first statement."""

    waiting_count = 0

    def __init__(self, database: WarmDatabase, timers: Any, feed: BlockingFeed) -> None:
        self.settings = database.settings
        self.primary_watch = database.opener.primary_watch
        self.reactor = timers
        self.counters = PoolCounters()
        self.lock_turns = LockTurns(database.settings, timers)
        self._database = database
        self._feed = feed
        self.is_emptied = False
        database.owner = self

    def query(self, statement: SqlStatement | str, params: Parameters | None = None) -> Deferred[Rows]:
        self.counters.round_trips += 1
        connection = self._take_connection()
        try:
            return connection.query(statement, params)
        finally:
            self._give_back(None, connection)

    def run(self, job: Callable[[BlockingConnection], Deferred[Any]]) -> Deferred[Any]:
        connection = self._take_connection()
        return maybeDeferred(job, connection).addBoth(self._give_back, connection)

    def _take_connection(self) -> BlockingConnection:
        if self._database.owner is not self:
            raise StoreReplaced('a newer BlockingStore has this database; give one of them `database="other"`')
        if not self.is_emptied:
            self._database.empty()
            self.is_emptied = True
        return self._database.take_connection(self.reactor.seconds())

    def _give_back(self, result: Any, connection: BlockingConnection) -> Any:
        payloads = connection.take_notifications()
        self._database.give_back(connection)
        if payloads:
            self._feed.deliver_notifications(payloads)
        return result


class BlockingStore(PostgresStore):
    """An empty store that is ready for use, without `start` and `stop`."""

    feed: BlockingFeed

    def __init__(self, clock: IReactorTime, *, quota: QuotaLimits = NO_LIMITS, database: str = "main") -> None:
        """`quota` applies to accounts without their own. Each name of a `database` costs a cold connection."""
        warm = open_database(database)
        timers: Any = _ImmediateTimers(clock)
        self.clock = clock
        self._database_name = database
        self._change_page = ChangePage()
        feed: Any = BlockingFeed(warm.settings, timers, self._change_page)
        policy = StoragePolicy(quota=quota)
        super().__init__(warm.settings, timers, policy=policy, change_page=self._change_page, forwarded_feed=feed)
        self.pool = self.database.pool = BlockingPool(warm, timers, feed)
        # JMAP searches the stored texts through this reader. It knows no uploaded bodies.
        objects = MemoryObjects(clock)
        bodies = UncachedBodyReader(self.bodies, objects)
        policy.texts.source = TextReader(self.texts, objects, bodies, None, run_in_thread=maybeDeferred)

    def restart(self, *, quota: QuotaLimits) -> BlockingStore:
        """Return a store with the same rows and other settings, which replaces this one."""
        store = BlockingStore(self.clock, quota=quota, database=self._database_name)
        store.pool.is_emptied = self.pool.is_emptied
        return store

    def mark_as_checked(self) -> None:
        """Record that the database was compared with the journal, as a server does at its start."""
        get_result(start(self.journal.record_check(get_result(self.journal.read_record()), None)))

    def now(self) -> datetime:
        """Return the time of the test's clock, which is also the database's."""
        return datetime.fromtimestamp(self.clock.seconds(), UTC)

    def sql(self, statement: str, params: Any = None) -> Rows:
        """Run a statement and return its rows. The store forgets its cached answers."""
        self._change_page.write_all_changed()
        return get_result(self.pool.query(statement, params))
