"""The change feed of a process whose parent listens to PostgreSQL.

The process notes on the change page which mailboxes it watches, and the parent forwards their changes.
"""

import time
from collections import Counter
from collections.abc import Callable, Hashable

from sora.core.ids import MailboxId
from sora.core.processes.events import FeedUrgency
from sora.storage.postgres.connection.change_page import ChangePage, get_entry_index
from sora.storage.postgres.feed.listeners import FeedListeners, Listener
from sora.storage.postgres.feed.notices import parse_notices


class ForwardedFeed(FeedListeners):
    """`storage.interfaces.mail_store.ChangeFeed` with notifications that the parent forwards."""

    def __init__(self, change_page: ChangePage) -> None:
        super().__init__()
        self._change_page = change_page
        self._entry_listeners: Counter[int] = Counter()
        """Numbers of listeners by entry of the change page."""
        self._urgencies: Counter[FeedUrgency] = Counter()

    async def start(self) -> None:
        """Do nothing: the parent has the connection."""

    async def stop(self) -> None:
        """Do nothing: the parent has the connection."""

    @property
    def is_connected(self) -> bool:
        """Whether the parent's feed is connected."""
        return self._change_page.is_connected

    @property
    def is_current(self) -> bool:
        """Whether all changes have arrived that were committed more than a moment ago."""
        return self._change_page.is_current(time.monotonic())

    def subscribe(self, mailbox: MailboxId, listener: Listener) -> Callable[[], None]:
        entry = get_entry_index(mailbox)
        self._change_page.set_watch(entry, 1)
        return _count_listener(self._entry_listeners, entry, super().subscribe(mailbox, listener))

    def subscribe_to_all(self, listener: Listener, *, urgency: FeedUrgency = FeedUrgency.AT_ONCE) -> Callable[[], None]:
        cancel = _count_listener(self._urgencies, urgency, super().subscribe_to_all(listener, urgency=urgency))
        self._change_page.set_watch(0, self._greatest_urgency)
        return cancel

    @property
    def _greatest_urgency(self) -> int:
        return max([heed.value for heed in self._urgencies], default=0)

    def announce_own_change(self, mailbox: int, modseq: int) -> None:
        """Notify listeners of a change by this process, which the parent does not forward.

        Older changes by other processes may arrive later.
        """
        self.notify(mailbox, modseq)

    def receive_changes(self, payload: str) -> None:
        """Notify listeners of the changes in a payload from the parent. Empty: changes may have been missed."""
        if not payload:
            self.notify_lost()
            return
        for feed_id, *details in parse_notices(payload):
            self.notify(feed_id, *details)
            # Watches end only here, so that a listener that changes from all mailboxes to a single one misses nothing.
            if get_entry_index(feed_id) not in self._entry_listeners:
                self._change_page.set_watch(get_entry_index(feed_id), 0)
        self._change_page.set_watch(0, self._greatest_urgency)


def make_silent_feed() -> ForwardedFeed:
    """Return the feed of a database whose changes nobody forwards. It is never connected."""
    return ForwardedFeed(ChangePage(slot=1))


def _count_listener[K: Hashable](counter: Counter[K], key: K, cancel: Callable[[], None]) -> Callable[[], None]:
    """Count a listener, and return the function that ends its subscription once."""
    counter[key] += 1
    is_counted = True

    def end() -> None:
        nonlocal is_counted
        if is_counted:
            is_counted = False
            counter[key] -= 1
            if not counter[key]:
                del counter[key]
            cancel()

    return end
