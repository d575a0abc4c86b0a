"""The storage interface for filter scripts and for the keys that scripts remember of earlier mail."""

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.rights import Rights

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


@attrs.frozen
class ActiveScript:
    """The script that filters an account's mail."""

    name: str
    hash: bytes
    """BLAKE3 hash of the script, 32 octets, by which a compiled script can be found in a cache."""


@attrs.frozen
class ScriptRow:
    """A script as its owner sees it."""

    name: str
    size: int
    """Octets."""
    active: bool
    changed_at: datetime
    failed_at: datetime | None = None
    failure: str | None = None
    """The error of the last failed run; None if the script was changed since."""
    id: int = 0
    """Stays when the script gets another name or another text."""
    hash: bytes = b""
    """BLAKE3 hash of the script."""


@attrs.frozen
class FilterTarget:
    """The shared mailbox that a name in the scripts of an account means."""

    owner: AccountId
    mailbox: MailboxId
    rights: Rights
    """The account's present rights; none if the mailbox is gone."""


class ScriptStore(Protocol):
    """The scripts of accounts. Callers have checked the names (RFC 5804 1.6)."""

    def list_script_rows(self, account: AccountId) -> Deferred[list[ScriptRow]]:
        """List an account's scripts, ascending by name."""

    def read_script(self, account: AccountId, name: str) -> Deferred[bytes]:
        """Read a script. Raises `NoSuchScript`."""

    def read_scripts(self, wanted: Sequence[tuple[AccountId, str]]) -> Deferred[dict[tuple[AccountId, str], bytes]]:
        """Return scripts of several accounts; deleted scripts are absent."""

    def store_script(self, account: AccountId, name: str, text: bytes, *, count_max: int) -> Deferred[None]:
        """Create or replace a script. A replaced script stays active or inactive.

        The shared mailboxes that it names are recorded for `find_filter_target`.
        Raises `LimitReached` if the account would have more than `count_max` scripts, and `NoSuchAccount`.
        """

    def rename(self, account: AccountId, old: str, new: str) -> Deferred[None]:
        """Give a script another name; the active one stays active. Raises `NoSuchScript`, `ScriptExists`."""

    def delete(self, account: AccountId, name: str) -> Deferred[None]:
        """Delete a script. Raises `NoSuchScript`, `ScriptActive`."""

    def activate(self, account: AccountId, name: str | None) -> Deferred[None]:
        """Activate a script, or with None deactivate the active one. Raises `NoSuchScript`."""

    def save_failure(self, account: AccountId, name: str, reason: str) -> Deferred[None]:
        """Record why a script failed, for its owner. Does nothing if the script was deleted."""

    def find_filter_target(self, account: AccountId, owner: str | None, name: str) -> Deferred[FilterTarget | None]:
        """Return the mailbox that is recorded for a name in scripts, or None. `owner` is None for the domain.

        If only the owner is recorded, the result has no rights.
        """

    def record_filter_target(
        self, account: AccountId, owner: str | None, name: str, target: FilterTarget
    ) -> Deferred[None]:
        """Record the mailbox that a name means. If no script of the account has the name, record only its owner."""

    def find_remembered_keys(self, account: AccountId, keys: Sequence[bytes]) -> Deferred[frozenset[bytes]]:
        """Return the given keys that are remembered (`outbox.RememberedKey`) and have not expired."""
