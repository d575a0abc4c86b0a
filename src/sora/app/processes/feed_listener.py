"""Listens to the database's change feed for all processes of a server, and tells each the changes that it watches.

One listener saves work: to wake every process for each change would add up to a third to the cost of a small change,
which hardly ever concerns any client but its author.
"""

from collections.abc import Callable, Sequence
from typing import Final

from twisted.internet.interfaces import IDelayedCall

from sora.aio import Reactor
from sora.core.processes.events import (
    DescriptionsChanged,
    FeedEvent,
    FeedLost,
    FeedUrgency,
    MailboxChanged,
    ObjectsChanged,
    SearchTextChanged,
    get_objects_feed_id,
)
from sora.mail.searching.shared_search_cache import SharedSearchCache
from sora.storage.postgres.connection.change_page import ChangePage, get_entry_index
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.feed.database_feed import PostgresFeed
from sora.storage.postgres.feed.notices import format_notice

LATE_DELAY: Final = 0.25
"""Seconds after which processes hear of changed messages if none of their clients waits for such news."""
_URGENT: Final = FeedUrgency.AT_ONCE.value
ChangeSender = Callable[[bytes], None]
"""Sends a change to a process in PostgreSQL's notation; an empty one means that changes may have been missed."""


class SharedFeedListener:
    """The server's only connection to the change feed, and the processes that get the changes."""

    def __init__(self, reactor: Reactor, change_page: ChangePage, search_cache: SharedSearchCache) -> None:
        """`change_page` is the parent's view, without a slot; `search_cache` is shared by the server's processes."""
        self._reactor = reactor
        self._change_page = change_page
        self._search_cache = search_cache
        self._feed: PostgresFeed | None = None
        self._settings: DatabaseSettings | None = None
        self._senders: dict[int, ChangeSender] = {}
        """By the process's slot in the change page."""
        self._late_changes: dict[int, dict[int, bytes]] = {}
        """For each process that is told later, the latest change of each mailbox."""
        self._timer: IDelayedCall | None = None

    async def start(self, settings: DatabaseSettings) -> None:
        """Listen to a database from now on. Raises `DatabaseUnavailable`, and then the former connection stays."""
        if settings == self._settings:
            return
        feed = PostgresFeed(settings, self._reactor, self._change_page)
        feed.forward_notices(self.forward_change)
        await feed.start()
        before, self._feed, self._settings = self._feed, feed, settings
        if before is not None:
            await before.stop()
            self.forward_change((), FeedLost())

    async def stop(self) -> None:
        """Close the connection to the database."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._feed is not None:
            await self._feed.stop()

    def add_process(self, send: ChangeSender) -> int:
        """Add a process, and return its slot in the change page."""
        slot = next(number for number in range(1, len(self._senders) + 2) if number not in self._senders)
        self._change_page.clear_slot(slot)
        self._senders[slot] = send
        return slot

    def remove_process(self, slot: int) -> None:
        """Remove a process that has ended."""
        del self._senders[slot]
        self._late_changes.pop(slot, None)

    def forward_change(self, notice: Sequence[int], event: FeedEvent) -> None:
        """Send a notice to the processes that its event concerns. It stays as it is, because they may be newer."""
        # First drop cached results, so that a process that hears of the change cannot read outdated ones.
        match event:
            case FeedLost():
                self._search_cache.renew_edition(None)
            case DescriptionsChanged(mailbox):
                self._search_cache.renew_edition(mailbox)
            case SearchTextChanged(mailbox, uid):
                self._search_cache.record_changed_text(mailbox, uid)
        change = format_notice(notice)
        match event:
            case MailboxChanged(mailbox, reader=None):
                self._send_to_watchers(mailbox, change, may_send_late=True)
            case ObjectsChanged(account):
                self._send_to_watchers(get_objects_feed_id(account), change, may_send_late=False)
            case _:
                self._send_to_all(change)

    def _send_to_watchers(self, feed_id: int, change: bytes, *, may_send_late: bool) -> None:
        entry = get_entry_index(feed_id)
        # The process that made the change has told its own clients.
        writer = self._change_page.find_writer_slot(feed_id)
        for slot, send in self._senders.items():
            if slot == writer:
                continue
            urgency, is_watched = self._change_page.get_watches(slot, entry)
            if is_watched or urgency == _URGENT:
                send(change)
            elif urgency and may_send_late:
                self._late_changes.setdefault(slot, {})[feed_id] = change
        if self._late_changes and self._timer is None:
            self._timer = self._reactor.callLater(LATE_DELAY, self._send_late_changes)

    def _send_to_all(self, change: bytes) -> None:
        for send in self._senders.values():
            send(change)

    def _send_late_changes(self) -> None:
        self._timer = None
        late, self._late_changes = self._late_changes, {}
        for slot, changes in late.items():
            for change in changes.values():
                self._senders[slot](change)
