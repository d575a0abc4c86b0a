"""The storage interface for the delivery trace, which answers "where is my message?"."""

from collections.abc import Sequence
from datetime import datetime
from enum import Enum
from typing import TYPE_CHECKING, Protocol

import attrs

from sora.core.ids import AccountId, BodyId, MailboxId

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


class DeliveryFate(Enum):
    """The outcome of a delivery for one recipient."""

    STORED = "stored"
    DUPLICATE = "duplicate"
    """The message had already been stored."""
    TAKEN = "taken"
    """A filter script discarded or redirected the message, so no mailbox has it."""
    REFUSED = "refused"
    DEFERRED = "deferred"
    """The sending server will try again."""


@attrs.define(kw_only=True)
class Delivery:
    """The record of the delivery of one message to one recipient."""

    at: datetime
    queue_id: str
    """The queue id of the sending mail server; empty if unknown."""
    message_id: str
    """The Message-ID without angle brackets; empty if there is none."""
    sender: str
    """The envelope sender."""
    recipient: str
    """The recipient as the sender wrote it, including an address detail."""
    account: AccountId
    address: str
    """The account's primary address."""
    peer: str
    protocol: str
    fate: DeliveryFate
    uid_validity: int | None = None
    """UIDVALIDITY of the mailbox with the stored message."""
    uid: int | None = None
    body: BodyId | None = None
    reasons: tuple[str, ...] = ()
    """The actions of filter scripts, each with the script line."""
    error: str = ""
    mailbox_id: MailboxId | None = None
    """The mailbox with the stored message."""


@attrs.frozen
class MessageLocation:
    """The mailbox name and UID of a message."""

    mailbox: str
    uid: int


@attrs.frozen
class MessageRemoval:
    """The deletion of a message."""

    at: datetime
    by: str
    """The address of the account, or the name of the API key, that deleted the message; empty for the server itself."""
    protocol: str
    session: str


@attrs.frozen(kw_only=True)
class TracedDelivery:
    """A delivery, with the present locations of the message."""

    id: int
    delivery: Delivery
    mailbox: str | None
    """The present or last name of the mailbox in which the message was stored."""
    locations: tuple[MessageLocation, ...]
    """All present locations of the message in the account, copies included."""
    removal: MessageRemoval | None
    """The latest deletion of the message, if it is still known."""


@attrs.frozen(kw_only=True)
class DeliveryQuery:
    """Conditions for deliveries, all of which must hold."""

    queue_id: str | None = None
    message_id: str | None = None
    recipient: str | None = None
    """The account's primary address."""
    account: AccountId | None = None
    sender: str | None = None
    domain: str | None = None
    """The domain of the account's primary address. Purged accounts are in no domain: it may have a new owner."""
    since: datetime | None = None
    until: datetime | None = None


class DeliveryStore(Protocol):
    """The delivery trace."""

    def add(self, deliveries: Sequence[Delivery]) -> "Deferred[None]":
        """Record deliveries."""

    def expire_deliveries(self, retention: float) -> "Deferred[list[str]]":
        """Delete the records of days that ended more than `retention` seconds ago, and return the dropped tables."""

    def list_deliveries(
        self, sought: DeliveryQuery, *, before: int | None = None, limit: int
    ) -> "Deferred[list[TracedDelivery]]":
        """Return deliveries with ids below `before`, the latest first."""
