"""Adds the texts of attachments to the search texts of their bodies, in one process of all nodes."""

import secrets
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import attrs
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import Temporary
from sora.core.ids import AccountId, BodyId
from sora.extraction.launcher import ExtractionUnavailable
from sora.extraction.outcome import ExtractionOutcome
from sora.jobs.item_guard import ObjectAccess
from sora.jobs.text_packing import TextPacker
from sora.jobs.worker import BackgroundWorker
from sora.mail.reading.message_reader import split_sizes
from sora.mail.texts.attachment_reader import AttachmentReader
from sora.mail.texts.text_reader import TextReader
from sora.mime.description import VERSION
from sora.observe import metrics
from sora.storage.held_lease import HeldLease, hold_lease
from sora.storage.interfaces.leases import LeaseStore
from sora.storage.interfaces.mail_store import BodySource
from sora.storage.interfaces.texts import TextStore, WaitingAttachments
from sora.storage.text_packs import BodyTexts
from sora.storage.transfers.budget import MemoryClaim, MessageMemory

log = Logger()

_NAME: Final = "attachments"
_INTERVAL: Final = 5.0
_LEASE: Final = 60.0
_BODIES_AT_ONCE: Final = 64
_BATCH_SECONDS: Final = 5.0
_BATCH_OCTETS: Final = 1_048_576
"""Texts are stored, and newer mail gets its turn, after so much time or text."""
_READ_OCTETS: Final = 4_194_304
"""Octets of bodies that are read together; a larger body is read alone."""
_REPORT_INTERVAL: Final = 30.0
_UNREMARKABLE: Final = (ExtractionOutcome.EXTRACTED, ExtractionOutcome.EMPTY, ExtractionOutcome.UNSUPPORTED)


