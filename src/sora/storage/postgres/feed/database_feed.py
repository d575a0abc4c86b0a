"""The change feed: one LISTEN connection for each server, which notifies sessions of changed mailboxes.

The payload on the channel `sora` is `mailbox:modseq,mailbox:modseq`, or `mailbox:modseq:reader` for a change that only
one reader sees. When the connection is lost, each listener gets `FeedLost`, and again when LISTEN is in effect again.
Changes in between were not announced, so listeners must query the store after the second `FeedLost`.

Changes are also written to the node's change page. The feed regularly sends a query to the server, which sends the
notices that are still queued, for example because a process has died after its commit. PostgreSQL delivers all earlier
notifications before its answer. The change page therefore counts as current for `CURRENT_TIME` seconds after a query
that was answered, even if the connection has died unnoticed.
"""

import time
from typing import Any, Final

import psycopg2
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora.aio import Reactor
from sora.core.errors import DatabaseUnavailable
from sora.core.ids import MailboxId
from sora.core.processes.events import FeedEvent, MailboxChanged
from sora.storage.postgres.connection.adapter import DatabaseConnection, Rows
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.feed.listeners import FeedListeners
from sora.storage.postgres.feed.notices import parse_notices
from sora.storage.postgres.schema.migrate import find_newest_version

CHANNEL: Final = "sora"
CURRENT_TIME: Final = 3.0
"""Seconds after an answered query for which the feed counts as current."""
EMBEDDED_CURRENT_TIME: Final = 30.0
"""The same for the embedded PostgreSQL: its socket cannot die unnoticed, and no other primary can take its place."""
_BURST_GAP: Final = 0.01
"""Seconds between two notifications below which they are processed in groups."""
_BURST_PAUSE: Final = 0.02
"""Seconds for which notifications are then collected. A wake-up for each would cost more than the change did."""
_LIFE_SIGN_INTERVAL: Final = 1.0
_LISTEN: Final = f"LISTEN /* schema {find_newest_version()} */ {CHANNEL}"
"""By the comment, a migration tells this server from those of older versions."""
_LIFE_SIGN: Final = f"{_LISTEN}; SELECT send_remaining_notices(); SELECT pg_is_in_recovery()"
"""Repeating LISTEN on the same connection has no effect."""
_BACKOFF_FIRST: Final = 0.1
_BACKOFF_MAX: Final = 2.0


