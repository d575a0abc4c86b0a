"""The catalogue: objects that describe all accounts, from which a lost database can be rebuilt.

    catalogue/DATABASE/accounts/ACCOUNT                      addresses, mailboxes, subscriptions, scripts, settings
    catalogue/DATABASE/messages/ACCOUNT/contacts/PART        contact cards
    catalogue/DATABASE/messages/ACCOUNT/UIDVALIDITY/PART     messages of `UIDS_PER_PART` UIDs: body, flags, date, trace
    catalogue/DATABASE/supplements/…                         newer copies of messages: `catalogue_supplements.py`
    catalogue/DATABASE/whole                                 exists once the catalogue describes every account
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
import time
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

import attrs
from blake3 import blake3

from sora.core.errors import Corrupt, NoSuchMailbox
from sora.core.ids import NO_PERMANENT_ID, AccountId, ModSeq, PermanentId
from sora.core.value import value
from sora.mail.account_settings import (
    AccountSettings,
    SavedScript,
    decode_settings,
    encode_settings,
    make_known,
    read_scripts,
    read_settings,
)
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.contacts import CARD_TYPE, CardContent, iterate_card_pages
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import FetchWant, MailboxRow, OpenedMailbox
from sora.storage.interfaces.objects import ObjectStore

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
_KEYS_PAGE: Final = 1_000
_DELETION_AGE_MAX: Final = 900.0
"""Seconds for which records name a deleted mailbox. Later, the time of a record proves the deletion to any clock."""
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


def read_retirement_key(text: str) -> str | None:
    """Return the database in a key from `make_retirement_key`; None for other keys."""
    database = text.removeprefix(PREFIX).partition("/")[0]
    return database if text == make_retirement_key(database) else None


def make_mark_key(database: str) -> str:
    """Return the key of the object that shows whether a database was set back."""
    return f"{PREFIX}{database}/mark"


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
            **{name: tuple(values.get(name, ())) for name in ("aliases", "subscriptions", "contact_keys", "lost_time")},
        )
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise Corrupt(f"an account's record in the catalogue cannot be read: {error!r}") from None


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
        raise Corrupt(f"a part of the catalogue cannot be read: {error!r}") from None


def decode_cards(data: bytes) -> list[CardContent]:
    """Decode an object with contact cards. Raises `Corrupt`."""
    try:
        return [make_known(CardContent, card) for card in json.loads(zlib.decompress(data))]
    except (ValueError, TypeError, AttributeError, zlib.error) as error:
        raise Corrupt(f"contacts in the catalogue cannot be read: {error!r}") from None


def _count_departures(mailboxes: Sequence[MailboxRow]) -> dict[tuple[int, str, int], int]:
    """Return for each mailbox a number that rises when a message leaves it, but not when one arrives."""
    return {(box.id, box.name, box.uid_validity): box.uid_next - box.messages for box in mailboxes}


class CatalogueWriter:
    """Writes accounts into the catalogue. Raises the errors of the stores."""

    def __init__(self, store: MailStore, objects: ObjectStore, *, now: Callable[[], float] = time.time) -> None:
        """`now` returns the time of day, which the clock of a server's reactor does not."""
        self._store = store
        self._objects = objects
        self._now = now
        self._origin: CatalogueOrigin | None = None

    async def read_origin(self) -> CatalogueOrigin:
        """Return the database that this catalogue describes."""
        if self._origin is None:
            self._origin = await self._store.catalogue.identify_database()
        return self._origin

    async def confirm_origin(self, *, will_write: bool = True) -> CatalogueOrigin:
        """Return the present origin. A database that was set back gets a new name, so that it overwrites nothing.

        Unless the caller `will_write`, the object store is asked only if mail has arrived since the last call.
        """
        origin = await self._store.catalogue.identify_database()
        if will_write or origin != self._origin or origin.arrivals != self._origin.arrivals:
            while not await self._advance_mark(origin.name):
                origin = await self._store.catalogue.identify_database()
        self._origin = origin
        return origin

    async def _advance_mark(self, name: str) -> bool:
        try:
            found = float(await self._objects.get(make_mark_key(name)) or 0)
        except (ValueError, Corrupt):
            found = 0.0
        mark = await self._store.catalogue.advance_mark(name, found)
        if mark is not None:
            await self._objects.put(make_mark_key(name), str(mark).encode())
        return mark is not None

    async def write_all_accounts(self, *, is_final: bool = False) -> None:
        """Write every account, and mark the catalogue as complete.

        `is_final`: no server runs, so it has every message until now. The mark then contains this time.
        """
        after = ""
        while rows := await self._store.accounts.list_accounts(after=after):
            after = rows[-1].address
            for row in rows:
                await self.write_account(row.address)
        until = str(self._now()) if is_final else ""
        await self._objects.put(make_completion_key((await self.read_origin()).name), until.encode())

    async def remove_missing_accounts(self) -> None:
        """Delete the records of all accounts that were deleted for good."""
        async for text in self._list_keys(f"{PREFIX}{(await self.read_origin()).name}/accounts/"):
            account = key.account if (key := read_key(text)) else None
            if account is not None and not await self._store.catalogue.identify_accounts([account]):
                await self.remove_account(account)

    def assume_no_lost_time(self) -> None:
        """Write the following records as those of a database that has the mail of its lost time."""
        self._origin = self._origin and attrs.evolve(self._origin, lost_time=None)

    async def write_account(self, address: str) -> bool:
        """Write what has changed of an account since its last record. Raises `NoSuchAccount`.

        Returns false if the record may lack messages, because they were moved or their mailbox was renamed meanwhile.
        """
        at, origin = self._now(), await self.read_origin()
        row = await self._store.accounts.read_account(address)
        before = await self._read_previous_record(row.id)
        if before is None or (before.status == "deleted" and row.status is not AccountStatus.DELETED):
            await self._objects.delete([GONE_PREFIX + row.permanent_id])
        listing = await self._store.mailboxes.read_listing(row.id)
        boxes, emptied_parts = await self._write_mailboxes(row.id, listing.mailboxes, before)
        contact_state = (await self._store.object_changes.read_states(row.id)).get(CARD_TYPE, 0)
        record = CatalogueRecord(
            account=row.id,
            address=row.address,
            aliases=row.aliases,
            status=row.status.value,
            since=origin.since,
            at=at,
            boxes=tuple(boxes),
            subscriptions=listing.subscriptions,
            scripts=await read_scripts(self._store, row.id),
            backend=row.backend,
            permanent_id=row.permanent_id,
            created_at=row.created_at.isoformat(),
            settings=await read_settings(self._store, row),
            contact_keys=await self._write_cards(row.id, contact_state, before),
            contact_state=contact_state,
            lost_time=() if origin.lost_time is None else (origin.lost_time.since, origin.lost_time.until),
            deleted_boxes=tuple(await self._store.catalogue.list_deleted_mailboxes(row.id, age=_DELETION_AGE_MAX)),
        )
        await self._objects.put(make_account_key(origin.name, row.id), encode_record(record))
        if before is not None and before.contact_keys != record.contact_keys:
            written = [key async for key in self._list_keys(make_parts_prefix(origin.name, row.id) + "contacts/")]
            if outdated := [key for key in written if key not in record.contact_keys]:
                await self._objects.delete(outdated)
        if emptied_parts:
            await self._objects.delete(emptied_parts)
        former_validities = {box.uid_validity for box in before.boxes} if before else set()
        for deleted_validity in sorted(former_validities - {box.uid_validity for box in boxes}):
            await self.delete_objects(make_parts_prefix(origin.name, row.id, deleted_validity))
        later = (await self._store.mailboxes.read_listing(row.id)).mailboxes
        return _count_departures(listing.mailboxes).items() <= _count_departures(later).items()

    async def mark_complete(self) -> bool:
        """Mark the catalogue as complete if it describes every account; return whether it does."""
        if not await self._store.catalogue.is_complete():
            return False
        await self._objects.put(make_completion_key((await self.read_origin()).name), b"")
        return True

    async def remove_account(self, account: AccountId) -> None:
        """Delete the records of an account that was deleted for good. The labels in packs name it for weeks longer."""
        name = (await self.read_origin()).name
        record = await self._read_previous_record(account)
        permanent_id = record.permanent_id if record else await self._store.catalogue.find_purged_id(account)
        # The account may have returned from a backup, under another number.
        if permanent_id and not await self._store.accounts.find_account(permanent_id):
            await self.mark_purged(permanent_id)
        await self.delete_objects(make_parts_prefix(name, account))
        await self._objects.delete([make_account_key(name, account)])

    async def mark_gone(self, permanent_id: PermanentId) -> None:
        """Keep a rebuild from restoring an account, until the account returns to this database."""
        await self._objects.put(GONE_PREFIX + permanent_id, b"")

    async def mark_purged(self, permanent_id: PermanentId) -> None:
        """Do as `mark_gone`. If the account returns from a backup, its older records and labels still do not count."""
        await self._objects.put(f"{PURGED_PREFIX}{permanent_id}/{self._now():.3f}", b"")
        await self.mark_gone(permanent_id)
        await self.delete_objects(f"{MISSING_PREFIX}{permanent_id}/")

    async def _read_previous_record(self, account: AccountId) -> CatalogueRecord | None:
        data = await self._objects.get(make_account_key((await self.read_origin()).name, account))
        try:
            return None if data is None else decode_record(data)
        except Corrupt:
            return None

    async def _write_cards(self, account: AccountId, state: int, before: CatalogueRecord | None) -> tuple[str, ...]:
        """Write the contact cards of an account unless they are unchanged, and return the keys of their objects."""
        if before is not None and before.contact_state == state:
            return before.contact_keys
        prefix, keys = make_parts_prefix((await self.read_origin()).name, account), list[str]()
        async for page in iterate_card_pages(self._store.contacts, account):
            # With new keys, the former record stays complete until the new one is written.
            keys.append(f"{prefix}contacts/{state}-{len(keys)}")
            await self._objects.put(
                keys[-1], zlib.compress(json.dumps([attrs.asdict(one.content) for one in page]).encode(), 1)
            )
        return tuple(keys)

    async def _write_mailboxes(
        self, account: AccountId, mailboxes: Sequence[MailboxRow], before: CatalogueRecord | None
    ) -> tuple[list[CatalogueMailbox], list[str]]:
        """Write the changed parts of an account. Returns its mailboxes, and the keys of parts that are empty now."""
        former_boxes = {box.uid_validity: box for box in before.boxes} if before else {}
        counts = Counter(mailbox.uid_validity for mailbox in mailboxes)
        boxes, emptied_parts = [], []
        for mailbox in mailboxes:
            own, is_shared = mailbox.uid_validity, counts[mailbox.uid_validity] > 1
            former = former_boxes.get(derive_uid_validity(own, mailbox.id) if is_shared else own)
            try:
                box, emptied = await self._write_mailbox(account, mailbox, former, is_shared=is_shared)
            except NoSuchMailbox:
                continue
            boxes.append(box)
            emptied_parts += emptied
        return boxes, emptied_parts

    async def _write_mailbox(
        self, account: AccountId, mailbox: MailboxRow, before: CatalogueMailbox | None, *, is_shared: bool
    ) -> tuple[CatalogueMailbox, list[str]]:
        """Do as `_write_mailboxes` for one mailbox. `is_shared`: another one has the same UIDVALIDITY.

        Raises `NoSuchMailbox`, also if another mailbox has taken its name.
        """
        if is_replaced := before is not None and before.id != mailbox.id:
            before = None
        if before is not None and before.modseq == mailbox.highest_modseq and before.uid_next == mailbox.uid_next:
            return attrs.evolve(before, name=mailbox.name, special_use=mailbox.special_use), []
        since = before.modseq if before is not None and before.modseq < mailbox.highest_modseq else 0
        opened = await self._store.mailboxes.open(
            account, mailbox.name, claim_recent=False, vanished_since=ModSeq(since)
        )
        row = opened.mailbox
        if row.id != mailbox.id:
            raise NoSuchMailbox(f"{mailbox.name} is another mailbox now")
        validity = derive_uid_validity(row.uid_validity, row.id) if is_shared else row.uid_validity
        names = await self._store.messages.read_foreign_unique_ids(row.id) if row.has_foreign_unique_ids else {}
        prefix = make_parts_prefix((await self.read_origin()).name, account, validity)
        everything = is_replaced or not opened.reach.covers_expunges(since)
        present: dict[int, list[int]] = {}
        changed = {uid // UIDS_PER_PART for uid in opened.earlier_vanished or ()}
        for index, (uid, modseq) in enumerate(zip(opened.columns.uids, opened.columns.modseqs, strict=True)):
            present.setdefault(uid // UIDS_PER_PART, []).append(index)
            if everything or modseq > since:
                changed.add(uid // UIDS_PER_PART)
        for part in sorted(changed & present.keys()):
            entries = await self._read_messages(opened, present[part], names)
            await self._objects.put(f"{prefix}{part}", encode_part(entries))
        if everything:
            written = {key async for key in self._list_keys(prefix)}
            empty = written - {f"{prefix}{part}" for part in present}
        else:
            empty = {f"{prefix}{part}" for part in changed - present.keys()}
        # A part stays as long as a record names it.
        for key in sorted(empty):
            await self._objects.put(key, encode_part([]))
        numbers = validity, row.uid_next, row.highest_modseq, row.id
        return CatalogueMailbox(row.name, row.special_use, *numbers, tuple(present)), sorted(empty)

    async def _read_messages(
        self, opened: OpenedMailbox, places: Sequence[int], names: Mapping[int, str]
    ) -> list[CatalogueMessage]:
        columns = opened.columns
        flags = {columns.uids[index]: columns.flags[index] for index in places}
        rows = await self._store.messages.fetch(
            opened.mailbox.id, list(flags), FetchWant.BODY_REF | FetchWant.INTERNAL_DATE
        )
        return [
            CatalogueMessage(
                uid=row.uid,
                key=row.ref.object_key,
                date=int((row.internal_date or datetime.now(UTC)).timestamp()),
                flags=flags[row.uid],
                keywords=columns.keywords.get(row.uid, ()),
                trace=row.trace or b"",
                unique_id=names.get(row.uid),
            )
            for row in rows
            if row.ref is not None
        ]

    async def _list_keys(self, prefix: str) -> AsyncIterator[str]:
        after = ""
        while listed := await self._objects.list_keys(prefix=prefix, after=after, limit=_KEYS_PAGE):
            for key, _, _ in listed:
                yield key
            after = listed[-1][0]

    async def delete_objects(self, prefix: str) -> None:
        """Delete all objects whose keys begin with `prefix`."""
        while listed := await self._objects.list_keys(prefix=prefix, limit=_KEYS_PAGE):
            await self._objects.delete([key for key, _, _ in listed])