class AttachmentExtractor(BackgroundWorker):
    """Reads the attachments of the bodies that wait for it, the newest first. Their accounts take turns."""

    def __init__(
        self,
        texts: TextStore,
        leases: LeaseStore,
        bodies: BodySource,
        *,
        attachments: AttachmentReader,
        reader: TextReader,
        packer: TextPacker,
        clock: IReactorTime,
        memory: MessageMemory | None = None,
    ) -> None:
        super().__init__(_NAME, clock=clock, interval=_INTERVAL, backoff_max=300.0)
        self._texts = texts
        self._leases = leases
        self._bodies = bodies
        self._attachments = attachments
        self._reader = reader
        self._packer = packer
        self._memory = memory or MessageMemory()
        self._holder = secrets.token_hex(8)
        self._report_at = 0.0
        self._served: deque[AccountId] = deque(maxlen=_BODIES_AT_ONCE)
        """The accounts that were served last, the latest at the end."""
        self._unavailable: ExtractionUnavailable | None = None

    async def step(self) -> bool:
        """Read and store the texts of some bodies. Accounts that were served longest ago come first."""
        if self._clock.seconds() >= self._report_at:
            self._report_at = self._clock.seconds() + _REPORT_INTERVAL
            metrics.ATTACHMENTS_WAITING.set((await self._texts.count_waiting_attachments())[0])
        waiting = await self._texts.list_waiting_attachments(VERSION, limit=_BODIES_AT_ONCE)
        if not waiting:
            return False
        async with hold_lease(self._leases, _NAME, holder=self._holder, seconds=_LEASE, clock=self._clock) as lease:
            if lease is None:
                self.announce_work()
                return False
            places = {account: place for place, account in enumerate(self._served)}
            newest = {one.account: place for place, one in reversed(list(enumerate(waiting)))}
            waiting.sort(key=lambda one: (places.get(one.account, -1), newest[one.account]))
            texts = await self._extract_batch(waiting, lease)
            accounts = {one.account for one in waiting if one.body.id in texts}
            store = partial(self._pack_account, waiting, texts)
            await aio.run_for_each(accounts, store, concurrency=self._packer.concurrency)
        if (error := self._unavailable) is not None:
            self._unavailable = None
            raise error
        return True

    async def _extract_batch(self, waiting: Sequence[WaitingAttachments], lease: HeldLease) -> dict[BodyId, BodyTexts]:
        """Read the first bodies, one at a time to limit CPU and memory. Return the texts that belong into packs."""
        batch: dict[BodyId, BodyTexts] = {}
        end = self._clock.seconds() + _BATCH_SECONDS
        for portion in split_sizes([one.body.size for one in waiting], _READ_OCTETS):
            with MemoryClaim(self._memory) as claim:
                await claim.reserve(sum(one.body.size for one in waiting[portion]))
                if await self._extract_portion(waiting[portion], lease, batch, end):
                    break
        return batch

    async def _extract_portion(
        self, portion: Sequence[WaitingAttachments], lease: HeldLease, batch: dict[BodyId, BodyTexts], end: float
    ) -> bool:
        """Read bodies together, extract their texts until the time `end`, and tell whether the batch is complete."""
        raws = await self._bodies.read_bodies([one.body for one in portion])
        for one in portion:
            if one.account in self._served:
                self._served.remove(one.account)
            self._served.append(one.account)
            extract = partial(self._extract_body, one, raws.pop(one.body.id), lease, batch)
            await self.guard.attempt([f"body {one.body.id}"], extract)
            is_full = sum(texts.size for texts in batch.values()) > _BATCH_OCTETS
            if self._unavailable or is_full or self._clock.seconds() > end:
                return True
        return False

    async def _pack_account(
        self, waiting: Sequence[WaitingAttachments], batch: Mapping[BodyId, BodyTexts], account: AccountId
    ) -> None:
        """Write the texts that a batch has for an account into a pack."""
        refs = [one.body for one in waiting if one.account == account and one.body.id in batch]
        store = partial(self._packer.pack_with_attachments, account, {ref.id: batch[ref.id] for ref in refs})
        if await self.guard.attempt([f"body {ref.id}" for ref in refs], store, ObjectAccess.WRITE):
            await self._reader.forget(None, refs)

    async def _extract_body(
        self, waiting: WaitingAttachments, raw: bytes | Exception, lease: HeldLease, batch: dict[BodyId, BodyTexts]
    ) -> None:
        """Store the texts of a body, or add them to `batch` if they belong into a pack."""
        body = waiting.body
        if isinstance(raw, Temporary):
            # An outage may have ended since its portion was read, and the body would get the blame.
            raw = (await self._bodies.read_bodies([body]))[body.id]
        if isinstance(raw, Exception):
            raise raw
        try:
            extracted = await self._attachments.read_texts(raw, lease.confirm_if_old)
        except ExtractionUnavailable as error:
            # It is no fault of this body, so the whole round fails.
            self._unavailable = error
            return
        _report_outcomes(body.id, extracted.outcomes)
        if not extracted.texts:
            await self._texts.record_attachments(body.id, VERSION, None, has_files=bool(extracted.outcomes))
            return
        texts = await self._reader.parse_texts(body.id, raw)
        texts = attrs.evolve(texts, body_text=texts.body_text + extracted.texts)
        if waiting.is_in_database:
            await self._texts.record_attachments(body.id, VERSION, texts.body_text, has_files=True)
        else:
            batch[body.id] = texts


def _report_outcomes(body: BodyId, outcomes: Sequence[ExtractionOutcome]) -> None:
    counts = Counter(outcomes)
    for outcome, count in counts.items():
        metrics.ATTACHMENTS_READ.labels(outcome.name.lower()).inc(count)
    if skipped := [f"{count} {one.name.lower()}" for one, count in counts.items() if one not in _UNREMARKABLE]:
        log.info(
            "searches miss text in attachments of body {body}: {files}",
            event="attachments-skipped",
            body=body,
            files=", ".join(skipped),
        )
