"""Lets a job look for its work only in the mailboxes that have changed."""

import math
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.core.ids import MailboxId
from sora.core.processes.events import FeedEvent, FeedLost, FeedUrgency, MailboxFeedEvent
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.model import RecentChanges

FULL_INTERVAL: Final = 86_400.0
"""Seconds between two looks at all mailboxes. They find the work that no change has announced, as after a move."""
MAILBOXES_MAX: Final = 20_000
"""If more mailboxes have changed, all are examined."""


class ChangedMailboxes:
    """The mailboxes that have changed since a job last found no work."""

    def __init__(self, feed: ChangeFeed, clock: IReactorTime) -> None:
        self._feed = feed
        self._clock = clock
        self._mailboxes: set[MailboxId] = set()
        self._since = 0.0
        self._full_look_at = -math.inf

    def subscribe(self) -> Callable[[], None]:
        """Follow the changes; return the function that ends this."""
        return self._feed.subscribe_to_all(self._note_event, urgency=FeedUrgency.SOON)

    def _note_event(self, event: FeedEvent) -> None:
        if isinstance(event, FeedLost) or len(self._mailboxes) >= MAILBOXES_MAX:
            self._full_look_at = -math.inf
        elif isinstance(event, MailboxFeedEvent):
            self._mailboxes.add(event.mailbox)

    def add(self, mailboxes: Iterable[MailboxId]) -> None:
        """Let the next look include some mailboxes."""
        self._mailboxes.update(mailboxes)

    async def find_work[T](self, find: Callable[[RecentChanges | None], Awaitable[T | None]]) -> T | None:
        """Return what `find` returns for the changes, or for None, which stands for all mailboxes.

        The changes are forgotten only if it finds no work.
        """
        now, full_look_at, mailboxes = self._clock.seconds(), self._full_look_at, self._mailboxes
        is_full = now >= full_look_at
        self._mailboxes, self._full_look_at = set(), now + FULL_INTERVAL if is_full else full_look_at
        is_done = False
        try:
            work = await find(None if is_full else RecentChanges(tuple(mailboxes), now - self._since))
            is_done = work is None
            return work
        finally:
            if is_done:
                self._since = now
            else:
                self._mailboxes |= mailboxes
                self._full_look_at = min(self._full_look_at, full_look_at)
