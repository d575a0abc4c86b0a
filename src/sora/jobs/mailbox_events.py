"""Runs event scripts for queued changes by IMAP commands (RFC 6785). Any process handles any mailbox, in order."""

from collections.abc import Callable
from typing import Final

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import Temporary
from sora.core.processes.events import FeedEvent, FeedLost, FeedUrgency, ScriptEventQueued
from sora.jobs.worker import BackgroundWorker, compute_backoff
from sora.mail.filtering.event_filing import EventScriptRunner
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.mailbox_events import MailboxEvent, MailboxEventStore

log = Logger()

MAILBOXES_AT_ONCE: Final = 4
"""Mailboxes whose scripts run at the same time."""
LEASE: Final = 60.0
"""Seconds for which a process claims an event, renewed after each `event_filing.PAGE` messages."""
ATTEMPTS_MAX: Final = 20
"""Attempts until an event is given up; with the pauses this takes most of a day."""
PAUSE: Final = 10.0
PAUSE_MAX: Final = 3_600.0


class EventRunner(BackgroundWorker):
    """Handles events as soon as they are queued. Times are in seconds."""

    def __init__(
        self,
        events: MailboxEventStore,
        filer: EventScriptRunner,
        *,
        clock: IReactorTime,
        feed: ChangeFeed,
        interval: float = 60.0,
    ) -> None:
        super().__init__("mailbox events", clock=clock, interval=interval)
        self._events = events
        self._filer = filer
        self._feed = feed

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Follow the queue of events."""
        return self._feed.subscribe_to_all(self._on_feed_event, urgency=FeedUrgency.NEVER)

    def _on_feed_event(self, event: FeedEvent) -> None:
        if isinstance(event, FeedLost | ScriptEventQueued):
            self.wake()

    async def step(self) -> bool:
        """Handle the next event of some mailboxes; return True if there may be more."""
        claimed = await self._events.claim(MAILBOXES_AT_ONCE, LEASE)
        await aio.gather([aio.start(self._run_event(event)) for event in claimed])
        return bool(claimed)

    async def _run_event(self, event: MailboxEvent) -> None:
        """Run the script for one event; errors do not affect other mailboxes."""

        async def seen(upto: int) -> None:
            await self._events.record_processed(event.id, upto, LEASE)

        item = f"the script {event.script} of {event.address}"
        failure: Exception
        try:
            await self._filer.run_for_event(event, seen)
            await self.guard.withdraw(item)
            return
        except CancelledError:
            raise
        except Temporary as error:
            failure = error
            log.info(
                "the script {script} of {address} waits: {why}",
                event="script-waits",
                script=event.script,
                address=event.address,
                why=error,
            )
        except Exception as error:  # noqa: BLE001  a job's boundary: one mailbox must not stop the others
            failure = error
            log.failure(
                "the script {script} of {address} failed unexpectedly",
                event="script-broke",
                script=event.script,
                address=event.address,
            )
        if event.attempts >= ATTEMPTS_MAX:
            log.error(
                "the script {script} of {address} never saw some messages",
                event="script-saw-nothing",
                script=event.script,
                address=event.address,
            )
            await seen(event.touched.uids[-1])
            await self.guard.withdraw(item)
            return
        pause = compute_backoff(event.attempts + 1, PAUSE, PAUSE_MAX)
        await self._events.postpone(event.id, pause)
        await self.guard.report(item, failure, pause)
