"""The storage interface for headers and search texts that are kept in text packs instead of the database.

The texts of a body are in one of three states: in the database, waiting for a pack, or packed. While they wait,
readers parse the body.
"""

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import attrs

from sora.core.ids import AccountId, BodyId, MailboxId
from sora.core.toolkit.value import value
from sora.mime.headers import find_raw_fields
from sora.storage.interfaces.model import MAIN_FIELDS, BodyRef
from sora.storage.text_packs import BodyTexts, TextSection, TextTable, encode_text

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


RECENT_BODIES_MAX: Final = 128
"""Bodies in `TextWork.recent`."""


class BodySummary(NamedTuple):
    """What stays in the database of a body whose texts are in a pack. `BodyDescription` explains the values."""

    envelope: bytes
    structure: bytes
    plain_structure: bytes
    sender: bytes
    """The search text of From."""
    main_header: bytes
    """A header with only the `MAIN_FIELDS`; empty if the header is too large to be stored."""
    preview: bytes


def make_summary(
    envelope: bytes, structure: bytes, plain_structure: bytes, sender: str, header: bytes | None, preview: str
) -> BodySummary:
    """Return the summary for the values of a description."""
    main_header = b"" if header is None else b"".join([*find_raw_fields(header, MAIN_FIELDS), b"\r\n"])
    return BodySummary(envelope, structure, plain_structure, encode_text(sender), main_header, encode_text(preview))


@value
class TextPackObject:
    """The object of a text pack. It is replaced by another one when the pack changes."""

    key: str
    headers_size: int
    size: int
    headers_hash: bytes
    bodies_hash: bytes

    @property
    def digest(self) -> bytes:
        """Names its content in 32 bytes."""
        return self.headers_hash[:16] + self.bodies_hash[:16]

    @property
    def index_name(self) -> str:
        """The cached file that has or names its word index. All formats share it, so none is left behind."""
        return f"{self.headers_hash.hex()}{self.bodies_hash.hex()}.words1"

    def locate_section(self, section: TextSection) -> tuple[int, int, bytes]:
        """Return the position, the length and the BLAKE3 hash of a section."""
        if section is TextSection.HEADERS:
            return 0, self.headers_size, self.headers_hash
        return self.headers_size, self.size - self.headers_size, self.bodies_hash


def parse_index_name(name: str) -> bytes:
    """Return the `digest` of the pack that has an `index_name`; nothing for any other name."""
    try:
        return bytes.fromhex(name[:32] + name[64:96])
    except ValueError:
        return b""


@value
class TextGroup:
    """Messages whose texts are in one pack, or wait for one."""

    pack: TextPackObject | None
    uids: Sequence[int]
    bodies: Sequence[int]
    is_borrowed: bool = False
    """Whether the pack is another account's, which serves until the account has its own copies of the texts."""


@value
class TextPack:
    """A pack with the bodies that still use it."""

    id: int
    account: AccountId
    object: TextPackObject
    bodies: Sequence[int]


@value
class WaitingCopies:
    """Texts in packs of other accounts that an account is to get copies of."""

    account: AccountId
    bodies: Sequence[int]
    sources: Sequence[TextPack]
    """Their packs, each with only these bodies. A body has none if its texts are being made again."""


@value
class WaitingTexts:
    """A body whose texts wait for a pack."""

    body: BodyRef
    stored_size: int | None
    """The octets of its texts in the database; None if the body must be parsed."""
    version: int
    """The version of the parser that described the body."""
    has_failed: bool
    """Whether an earlier attempt has postponed it."""


@value
class WaitingAttachments:
    """A body whose attachments wait to be read."""

    body: BodyRef
    account: AccountId
    is_in_database: bool
    """Whether its texts are in the database, and not in a pack or waiting for one."""


@value
class StoredTexts:
    """Texts that were written into the database, with the summary that replaces their row's columns."""

    texts: BodyTexts
    summary: BodySummary
    version: int


@value
class NewPackMember:
    """A body that joins a pack."""

    body: BodyId
    version: int
    """The version of the parser that made its texts."""
    summary: BodySummary | None = None


@value
class TextWork:
    """The kinds of work that are due."""

    has_arrivals: bool
    """Whether uploaded bodies wait for `assign_arrivals`."""
    has_due_texts: bool
    has_due_packs: bool
    has_due_copies: bool
    recent: Sequence[BodyRef]
    """Bodies that wait for a pack, and that this node has not looked at yet."""
    recent_position: tuple[str, int] | None


@attrs.define
class MappedTexts[T]:
    """The results of functions for the texts of messages."""

    values: Sequence[dict[int, T]]
    """For each function: its results by UID."""
    error: Exception | None = None
    """Why the texts of some messages could not be read."""


class TextSource(Protocol):
    """Reads the texts that the database does not have."""

    def map_texts[T](
        self,
        mailbox: MailboxId,
        uids: Sequence[int],
        sections: Collection[TextSection],
        *functions: Callable[[TextTable, int], T],
        deadline: float = ...,
        with_stored: bool = ...,
        later_uids: Sequence[int] = ...,
    ) -> Deferred[MappedTexts[T]]:
        """Call functions, in a thread, with the table and row of each message whose texts are not in the database.

        `with_stored`: also of those in the database. Raises `LimitReached` when `time.monotonic` passes the `deadline`.
        If a pack must be downloaded, the following ones are read ahead, and so are those of `later_uids`.
        """


