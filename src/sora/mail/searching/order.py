"""Sorts and threads the messages that a search found, and caches orders and threads.

The order of a whole mailbox stays valid until a message arrives or `forget` is called, so later results are selected
from it. All caches are limited.
"""

import gc
from array import array
from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import cache, wraps
from itertools import chain
from operator import ne
from typing import Any, Final

import attrs
from twisted.internet.defer import Deferred

from sora.core.errors import LimitReached
from sora.core.ids import MailboxId
from sora.core.limits import IMAP_THREAD_MESSAGES_MAX
from sora.core.mailbox import threads
from sora.core.mailbox.threads import ThreadAlgorithm, ThreadColumns, ThreadForest
from sora.core.mailbox.version import find_numbers
from sora.core.search.ordering import Order, SortKey
from sora.core.toolkit.bounded_cache import ENTRY_OCTETS, BoundedCache
from sora.core.toolkit.value import value
from sora.mail.reading.part_reader import BackgroundRunner, run_at_once
from sora.mail.searching.columns import SearchColumnCache, read_in_pairs
from sora.mail.searching.shared_search_cache import SHARED_FROM, MailboxEdition, SharedSearchCache
from sora.mime.references import is_reply
from sora.storage.interfaces.mail_store import MessageStore
from sora.storage.interfaces.model import MailboxRow
from sora.storage.interfaces.search_columns import UIDS_IN_PAGE, ColumnName, ColumnPage, NumberColumn
from sora.storage.interfaces.threads import ThreadRows, join_thread_rows

CACHED_ORDER_OCTETS: Final = 16 * 1_048_576
"""Octets of cached orders: eight for each message, and the answers written from them."""
CACHED_KEY_OCTETS: Final = 16 * 1_048_576
"""Octets of cached sort keys."""
CACHED_THREAD_OCTETS: Final = 16 * 1_048_576
"""Octets of cached answers to THREAD, with the messages for which they were made."""
CACHED_THREAD_MESSAGES: Final = 50_000
"""The references of a larger mailbox are not cached."""
CACHED_REFERENCE_OCTETS: Final = 16 * 1_048_576
"""Octets of cached references and subjects, from which threads are made."""
_SORTED: Final = 20_000
"""Messages that are sorted in the reactor's thread; more are sorted in the background."""
_NUMBERS: Final[dict[SortKey, ColumnName]] = {
    SortKey.ARRIVAL: NumberColumn.ARRIVAL_TIME,
    SortKey.DATE: NumberColumn.SENT_TIME,
    SortKey.SIZE: NumberColumn.SIZE,
}
_ORDER_ALL_FROM: Final = 4
"""If at least one message in four is wanted, the whole mailbox is sorted and the order is cached."""
_AT_ONCE: Final = 2_000
"""Messages that are threaded in the reactor's thread; more are threaded in the background."""
_ALGORITHMS: Final[dict[ThreadAlgorithm, Callable[[ThreadColumns], ThreadForest]]] = {
    ThreadAlgorithm.ORDEREDSUBJECT: threads.ordered_subject,
    ThreadAlgorithm.REFERENCES: threads.references,
    ThreadAlgorithm.REFS: threads.refs,
}


@attrs.define
class _StoredOrder:
    """The order of all messages of a mailbox."""

    last_uid: int
    """The greatest UID that it includes."""
    uids: array[int]
    source_uids: Sequence[int] | None
    """The column of UIDs from which it was made, if it has exactly these messages."""
    written: dict[bool, bytes] = attrs.field(factory=dict)
    """The answer with the complete order, with UIDs (True) or with sequence numbers (False)."""

    @property
    def octets(self) -> int:
        return 2 * ENTRY_OCTETS + 8 * len(self.uids) + sum(map(len, self.written.values()))


def _without_collections[**P](function: Callable[P, bytes]) -> Callable[P, bytes]:
    """Keep Python from looking for unused objects while a function runs that creates millions and no cycles."""

    @wraps(function)
    def run(*args: P.args, **kwargs: P.kwargs) -> bytes:
        gc.disable()
        try:
            return function(*args, **kwargs)
        finally:
            gc.enable()

    return run


SortColumn = tuple[Sequence[int], Sequence[Any]]
"""UIDs and their sort keys."""


def sort_messages(view_uids: Sequence[int], columns: Sequence[SortColumn], directions: Sequence[bool]) -> array[int]:
    """Return those of `view_uids` that are in all columns, in order; `directions` tell which columns are reversed."""
    if any(len(uids) != len(view_uids) or any(map(ne, uids, view_uids)) for uids, _ in columns):
        common = set(view_uids).intersection(*(uids for uids, _ in columns))
        view_uids = [uid for uid in view_uids if uid in common]
        columns = [
            (view_uids, [key for uid, key in zip(uids, ranks, strict=True) if uid in common]) for uids, ranks in columns
        ]
    places = list(range(len(view_uids)))
    for (_, ranks), backwards in zip(reversed(columns), reversed(directions), strict=True):
        # Sorting is stable in both directions, so equal messages keep their order.
        places.sort(key=ranks.__getitem__, reverse=backwards)
    return array("I", map(view_uids.__getitem__, places))


