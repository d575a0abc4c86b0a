"""Builds the text indexes that searches have requested, one segment at a time, and deletes unused ones."""

from array import array
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.core import limits
from sora.core.ids import MailboxId
from sora.core.language.card_text import has_cards
from sora.core.language.text import fold_for_reader, remove_unread
from sora.jobs.changed_mailboxes import ChangedMailboxes
from sora.jobs.worker import BackgroundWorker
from sora.mail.reading.part_reader import BackgroundRunner, run_at_once
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.text_index import IndexedText, TextIndexStore

_INTERVAL: Final = 5.0
"""Seconds between two checks. Short, because a search that requests an index is often repeated soon."""
_LEASE: Final = 300.0
"""Seconds for which a mailbox is claimed. A segment takes half a second, but much longer if the host is busy."""
_PAGE: Final = 128
"""Messages that are read together: 1 MB on average, 16 MB at most."""
_TIDY_INTERVAL: Final = 3_600.0


def build_folded_segment(joined: bytes, sizes: Sequence[int | None]) -> bytes:
    """Return the bits of a segment as `build_segment` does, for the words of both foldings."""
    from sora.core.search.signature_tables import build_segment

    texts: list[bytes | None] = []
    end = 0
    for size in sizes:
        start, end = end, end + (size or 0)
        text = joined[start:end]
        if not text.isascii() or has_cards(text):
            text += b"\n" + fold_for_reader(remove_unread(text.decode("utf-8", "replace"))).encode()
        texts.append(None if size is None else text)
    return build_segment(b"".join(filter(None, texts)), [None if text is None else len(text) for text in texts])


class TextIndexer(BackgroundWorker):
    """Builds segments for all mailboxes with a requested index and enough messages."""

    def __init__(
        self,
        indexes: TextIndexStore,
        *,
        clock: IReactorTime,
        feed: ChangeFeed,
        background: BackgroundRunner = run_at_once,
        segment: int = limits.TEXT_SEGMENT,
        interval: float = _INTERVAL,
    ) -> None:
        """`background` computes the bits; `segment` is the number of messages in one segment."""
        super().__init__("text-index", clock=clock, interval=interval)
        self._indexes = indexes
        self._background = background
        self._segment = segment
        self._tidy_at = clock.seconds()
        self._changed = ChangedMailboxes(feed, clock)

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Note which mailboxes change."""
        return self._changed.subscribe()

    async def step(self) -> bool:
        """Build one segment if one is due, or delete unused indexes."""
        began = self._clock.seconds()
        claimed = await self._changed.find_work(
            partial(self._indexes.claim_mailbox, messages=self._segment, lease=_LEASE)
        )
        if claimed is None:
            if began >= self._tidy_at:
                await self._indexes.delete_unused(unused=limits.TEXT_INDEX_UNUSED_MAX)
                self._tidy_at = began + _TIDY_INTERVAL
            return False
        mailbox, after = claimed
        # After a failure the claim delays the mailbox.
        await self.guard.attempt(
            [f"mailbox {mailbox}"], partial(self._add_segment, mailbox, after, began), pause=_LEASE
        )
        return True

    async def _add_segment(self, mailbox: MailboxId, after: int, began: float) -> None:
        texts = await self._read_texts(mailbox, after)
        if len(texts) == self._segment:
            joined = b"".join([text.text or b"" for text in texts])
            sizes = [None if text.text is None else len(text.text) for text in texts]
            bits = await self._background(build_folded_segment, joined, sizes)
            # After the lease, the texts may have been described again without this job's knowledge.
            if self._clock.seconds() < began + _LEASE:
                await self._indexes.add_segment(mailbox, after, array("I", [text.uid for text in texts]), bits)

    async def _read_texts(self, mailbox: MailboxId, after: int) -> list[IndexedText]:
        """Return the texts of the next segment; fewer if messages were deleted since the claim."""
        texts: list[IndexedText] = []
        while len(texts) < self._segment:
            page = await self._indexes.read_texts(
                mailbox,
                after=texts[-1].uid if texts else after,
                limit=min(_PAGE, self._segment - len(texts)),
                octets_max=limits.TEXT_INDEXED_MAX,
            )
            if not page:
                break
            texts += page
        return texts
