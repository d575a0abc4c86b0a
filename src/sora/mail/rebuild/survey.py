"""Reads what the object store knows about accounts and messages: the catalogue, its supplements, and the labels.

A body that is older than the catalogue but not mentioned in it was deleted, and is not restored.
"""

import re
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from typing import Final

from sora.core.errors import Corrupt
from sora.mail import catalogue
from sora.mail.catalogue_supplements import decode_supplement, make_supplements_prefix
from sora.mail.object_labels import LabelledOwner, decode_label
from sora.mail.rebuild import label_reading
from sora.mail.rebuild.catalogue_survey import REQUESTS_AT_ONCE, CatalogueSurvey, ask_for_each
from sora.mail.rebuild.label_reading import CatalogueSpan, LabelReader, ListedObject
from sora.mail.rebuild.late_objects import LateObjectFinder, may_have_bodies
from sora.mail.rebuild.plan import RebuildPlan, StrayBody
from sora.mail.rebuild.survey_findings import SurveyFindings
from sora.mail.uploaded_blobs import UPLOAD_LABEL
from sora.storage import packs
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import PackStore, iterate_object_pages
from sora.storage.packs import find_object_name

_BODY_KEY: Final = re.compile(r"(.+)/[0-9a-f]{2}/([0-9a-f]{64})\.[0-9a-f]+")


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
        earlier_objects: Container[str],
        accepts_missing_parts: bool,
        interval: float,
        show_progress: Callable[[int], None],
    ) -> None:
        """`origin` is the present database, `interval` the catalogue's update interval in seconds.

        The database knows all mail in `earlier_objects` that was not deleted.
        """
        self._catalogue = CatalogueSurvey(
            plan, objects, store, thread, origin=origin, accepts_missing_parts=accepts_missing_parts
        )
        self._database = origin.name
        self._began = origin.since
        self._lost_time = origin.lost_time
        self._earlier_objects = earlier_objects
        self._plan = plan
        self._objects = objects
        self._store = store
        self._run_in_thread = thread
        self._interval = interval
        self._show_progress = show_progress
        self._span = CatalogueSpan(float("inf"), 0.0, is_complete=False)
        self._labels = LabelReader(plan, self._span, "")
        self.late_objects = LateObjectFinder(plan, store, thread, origin.name)
        self.findings = self._catalogue.findings

    async def survey_objects(self) -> SurveyFindings:
        """Read the whole object store. Raises `ObjectStoreUnavailable`."""
        names = await self._catalogue.survey_accounts_and_messages()
        if self.findings.refusals:
            return self.findings
        listing = self.findings.listing
        self._span = await self._read_span(names)
        self._labels = LabelReader(self._plan, self._span, self.findings.source, self._catalogue.gaps)
        for name in (*names, *listing.list_unrecorded()):
            await self._read_supplements(name, listing.databases[name].final_at)
        async for page in iterate_object_pages(self._objects):
            await self._survey_page(page)
        if listing.describe_absent_records() or self.findings.has_unreadable_account:
            await self._run_in_thread(self._plan.dispute_shared_addresses)
        if self._lost_time is None and not listing.list_sources():
            await self._report_missing_catalogue()
        return self.findings

    async def _read_span(self, names: Sequence[str]) -> CatalogueSpan:
        """Return the time whose mail the catalogues of some databases have."""
        findings, oldest_database = self.findings, self.findings.since
        with suppress(ValueError, Corrupt):
            findings.since = min(findings.since, float(await self._objects.get(catalogue.SINCE_KEY) or "inf"))
        latest = await self._run_in_thread(self._plan.find_latest_time)
        ends = [findings.listing.databases[name].final_at for name in findings.listing.list_sources()]
        until = max([latest - 2 * self._interval - label_reading.UPLOAD_MARGIN, *ends])
        is_complete = bool(names) and all(findings.listing.databases[name].is_whole for name in names)
        try:
            await self.late_objects.read_list(self._objects, findings.source, until)
        except Corrupt as error:
            findings.notices.append(f"{catalogue.SEEN_KEY}: {error}, so bodies that arrived late are not found")
        if self._catalogue.gaps or findings.listing.describe_absent_records():
            until, is_complete = 0.0, False
        lost_times = tuple(self._catalogue.lost_times)
        return CatalogueSpan(findings.since, until, is_complete, lost_times, findings.listing.is_final, oldest_database)

    async def _report_missing_catalogue(self) -> None:
        """Warn of a rebuild without any record. After a restore that is usual: a backup has no catalogue."""
        if not self.findings.objects and not self.findings.listing.list_catalogued():
            self.findings.notices.append("the object store is empty: is it the right one, and is its disk mounted?")
        elif self.findings.objects and not await self._run_in_thread(self._plan.find_latest_time):
            self.findings.notices.append("the catalogue describes no account, so settings and later moves are unknown")

    async def _survey_page(self, page: Sequence[ListedObject]) -> None:
        """Survey the single bodies and the packs among some objects."""
        singles = [listed for listed in page if may_have_bodies(listed[0]) and not packs.is_pack_key(listed[0])]
        held = [listed for listed in page if packs.is_pack_key(listed[0])]
        late = await self.late_objects.find_late(page)
        await self._survey_bodies(singles, {}, late)
        for start in range(0, len(held), REQUESTS_AT_ONCE):
            await self._survey_packs(held[start : start + REQUESTS_AT_ONCE], late)

    async def _survey_packs(self, page: Sequence[ListedObject], late_packs: Container[str]) -> None:
        """Read the lists of bodies in packs, with their labels."""

        async def contents(body: ListedObject) -> list[packs.PackedBody]:
            try:
                return await self._objects.list_packed_bodies(body[0])
            except Corrupt as error:
                self.findings.unreadable.append(f"{body[0]}: {error}")
                return []

        pack_contents = await ask_for_each(page, contents)
        bodies = [
            (body.key, body.size, modified)
            for (_, _, modified), held in zip(page, pack_contents, strict=True)
            for body in held
        ]
        late = {
            one.key for pack, held in zip(page, pack_contents, strict=True) if pack[0] in late_packs for one in held
        }
        await self._survey_bodies(bodies, {body.key: body.label for held in pack_contents for body in held}, late)

    async def _read_supplements(self, database: str, end: float) -> None:
        """Read all that are newer than the final catalogue, since the record of a single account may be days behind."""
        lost = self._lost_time
        async for page in iterate_object_pages(self._objects, make_supplements_prefix(database)):
            recent = [listed for listed in page if listed[2] > end]
            for start in range(0, len(recent), REQUESTS_AT_ONCE):
                some = recent[start : start + REQUESTS_AT_ONCE]
                for listed, data in zip(some, await ask_for_each(some, self._catalogue.read_object), strict=True):
                    if not data:
                        continue
                    try:
                        supplement = decode_supplement(data)
                    except Corrupt as error:
                        self.findings.unreadable.append(f"{listed[0]}: {error}")
                        continue
                    if lost is None or supplement.at > lost.since:
                        await self._run_in_thread(self._labels.add_supplement, supplement)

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
        labels = await ask_for_each(bodies_to_read, lambda listed: self._read_label(listed[0], labels_by_key))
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
            return labels_by_key[key] if key in labels_by_key else await self._objects.read_label(key)
        except Corrupt as error:
            return error
