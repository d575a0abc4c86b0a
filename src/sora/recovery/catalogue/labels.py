"""Decides from the label of an object whose mail it is, and whether it was deleted. Everything here blocks.

A label counts only for the account that it proves. An address proves an account only if no other account is known to
have had it. Mail without such a proof is kept apart for the operator.
"""

import math
from collections.abc import Container, Sequence
from typing import Final

import attrs

from sora.core.ids import PermanentId
from sora.recovery.catalogue.formats import (
    CatalogueLocation,
    CatalogueMailbox,
    CatalogueMessage,
    CatalogueRecord,
    CatalogueSupplement,
    LabelledOwner,
    derive_uid_validity,
)
from sora.recovery.catalogue.layout import ListedObject
from sora.recovery.catalogue.plan import RebuildPlan, StrayBody, derive_owner
from sora.storage.packs import find_content_name

CLOCK_SKEW: Final = 60.0
"""The greatest difference, in seconds, between the clocks of hosts and object stores."""
UPLOAD_MARGIN: Final = 300.0
"""The longest time, in seconds, between the upload of an object and the storing of its message."""
STORE_SKEW: Final = 900.0
"""The greatest difference, in seconds, that S3 accepts between its clock and that of a host."""


@attrs.frozen
class CatalogueSpan:
    """The time in which every stored body has reached the catalogue, unless it was deleted."""

    since: float
    until: float
    is_complete: bool
    """Whether the catalogue has all accounts."""
    lost_times: tuple[tuple[float, ...], ...] = ()
    """The times that one of its databases lacked."""
    is_final: bool = False
    """Whether the catalogue of each replaced database has all its mail."""
    oldest_database: float = math.inf
    """When the first of the databases began that still have a catalogue."""

    def covers(self, modified: float) -> bool:
        """Tell whether the catalogue would have a body of this time, and its account."""
        is_lost = any(self.is_within(times, modified) for times in self.lost_times)
        return self.is_complete and self.since < modified < self.until and not is_lost

    def is_known_to(self, record: CatalogueRecord, modified: float) -> bool:
        """Tell whether the database of a record had the mail of a time, which an unfinished rebuild may still lack."""
        if record.lost_time:
            return not self.is_within(record.lost_time, modified)
        return record.since <= max(modified, self.oldest_database)

    def is_within(self, lost_time: tuple[float, ...], modified: float) -> bool:
        """Tell whether a body may be from a lost time. The last ones need no label if a final catalogue has them."""
        margin = 0.0 if self.is_final else STORE_SKEW
        return bool(lost_time) and lost_time[0] - STORE_SKEW < modified < lost_time[1] + margin


