"""Reads what the object store knows about accounts and messages: the catalogue, its supplements, and the labels.

A body that is older than the catalogue but not mentioned in it was deleted, and is not restored.
"""

import math
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeVar

import attrs

from sora import aio
from sora.core.errors import Corrupt
from sora.core.ids import PermanentId
from sora.mail import catalogue
from sora.mail.catalogue import CatalogueKey, CatalogueRecord
from sora.mail.catalogue_supplements import decode_supplement, make_supplements_prefix
from sora.mail.object_labels import LabelledOwner, decode_label
from sora.mail.rebuild import label_reading
from sora.mail.rebuild.catalogue_listing import CatalogueListing, list_catalogue
from sora.mail.rebuild.label_reading import CatalogueSpan, LabelReader, ListedObject
from sora.mail.rebuild.late_objects import LateObjectFinder, may_have_bodies
from sora.mail.rebuild.plan import RebuildPlan, StrayBody
from sora.mail.uploaded_blobs import UPLOAD_LABEL
from sora.storage import packs
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import PackStore, iterate_object_pages
from sora.storage.packs import find_object_name
from sora.storage.seal import SealingKeyMissing

T = TypeVar("T")

REQUESTS_AT_ONCE: Final = 32
"""The number of parallel requests to the object store."""
_BODY_KEY: Final = re.compile(r"(.+)/[0-9a-f]{2}/([0-9a-f]{64})\.[0-9a-f]+")
_MISSING_KEY: Final = re.compile(rf"({catalogue.MISSING_PREFIX}[0-9a-f-]+)/([0-9]+)/[0-9a-f]+")


@attrs.define
class SurveyFindings:
    """The results of a survey, besides the plan."""

    objects: int = 0
    deleted_count: int = 0
    """Bodies that had been deleted from all accounts."""
    source: str = ""
    """The names of the databases whose catalogue was read."""
    unreadable: list[str] = attrs.Factory(list)
    refusals: list[str] = attrs.Factory(list)
    """The objects that the catalogue lacks. They stop the survey, unless the operator accepts their loss."""
    notices: list[str] = attrs.Factory(list)
    has_unreadable_account: bool = False
    """Whether the record of an account is among the unreadable objects."""
    absent_records: list[str] = attrs.Factory(list)
    """A sentence for each record that the catalogue lacks, although it has parts of that account."""
    disputes: list[str] = attrs.Factory(list)
    """Contradictions between objects, which the operator must settle."""
    databases: dict[str, bool] = attrs.Factory(dict)
    """The databases in the catalogue, and whether the accounts of each are complete."""
    replaced: list[str] = attrs.Factory(list)
    """The other databases whose objects a complete rebuild deletes."""
    since: float = float("inf")
    """The catalogue knows nothing of objects that were stored before this time."""
    is_final: bool = False
    """Whether the catalogue of each replaced database was written after its last change."""
    unclaimed: frozenset[str] = frozenset()
    """The bodies for which an earlier rebuild has found no owner."""


def find_scope(key: str) -> str | None:
    """Return the dedup scope in the key of a body; None if the key is not that of a body."""
    match = _BODY_KEY.fullmatch(find_object_name(key))
    return None if match is None else match[1]


def find_hash(key: str) -> bytes:
    """Return the hash in the key of a body."""
    match = _BODY_KEY.fullmatch(find_object_name(key))
    return b"" if match is None else bytes.fromhex(match[2])


