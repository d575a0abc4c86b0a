"""The catalogue: objects that describe all accounts, from which a lost database can be rebuilt.

    catalogue/DATABASE/accounts/ACCOUNT                      addresses, mailboxes, subscriptions, scripts, settings
    catalogue/DATABASE/messages/ACCOUNT/contacts/PART        contact cards
    catalogue/DATABASE/messages/ACCOUNT/UIDVALIDITY/PART     messages of `UIDS_PER_PART` UIDs: body, flags, date, trace
    catalogue/DATABASE/messages/ACCOUNT/0/0                  an empty part of an account that had no other
    catalogue/DATABASE/supplements/…                         newer copies of messages: `catalogue_supplements.py`
    catalogue/DATABASE/whole                                 exists once the catalogue describes every account;
                                                             a restore writes the time and all accounts into it
    catalogue/DATABASE/mark                                  a number that the database knows, unless it was set back
    catalogue/DATABASE/retired                               exists while a rebuild deletes this catalogue
    catalogue/gone/PERMANENT-ID                              an account that was deleted for good, and must stay so
    catalogue/purged/PERMANENT-ID/TIME                       what it had until then stays gone, even if it returns
    catalogue/heirs/PERMANENT-ID                             the id of the account that got its mail in a rebuild
    catalogue/since                                          when the first of the rebuilt databases began
    catalogue/unclaimed                                      the keys of bodies for which a rebuild has found no owner
    catalogue/seen                                           the objects that a rebuild has seen: `late_objects.py`
    catalogue/missing/PERMANENT-ID/UIDVALIDITY/HASH          a part with messages whose bodies a rebuild has lacked

A part is written again when one of its messages came, left or changed. The catalogue has no secrets. Unlike bodies its
objects change, so a reader sees each as it was at some moment: every object is complete by itself.
"""

import json
import re
import zlib
from collections.abc import Iterable, Sequence
from typing import Final

import attrs
from blake3 import blake3

from sora.core.errors import Corrupt
from sora.core.ids import NO_PERMANENT_ID, AccountId, PermanentId
from sora.core.value import value
from sora.mail.account_settings import (
    AccountSettings,
    SavedScript,
    decode_settings,
    encode_settings,
    make_known,
)
from sora.storage.interfaces.contacts import CardContent
from sora.storage.interfaces.model import MailboxRow

PREFIX: Final = "catalogue/"
GONE_PREFIX: Final = f"{PREFIX}gone/"
PURGED_PREFIX: Final = f"{PREFIX}purged/"
HEIR_PREFIX: Final = f"{PREFIX}heirs/"
SINCE_KEY: Final = f"{PREFIX}since"
UNCLAIMED_KEY: Final = f"{PREFIX}unclaimed"
SEEN_KEY: Final = f"{PREFIX}seen"
MISSING_PREFIX: Final = f"{PREFIX}missing/"
UIDS_PER_PART: Final = 1_000
"""UIDs that one object covers."""
_DERIVED_MIN: Final = 2**32
"""No real UIDVALIDITY is so high."""
_PURGE_KEY: Final = re.compile(rf"{PURGED_PREFIX}([0-9a-f-]+)/([0-9]+\.[0-9]+)")
_KEY: Final = re.compile(rf"{PREFIX}([0-9a-f]+)/(?:accounts/([0-9]+)|messages/([0-9]+)/([0-9]+)/[0-9]+|whole)")


@value
class CatalogueMessage:
    """A message in the catalogue."""

    uid: int
    key: str
    """The key of its body's object."""
    date: int
    """Seconds since 1970."""
    flags: int
    keywords: tuple[str, ...]
    trace: bytes
    unique_id: str | None = None
    """Its POP3 unique id, if another server assigned it."""


