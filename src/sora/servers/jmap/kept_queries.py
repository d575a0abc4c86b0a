"""Remembers what queries have found, so that the next page of a list costs little."""

from array import array
from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple

from sora.core.bounded_cache import BoundedCache
from sora.core.ids import AccountId
from sora.core.mailbox.version import Positions
from sora.mail.emails.account_view import AccountView

KEPT_SIZE_MAX: Final = 24 * 1_048_576
"""Octets of all kept answers of a process, with their filters."""
_ENTRY_SIZE: Final = 1_000
_POSITION_SIZE: Final = 200
_SEARCH_CHARACTER_SIZE: Final = 12
"""Estimated octets of a search for each character of its `repr`."""


class _KeptAnswer(NamedTuple):
    positions: Positions
    emails: Sequence[int]
    size: int


class KeptQueries:
    """Remembers the answers to the last queries."""

    def __init__(self, size_max: int = KEPT_SIZE_MAX) -> None:
        self._answers = BoundedCache[tuple[AccountId, AccountId, Hashable], _KeptAnswer](
            size_max, lambda kept: kept.size
        )

    def find(self, view: AccountView, search: Hashable) -> Sequence[int] | None:
        """Return the answer to a query if nothing in the account has changed since."""
        cached = self._answers.get((view.account, view.user, search))
        return cached.emails if cached is not None and cached.positions == view.positions else None

    def find_earlier(self, view: AccountView, search: Hashable) -> Sequence[int]:
        """Return the last answer to a query, however much has changed since; empty if there is none."""
        cached = self._answers.get((view.account, view.user, search))
        return () if cached is None else cached.emails

    def keep(self, view: AccountView, search: Hashable, emails: Sequence[int]) -> None:
        """Remember an answer."""
        packed = array("q", emails)
        size = _ENTRY_SIZE + _POSITION_SIZE * len(view.positions) + _SEARCH_CHARACTER_SIZE * len(repr(search))
        entry = _KeptAnswer(view.positions, packed, size + packed.itemsize * len(packed))
        self._answers.put((view.account, view.user, search), entry)
