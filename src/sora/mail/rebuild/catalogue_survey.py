"""Reads the records and parts of the catalogue into a plan, and notes what is damaged or absent."""

import math
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

import attrs

from sora import aio
from sora.core.errors import Corrupt
from sora.core.ids import PermanentId
from sora.mail import catalogue
from sora.mail.catalogue import CatalogueKey, CatalogueRecord
from sora.mail.rebuild import label_reading
from sora.mail.rebuild.catalogue_listing import list_catalogue
from sora.mail.rebuild.label_reading import ListedObject
from sora.mail.rebuild.plan import RebuildPlan
from sora.mail.rebuild.survey_findings import SurveyFindings
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import PackStore, iterate_object_pages

T = TypeVar("T")

REQUESTS_AT_ONCE: Final = 32
"""The number of parallel requests to the object store."""
_MISSING_KEY: Final = re.compile(rf"({catalogue.MISSING_PREFIX}[0-9a-f-]+)/([0-9]+)/[0-9a-f]+")


async def ask_for_each(page: Sequence[ListedObject], ask: Callable[[ListedObject], Awaitable[T]]) -> list[T]:
    """Return the answer for each object, in their order."""
    answers: list[T] = []
    for start in range(0, len(page), REQUESTS_AT_ONCE):
        answers += await aio.gather([aio.start(ask(listed)) for listed in page[start : start + REQUESTS_AT_ONCE]])
    return answers


class CatalogueSurvey:
    """Adds what the catalogue has to a plan. Raises `ObjectStoreUnavailable`."""

    def __init__(
        self,
        plan: RebuildPlan,
        objects: PackStore,
        store: MailStore,
        thread: BlockingRunner,
        *,
        origin: CatalogueOrigin,
        accepts_missing_parts: bool,
    ) -> None:
        """`origin` is the present database."""
        self._database = origin.name
        self._lost_time = origin.lost_time
        self._accepts_missing_parts = accepts_missing_parts
        self._marked_records: dict[PermanentId, tuple[str, CatalogueRecord]] = {}
        """The latest record of each account that is marked as gone, with its key."""
        self._plan = plan
        self._objects = objects
        self._store = store
        self._run_in_thread = thread
        self.gaps: set[PermanentId] = set()
        """The accounts of which the catalogue lacks messages for good."""
        self.lost_times: set[tuple[float, ...]] = set()
        """The times that databases lacked when they wrote their records."""
        self.findings = SurveyFindings()

    async def survey_accounts(self) -> SurveyFindings:
        """Read only the records of accounts in the catalogues of earlier databases."""
        self.findings.listing = await list_catalogue(self._objects, self._database)
        await self._read_marks()
        for name in self.findings.listing.list_sources():
            await self._read_catalogue(name, "accounts")
        return self.findings

    async def survey_accounts_and_messages(self) -> list[str]:
        """Read whole catalogues, and return the names of their databases."""
        listing = self.findings.listing = await list_catalogue(self._objects, self._database)
        # The catalogue of the present database is needed only if there is no other: the database itself has this data,
        # unless it was restored to an earlier moment.
        names = listing.list_sources() or listing.list_catalogued()
        self.findings.source = " ".join(sorted(names))
        await self._read_marks()
        unclaimed = await self.read_object((catalogue.UNCLAIMED_KEY, 0, 0.0)) or b""
        self.findings.unclaimed = frozenset(unclaimed.decode("utf-8", "replace").splitlines())
        for name in names:
            await self._read_catalogue(name, "accounts")
            await self._read_catalogue(name, "messages")
        await self._report_absent_objects()
        if not self.findings.refusals:
            await self._read_missing_parts()
            await self._report_disputed_accounts()
        return names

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
        for lack in self.findings.listing.describe_absent_records():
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
            self.gaps.add(owner)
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

    async def _read_catalogue(self, database: str, kind: str) -> None:
        async def read_or_return_error(listed: ListedObject) -> bytes | Corrupt | None:
            try:
                return await self._objects.get(listed[0])
            except Corrupt as error:
                return error

        async for page in iterate_object_pages(self._objects, f"{catalogue.PREFIX}{database}/{kind}/"):
            known = [listed for listed in page if catalogue.read_key(listed[0])]
            await self._run_in_thread(self._plan.mark_parts_present, [listed[0] for listed in page])
            contents = await ask_for_each(known, read_or_return_error)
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
            for (key, _, _), data in zip(page, await ask_for_each(page, self.read_object), strict=True):
                if data is None or (match := _MISSING_KEY.fullmatch(key)) is None:
                    continue
                try:
                    entries = catalogue.decode_part(data)
                except Corrupt as error:
                    self.findings.unreadable.append(f"{key}: {error}")
                else:
                    await self._run_in_thread(self._plan.add_missing_part, key, match[1], int(match[2]), entries)

    async def read_object(self, listed: ListedObject) -> bytes | None:
        """Return an object. A damaged one is noted among the findings, and counts as absent."""
        try:
            return await self._objects.get(listed[0])
        except Corrupt as error:
            self.findings.unreadable.append(f"{listed[0]}: {error}")
            return None

    async def _add_account(self, key: CatalogueKey, record: CatalogueRecord, modified: float) -> None:
        self.findings.since = min(self.findings.since, record.since)
        self.lost_times.add(record.lost_time)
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
