"""Packs what SORT and THREAD read of large mailboxes, so that they need not read all bodies."""

from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.jobs.pacing import rest_after_work
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.mail_store import MessageStore

_INTERVAL: Final = 30.0
_MESSAGES_MIN: Final = 20_000
"""Messages of a mailbox whose sort keys are packed. For fewer, reading the bodies takes less than 0.2 s."""
_SHARE: Final = 1 / 3
"""The part of its time that the job works: PostgreSQL has other work."""


class SortKeyPacker(BackgroundWorker):
    """Packs one page of sort keys after the other."""

    def __init__(self, messages: MessageStore, *, clock: IReactorTime) -> None:
        super().__init__("sort-keys", clock=clock, interval=_INTERVAL)
        self._messages = messages

    async def step(self) -> bool:
        """Pack one page if one is missing."""
        began = self._clock.seconds()
        unpacked = await self._messages.find_unpacked_page(messages_min=_MESSAGES_MIN)
        if unpacked is None:
            return False
        mailbox, page = unpacked
        await self.guard.attempt([f"mailbox {mailbox}"], partial(self._messages.pack_sort_keys, mailbox, page))
        await rest_after_work(self._clock, began, share=_SHARE)
        return True