@_without_collections
def sort_pages(view_uids: bytes, directions: Sequence[bool], *pages: ColumnPage) -> bytes:
    """Do the same as `sort_messages` with the pages of all columns, one column after the other.

    UIDs are the bytes of arrays ("I"). Each page is an argument, because one of all pages would take long to copy.
    """
    size = len(pages) // len(directions)
    columns = [
        (
            array("I", chain.from_iterable([page.uids for page in pages[start : start + size]])),
            list(chain.from_iterable([page.make_sort_keys() for page in pages[start : start + size]])),
        )
        for start in range(0, len(pages), size)
    ]
    return sort_messages(array("I", view_uids), columns, directions).tobytes()


def select_messages(order: bytes, uids: array[int]) -> bytes:
    """Return those UIDs of an order that are among `uids`, as the bytes of an array like `order`."""
    return array("I", filter(set(uids).__contains__, array("I", order))).tobytes()


def write_order(order: bytes, view_uids: array[int] | None, write: Callable[[Sequence[int]], bytes]) -> bytes:
    """Return UIDs as `write` encodes them, or their sequence numbers in a mailbox with the UIDs `view_uids`."""
    uids = array("I", order)
    return write(uids if view_uids is None else find_numbers(view_uids, uids))


def _select[T](column: Sequence[T], places: Sequence[int]) -> list[T]:
    return [column[index] for index in places]


@_without_collections
def write_threads(
    uids: bytes,
    algorithm: ThreadAlgorithm,
    write: Callable[[ThreadForest, Sequence[int]], bytes],
    view_uids: array[int] | None,
    *pages: ThreadRows,
) -> bytes:
    """Return the threads of messages as `write` encodes them, with sequence numbers if there are `view_uids`.

    `uids` are the bytes of an array ("I"). Messages that `pages` do not have are left out.
    """
    rows = join_thread_rows(pages)
    ids, subjects, marked = rows.ids, rows.subjects.split(b"\0"), rows.marked_subjects.split(b"\0")
    sent: Sequence[int] = rows.sent_times
    arrived: Sequence[int] = rows.arrival_times
    uid_array = array("I", uids)
    labels = uid_array if view_uids is None else find_numbers(view_uids, uid_array)
    if uid_array != rows.uids:
        places = dict(zip(rows.uids, range(len(rows.uids)), strict=True))
        labels = [label for uid, label in zip(uid_array, labels, strict=True) if uid in places]
        at = [places[uid] for uid in uid_array if uid in places]
        ids = b"\0".join(_select(ids.split(b"\0"), at))
        sent, arrived = _select(sent, at), _select(arrived, at)
        subjects, marked = _select(subjects, at), _select(marked, at)
    # Messages of a thread mostly have the same subject.
    is_reply_text = cache(lambda text: is_reply(text.decode("utf-8", "replace")))
    return write(
        _ALGORITHMS[algorithm](ThreadColumns(ids, sent, arrived, subjects, lambda index: is_reply_text(marked[index]))),
        labels,
    )


@value
class _WrittenThreads:
    """Threads as they were written, with the algorithm, the UIDs, and those of the view for sequence numbers."""

    algorithm: ThreadAlgorithm
    uids: array[int]
    view_uids: array[int] | None
    text: bytes

    @property
    def octets(self) -> int:
        return 2 * ENTRY_OCTETS + 8 * len(self.uids) + len(self.text)


def _measure_thread_rows(rows: ThreadRows) -> int:
    return 3 * ENTRY_OCTETS + 21 * len(rows.uids) + len(rows.ids) + len(rows.subjects) + len(rows.marked_subjects)


def _make_array(uids: Sequence[int]) -> array[int]:
    return uids if isinstance(uids, array) else array("I", uids)


