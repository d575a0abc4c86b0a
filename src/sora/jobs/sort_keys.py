"""Packs what SORT, THREAD and searches for people and subjects read of large mailboxes, so that they read less."""

from collections.abc import Callable
from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.core.ids import MailboxId
from sora.jobs.changed_mailboxes import ChangedMailboxes
from sora.jobs.pacing import rest_after_work
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.mail_store import ChangeFeed, MessageStore
from sora.storage.interfaces.search_columns import UIDS_IN_PAGE

_INTERVAL: Final = 30.0
_SHARE: Final = 1 / 3
"""The part of its time that the job works: PostgreSQL has other work."""
_ITEM_PREFIX: Final = "mailbox "
_RETRIES_AT_ONCE: Final = 100


class SortKeyPacker(BackgroundWorker):
    """Packs one page of sort keys after the other."""

    def __init__(self, messages: MessageStore, *, clock: IReactorTime, feed: ChangeFeed) -> None:
        super().__init__("sort-keys", clock=clock, interval=_INTERVAL)
        self._messages = messages
        self._changed = ChangedMailboxes(feed, clock)

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Note which mailboxes change."""
        return self._changed.subscribe()

    async def step(self) -> bool:
        """Pack one page if one is missing."""
        began = self._clock.seconds()
        failed = [item for item in await self.guard.list_due(_RETRIES_AT_ONCE) if item.startswith(_ITEM_PREFIX)]
        self._changed.add(MailboxId(int(item.removeprefix(_ITEM_PREFIX))) for item in failed)
        unpacked = await self._changed.find_work(partial(self._messages.find_unpacked_page, messages_min=UIDS_IN_PAGE))
        if unpacked is None:
            return False
        mailbox, page = unpacked
        await self.guard.attempt([f"{_ITEM_PREFIX}{mailbox}"], partial(self._messages.pack_sort_keys, mailbox, page))
        await rest_after_work(self._clock, began, share=_SHARE)
        return True
