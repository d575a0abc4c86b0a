"""An ordered list of Emails in which finding, removing and inserting a few of them does not read all."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, chain, compress
from typing import Final, overload

import attrs

from sora.core.toolkit.sliced_work import Pause
from sora.mail.emails.fingerprints import make_fingerprint

CHUNK_SIZE: Final = 2_048
"""Emails of a new chunk. One that grows beyond twice as many is split."""


@attrs.define
class _Chunk:
    """Neighbours in a list."""

    emails: array[int]
    ascending: array[int]
    """The same Emails by their ids."""
    fingerprint: int | None = None
    """None until it is asked for."""

    def has(self, email: int) -> bool:
        index = bisect_left(self.ascending, email)
        return index < len(self.ascending) and self.ascending[index] == email


async def _make_chunks(emails: Sequence[int], pause: Pause) -> list[_Chunk]:
    chunks = []
    size = CHUNK_SIZE if len(emails) > 2 * CHUNK_SIZE else 2 * CHUNK_SIZE
    for start in range(0, len(emails), size):
        part = emails[start : start + size]
        chunks.append(_Chunk(array("q", part), array("q", sorted(part))))
        await pause()
    return chunks


class EmailList(Sequence[int]):
    """Different email ids in some order (immutable). An edited list shares its unchanged chunks with this one."""

    def __init__(self, chunks: Iterable[_Chunk] = ()) -> None:
        self._chunks = list(chunks)
        self._starts = [0, *accumulate(len(chunk.emails) for chunk in self._chunks)]

    @classmethod
    async def make(cls, emails: Sequence[int], pause: Pause) -> EmailList:
        """Return a list of these Emails."""
        return cls(await _make_chunks(emails, pause))

    @property
    def size(self) -> int:
        """Estimated octets that the list takes."""
        return 16 * len(self) + 300 * len(self._chunks)

    def __len__(self) -> int:
        return self._starts[-1]

    def __iter__(self) -> Iterator[int]:
        return chain.from_iterable(chunk.emails for chunk in self._chunks)

    @overload
    def __getitem__(self, index: int) -> int: ...

    @overload
    def __getitem__(self, index: slice) -> array[int]: ...

    def __getitem__(self, index: int | slice) -> int | array[int]:
        wanted = range(len(self))[index]
        if isinstance(wanted, int):
            number = bisect_right(self._starts, wanted) - 1
            return self._chunks[number].emails[wanted - self._starts[number]]
        emails = array("q")
        for number in range(bisect_right(self._starts, wanted.start) - 1, bisect_left(self._starts, wanted.stop)):
            start = self._starts[number]
            emails += self._chunks[number].emails[max(0, wanted.start - start) : wanted.stop - start]
        return emails

    async def compute_fingerprint(self, pause: Pause) -> int:
        """Return the fingerprint of the Emails, which does not depend on their order."""
        fingerprint = 0
        for chunk in self._chunks:
            if chunk.fingerprint is None:
                chunk.fingerprint = make_fingerprint(chunk.emails)
                await pause()
            fingerprint ^= chunk.fingerprint
        return fingerprint

    def find_index(self, email: int) -> int | None:
        """Return the index of an Email; None if it is not in the list."""
        for start, chunk in zip(self._starts, self._chunks, strict=False):
            if chunk.has(email):
                return start + chunk.emails.index(email)
        return None

    async def find_indexes(self, emails: set[int], pause: Pause) -> dict[int, int]:
        """Return the index of each of some Emails that is in the list, in the list's order."""
        indexes: dict[int, int] = {}
        ascending = sorted(emails) if len(emails) <= CHUNK_SIZE else None
        for start, chunk in zip(self._starts, self._chunks, strict=False):
            if ascending is not None:
                low, high = bisect_left(ascending, chunk.ascending[0]), bisect_right(ascending, chunk.ascending[-1])
                if low == high:
                    continue
            if ascending is None or any(map(chunk.has, ascending[low:high])):
                indexes.update(
                    (chunk.emails[at], start + at)
                    for at in compress(range(len(chunk.emails)), map(emails.__contains__, chunk.emails))
                )
            await pause()
        return indexes

    async def without(self, indexes: Collection[int], pause: Pause) -> EmailList:
        """Return the list without the Emails at some indexes."""
        chunks = list(self._chunks)
        for number, offsets in self._group_by_chunk(indexes).items():
            emails, ascending = chunks[number].emails[:], chunks[number].ascending[:]
            for offset in reversed(offsets):
                del ascending[bisect_left(ascending, emails.pop(offset))]
            chunks[number] = _Chunk(emails, ascending)
            await pause()
        return EmailList(chunk for chunk in chunks if chunk.emails)

    async def with_inserted(self, inserted: Mapping[int, Sequence[int]], pause: Pause) -> EmailList:
        """Return the list with further Emails, given by the index of the Email that follows them."""
        if not self._chunks:
            return await EmailList.make(inserted.get(0, ()), pause)
        chunks = list(self._chunks)
        for number, offsets in reversed(self._group_by_chunk(inserted).items()):
            emails = chunks[number].emails[:]
            for offset in reversed(offsets):
                emails[offset:offset] = array("q", inserted[self._starts[number] + offset])
            chunks[number : number + 1] = await _make_chunks(emails, pause)
        return EmailList(chunks)

    def _group_by_chunk(self, indexes: Iterable[int]) -> dict[int, list[int]]:
        """Return indexes as ascending offsets in their chunks. The index after the end belongs to the last chunk."""
        offsets: dict[int, list[int]] = {}
        for index in sorted(indexes):
            number = min(bisect_right(self._starts, index), len(self._chunks)) - 1
            offsets.setdefault(number, []).append(index - self._starts[number])
        return offsets
