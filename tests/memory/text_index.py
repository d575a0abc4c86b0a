"""Text indexes in memory."""

from array import array
from collections.abc import Sequence

import attrs

from sora.core.ids import MailboxId
from sora.core.signatures import count_row_octets
from sora.core.text import fold_text
from sora.storage.interfaces.text_index import IndexedText, SegmentRows
from tests.memory.state import MemoryState, returns_fired_deferred


@attrs.define
class _Index:
    used_at: float
    leased_until: float = 0.0
    segments: "list[tuple[array[int], bytes]]" = attrs.Factory(list)

    @property
    def upto(self) -> int:
        return self.segments[-1][0][-1] if self.segments else 0


class MemoryTextIndexes:
    """`TextIndexStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state
        self._indexes: dict[MailboxId, _Index] = {}
        state.drop_text_index = self._drop_index

    def _drop_index(self, mailbox: MailboxId) -> None:
        self._indexes.pop(mailbox, None)

    @returns_fired_deferred
    def read_rows(self, mailbox: MailboxId, places: Sequence[int], *, creates_missing: bool) -> list[SegmentRows]:
        if mailbox not in self._state.mailboxes:
            return []
        if creates_missing:
            self._indexes.setdefault(mailbox, _Index(self._state.clock.seconds()))
        index = self._indexes.get(mailbox)
        if index is None:
            return []
        index.used_at = self._state.clock.seconds()
        found = []
        for uids, bits in index.segments:
            width = count_row_octets(len(uids))
            starts = [place % (len(bits) // width) * width for place in places]
            found.append(SegmentRows(uids, b"".join(bits[start : start + width] for start in starts)))
        return found

    @returns_fired_deferred
    def claim_mailbox(self, *, messages: int, lease: float) -> tuple[MailboxId, int] | None:
        now = self._state.clock.seconds()
        for mailbox, index in sorted(self._indexes.items(), key=lambda item: item[1].leased_until):
            stored = self._state.mailboxes.get(mailbox)
            if stored is None or index.leased_until > now:
                continue
            if sum(uid > index.upto for uid in stored.messages) >= messages:
                index.leased_until = now + lease
                return mailbox, index.upto
        return None

    @returns_fired_deferred
    def read_texts(self, mailbox: MailboxId, *, after: int, limit: int, octets_max: int) -> list[IndexedText]:
        stored = self._state.mailboxes.get(mailbox)
        messages = [] if stored is None else [one for uid, one in sorted(stored.messages.items()) if uid > after]
        found = []
        for message in messages[:limit]:
            text = message.body.described
            octets = "\n".join(
                (text.body_text, text.header_text, *filter(None, [text.fields.get("FILES")]), "")
            ).encode("utf-8", "replace")
            # The same text that `mail.searching.evaluate` searches.
            octets += fold_text(message.trace.decode("utf-8", "replace")).encode("utf-8")
            found.append(IndexedText(message.uid, octets if text.text_complete and len(octets) <= octets_max else None))
        return found

    @returns_fired_deferred
    def add_segment(self, mailbox: MailboxId, after: int, uids: "array[int]", bits: bytes) -> None:
        index = self._indexes.get(mailbox)
        if index is not None and index.upto == after:
            index.segments.append((uids, bits))
            index.leased_until = self._state.clock.seconds()

    @returns_fired_deferred
    def delete_unused(self, *, unused: float) -> int:
        before = self._state.clock.seconds() - unused
        # The indexes of deleted mailboxes have already been removed.
        stored = self._state.mailboxes
        self._indexes = {mailbox: index for mailbox, index in self._indexes.items() if mailbox in stored}
        gone = []
        for mailbox, index in self._indexes.items():
            indexed = sum(len(uids) for uids, _ in index.segments)
            if index.used_at < before or indexed > 2 * len(stored[mailbox].messages):
                gone.append(mailbox)
        for mailbox in gone:
            del self._indexes[mailbox]
        return len(gone)