class LabelReader:
    """Adds the mail that labels prove to a plan."""

    def __init__(self, plan: RebuildPlan, span: CatalogueSpan, source: str, gaps: Container[PermanentId] = ()) -> None:
        """`source` names the databases whose catalogue the plan has. It lacks messages of the accounts in `gaps`."""
        self._plan = plan
        self._span = span
        self._source = source
        self._gaps = gaps

    def add_supplement(self, supplement: CatalogueSupplement) -> None:
        """Add the messages of a supplement that were not deleted. This comes before all labels."""
        for key, location in supplement.messages:
            self._plan.add_shared(key)
            if self._is_provisional(key, supplement.at, location):
                continue
            if self._add_location(key, None, supplement.at, location):
                self._plan.add_supplemented(location.permanent_id, key)

    def _choose_uid_validity(self, location: CatalogueLocation) -> int:
        """Return the plan's UIDVALIDITY for the mailbox of a location: a derived one if another mailbox has its own."""
        owner, own, id = location.permanent_id, location.uid_validity, location.mailbox_id
        derived, ids = derive_uid_validity(own, id or location.mailbox), self._plan.list_mailbox_ids(owner, own)
        if self._plan.list_mailbox_ids(owner, derived):
            return derived
        if id and (not ids or id in ids):
            return own
        record = self._plan.find_account(owner)
        if not id or 0 in ids:
            # An earlier program has written the label or the record.
            return derived if record is not None and record.count_mailboxes(own) > 1 else own
        return own if record is not None and _has_successor(record, location) else derived

    def _is_provisional(self, key: str, at: float, location: CatalogueLocation) -> bool:
        """Tell whether a later record knows a message under another UIDVALIDITY, which a rebuild assigns at its end."""
        record = self._plan.find_account(location.permanent_id)
        if record is None or at >= record.at:
            return False
        is_whole = location.permanent_id not in self._gaps and self._span.is_known_to(record, at)
        if is_whole and record.since < at and _has_final_number(record, location):
            return True
        validities = dict(record.deleted_boxes) | {box.name: box.uid_validity for box in record.boxes}
        own = location.uid_validity
        is_renumbered = validities.get(location.mailbox, own) not in (own, self._choose_uid_validity(location))
        return is_renumbered and (
            location.permanent_id in self._plan.find_holders(key) or _names_as_deleted(record, key, at)
        )

    def add_message(self, body: ListedObject, location: CatalogueLocation) -> bool:
        """Add the message that a label locates, unless it was deleted; returns whether the plan has it."""
        key, size, modified = body
        # The message may have moved between the label and the supplement.
        if location.permanent_id in self._plan.list_supplemented(key) or self._is_provisional(key, modified, location):
            return True
        return self._add_location(key, size, modified, location)

    def find_shared(self, bodies: Sequence[ListedObject]) -> set[str]:
        """Return the keys of the bodies that a supplement names."""
        return {key for key, _, _ in bodies if self._plan.is_shared(key)}

    def _add_location(self, key: str, size: int | None, modified: float, location: CatalogueLocation) -> bool:
        named = LabelledOwner(location.address, location.permanent_id)
        owner = self._find_recorded_owner(named, location.uid_validity)
        record = self._find_witness(owner, modified)
        validity = self._choose_uid_validity(location)
        box = next((box for box in (record.boxes if record else ()) if box.uid_validity == validity), None)
        if self._plan.was_purged_after(named.permanent_id, modified, by_store=size is not None):
            is_deleted = True
        elif record is None:
            is_deleted = self._is_gone(named, modified)
        elif box is None:
            is_known = _knows_mailbox(record, location, validity, modified)
            is_deleted = self._was_deleted(record, modified, 0.0 if is_known else CLOCK_SKEW)
        else:
            is_deleted = location.uid < box.uid_next or record.status == "deleted"
        if is_deleted:
            return False
        if owner is None or not (named.permanent_id or owner in self._plan.list_mailbox_owners(location.uid_validity)):
            # Without an id, a mailbox that the catalogue lacks may be that of the address's next holder.
            owner = self._name_owner(named)
        self._note_address(named, owner, modified)
        is_uncertain = box is None and size is not None and (validity != location.uid_validity or owner in self._gaps)
        if is_uncertain and owner in self._plan.find_holders(key):
            # The plan may have this very message in another mailbox. Supplements have the copies.
            return True
        if box is None:
            box = CatalogueMailbox(location.mailbox, location.special_use, validity, 1, 1, location.mailbox_id)
            self._plan.add_mailbox(owner, box)
        date = int(location.internal_date.timestamp())
        entry = CatalogueMessage(location.uid, key, date, location.flags, location.keywords, location.trace)
        self._plan.add_messages(owner, validity, [entry], size)
        return True

    def add_stray(self, body: ListedObject, named_owners: Sequence[LabelledOwner]) -> bool:
        """Add a body whose mailbox is unknown, unless all accounts have deleted it; returns whether it was added."""
        key, size, modified = body
        holders = self._plan.find_holders(key)
        owners = []
        for named in named_owners:
            if self._plan.was_purged_after(named.permanent_id, modified, by_store=True):
                continue
            owner = self._find_recorded_owner(named)
            record = self._find_witness(owner, modified)
            if self._is_gone(named, modified) if record is None else self._was_deleted(record, modified, UPLOAD_MARGIN):
                continue
            if record is not None and _names_as_deleted(record, key, modified):
                continue
            owner = owner or self._name_owner(named)
            if owner not in holders:
                self._note_address(named, owner, modified)
                owners.append(owner)
        if not owners and (named_owners or holders or self._span.covers(modified)):
            return False
        self._plan.add_stray(StrayBody(key, size, modified, tuple(owners)))
        return True

    def _find_witness(self, owner: PermanentId | None, modified: float) -> CatalogueRecord | None:
        """Return the latest record of an account, except those of databases that have lost the time of a body.

        If the catalogue lacks messages of the account, the result is a record that proves no deletion.
        """
        records = [] if owner is None else self._plan.list_records(owner)
        latest = max(records, key=lambda record: record.at, default=None)
        if latest is None or latest.status == "deleted":
            return latest
        witnesses = [one for one in records if owner not in self._gaps and self._span.is_known_to(one, modified)]
        return max(witnesses, key=lambda record: record.at, default=attrs.evolve(latest, boxes=(), at=0.0))

    def _find_recorded_owner(self, named: LabelledOwner, uid_validity: int | None = None) -> PermanentId | None:
        """Return the account of the catalogue that a label means; None if there is none, or more than one."""
        plan = self._plan
        if named.permanent_id and plan.find_account(named.permanent_id) is not None:
            return named.permanent_id
        by_address = plan.list_recorded_holders(named.address)
        by_mailbox = [] if uid_validity is None else plan.list_mailbox_owners(uid_validity)
        # Imported mailboxes of several accounts can have one UIDVALIDITY.
        candidates = [owner for owner in by_mailbox if owner in by_address] or by_address
        if len(candidates) != 1:
            return None
        record = plan.find_account(candidates[0])
        # A record with another id is that of another person. One without an id is from before schema 76.
        return None if named.permanent_id and record is not None and record.permanent_id else candidates[0]

    def _is_gone(self, named: LabelledOwner, modified: float) -> bool:
        """Tell whether an account that the catalogue lacks was deleted for good, and is not just too new."""
        return self._plan.is_gone(named.permanent_id) if named.permanent_id else self._span.covers(modified)

    def _was_deleted(self, record: CatalogueRecord, modified: float, margin: float) -> bool:
        """Tell whether a body that a record does not mention is older than the record, or its account is deleted."""
        return record.status == "deleted" or min(record.since, self._span.since) < modified < record.at - margin

    def _name_owner(self, named: LabelledOwner) -> PermanentId:
        return named.permanent_id or derive_owner(f"{self._source}/{named.address}")

    def _note_address(self, named: LabelledOwner, owner: PermanentId, modified: float) -> None:
        if named.address:
            # Only a label with an id can take an address from an account of the catalogue.
            self._plan.add_labelled_name(named.address, owner, modified if named.permanent_id else 0.0)


