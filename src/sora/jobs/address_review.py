"""Finds out whether a database was set back, and reviews its addresses if no command has done that."""

from collections.abc import Callable
from typing import Final

from twisted.logger import Logger

from sora.aio import Reactor
from sora.core.errors import ObjectStoreUnavailable
from sora.core.events import FeedLost, FeedUrgency, MailboxChanged
from sora.jobs.worker import BackgroundWorker
from sora.mail.catalogue_mark import CatalogueMark
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import PackStore

log = Logger()

_INTERVAL: Final = 60.0
_RETRY_MAX: Final = 5.0


class AddressReviewer(BackgroundWorker):
    """Runs an `AddressReview` when one is needed, and logs its warnings."""

    def __init__(self, store: MailStore, objects: PackStore, *, reactor: Reactor, needs_mark: bool = True) -> None:
        super().__init__("address_review", clock=reactor, interval=_INTERVAL, backoff_max=_RETRY_MAX)
        self._store = store
        self._objects = objects
        self._reactor = reactor
        self._mark = CatalogueMark(store, objects, needs_mark=needs_mark)

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Hear of a new connection to the database, which may be another copy of it."""
        return self._store.feed.subscribe_to_all(self._on_feed_event, urgency=FeedUrgency.NEVER)

    def _on_feed_event(self, event: MailboxChanged | FeedLost) -> None:
        if isinstance(event, FeedLost):
            self.wake()

    async def step(self) -> bool:
        """Run the review if it is needed."""
        if await self._store.catalogue.may_be_copy():
            await self._compare_with_mark()
        if (await self._store.catalogue.identify_database()).needs_review:
            await self._review_addresses()
        return False

    async def _review_addresses(self) -> None:
        # Few servers ever need these modules.
        from sora.mail.rebuild.address_review import AddressReview, RecordsUnreadable

        try:
            warnings = await AddressReview(self._store, self._objects, self._reactor).review_addresses()
        except RecordsUnreadable as error:
            # A failed round is repeated within seconds, and each one reads all records.
            log.error(
                "mail is deferred, because the addresses cannot be checked: {why}",
                event="records-unreadable",
                why=str(error),
            )
            return
        for warning in warnings:
            log.warn("after a restore: {finding}", event="address-reviewed", finding=warning)

    async def _compare_with_mark(self) -> None:
        try:
            await self._mark.detect_set_back()
        except ObjectStoreUnavailable:
            if self._mark.needs_mark:
                raise
            # The operator vouches for the database. Other cells learn that only from the database itself.
            await self._store.catalogue.rule_out_copy(await self._store.catalogue.identify_database())
