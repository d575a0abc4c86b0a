"""The storage interface for removing the copies of traced messages from many accounts."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

import attrs

from sora.core.ids import AccountId, BodyId, EmailId, MailboxId
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.model import Actor

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


@attrs.frozen
class Arrival:
    """A delivery that an account has accepted."""

    id: int
    at: datetime
    account: AccountId
    address: str
    """The account's present address, or its address then if this database no longer has it."""
    is_here: bool
    """False if the account has moved to another cell, or is purged."""
    recipient: str
    """As the sender wrote it."""
    sender: str
    author: str
    body: BodyId | None
    """None if no mailbox got the message."""
    subject: str | None
    """None if the body no longer exists."""
    passed_to: tuple[str, ...]
    """The addresses to which the account has passed the message through the relay."""


@attrs.frozen
class StoredCopy:
    """A message in a mailbox."""

    mailbox: MailboxId
    uid: int
    email: EmailId
    body: BodyId
    flags: int
    """Without the private marks of other readers."""
    trace: bytes
    mailbox_name: str
    account: AccountId
    address: str
    is_locked: bool
    """Whether the provider has suspended the account."""


@attrs.frozen
class RemovedMail:
    """The messages of one account that a removal has taken, and that can still be restored."""

    account: AccountId
    address: str
    is_locked: bool
    copies: int


@attrs.frozen
class RemovalRow:
    """A removal that can still be undone."""

    id: str
    at: datetime
    by: str
    copies: int
    subject: str
    """That of one of the messages."""


class RemovalStore(Protocol):
    """Finds and removes copies. `RecoveryStore` restores them by the id of their removal."""

    def list_arrivals(self, sought: DeliveryQuery, *, before: int | None, limit: int) -> "Deferred[list[Arrival]]":
        """Return the accepted deliveries with ids below `before`, the latest first."""

    def find_trace_start(self) -> "Deferred[datetime | None]":
        """Return the time of the oldest record of the delivery trace."""

    def list_copies(self, bodies: Collection[BodyId]) -> "Deferred[list[StoredCopy]]":
        """Return the messages with some bodies in all accounts of this database that are not purged."""

    def remove_copies(self, copies: Sequence[StoredCopy], actor: Actor) -> "Deferred[list[StoredCopy]]":
        """Remove those of a few messages that are still in their place, and return them.

        The actor's session is the id of the removal.
        """

    def list_removals(
        self, domains: Sequence[str] | None, hidden: Collection[AccountId], *, limit: int
    ) -> "Deferred[list[RemovalRow]]":
        """Return removals, the latest first. They count only the accounts of `domains` that are not `hidden`."""

    def list_removed_mail(self, removal: str) -> "Deferred[list[RemovedMail]]":
        """Return what a removal has taken from each account, ascending by address."""