def _names_as_deleted(record: CatalogueRecord, key: str, modified: float) -> bool:
    """Tell whether a record has a body among its deleted ones, and the body was not uploaded again since."""
    return modified <= record.at and find_content_name(key) in map(find_content_name, record.deleted_bodies)


def _has_final_number(record: CatalogueRecord, location: CatalogueLocation) -> bool:
    """Tell whether a record of the same database covers a location's UID, under the mailbox's earlier UIDVALIDITY."""
    own = location.uid_validity
    return bool(location.mailbox_id) and any(
        (box.id, box.name) == (location.mailbox_id, location.mailbox)
        and box.uid_validity < own
        and box.uid_validity != derive_uid_validity(own, box.id)
        and location.uid < box.uid_next
        for box in record.boxes
    )


def _knows_mailbox(record: CatalogueRecord, location: CatalogueLocation, validity: int, modified: float) -> bool:
    """Tell whether the mailbox of a location is older than a record that lacks its planned `validity`.

    The record may name it as deleted, or have it with another name and the id that a rebuild has given it.
    """
    own = location.uid_validity
    if any(deleted == own and (validity == own or name == location.mailbox) for name, deleted in record.deleted_boxes):
        return True
    return modified < record.since and any(box.uid_validity == own for box in record.boxes)


def _has_successor(record: CatalogueRecord, location: CatalogueLocation) -> bool:
    """Tell whether a record has the mailbox of an earlier message, with a new id from a rebuild or restore."""
    is_earlier = location.internal_date.timestamp() < record.at
    return is_earlier and any(
        (box.name, box.uid_validity) == (location.mailbox, location.uid_validity) for box in record.boxes
    )