class MessageOrders:
    """Sorts and threads messages. Many messages are threaded in the `background`.

    `shared_cache` has the results of other processes.
    """

    def __init__(
        self,
        messages: MessageStore,
        *,
        background: BackgroundRunner = run_at_once,
        shared_cache: SharedSearchCache | None = None,
        thread_messages_max: int = IMAP_THREAD_MESSAGES_MAX,
    ) -> None:
        self._messages = messages
        self._thread_messages_max = thread_messages_max
        self._background = background
        self._shared_cache = shared_cache or SharedSearchCache()
        self._orders = BoundedCache[tuple[MailboxEdition, Order], _StoredOrder](
            CACHED_ORDER_OCTETS, lambda order: order.octets
        )
        self._columns = SearchColumnCache(messages, octets_max=CACHED_KEY_OCTETS)
        self._thread_data = BoundedCache[MailboxEdition, ThreadRows](
            CACHED_REFERENCE_OCTETS, _measure_thread_rows, keeps_newest=True
        )
        self._written_threads = BoundedCache[MailboxEdition, _WrittenThreads](
            CACHED_THREAD_OCTETS, lambda written: written.octets
        )
        """The last written threads of each mailbox."""
        self._forget_count = 0

    def forget(self, mailbox: MailboxId | None) -> None:
        """Drop all caches for a mailbox, or for all, after its messages were described again."""
        self._columns.forget(mailbox)
        self._forget_count += 1
        self._orders.drop_where(lambda key: mailbox in (None, key[0].mailbox))
        self._thread_data.drop_where(lambda edition: mailbox in (None, edition.mailbox))
        self._written_threads.drop_where(lambda edition: mailbox in (None, edition.mailbox))

    # ------------------------------------------------------------ orders

    async def order_uids(
        self, mailbox: MailboxRow, keys: Order, uids: Sequence[int], *, view_uids: Sequence[int]
    ) -> list[int]:
        """Sort UIDs; `view_uids` are all UIDs that the client knows. Raises `LimitReached`."""
        return list(await self._order_in_edition(self._shared_cache.find_edition(mailbox), keys, uids, view_uids))

    async def _order_in_edition(
        self, edition: MailboxEdition, keys: Order, uids: Sequence[int], view_uids: Sequence[int]
    ) -> Sequence[int]:
        if len(uids) < 2:
            return uids
        last = view_uids[-1]
        stored_order = self._orders.get((edition, keys))
        if stored_order is not None and stored_order.last_uid >= last:
            if stored_order.source_uids is not view_uids and stored_order.source_uids == view_uids:
                # Another session may have read an equal column.
                stored_order.source_uids = view_uids
        else:
            key = self._shared_cache.make_key(edition, ("order", keys), view_uids)
            shared_order = self._shared_cache.get(key)
            if shared_order is not None:
                stored_order = _StoredOrder(last, array("I", shared_order), view_uids)
                self._orders.put((edition, keys), stored_order)
            elif len(uids) * _ORDER_ALL_FROM < len(view_uids):
                return await self._messages.sort_uids(edition.mailbox, keys, uids, uid_max=last)
            else:
                stored_order = await self._order_mailbox(edition, keys, view_uids)
                if stored_order.source_uids is not None and len(view_uids) >= SHARED_FROM:
                    self._shared_cache.put(key, stored_order.uids.tobytes())
        if stored_order.source_uids is view_uids and len(uids) == len(view_uids):
            return stored_order.uids
        run = self._choose_runner(stored_order.uids)
        return array("I", await run(select_messages, stored_order.uids.tobytes(), array("I", uids)))

    def _choose_runner(self, uids: Sequence[int]) -> BackgroundRunner:
        """Return what runs work on so many messages."""
        return self._background if len(uids) > _SORTED else run_at_once

    async def _order_mailbox(self, edition: MailboxEdition, keys: Order, view_uids: Sequence[int]) -> _StoredOrder:
        """Sort a mailbox, and cache the order unless its messages were described again meanwhile."""
        forget_count = self._forget_count
        everything = await self._order_all_messages(edition, keys, view_uids)
        stored_order = _StoredOrder(view_uids[-1], everything, view_uids if len(view_uids) == len(everything) else None)
        if forget_count == self._forget_count:
            self._orders.put((edition, keys), stored_order)
        return stored_order

    async def _order_all_messages(self, edition: MailboxEdition, keys: Order, view_uids: Sequence[int]) -> array[int]:
        """Sort all messages; very many in the background, and without cached sort keys."""
        names = [_NUMBERS.get(key, key) for key, _ in keys]
        directions = [backwards for _, backwards in keys]
        if len(view_uids) > _SORTED:
            pages = [page for name in names for page in await self._columns.read_pages(edition, name, view_uids)]
            return array("I", await self._background(sort_pages, array("I", view_uids).tobytes(), directions, *pages))
        columns = [await self._columns.load_sort_keys(edition, name, view_uids) for name in names]
        loaded_columns = [column for column in columns if column is not None]
        if len(loaded_columns) < len(columns):
            return await self._messages.sort_uids(edition.mailbox, keys, None, uid_max=view_uids[-1])
        return sort_messages(view_uids, loaded_columns, directions)

    async def write_ordered(
        self,
        mailbox: MailboxRow,
        keys: Order,
        uids: Sequence[int],
        *,
        view_uids: Sequence[int],
        by_uid: bool,
        write: Callable[[Sequence[int]], bytes],
    ) -> bytes:
        """Return sorted UIDs, or their sequence numbers, as `write` encodes them.

        The answer for a whole mailbox is cached.
        """
        edition = self._shared_cache.find_edition(mailbox)
        sorted_uids = await self._order_in_edition(edition, keys, uids, view_uids)
        stored_order = self._orders.get((edition, keys))
        if stored_order is None or stored_order.source_uids is not view_uids or len(sorted_uids) != len(view_uids):
            return await self._write_order(sorted_uids, view_uids, by_uid, write)
        if by_uid not in stored_order.written:
            key = self._shared_cache.make_key(edition, ("written", keys, by_uid), view_uids)
            text = self._shared_cache.get(key)
            if text is None:
                text = await self._write_order(sorted_uids, view_uids, by_uid, write)
                if len(view_uids) >= SHARED_FROM:
                    self._shared_cache.put(key, text)
            stored_order.written[by_uid] = text
            self._orders.put((edition, keys), stored_order)
        return stored_order.written[by_uid]

    async def _write_order(
        self, uids: Sequence[int], view_uids: Sequence[int], by_uid: bool, write: Callable[[Sequence[int]], bytes]
    ) -> bytes:
        numbering = None if by_uid else array("I", view_uids)
        return await self._choose_runner(uids)(write_order, array("I", uids).tobytes(), numbering, write)

    # ------------------------------------------------------------ threads

    async def thread_uids(
        self,
        mailbox: MailboxRow,
        algorithm: ThreadAlgorithm,
        uids: Sequence[int],
        *,
        view_uids: Sequence[int],
        by_uid: bool,
        write: Callable[[ThreadForest, Sequence[int]], bytes],
    ) -> bytes:
        """Return the threads of messages as `write` encodes them, with UIDs or sequence numbers.

        Raises `LimitReached` if there are too many messages.
        """
        if not uids:
            return b""
        if len(uids) > self._thread_messages_max:
            raise LimitReached(f"cannot thread {len(uids)} messages: the limit is {self._thread_messages_max}")
        edition, forget_count = self._shared_cache.find_edition(mailbox), self._forget_count
        uids, view_uids = _make_array(uids), _make_array(view_uids)
        numbered = None if by_uid else view_uids
        last = self._written_threads.get(edition)
        if last is not None and last.algorithm is algorithm and last.uids == uids and last.view_uids == numbered:
            return last.text
        key = self._shared_cache.make_key(edition, ("threads", algorithm, by_uid), uids, view_uids)
        text = self._shared_cache.get(key)
        if text is None:
            pages = await self._load_thread_data(edition, uids, view_uids)
            run = self._background if len(uids) > _AT_ONCE else run_at_once
            text = await run(write_threads, uids.tobytes(), algorithm, write, numbered, *pages)
            if len(uids) >= SHARED_FROM:
                self._shared_cache.put(key, text)
        if forget_count == self._forget_count:
            self._written_threads.put(edition, _WrittenThreads(algorithm, uids, numbered, text))
        return text

    async def _load_thread_data(
        self, edition: MailboxEdition, uids: Sequence[int], view_uids: Sequence[int]
    ) -> Sequence[ThreadRows]:
        """Return the thread data of the messages, or of the whole mailbox if that is small enough to be cached."""
        thread_rows = self._thread_data.get(edition)
        if thread_rows is None and len(uids) * _ORDER_ALL_FROM < len(view_uids):
            return await self._read_thread_data(edition, uids, uids)
        if len(view_uids) > CACHED_THREAD_MESSAGES:
            return await self._read_thread_data(edition, None, view_uids)
        if thread_rows is None or thread_rows.uids[-1:] != array("I", view_uids[-1:]):
            forget_count = self._forget_count
            after = thread_rows.uids[-1] if thread_rows is not None and thread_rows.uids else 0
            pages = await self._read_thread_data(edition, None, view_uids, after=after)
            thread_rows = join_thread_rows(pages if thread_rows is None else [thread_rows, *pages])
            if forget_count == self._forget_count:
                self._thread_data.put(edition, thread_rows)
        return (thread_rows,)

    async def _read_thread_data(
        self, edition: MailboxEdition, named: Sequence[int] | None, uids: Sequence[int], *, after: int = 0
    ) -> list[ThreadRows]:
        """Read the data of messages above `after` up to the last of `uids`: all, or only those `named`."""

        def read_rows(low: int, high: int) -> Deferred[ThreadRows]:
            among = None if named is None else named[bisect_right(named, low) : bisect_right(named, high)]
            return self._messages.read_thread_rows(
                edition.mailbox, among, after=low, uid_max=high, limit=self._thread_messages_max
            )

        return [rows async for rows in read_in_pairs(uids, read_rows, after=after, page=UIDS_IN_PAGE)]
