"""The storage interface for the catalogue, the description of accounts in the object store.

A lost database can be rebuilt from the catalogue and the bodies (`mail.catalogue`).
"""

from collections.abc import Collection
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

import attrs

from sora.core.ids import NO_PERMANENT_ID, AccountId, PermanentId

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


@attrs.frozen(kw_only=True)
class CatalogueLocation:
    """The place and metadata of a message, as the object label of its body contains them."""

    address: str
    """The account's primary address."""
    mailbox: str
    special_use: str | None
    uid_validity: int
    uid: int
    internal_date: datetime
    flags: int
    keywords: tuple[str, ...]
    trace: bytes
    permanent_id: PermanentId = NO_PERMANENT_ID
    """That of the account; labels from before schema 76 lack it."""
    mailbox_id: int = 0
    """It tells imported mailboxes with the same UIDVALIDITY apart. Labels of earlier programs lack it."""


@attrs.frozen
class CatalogueSupplement:
    """All messages that some accounts had with some bodies at one moment."""

    at: float
    """Seconds since 1970, by the database's clock."""
    messages: list[tuple[str, CatalogueLocation]]
    """The key of each message's body, and its location."""


@attrs.frozen
class UnlabelledPage:
    """The oldest notes about messages that the labels of their bodies may not describe."""

    ids: list[int]
    supplement: CatalogueSupplement
    has_more: bool


@attrs.frozen
class LostTime:
    """The time that a database lacks because it was set back. Moments are in seconds since 1970."""

    since: float
    until: float
    former_name: str
    """The name of its catalogue at the moment to which it was set back."""
    restored_moment: float
    """That moment. It is after `since` if the database still lacked the time of an earlier restore."""
    declined_since: float | None = attrs.field(default=None, eq=False)
    """Set if the operator goes on without the mail that has arrived since this moment."""


@attrs.frozen
class CatalogueOrigin:
    """The database that wrote a catalogue."""

    name: str
    """Hexadecimal digits that identify the database and its copies. One that is set back gets new ones."""
    since: float
    """When the database was created, in seconds since 1970. It knows nothing of earlier events."""
    lost_time: LostTime | None = None
    """Set until the mail of that time is brought in."""
    arrivals: int = attrs.field(default=0, eq=False)
    """A number that changes when mail arrives."""
    mark: float = attrs.field(default=0.0, eq=False)
    """The latest mark that the database knows."""
    needs_review: bool = attrs.field(default=False, eq=False)
    """Whether it was set back, and its addresses have not been compared with those of the lost time."""


@attrs.frozen
class ExaminedAccount:
    """An account whose catalogue entry was compared with the database."""

    account: AccountId
    address: str | None
    """The primary address; None: the account no longer exists. Empty: it has none, and counts as unchanged."""
    state: str
    """A text that changes whenever data changes that the catalogue contains."""
    is_changed: bool
    """Whether the data has changed since the catalogue was written."""


class CatalogueStore(Protocol):
    """The progress of writing the catalogue."""

    def identify_database(self) -> "Deferred[CatalogueOrigin]":
        """Return the identity of this database."""

    def may_be_copy(self) -> "Deferred[bool]":
        """Return whether the database was copied, or PostgreSQL was started, since its mark was last compared."""

    def rule_out_copy(self, compared: CatalogueOrigin) -> "Deferred[None]":
        """Let `may_be_copy` be false, unless the database is older than the one whose mark was `compared`."""

    def record_doubt(self) -> "Deferred[None]":
        """If the database may be a copy, let each backup until the next comparison lack the time since its mark."""

    def advance_mark(self, name: str, found: float) -> "Deferred[float | None]":
        """Store a higher mark for the catalogue `name`, and return it. `found` is the mark in the object store.

        If that is unknown here, the database was set back: it gets a new name and a lost time, and all accounts are
        due. Then, and if it has another name already, the result is None.
        """

    def forget_lost_time(self) -> "Deferred[None]":
        """Record that the mail of the lost time is here. No address is awaited any longer."""

    def set_later_mail_declined(self, *, is_declined: bool) -> "Deferred[None]":
        """Set or clear `LostTime.declined_since`. If the restored backup had it set, that moment counts."""

    def finish_review(self, awaited: Collection[str]) -> "Deferred[None]":
        """End `CatalogueOrigin.needs_review`. Mail for an `awaited` address waits while no account has it."""

    def set_awaited_addresses(self, addresses: Collection[str]) -> "Deferred[None]":
        """Let the mail for exactly these addresses wait while no account has them."""

    def list_awaited_addresses(self, *, limit: int) -> "Deferred[list[str]]":
        """Return the first of the awaited addresses that no account has."""

    def list_deleted_messages(self, account: AccountId) -> "Deferred[list[tuple[bytes, int, float]]]":
        """Return the deleted messages that an account still keeps, in the order of their deletion.

        Each has its hash, its internal date and the time of its deletion, both in seconds since 1970.
        """

    def list_deleted_mailboxes(self, account: AccountId, *, age: float) -> "Deferred[list[tuple[str, int]]]":
        """Return the names and UIDVALIDITYs of the mailboxes that an account has deleted in the last `age` seconds."""

    def list_deleted_bodies(self, account: AccountId, *, age: float, limit: int) -> "Deferred[list[str]]":
        """Return the keys of the newest bodies of which an account has deleted a message in the last `age` seconds."""

    def identify_accounts(self, accounts: Collection[AccountId]) -> "Deferred[dict[AccountId, PermanentId]]":
        """Return the permanent ids of those of some accounts that exist."""

    def find_purged_id(self, account: AccountId) -> "Deferred[PermanentId | None]":
        """Return the permanent id of an account that was deleted for good, if the database still knows it."""

    def claim_accounts(self, *, age: float, limit: int) -> "Deferred[list[ExaminedAccount]]":
        """Return accounts that were not examined for `age` seconds. No two callers get the same account."""

    def read_unlabelled(self, *, bodies_max: int) -> "Deferred[UnlabelledPage]":
        """Return the messages of the oldest notes, which have about `bodies_max` bodies.

        A note is made for each copy, restored message, move to another account, and delivery of a shared body.
        """

    def forget_unlabelled(self, ids: Collection[int]) -> "Deferred[None]":
        """Delete notes whose messages are in a supplement."""

    def expire_unlabelled(self, *, age: float) -> "Deferred[None]":
        """Delete the notes that are older than `age` seconds."""

    def is_complete(self) -> "Deferred[bool]":
        """Return whether every account was written at least once."""

    def record_written_state(self, account: AccountId, state: str | None) -> "Deferred[None]":
        """Record the state of an account that the catalogue now contains; None: the account was removed from it.

        With an empty state, the account is due again at once. If it has another state by now, it counts as changed.
        """
