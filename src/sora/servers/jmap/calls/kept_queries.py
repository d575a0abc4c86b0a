"""Remembers what queries have found, so that the next page of a list, and the list after a change, cost little."""

from collections.abc import Hashable
from typing import Final, NamedTuple

from sora.core.ids import AccountId
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.mail.emails.account_view import AccountMark, AccountView
from sora.mail.emails.email_list import EmailList

KEPT_SIZE_MAX: Final = 48 * 1_048_576
"""Octets of all kept answers of a process, with their filters."""
_ENTRY_SIZE: Final = 1_000
_MARK_SIZE: Final = 200
_SEARCH_CHARACTER_SIZE: Final = 12
"""Estimated octets of a search for each character of its `repr`."""


class KeptAnswer(NamedTuple):
    """The Emails that a query has found in the view with a mark."""

    mark: AccountMark
    emails: EmailList
    size: int


class KeptQueries:
    """Remembers the answers to the last queries."""

    def __init__(self, size_max: int = KEPT_SIZE_MAX) -> None:
        self._answers = BoundedCache[tuple[AccountId, AccountId, Hashable], KeptAnswer](
            size_max, lambda kept: kept.size
        )

    def find(self, view: AccountView, search: Hashable) -> KeptAnswer | None:
        """Return the last answer that the view's user got to a query, however much has changed since."""
        return self._answers.get((view.account, view.user, search))

    def keep(self, view: AccountView, search: Hashable, emails: EmailList) -> None:
        """Remember an answer."""
        size = _ENTRY_SIZE + _MARK_SIZE * len(view.mark) + _SEARCH_CHARACTER_SIZE * len(repr(search))
        self._answers.put((view.account, view.user, search), KeptAnswer(view.mark, emails, size + emails.size))