class PostgresFeed(FeedListeners):
    """`storage.interfaces.mail_store.ChangeFeed` on PostgreSQL."""

    log = Logger()

    def __init__(self, settings: DatabaseSettings, reactor: Reactor, change_page: ChangePage | None = None) -> None:
        """`change_page` is that of the node."""
        super().__init__()
        self._reactor = reactor
        self._change_page = change_page
        self._silence = settings.effective_silence_max
        self._is_embedded = settings.socket_dir is not None
        self._current_until = 0.0
        self._next_question: Any = None
        self._opener = ConnectionOpener(settings, reactor)
        self._connection: DatabaseConnection | None = None
        self._running = False
        self._backoff = 0.0
        self._retry: Any = None
        self._heard_at = 0.0
        """When the last notification arrived."""

    @property
    def is_connected(self) -> bool:
        """Whether the feed is connected."""
        return self._connection is not None

    @property
    def is_current(self) -> bool:
        """Whether all changes have arrived that were committed more than a moment ago."""
        return self._connection is not None and bool(self._reactor.seconds() < self._current_until)

    def announce_own_change(self, mailbox: int, modseq: int) -> None:
        """Do nothing: PostgreSQL also notifies this process of its own changes."""

    async def start(self) -> None:
        """Connect and listen. Raises `DatabaseUnavailable`."""
        self._running = True
        await self._listen()
        self._check_servers()

    async def stop(self) -> None:
        """Disconnect without a `FeedLost` for listeners."""
        self._running = False
        for call in (self._retry, self._next_question):
            if call is not None and call.active():
                call.cancel()
        self._opener.stop()
        self._opener.primary_watch.stop_probes()
        if self._connection is not None:
            self._connection.on_lost = None
            self._connection.close()
            self._connection = None

    async def _listen(self) -> None:
        connection = await self._opener.start()
        connection.on_notify = self._handle_notification
        try:
            await connection.query(_LISTEN)
        except psycopg2.Error as error:
            connection.close()
            raise DatabaseUnavailable("LISTEN failed") from error
        if not self._running:
            connection.close()
            return
        self._backoff = 0.0
        self._connection = connection
        self._set_current_until(0.0)
        if self._change_page is not None:
            self._change_page.write_all_changed()
        connection.on_lost = self._handle_loss

    def _check_servers(self) -> None:
        """Look for a new primary once per second, because this process may have no pool that does."""
        if self._change_page is not None and self._current_until - self._reactor.seconds() < CURRENT_TIME:
            self._ask_for_life_sign()
        if self._running:
            self._opener.primary_watch.probe_hosts()
            self._next_question = self._reactor.callLater(_LIFE_SIGN_INTERVAL, self._check_servers)

    def _ask_for_life_sign(self) -> None:
        """Send the query that keeps the feed current, and close a connection that does not answer."""
        connection, now = self._connection, self._reactor.seconds()
        if connection is not None and not connection.is_busy:
            connection.query(_LIFE_SIGN).addCallbacks(
                self._handle_life_sign, self._handle_no_life_sign, (now,), {}, (connection,)
            )
        elif connection is not None and now - connection.asked_at > self._silence:
            connection.give_up()

    def _handle_life_sign(self, rows: Rows, asked_at: float) -> None:
        if rows == [(False,)]:
            is_alone = self._is_embedded and not self._opener.primary_watch.standby_requirement.needs_checks
            self._set_current_until(asked_at + (EMBEDDED_CURRENT_TIME if is_alone else CURRENT_TIME))

    def _set_current_until(self, moment: float) -> None:
        """Set until when the feed counts as current, by the reactor's clock."""
        self._current_until = moment
        if self._change_page is not None:
            # Converted to the monotonic clock, which all processes share.
            seconds_left = moment - self._reactor.seconds()
            self._change_page.set_feed_state(
                connected=self._connection is not None,
                until=time.monotonic() + seconds_left if seconds_left > 0 else 0.0,
            )

    def _handle_no_life_sign(self, _: Failure, connection: DatabaseConnection) -> None:
        if connection is self._connection and not connection.is_alive:
            self._handle_loss(connection)

    def _handle_loss(self, connection: DatabaseConnection) -> None:
        self._connection = None
        self._set_current_until(0.0)
        if self._running:
            self.log.warn("the change feed was lost", event="feed-lost")
            self.notify_lost()
            self._reconnect()

    def _reconnect(self) -> None:
        Deferred.fromCoroutine(self._listen()).addCallbacks(self._handle_reconnected, self._handle_reconnect_failure)

    def _handle_reconnected(self, _: None) -> None:
        if self._running:
            self.notify_lost()

    def _handle_reconnect_failure(self, failure: Failure) -> None:
        if not self._running:
            return
        self._backoff = min(_BACKOFF_MAX, self._backoff * 2 or _BACKOFF_FIRST)
        self._retry = self._reactor.callLater(self._backoff, self._reconnect)
        if not isinstance(failure.value, DatabaseUnavailable):
            self.log.failure("the change feed could not be opened", failure, event="feed-broke")

    def _handle_notification(self, channel: str, payload: str) -> None:
        if channel != CHANNEL:
            return
        now = self._reactor.seconds()
        if self._connection is not None and now - self._heard_at < _BURST_GAP:
            self._connection.pause_reading(_BURST_PAUSE)
        self._heard_at = now
        for notice in parse_notices(payload):
            self.notify(*notice)

    def _record_event(self, feed_id: MailboxId, event: FeedEvent) -> None:
        if self._change_page is None:
            return
        match event:
            case MailboxChanged(mailbox, modseq, reader=None):
                self._change_page.write_modseq(mailbox, modseq)
            case _:
                self._change_page.write_change((feed_id,))
