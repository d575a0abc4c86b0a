"""A cache of database answers, each of which is valid until something in its scope changes."""

from collections.abc import Callable, Hashable
from typing import Final

import attrs

from sora.core.toolkit.bounded_cache import ENTRY_OCTETS, BoundedCache
from sora.storage.postgres.connection.change_page import ChangeMark
from sora.storage.postgres.connection.database_client import DatabaseClient

AnswerScope = tuple[tuple[int, int], ...]
"""The mailboxes and accounts that an answer depends on, each with its modseq in the answer."""
ScopeBefore = tuple[tuple[int, ...], ChangeMark | None]
"""The expected scope of an answer, and the marks of the change page before the query."""
_SCOPE_OCTETS: Final = 200
"""Memory for each mailbox or account of a scope, with its mark."""


@attrs.define
class _CachedAnswer[A]:
    scope: AnswerScope
    mark: ChangeMark | None = None
    answer: A | None = None


class AnswerCache[K: Hashable, A]:
    """Cached answers by key. The first answer for a key only records its scope; the second one is cached."""

    def __init__(self, database: DatabaseClient, octets_max: int, measure: Callable[[A], int]) -> None:
        """`measure` estimates the octets of an answer."""
        self._database = database

        def weigh(entry: _CachedAnswer[A]) -> int:
            octets = 2 * ENTRY_OCTETS + _SCOPE_OCTETS * len(entry.scope)
            return octets if entry.answer is None else octets + measure(entry.answer)

        self._entries = BoundedCache[K, _CachedAnswer[A]](octets_max, weigh, keeps_newest=True)

    def get(self, key: K, *, first: int | None = None) -> A | None:
        """Return a valid answer, or None. With `first`, only that many entries of the scope must be unchanged."""
        entry = self._entries.get(key)
        if entry is None or entry.mark is None or not self._database.is_still_valid(entry.mark, entry.scope[:first]):
            return None
        return entry.answer

    def mark_scope(self, key: K) -> ScopeBefore:
        """Return the `before` argument for `store`. Call this before querying the database."""
        entry = self._entries.get(key)
        places = () if entry is None else _list_scope_ids(entry.scope)
        return places, self._database.find_change_mark(places)

    def store(self, key: K, about: AnswerScope, before: ScopeBefore, answer: A) -> None:
        """Store an answer with its scope, or only the scope if it was not known before the query."""
        places, mark = before
        is_known = places == _list_scope_ids(about)
        self._entries.put(key, _CachedAnswer(about, mark, answer) if is_known else _CachedAnswer(about))


def _list_scope_ids(about: AnswerScope) -> tuple[int, ...]:
    return tuple([scope_id for scope_id, _ in about])
