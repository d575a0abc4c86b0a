"""Decodes the records, parts and supplements of the catalogue, and the labels and keys of bodies.

A label is a JSON array that says whose message a body is. It was written once, and has room for few messages. A
supplement has the further copies. Labels from before schema 76 name accounts only by their addresses.
"""

import json
import re
import zlib
from base64 import urlsafe_b64decode
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

import attrs
from blake3 import blake3

from sora.core.errors import Corrupt
from sora.core.ids import NO_PERMANENT_ID, AccountId, PermanentId
from sora.core.mailbox import flags
from sora.core.toolkit.value import value
from sora.mail.account_settings import AccountSettings, SavedScript, decode_settings, make_known
from sora.storage.interfaces.contacts import CardContent
from sora.storage.packs import find_object_name

UPLOAD_LABEL: Final = '[["upload"]]'
"""The label of a file that a JMAP client has uploaded. Its key looks like that of a body."""
_BODY_KEY: Final = re.compile(r".+/[0-9a-f]{2}/([0-9a-f]{64})\.[0-9a-f]+")
_DERIVED_MIN: Final = 2**32
"""No real UIDVALIDITY is so high."""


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
    lost_time: tuple[float, ...] = ()
    """The beginning and the end of a time whose mail the database lacked, because it was set back."""
    deleted_boxes: tuple[tuple[str, int], ...] = ()
    """The names and UIDVALIDITYs of the mailboxes that were deleted shortly before."""
    deleted_bodies: tuple[str, ...] = ()
    """The keys of the newest bodies whose messages were deleted shortly before."""

    def count_mailboxes(self, uid_validity: int) -> int:
        """Return how many of its mailboxes have a UIDVALIDITY, also those with one that is derived from it."""
        return sum(box.uid_validity in (uid_validity, derive_uid_validity(uid_validity, box.id)) for box in self.boxes)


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


@value
class LabelledOwner:
    """An account in a label. One of the two fields may be empty."""

    address: str
    permanent_id: PermanentId = NO_PERMANENT_ID


def find_hash(key: str) -> bytes:
    """Return the hash in the key of a body; empty if the key is not that of a body."""
    match = _BODY_KEY.fullmatch(find_object_name(key))
    return b"" if match is None else bytes.fromhex(match[1])


def derive_uid_validity(shared: int, mailbox: int | str) -> int:
    """Return the catalogue's UIDVALIDITY for a mailbox that shares its own with another mailbox of the account.

    Imported mailboxes can do so. `mailbox` is its id, or its name if the id is unknown.
    """
    return _DERIVED_MIN + int.from_bytes(blake3(ascii((shared, mailbox)).encode()).digest(7))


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


def decode_supplement(data: bytes) -> CatalogueSupplement:
    """Decode a supplement. Raises `Corrupt`."""
    try:
        values = json.loads(zlib.decompress(data))
        messages = [(str(key), _decode_location(location)) for key, location in values["messages"]]
        return CatalogueSupplement(float(values["at"]), messages)
    except (KeyError, TypeError, ValueError, OverflowError, AttributeError, zlib.error) as error:
        raise Corrupt(f"a supplement to the catalogue cannot be read: {error}") from None


def decode_label(label: str) -> tuple[list[CatalogueLocation], list[LabelledOwner]]:
    """Return the locations and the accounts in a label. Invalid entries are ignored."""
    places: list[CatalogueLocation] = []
    owners: list[LabelledOwner] = []
    try:
        values = json.loads(label) if label else []
    except ValueError, RecursionError:
        values = []
    for member in values if isinstance(values, list) else []:
        try:
            if "mailbox" in member:
                places.append(_decode_location(member))
            else:
                owners.append(_read_owner(member))
        except KeyError, TypeError, ValueError, OverflowError, AttributeError:
            continue
    return places, owners


def _decode_location(member: Any) -> CatalogueLocation:
    """Return the location in a JSON object. An invalid one raises the error of the failed conversion."""
    bits, keywords = flags.split_flags(str(member["flags"]).split())
    use = member.get("use")
    return CatalogueLocation(
        address=str(member["account"]),
        mailbox=str(member["mailbox"]),
        special_use=None if use is None else str(use),
        uid_validity=int(member["uidvalidity"]),
        uid=int(member["uid"]),
        internal_date=datetime.fromtimestamp(int(member["date"]), UTC),
        flags=bits,
        keywords=keywords,
        trace=str(member.get("trace", "")).encode("utf-8", "surrogateescape"),
        permanent_id=_read_owner(member).permanent_id,
        mailbox_id=int(member.get("box", 0)),
    )


def _read_owner(member: Any) -> LabelledOwner:
    if "id" not in member:
        return LabelledOwner(str(member["account"]))
    permanent_id = PermanentId(str(UUID(bytes=urlsafe_b64decode(member["id"] + "=="))))
    return LabelledOwner(str(member.get("account", "")), permanent_id)