@value
class CatalogueMailbox:
    """A mailbox in the catalogue."""

    name: str
    special_use: str | None
    uid_validity: int
    """Mailboxes that share their UIDVALIDITY have a derived one, except in records of earlier programs."""
    uid_next: int
    modseq: int
    id: int = 0
    """Its number in the database; a rebuild gives it another. Records of earlier programs lack it."""
    parts: tuple[int, ...] = ()
    """The numbers of its parts, so that a rebuild notices a missing one. Records without `id` lack them."""

    @property
    def is_derived(self) -> bool:
        """Whether `uid_validity` comes from `derive_uid_validity`, so that no mailbox can get it."""
        return self.uid_validity >= _DERIVED_MIN

    def describes(self, row: MailboxRow) -> bool:
        """Tell whether a mailbox of the account has the UIDVALIDITY of this one, whatever its name is."""
        return self.uid_validity in (row.uid_validity, derive_uid_validity(row.uid_validity, row.id))


@attrs.frozen(kw_only=True)
class CatalogueRecord:
    """An account at one moment."""

    account: AccountId
    address: str
    aliases: tuple[str, ...]
    status: str
    since: float
    at: float
    """Seconds since 1970. The record includes what was committed from `since` to `at`.

    Servers before schema 81 wrote their host's uptime into `at`, so that it is less than `since`.
    """
    boxes: tuple[CatalogueMailbox, ...]
    subscriptions: tuple[str, ...]
    scripts: tuple[SavedScript, ...]
    backend: str = ""
    """The backend that has the account's mail, for proxies."""
    permanent_id: PermanentId = NO_PERMANENT_ID
    """Records from before schema 76 lack it."""
    created_at: str = ""
    """In the format of ISO 8601."""
    settings: AccountSettings = attrs.Factory(AccountSettings)
    contact_keys: tuple[str, ...] = ()
    """The objects with its contact cards."""
    contact_state: int = 0
    """The state of the cards when they were written."""
    lost_time: tuple[float, ...] = ()
    """The beginning and the end of a time whose mail the database lacked, because it was set back."""
    deleted_boxes: tuple[tuple[str, int], ...] = ()
    """The names and UIDVALIDITYs of the mailboxes that were deleted shortly before."""
    deleted_bodies: tuple[str, ...] = ()
    """The keys of the newest bodies whose messages were deleted shortly before."""
    has_all_messages: bool = False
    """False in records of earlier programs, whose parts can lack messages of an account that has moved in."""

    def count_mailboxes(self, uid_validity: int) -> int:
        """Return how many of its mailboxes have a UIDVALIDITY, also those with one that is derived from it."""
        return sum(box.uid_validity in (uid_validity, derive_uid_validity(uid_validity, box.id)) for box in self.boxes)


@value
class CatalogueKey:
    """The database, account or mailbox that an object of the catalogue describes."""

    database: str
    account: AccountId | None = None
    uid_validity: int | None = None
    """The mailbox whose messages it has. None for an account's record and for the mark of completeness."""


def read_key(text: str) -> CatalogueKey | None:
    """Parse an object's key; None if it does not belong to the catalogue."""
    match = _KEY.fullmatch(text)
    if match is None:
        return None
    account, owner, uid_validity = (None if number is None else int(number) for number in match.groups()[1:])
    if owner is not None:
        return CatalogueKey(match[1], AccountId(owner), uid_validity)
    return CatalogueKey(match[1], None if account is None else AccountId(account))


def read_purge_key(text: str) -> tuple[str, float] | None:
    """Return the permanent id and the time in the key of a mark below `PURGED_PREFIX`; None for other keys."""
    match = _PURGE_KEY.fullmatch(text)
    return None if match is None else (match[1], float(match[2]))


def make_account_key(database: str, account: AccountId) -> str:
    """Return the key of an account's record."""
    return f"{PREFIX}{database}/accounts/{account}"


def make_parts_prefix(database: str, account: AccountId, uid_validity: int | None = None) -> str:
    """Return the common prefix of the parts of an account or of one mailbox."""
    return f"{PREFIX}{database}/messages/{account}/" + ("" if uid_validity is None else f"{uid_validity}/")


def list_part_keys(database: str, record: CatalogueRecord) -> list[str]:
    """Return the keys of the parts that a record names."""
    return [
        f"{make_parts_prefix(database, record.account, box.uid_validity)}{part}"
        for box in record.boxes
        for part in box.parts
    ]


