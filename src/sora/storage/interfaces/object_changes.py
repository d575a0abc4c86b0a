"""The storage interface for the log of changes of objects that change seldom, such as identities.

Each object has a type and an id. The changes of an account's objects of one type are numbered, and the number of the
last one is the state of the type. The store logs each change in the transaction that makes it.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from sora.core.ids import AccountId
from sora.core.toolkit.value import value

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


@value
class ObjectChanges:
    """What changed after a state. An object is in one of the lists, the least recently changed first."""

    created: Sequence[str]
    updated: Sequence[str]
    destroyed: Sequence[str]
    state: int
    """The state that includes these changes and no later ones."""
    has_more: bool
    """Whether there are later changes."""


class ObjectChangeLog(Protocol):
    """The log of changes.

    The change feed announces changes as `ObjectsChanged`.
    """

    def read_states(self, account: AccountId) -> Deferred[Mapping[str, int]]:
        """Return the state of each type. A type without logged changes is absent; its state is 0."""

    def list_changes(
        self, account: AccountId, object_type: str, since: int, *, count_max: int | None = None
    ) -> Deferred[ObjectChanges | None]:
        """Return at most `count_max` objects that changed after the state `since`.

        None: some changes since then are no longer in the log, or there was no such state.
        """

    def wait_for_standby(self, *, is_for_flags: bool) -> Deferred[None]:
        """Wait until a synchronous standby has all changes that can be read. Raises `CommitUnknown`.

        `is_for_flags`: wait only if changes of flags do.
        """