class ObjectSurvey:
    """Reads the object store, and adds what it finds to a plan."""

    def __init__(
        self,
        plan: RebuildPlan,
        objects: PackStore,
        store: MailStore,
        thread: BlockingRunner,
        *,
        origin: CatalogueOrigin,
        earlier_objects: Container[str] = (),
        accepts_missing_parts: bool = False,
        interval: float = 0.0,
        show_progress: Callable[[int], None] = lambda _: None,
    ) -> None:
        """`origin` is the present database, `interval` the catalogue's update interval in seconds.

        The database knows all mail in `earlier_objects` that was not deleted.
        """
        self._database = origin.name
        self._began = origin.since
        self._lost_time = origin.lost_time
        self._earlier_objects = earlier_objects
        self._accepts_missing_parts = accepts_missing_parts
        self._gaps: set[PermanentId] = set()
        """The accounts of which the catalogue lacks messages for good."""
        self._lost_times: set[tuple[float, ...]] = set()
        self._marked_records: dict[PermanentId, tuple[str, CatalogueRecord]] = {}
        """The latest record of each account that is marked as gone, with its key."""
        self._plan = plan
        self._objects = objects
        self._store = store
        self._run_in_thread = thread
        self._interval = interval
        self._show_progress = show_progress
        self._span = CatalogueSpan(float("inf"), 0.0, is_complete=False)
        self._labels = LabelReader(plan, self._span, "")
        self.late_objects = LateObjectFinder(plan, store, thread, origin.name)
        self.findings = SurveyFindings()

    async def survey_accounts(self) -> SurveyFindings:
        """Read only the records of accounts in the catalogues of earlier databases. Raises as `survey_objects`."""
        listing = await self._list_databases()
        await self._read_marks()
        for name in listing.list_sources():
            await self._read_catalogue(name, "accounts")
        return self.findings

    async def survey_objects(self) -> SurveyFindings:
        """Read the whole object store. Raises `ObjectStoreUnavailable`."""
        listing = await self._list_databases()
        databases = self.findings.databases
        # The catalogue of the present database is needed only if there is no other: the database itself has this data,
        # unless it was restored to an earlier moment.
        others = listing.list_sources()
        self.findings.source = " ".join(sorted(others or databases))
        await self._read_marks()
        unclaimed = await self._read_object((catalogue.UNCLAIMED_KEY, 0, 0.0)) or b""
        self.findings.unclaimed = frozenset(unclaimed.decode("utf-8", "replace").splitlines())
        for name in others or databases:
            await self._read_catalogue(name, "accounts")
            await self._read_catalogue(name, "messages")
        await self._report_absent_objects()
        if self.findings.refusals:
            return self.findings
        await self._read_missing_parts()
        await self._report_disputed_accounts()
        oldest_database = self.findings.since
        with suppress(ValueError, Corrupt):
            since = await self._unseal(self._objects.get(catalogue.SINCE_KEY))
            self.findings.since = min(self.findings.since, float(since or "inf"))
        until = (
            await self._run_in_thread(self._plan.find_latest_time) - 2 * self._interval - label_reading.UPLOAD_MARGIN
        )
        ends = {name: await self._read_end(name) for name in others}
        until, self.findings.is_final = max([until, *ends.values()]), bool(ends) and all(ends.values())
        is_complete = bool(databases) and all(databases[name] for name in others or databases)
        try:
            await self._unseal(self.late_objects.read_list(self._objects, self.findings.source, until))
        except Corrupt as error:
            self.findings.notices.append(f"{catalogue.SEEN_KEY}: {error}, so bodies that arrived late are not found")
        if self._gaps or self.findings.absent_records:
            until, is_complete = 0.0, False
        self._span = CatalogueSpan(
            self.findings.since, until, is_complete, tuple(self._lost_times), self.findings.is_final, oldest_database
        )
        self._labels = LabelReader(self._plan, self._span, self.findings.source, self._gaps)
        for name in (*(others or databases), *listing.list_unrecorded()):
            await self._read_supplements(name, ends.get(name, 0.0))
        async for page in iterate_object_pages(self._objects):
            await self._survey_page(page)
        if self.findings.absent_records or self.findings.has_unreadable_account:
            await self._run_in_thread(self._plan.dispute_shared_addresses)
        if self._lost_time is None and not others:
            await self._report_missing_catalogue()
        return self.findings

    async def _report_missing_catalogue(self) -> None:
        """Warn of a rebuild without any record. After a restore that is usual: a backup has no catalogue."""
        if not self.findings.objects and not self.findings.databases:
            self.findings.notices.append("the object store is empty: is it the right one, and is its disk mounted?")
        elif self.findings.objects and not await self._run_in_thread(self._plan.find_latest_time):
            self.findings.notices.append("the catalogue describes no account, so settings and later moves are unknown")

    async def _list_databases(self) -> CatalogueListing:
        listing = await list_catalogue(self._objects, self._database)
        self.findings.databases = {
            name: one.is_whole
            for name, one in listing.databases.items()
            if one.has_catalogue and (name == self._database or not one.is_retired)
        }
        self.findings.replaced = listing.list_replaced()
        self.findings.absent_records = listing.describe_absent_records()
        return listing

    async def _unseal(self, reading: Awaitable[T]) -> T:
        """Return what is read. If the operator accepts losses, an object whose key is missing counts as damaged."""
        try:
            return await reading
        except SealingKeyMissing as error:
            if self._accepts_missing_parts:
                raise Corrupt(str(error)) from None
            raise

    async def _survey_page(self, page: Sequence[ListedObject]) -> None:
        """Survey the single bodies and the packs among some objects."""
        singles = [listed for listed in page if may_have_bodies(listed[0]) and not packs.is_pack_key(listed[0])]
        held = [listed for listed in page if packs.is_pack_key(listed[0])]
        late = await self.late_objects.find_late(page)
        await self._survey_bodies(singles, {}, late)
        for start in range(0, len(held), REQUESTS_AT_ONCE):
            await self._survey_packs(held[start : start + REQUESTS_AT_ONCE], late)

    async def _read_marks(self) -> None:
        """Read which accounts are gone, and when accounts were purged."""
        async for page in iterate_object_pages(self._objects, catalogue.GONE_PREFIX):
            gone = [(key.removeprefix(catalogue.GONE_PREFIX), modified) for key, _, modified in page]
            await self._run_in_thread(self._plan.add_gone, gone)
        async for page in iterate_object_pages(self._objects, catalogue.PURGED_PREFIX):
            # A copy of the bucket can make a mark look new, and so can the wrong clock of a host.
            skew = label_reading.STORE_SKEW
            purges = [
                (purge[0], min(purge[1], modified + skew), min(modified, purge[1] + skew))
                for key, _, modified in page
                if (purge := catalogue.read_purge_key(key))
            ]
            await self._run_in_thread(self._plan.add_purges, purges)

    async def _report_absent_objects(self) -> None:
        """Name the parts that records need, and the records that parts need, if the object store lacks them."""
        for lack in self.findings.absent_records:
            self._report_absence(None, lack)
        for owner, address, count, key in await self._run_in_thread(self._plan.summarize_absent_parts):
            lack = f"{address}: the catalogue lacks {key}" + f" and {count - 1:,} more parts" * (count > 1)
            # Contacts sort after messages, and the account's report names those that are given up.
            if "/contacts/" not in key or not self._accepts_missing_parts:
                self._report_absence(owner, lack)

    def _report_absence(self, owner: PermanentId | None, lack: str) -> None:
        if self._accepts_missing_parts:
            self._add_gap(owner, lack)
        else:
            self.findings.refusals.append(lack)

    def _add_gap(self, owner: PermanentId | None, reason: str) -> None:
        """Let all labels of an account count, because no record proves a deletion."""
        if owner is not None:
            self._gaps.add(owner)
        self.findings.notices.append(f"{reason}, so some of its mail may be missing or misplaced, or deleted mail back")

    async def _report_disputed_accounts(self) -> None:
        """Name the accounts that are gone by their mark, but present by their latest record, and without a purge.

        Earlier versions have left such a mark for a purged account, and also for one that was undeleted.
        """
        for owner, (key, record) in self._marked_records.items():
            is_left_out = record.status != "deleted" and await self._run_in_thread(self._plan.is_gone, owner)
            if is_left_out and await self._store.accounts.find_account(owner) is None:
                self.findings.disputes.append(
                    f"{record.address}: it is left out, because it may have been purged. If so, delete the object"
                    f" {key}, else {catalogue.GONE_PREFIX}{owner}, and repeat the command"
                )

    async def _read_end(self, database: str) -> float:
        """Return when a database's final catalogue was written; 0 if it has none."""
        try:
            end = await self._unseal(self._objects.get(catalogue.make_completion_key(database)))
            return float(end or 0)
        except (ValueError, Corrupt):
            return 0.0

    async def _survey_packs(self, page: Sequence[ListedObject], late_packs: Container[str]) -> None:
        """Read the lists of bodies in packs, with their labels."""

        async def contents(body: ListedObject) -> list[packs.PackedBody]:
            try:
                return await self._unseal(self._objects.list_packed_bodies(body[0]))
            except Corrupt as error:
                self.findings.unreadable.append(f"{body[0]}: {error}")
                return []

        pack_contents = await self._ask_for_each(page, contents)
        bodies = [
            (body.key, body.size, modified)
            for (_, _, modified), held in zip(page, pack_contents, strict=True)
            for body in held
        ]
        late = {
            one.key for pack, held in zip(page, pack_contents, strict=True) if pack[0] in late_packs for one in held
        }
        await self._survey_bodies(bodies, {body.key: body.label for held in pack_contents for body in held}, late)

    async def _read_catalogue(self, database: str, kind: str) -> None:
        async def read_or_return_error(listed: ListedObject) -> bytes | Corrupt | None:
            try:
                return await self._unseal(self._objects.get(listed[0]))
            except Corrupt as error:
                return error

        async for page in iterate_object_pages(self._objects, f"{catalogue.PREFIX}{database}/{kind}/"):
            known = [listed for listed in page if catalogue.read_key(listed[0])]
            await self._run_in_thread(self._plan.mark_parts_present, [listed[0] for listed in page])
            contents = await self._ask_for_each(known, read_or_return_error)
            for (text, _, modified), data in zip(known, contents, strict=True):
                key = catalogue.read_key(text)
                if key is None or data is None:
                    continue
                try:
                    if isinstance(data, Corrupt):
                        raise data
                    if key.uid_validity is None:
                        await self._add_account(key, catalogue.decode_record(data), modified)
                    else:
                        await self._add_part(key, key.uid_validity, data)
                except Corrupt as error:
                    self.findings.unreadable.append(f"{text}: {error}")
                    if key.uid_validity is None:
                        self.findings.has_unreadable_account = True

    async def _read_missing_parts(self) -> None:
        """Read the messages whose bodies an earlier run has lacked."""
        async for page in iterate_object_pages(self._objects, catalogue.MISSING_PREFIX):
            for (key, _, _), data in zip(page, await self._ask_for_each(page, self._read_object), strict=True):
                if data is None or (match := _MISSING_KEY.fullmatch(key)) is None:
                    continue
                try:
                    entries = catalogue.decode_part(data)
                except Corrupt as error:
                    self.findings.unreadable.append(f"{key}: {error}")
                else:
                    await self._run_in_thread(self._plan.add_missing_part, key, match[1], int(match[2]), entries)

    async def _read_supplements(self, database: str, end: float) -> None:
        """Read all that are newer than the final catalogue, since the record of a single account may be days behind."""
        lost = self._lost_time
        async for page in iterate_object_pages(self._objects, make_supplements_prefix(database)):
            recent = [listed for listed in page if listed[2] > end]
            for start in range(0, len(recent), REQUESTS_AT_ONCE):
                some = recent[start : start + REQUESTS_AT_ONCE]
                for listed, data in zip(some, await self._ask_for_each(some, self._read_object), strict=True):
                    if not data:
                        continue
                    try:
                        supplement = decode_supplement(data)
                    except Corrupt as error:
                        self.findings.unreadable.append(f"{listed[0]}: {error}")
                        continue
                    if lost is None or supplement.at > lost.since:
                        await self._run_in_thread(self._labels.add_supplement, supplement)

    async def _read_object(self, listed: ListedObject) -> bytes | None:
        try:
            return await self._unseal(self._objects.get(listed[0]))
        except Corrupt as error:
            self.findings.unreadable.append(f"{listed[0]}: {error}")
            return None

    async def _ask_for_each(
        self, page: Sequence[ListedObject], ask: "Callable[[ListedObject], Awaitable[T]]"
    ) -> "list[T]":
        answers: list[T] = []
        for start in range(0, len(page), REQUESTS_AT_ONCE):
            answers += await aio.gather([aio.start(ask(listed)) for listed in page[start : start + REQUESTS_AT_ONCE]])
        return answers

    # ------------------------------------------------------------ the catalogue

    async def _add_account(self, key: CatalogueKey, record: CatalogueRecord, modified: float) -> None:
        self.findings.since = min(self.findings.since, record.since)
        self._lost_times.add(record.lost_time)
        if await self._run_in_thread(self._plan.was_purged_after, record.permanent_id, record.at):
            record = attrs.evolve(record, status="deleted")
        else:
            await self._weigh_mark(key, record, modified)
            record = await self._adapt_to_restore(key, record)
        owner = await self._run_in_thread(self._plan.add_account, key.database, record)
        for box in record.boxes:
            await self._run_in_thread(self._plan.add_mailbox, owner, box)
        # The present database has the mail of its own parts, and its servers may delete one at any moment.
        if key.database == self._database or not await self._needs_parts(key, record):
            return
        parts = [*catalogue.list_part_keys(key.database, record), *record.contact_keys]
        await self._run_in_thread(self._plan.await_parts, owner, parts)
        counts = Counter(box.uid_validity for box in record.boxes)
        if any(counts[box.uid_validity] > 1 and box.uid_next > 1 for box in record.boxes):
            self._add_gap(owner, f"{record.address}: an earlier version has mixed up mailboxes of one UIDVALIDITY")

    async def _needs_parts(self, key: CatalogueKey, record: CatalogueRecord) -> bool:
        """Tell whether the messages of a record count."""
        is_gone = record.status == "deleted" or await self._run_in_thread(self._plan.is_gone, record.permanent_id)
        return not is_gone and not self._is_outdated(key, record, margin=label_reading.STORE_SKEW)

    async def _weigh_mark(self, key: CatalogueKey, record: CatalogueRecord, modified: float) -> None:
        """Disregard the mark of an account as gone if a record of the present account is newer."""
        owner = record.permanent_id
        if not await self._run_in_thread(self._plan.is_gone, owner):
            return
        if owner not in self._marked_records or self._marked_records[owner][1].at <= record.at:
            self._marked_records[owner] = catalogue.make_account_key(key.database, record.account), record
        if record.status != "deleted":
            # Earlier versions have left the mark of an account that was undeleted. A copy of the bucket can make an
            # old record look new.
            written_at = min(modified, record.at + label_reading.STORE_SKEW)
            await self._run_in_thread(self._plan.remove_gone, owner, written_at)

    async def _adapt_to_restore(self, key: CatalogueKey, record: CatalogueRecord) -> CatalogueRecord:
        """Return a record with the status that its account has after a restore."""
        if self._lost_time is not None and record.permanent_id:
            row = await self._store.accounts.find_account(record.permanent_id)
            if row is not None and row.status is not AccountStatus.DELETED:
                # The restore has undone a deletion, so the account gets its later mail too. If it was purged, it has no
                # record of its deletion, but may have an outdated one from before an earlier restore.
                if record.status == "deleted":
                    await self._run_in_thread(self._plan.remove_gone, record.permanent_id, math.inf)
                record = attrs.evolve(record, status=row.status.value)
            elif row is None and self._is_outdated(key, record, margin=label_reading.CLOCK_SKEW):
                record = attrs.evolve(record, status="deleted")
        return record

    def _is_outdated(self, key: CatalogueKey, record: CatalogueRecord, *, margin: float) -> bool:
        """Tell whether the present database wrote a record before the moment to which it was set back."""
        lost = self._lost_time
        return lost is not None and key.database == lost.former_name and record.since <= record.at < lost.since - margin

    async def _add_part(self, key: CatalogueKey, uid_validity: int, data: bytes) -> None:
        owner, record = await self._run_in_thread(self._plan.find_account_by_id, key.database, key.account) or (
            "",
            None,
        )
        # An account without this mailbox means that the process was killed while it wrote the catalogue.
        if record is None or all(box.uid_validity != uid_validity for box in record.boxes):
            return
        # It is unknown to which of several mailboxes a part belongs, and a restored one may be shared.
        is_ambiguous = self._lost_time is not None and record.count_mailboxes(uid_validity) > 1
        if is_ambiguous or not await self._needs_parts(key, record):
            return
        try:
            entries = catalogue.decode_part(data)
        except Corrupt as error:
            raise Corrupt(f"{record.address}: {error}") from None
        await self._run_in_thread(self._plan.add_messages, owner, uid_validity, entries, None, record.at)

    # ------------------------------------------------------------ bodies

    async def _survey_bodies(
        self, page: Sequence[ListedObject], labels_by_key: Mapping[str, str], late: Container[str]
    ) -> None:
        """Match bodies with planned messages, and read the labels of the others.

        `labels_by_key` has labels that are already known. The `late` bodies have arrived after a rebuild.
        """
        self.findings.objects += len(page)
        self._show_progress(self.findings.objects)
        matched = await self._run_in_thread(self._plan.match_objects, page)
        bodies_to_read = await self._choose_labels(page, matched, late)
        labels = await self._ask_for_each(bodies_to_read, lambda listed: self._read_label(listed[0], labels_by_key))
        for listed, text in zip(bodies_to_read, labels, strict=True):
            if isinstance(text, Corrupt):
                self.findings.unreadable.append(f"{listed[0]}: {text}")
                continue
            if text == UPLOAD_LABEL:
                continue
            places, owners = decode_label(text or "")
            if listed[0] in late and listed[0] not in matched:
                owners += [LabelledOwner(place.address, place.permanent_id) for place in places]
                owners = [await self.late_objects.find_heir(self._objects, owner) for owner in dict.fromkeys(owners)]
                is_added = await self._run_in_thread(self._labels.add_stray, listed, list(dict.fromkeys(owners)), True)
            elif places:
                is_added = any([await self._run_in_thread(self._labels.add_message, listed, one) for one in places])
            elif listed[0] in matched and not owners:
                continue
            else:
                is_added = await self._run_in_thread(self._labels.add_stray, listed, owners)
            if is_added or listed[0] in matched:
                continue
            if listed[0] in self.findings.unclaimed:
                await self._run_in_thread(self._plan.add_stray, StrayBody(*listed, ()))
            else:
                self.findings.deleted_count += 1

    async def _choose_labels(
        self, page: Sequence[ListedObject], matched: Container[str], late: Container[str]
    ) -> list[ListedObject]:
        """Return the bodies whose labels may name a message that neither the plan nor the database has."""
        bodies = [one for one in page if find_scope(one[0]) is not None and (one[0] in late or self._may_be_lost(one))]
        planned = [listed for listed in bodies if listed[0] in matched]
        shared = await self._run_in_thread(self._labels.find_shared, planned)
        # If several messages share a body, the catalogue may have only the first one.
        planned = [listed for listed in planned if listed[2] > self._span.until or listed[0] in shared]
        others = [listed for listed in bodies if listed[0] not in matched]
        keys = [key for key, _, _ in (*others, *planned)]
        known_keys = await self._store.checks.find_known_keys(keys) if keys else set()
        return [listed for listed in others if listed[0] not in known_keys] + [
            listed for listed in planned if not (listed[0] in known_keys and self._is_from_earlier_run(listed))
        ]

    def _is_from_earlier_run(self, listed: ListedObject) -> bool:
        """Tell whether a body of the present database was uploaded after a rebuild, with a provisional UIDVALIDITY."""
        if self._lost_time is not None or self.findings.source == self._database:
            return False
        # A rebuild takes over single objects, but never a part of a pack.
        return packs.find_slot(listed[0]) is not None or listed[2] > self._began + label_reading.CLOCK_SKEW

    def _may_be_lost(self, listed: ListedObject) -> bool:
        """Tell whether the present database may never have known the message of a body."""
        key, _, modified = listed
        slot, lost = packs.find_slot(key), self._lost_time
        if key in self.findings.unclaimed:
            return True
        return (key if slot is None else slot.pack) not in self._earlier_objects and (
            lost is None or lost.since - label_reading.STORE_SKEW < modified < lost.until + label_reading.STORE_SKEW
        )

    async def _read_label(self, key: str, labels_by_key: Mapping[str, str]) -> str | Corrupt | None:
        try:
            return labels_by_key[key] if key in labels_by_key else await self._unseal(self._objects.read_label(key))
        except Corrupt as error:
            return error