def derive_uid_validity(shared: int, mailbox: int | str) -> int:
    """Return the catalogue's UIDVALIDITY for a mailbox that shares its own with another mailbox of the account.

    Imported mailboxes can do so. `mailbox` is its id, or its name if the id is unknown.
    """
    return _DERIVED_MIN + int.from_bytes(blake3(ascii((shared, mailbox)).encode()).digest(7))


def make_completion_key(database: str) -> str:
    """Return the key of the object that marks the catalogue as complete."""
    return f"{PREFIX}{database}/whole"


def make_retirement_key(database: str) -> str:
    """Return the key of the object that marks a catalogue as no longer needed, and perhaps half-deleted."""
    return f"{PREFIX}{database}/retired"


def make_mark_key(database: str) -> str:
    """Return the key of the object that shows whether a database was set back."""
    return f"{PREFIX}{database}/mark"


def encode_final_mark(at: float, accounts: Iterable[AccountId]) -> bytes:
    """Encode the mark of a complete catalogue after which nothing has changed, with the accounts of its records."""
    return json.dumps({"at": at, "accounts": sorted(accounts)}).encode()


def decode_final_mark(data: bytes) -> tuple[float, set[AccountId] | None]:
    """Decode such a mark. Earlier programs have written only its time. Raises `Corrupt`."""
    try:
        mark = json.loads(data)
        if not isinstance(mark, dict):
            return float(mark), None
        return float(mark["at"]), {AccountId(int(account)) for account in mark["accounts"]}
    except (ValueError, TypeError, KeyError) as error:
        raise Corrupt(f"the mark of a final catalogue cannot be read: {error}") from None


def encode_record(record: CatalogueRecord) -> bytes:
    """Encode an account's record."""
    return json.dumps(attrs.asdict(record) | {"settings": encode_settings(record.settings)}).encode()


def decode_record(data: bytes) -> CatalogueRecord:
    """Decode an account's record. Raises `Corrupt`."""
    try:
        values = json.loads(data)
        return make_known(
            CatalogueRecord,
            values,
            boxes=tuple(
                make_known(CatalogueMailbox, box, parts=tuple(box.get("parts", ()))) for box in values["boxes"]
            ),
            scripts=tuple(make_known(SavedScript, script) for script in values["scripts"]),
            settings=decode_settings(values.get("settings", {})),
            deleted_boxes=tuple(map(tuple, values.get("deleted_boxes", ()))),
            **{
                name: tuple(values.get(name, ()))
                for name in ("aliases", "subscriptions", "contact_keys", "lost_time", "deleted_bodies")
            },
        )
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise Corrupt(f"an account's record in the catalogue cannot be read: {error}") from None


def encode_part(entries: Sequence[CatalogueMessage]) -> bytes:
    """Encode the messages of a part."""
    rows = []
    for entry in entries:
        trace = entry.trace.decode("utf-8", "surrogateescape")
        rows.append([entry.uid, entry.key, entry.date, entry.flags, entry.keywords, trace, entry.unique_id])
    return zlib.compress(json.dumps(rows, separators=(",", ":")).encode(), 1)


def decode_part(data: bytes) -> list[CatalogueMessage]:
    """Decode the messages of a part. Raises `Corrupt`."""
    try:
        return [
            CatalogueMessage(
                uid, key, date, flags, tuple(keywords), trace.encode("utf-8", "surrogateescape"), *more[:1]
            )
            for uid, key, date, flags, keywords, trace, *more in json.loads(zlib.decompress(data))
        ]
    except (ValueError, TypeError, AttributeError, zlib.error) as error:
        raise Corrupt(f"a part of the catalogue cannot be read: {error}") from None


def decode_cards(data: bytes) -> list[CardContent]:
    """Decode an object with contact cards. Raises `Corrupt`."""
    try:
        return [make_known(CardContent, card) for card in json.loads(zlib.decompress(data))]
    except (ValueError, TypeError, AttributeError, zlib.error) as error:
        raise Corrupt(f"contacts in the catalogue cannot be read: {error}") from None