class TextStore(Protocol):
    """The places of texts. Times are in seconds."""

    def locate_texts(self, mailbox: MailboxId, uids: Sequence[int]) -> Deferred[list[TextGroup]]:
        """Return the packs of those messages whose texts are not in the database.

        For texts in packs of other accounts, this requests copies.
        """

    def list_account_packs(self, mailbox: MailboxId) -> Deferred[dict[TextPackObject, int]]:
        """Return the packs of a mailbox's account, the oldest first, each with its number of bodies."""

    def find_pack_digests(self, digests: Collection[bytes]) -> Deferred[set[bytes]]:
        """Return those of the digests that a pack has. This reads the rows of all packs."""

    def read_message_texts(self, mailbox: MailboxId, uids: Sequence[int]) -> Deferred[dict[int, BodyTexts]]:
        """Return the texts that the database has of these messages by UID, without their headers."""

    def find_bodies(self, ids: Sequence[int]) -> Deferred[list[BodyRef]]:
        """Return the bodies that still exist."""

    def request_check(self, key: str) -> Deferred[None]:
        """Let the job read the pack with this object, and make it again if it is missing or damaged."""

    def find_work(self, *, garbage_age: float, after: tuple[str, int] | None) -> Deferred[TextWork]:
        """Return what is due. `after` is the `recent_position` of the last call."""

    def assign_arrivals(self, *, delay: float, enough: int) -> Deferred[bool]:
        """Find the accounts of uploaded bodies whose texts wait, and return whether more bodies may follow.

        The texts are due after `delay`, or at once if `enough` texts of their account wait.
        """

    def queue_stored_texts(self, after: int) -> Deferred[int | None]:
        """Let some texts in the database wait for packs. Return the last body's id; None if none follows `after`."""

    def count_waiting(self) -> Deferred[int]:
        """Return how many bodies wait for a pack; an estimate if they are millions."""

    def list_due_texts(self, *, accounts: int, limit: int) -> Deferred[dict[AccountId, list[WaitingTexts]]]:
        """Return up to so many accounts with due texts, each with the first `limit` of all its waiting texts."""

    def read_stored_texts(self, ids: Sequence[int]) -> Deferred[dict[BodyId, StoredTexts]]:
        """Return the texts that the database has of these bodies."""

    def postpone_texts(self, ids: Sequence[int], *, seconds: float) -> Deferred[None]:
        """Leave out bodies that cannot be read, for a while."""

    def find_small_pack(
        self, account: AccountId, *, bodies: int, octets: int, has_copies: bool
    ) -> Deferred[TextPack | None]:
        """Return an account's newest pack of one kind if it has fewer bodies and compressed octets than these."""

    def list_due_copies(self, *, age: float, accounts: int, limit: int) -> Deferred[list[WaitingCopies]]:
        """Return the first `limit` waiting copies of some accounts that have one of this age."""

    def record_copies(
        self, copies: WaitingCopies, stored: TextPackObject, *, bodies: int, former: TextPack | None, patience: float
    ) -> Deferred[None]:
        """Do as `record_pack` for a pack of copies. Those whose source has changed meanwhile keep waiting."""

    def cancel_copies(self, account: AccountId, bodies: Sequence[int]) -> Deferred[None]:
        """Let copies wait no longer. The next reader of these texts requests them again."""

    def list_due_packs(self, *, garbage_age: float, limit: int) -> Deferred[list[tuple[TextPack, bool]]]:
        """Return packs that must be checked or have had texts of deleted bodies for long, and whether each has such."""

    def announce_object(self, key: str) -> Deferred[None]:
        """List an object for deletion before it is put, so that a killed job leaves nothing unknown."""

    def record_pack(
        self,
        account: AccountId,
        stored: TextPackObject,
        *,
        bodies: int,
        members: Sequence[NewPackMember],
        former: TextPack | None,
        patience: float,
        has_attachments: bool = False,
    ) -> Deferred[None]:
        """Record a new pack, or the new object of the `former` pack, whose old object is deleted after `patience`.

        The object has the texts of so many `bodies`, of which `members` are new. Nothing is recorded if another
        process has changed the pack meanwhile. `has_attachments`: the members' texts include their attachments.
        """

    def list_waiting_attachments(self, version: int, *, limit: int) -> Deferred[list[WaitingAttachments]]:
        """Return the newest uploaded bodies whose attachments wait, except those that a later `version` described."""

    def count_waiting_attachments(self) -> Deferred[tuple[int, int]]:
        """Return how many bodies have attachments that wait, and how many of them are delayed after a failure."""

    def queue_attachments(self, after: int) -> Deferred[int | None]:
        """Let the attachments of some bodies wait again. Return the last body's id; None if none follows `after`."""

    def record_attachments(
        self, body: BodyId, version: int, search_text: bytes | None, *, has_files: bool
    ) -> Deferred[None]:
        """Record that a body's files were read, with its new text in the database; None if they have no text."""

    def map_texts[T](
        self, mailbox: MailboxId, uids: Sequence[int], function: Callable[[TextTable, int], T]
    ) -> Deferred[dict[int, T]]:
        """Return by UID what a function, in a thread, makes of the texts of those messages that can be read now."""

    def read_search_text(self, mailbox: MailboxId, uid: int) -> Deferred[bytes | None]:
        """Return the search text of a message; None if it has no texts of attachments, or cannot be read now."""

    def confirm_pack(self, pack: TextPack) -> Deferred[None]:
        """Record that a pack was checked and is intact."""

    def drop_pack(self, pack: TextPack) -> Deferred[None]:
        """Delete a pack. The texts of the bodies that still use it wait for a new one."""
