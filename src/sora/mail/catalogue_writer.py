"""Writes accounts into the catalogue, whose objects `catalogue.py` describes."""

import json
import time
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Container, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

import attrs

from sora.core.errors import Corrupt, NoSuchMailbox
from sora.core.ids import AccountId, ModSeq, PermanentId
from sora.mail.account_settings import read_scripts, read_settings
from sora.mail.catalogue import (
    GONE_PREFIX,
    MISSING_PREFIX,
    PREFIX,
    PURGED_PREFIX,
    UIDS_PER_PART,
    CatalogueMailbox,
    CatalogueMessage,
    CatalogueRecord,
    decode_record,
    derive_uid_validity,
    encode_final_mark,
    encode_part,
    encode_record,
    make_account_key,
    make_completion_key,
    make_parts_prefix,
    read_key,
)
from sora.mail.catalogue_mark import CatalogueMark
from sora.storage.interfaces.accounts import AccountRow, AccountStatus, iterate_account_pages
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.contacts import CARD_TYPE, iterate_card_pages
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import FetchWant, MailboxRow, OpenedMailbox
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages

_KEYS_PAGE: Final = 1_000
_DELETION_AGE_MAX: Final = 900.0
"""Seconds for which records name a deleted mailbox or body. Later, the time of a record proves that to any clock."""
_DELETED_BODIES_MAX: Final = 100
"""Bodies that a record names as deleted. Only those that were uploaded in the minutes before it need that."""


def _count_departures(mailboxes: Sequence[MailboxRow]) -> dict[tuple[int, str, int], int]:
    """Return for each mailbox a number that rises when a message leaves it, but not when one arrives."""
    return {(box.id, box.name, box.uid_validity): box.uid_next - box.messages for box in mailboxes}


def is_unfinished(row: AccountRow) -> bool:
    """Tell whether a rebuild has created an account, and has not yet given it its settings and then its INBOX."""
    return not (row.mailboxes or row.status is AccountStatus.DELETED or row.address.startswith(DOMAIN_OWNER_NAME))


class CatalogueWriter:
    """Writes accounts into the catalogue. Raises the errors of the stores."""

    def __init__(
        self, store: MailStore, objects: ObjectStore, *, now: Callable[[], float] = time.time, needs_mark: bool = False
    ) -> None:
        """`now` returns the time of day, which a reactor's clock does not. `needs_mark`: as in `CatalogueMark`."""
        self._mark = CatalogueMark(store, objects, needs_mark=needs_mark)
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
            while not await self._mark.advance(origin):
                origin = await self._store.catalogue.identify_database()
        self._origin = origin
        return origin

    async def write_all_accounts(self) -> None:
        """Write every account, and mark the catalogue as complete."""
        await self._write_accounts(())
        await self._objects.put(make_completion_key((await self.read_origin()).name), b"")

    async def write_final_catalogue(self, left_out: Container[PermanentId] = ()) -> None:
        """Do as `write_all_accounts` while no server runs, so that the catalogue has every message until now."""
        await self._write_accounts(left_out)
        mark = encode_final_mark(self._now(), [account async for account in self._iterate_recorded_accounts()])
        await self._objects.put(make_completion_key((await self.read_origin()).name), mark)

    async def _write_accounts(self, left_out: Container[PermanentId]) -> None:
        async for rows in iterate_account_pages(self._store.accounts):
            for row in rows:
                if row.permanent_id not in left_out:
                    await self.write_account(row.address)

    async def remove_missing_accounts(self) -> None:
        """Delete the records of all accounts that were deleted for good."""
        async for account in self._iterate_recorded_accounts():
            if not await self._store.catalogue.identify_accounts([account]):
                await self.remove_account(account)

    async def _iterate_recorded_accounts(self) -> AsyncIterator[AccountId]:
        async for text in self._list_keys(f"{PREFIX}{(await self.read_origin()).name}/accounts/"):
            if (key := read_key(text)) is not None and key.account is not None:
                yield key.account

    def assume_no_lost_time(self) -> None:
        """Write the following records as those of a database that has the mail of its lost time."""
        self._origin = self._origin and attrs.evolve(self._origin, lost_time=None)

    async def write_account(self, address: str) -> bool:
        """Write what has changed of an account since its last record. Raises `NoSuchAccount`.

        Returns false if it must be written again: messages were moved, or a name or the status has changed meanwhile.
        """
        at, origin = self._now(), await self.read_origin()
        row = await self._store.accounts.read_account(address)
        before = await self._read_previous_record(row.id)
        if before is None and is_unfinished(row):
            # Its record would supersede the one that has its settings.
            return True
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
            has_all_messages=True,
            deleted_bodies=tuple(
                await self._store.catalogue.list_deleted_bodies(
                    row.id, age=_DELETION_AGE_MAX, limit=_DELETED_BODIES_MAX
                )
            ),
        )
        await self._objects.put(make_account_key(origin.name, row.id), encode_record(record))
        if not any(box.parts for box in boxes):
            # Only a part shows that a record was lost.
            await self._objects.put(f"{make_parts_prefix(origin.name, row.id, 0)}0", encode_part([]))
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
        present = await self._store.accounts.find_account(row.permanent_id)
        if present is not None and (present.status, present.aliases) != (row.status, row.aliases):
            return False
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

    async def outdate_labels(self, permanent_id: PermanentId) -> None:
        """Keep a rebuild from taking mail of an account from the records and labels that exist now."""
        await self._objects.put(f"{PURGED_PREFIX}{permanent_id}/{self._now():.3f}", b"")

    async def mark_purged(self, permanent_id: PermanentId) -> None:
        """Do as `mark_gone`. If the account returns from a backup, its older records and labels still do not count."""
        await self.outdate_labels(permanent_id)
        await self.mark_gone(permanent_id)
        await self.delete_objects(f"{MISSING_PREFIX}{permanent_id}/")

    async def _read_previous_record(self, account: AccountId) -> CatalogueRecord | None:
        try:
            data = await self._objects.get(make_account_key((await self.read_origin()).name, account))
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
        if before is not None and not before.has_all_messages:
            # Without their ids, they count as other mailboxes, and all their parts are replaced.
            former_boxes = {validity: attrs.evolve(box, id=0) for validity, box in former_boxes.items()}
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
        async for page in iterate_object_pages(self._objects, prefix):
            for key, _, _ in page:
                yield key

    async def delete_objects(self, prefix: str) -> None:
        """Delete all objects whose keys begin with `prefix`."""
        while listed := await self._objects.list_keys(prefix=prefix, limit=_KEYS_PAGE):
            await self._objects.delete([key for key, _, _ in listed])
