"""Consistency checks of the database and the object store: the storage interface and its rows."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from sora.core.ids import AccountId, BodyId
from sora.core.toolkit.value import value
from sora.storage.interfaces.model import BodyRef

if TYPE_CHECKING:
    # Many commands of `sora-admin` do not need Twisted.
    from twisted.internet.defer import Deferred


@value
class KeptBodyRow:
    """A body of an account, with the numbers of its present messages and of its restorable deleted messages."""

    ref: BodyRef
    messages: int
    deleted: int


@value
class CheckFinding:
    """An inconsistency that `sora-admin check` found. `kind` is a stable word, `where` names the rows."""

    kind: str
    where: str
    detail: str
    ids: tuple[int, ...] = ()
    """The ids that `CheckStore.repair` needs: mailbox id and UID of a message, a body id, or an account id."""


@value
class IdSlice:
    """A range of ids of one table, small enough to be checked in one short transaction."""

    table: str
    after: int = 0
    upto: int | None = None
    """The last id of the range; None: no upper end."""


class CheckStore(Protocol):
    """The queries and repairs of `sora-admin check`."""

    def find_next_slice(self, done: IdSlice | None) -> Deferred[IdSlice | None]:
        """Return the slice to check after `done`, the first one for None, or None at the end."""

    def find_contradictions(self, among: IdSlice | None = None) -> Deferred[list[CheckFinding]]:
        """Return at most 10,000 contradictions between rows, in one slice or the whole database.

        All rows are read from one snapshot, so concurrent changes cause no findings.
        """

    def repair(self, finding: CheckFinding) -> Deferred[bool]:
        """Repair a finding of `find_contradictions` if it still exists, and return whether it was repaired.

        Repeating a repair does no harm. Nothing that a user could still need is deleted.
        """

    def list_exhausted_mailboxes(self) -> Deferred[list[tuple[str, str]]]:
        """Return the owner's address and the name of at most 100 mailboxes that have no UID left."""

    def list_bodies(self, *, after: BodyId, limit: int) -> Deferred[list[BodyRef]]:
        """Return bodies with ids above `after`, ascending by id."""

    def find_bodies_by_hash(self, account: AccountId, hash: bytes) -> Deferred[list[KeptBodyRow]]:
        """Return the bodies of an account that have a hash: one for each dedup scope the account has had."""

    def list_bodies_by_key(self, *, after: str, upto: str | None, limit: int) -> Deferred[list[BodyRef]]:
        """Return bodies with object keys above `after` and up to `upto`, ascending by the octets of the key."""

    def find_known_keys(self, keys: Sequence[str]) -> Deferred[set[str]]:
        """Return those of the object keys that the database knows, including keys that are to be deleted."""

    def record_body_state(self, body: BodyId, *, stored: bool) -> Deferred[None]:
        """Record whether the object store has confirmed a body. If so, the staged octets are deleted."""

    def change_object_key(self, ref: BodyRef, key: str) -> Deferred[bool]:
        """Record that a body has another object key, unless another process changed the key. Returns whether it did."""

    def discard_objects(self, keys: Sequence[str]) -> Deferred[None]:
        """Let the collector delete objects whose keys belong to no body."""
