"""Writes headers and search texts into text packs, and writes packs again that have garbage or are damaged."""

import secrets
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import BodyMissing, Corrupt
from sora.core.ids import AccountId, BodyId
from sora.jobs.item_guard import ObjectAccess
from sora.jobs.text_copying import TextCopier
from sora.jobs.text_pack_access import (
    COMPRESSION,
    ENOUGH_BODIES,
    PACK_BODIES_MAX,
    PACK_OCTETS_MAX,
    TextPackAccess,
    count_fitting,
    has_room,
)
from sora.jobs.worker import BackgroundWorker
from sora.mail.reading.message_reader import split_sizes
from sora.mail.texts.text_reader import TextReader
from sora.mime.description import VERSION
from sora.observe import metrics
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.leases import LeaseStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.interfaces.texts import (
    RECENT_BODIES_MAX,
    NewPackMember,
    TextPack,
    TextStore,
    TextWork,
    WaitingTexts,
)
from sora.storage.text_packs import BodyTexts

log = Logger()

_READ_OCTETS: Final = 1_048_576
"""Octets that are read in one step, which also bounds by how much a pack exceeds its maximum."""
_INTERVAL: Final = 5.0
_LEASE: Final = 20.0
"""Seconds after which others continue the work of a killed process. One piece of work takes about a second."""
_RETRY_AFTER: Final = 600.0
"""Seconds until a body that could not be packed is tried again."""
_ACCOUNT_RETRY_AFTER: Final = 30.0
"""Seconds until an account is tried again whose pack could not be written."""
_REPORT_INTERVAL: Final = 30.0
_IDLE_COUNT_INTERVAL: Final = 3_600.0
"""Seconds between two counts while this node sees no work. Counting reads a row for each waiting text."""
_CONVERSION_INTERVAL: Final = 3_600.0
"""Seconds between two searches for texts in the database, which nodes write until they are restarted."""


class TextPacker(BackgroundWorker):
    """Packs texts in one process of all nodes, and keeps the texts of recent mail in each node's cache."""

    def __init__(
        self,
        texts: TextStore,
        leases: LeaseStore,
        objects: ObjectStore,
        reader: TextReader,
        *,
        clock: IReactorTime,
        delay: float,
        converts: bool,
        concurrency: int = 1,
    ) -> None:
        """`delay`: seconds that texts wait for others of their account, and that garbage stays in a pack.

        `converts`: also move the texts that are in the database. `concurrency`: packs that are written at once.
        """
        super().__init__("text-packs", clock=clock, interval=min(_INTERVAL, max(delay, 0.1)), backoff_max=60.0)
        self._texts = texts
        self._leases = leases
        self._packs = TextPackAccess(texts, objects, reader, lambda: self.guard)
        self._reader = reader
        self._delay = delay
        self._patience = min(delay, _LEASE)
        """Seconds for which a replaced object stays. A reader that misses it parses the bodies instead."""
        self._copier = TextCopier(texts, self._packs, reader, patience=self._patience)
        self.concurrency = concurrency
        self._holder = secrets.token_hex(8)
        self._recent_position: tuple[str, int] | None = None
        self._convert_at = clock.seconds() if converts else float("inf")
        self._queued_upto = 0
        self._report_at = 0.0
        self._count_at = 0.0
        """When the waiting texts are counted although no work was seen."""
        self._converted = 0
        """Bodies whose texts have left the database since the last report."""

    def choose_pause(self) -> float:
        """No notice tells that `delay` has passed."""
        return min(super().choose_pause(), max(self._delay, self._interval))

    async def step(self) -> bool:
        """Do one piece of the work that is due."""
        if self._clock.seconds() >= self._convert_at:
            # All texts are queued first, so that each account gets full packs.
            last = await self._texts.queue_stored_texts(self._queued_upto)
            self._queued_upto = last or 0
            if last is not None:
                return True
            self._convert_at = self._clock.seconds() + _CONVERSION_INTERVAL
        work = await self._texts.find_work(garbage_age=self._delay, after=self._recent_position)
        is_due = work.has_arrivals or work.has_due_texts or work.has_due_packs or work.has_due_copies
        has_worked = is_due and await self._work_alone(work)
        if is_due or work.recent:
            self._count_at = 0.0
        await self._report_progress(is_finished=not work.has_due_texts)
        if work.has_arrivals:
            # The next round caches their texts.
            self.announce_work()
        if has_worked and work.recent:
            # Other work can last for days, so recent mail does not wait for its end. Some of it may be packed now.
            work = await self._texts.find_work(garbage_age=self._delay, after=self._recent_position)
        if not (work.recent and self._reader.has_cache):
            self._recent_position = work.recent_position
            return has_worked
        # Bodies that cannot be read now are parsed when a client or the pack needs them.
        for portion in split_sizes([ref.size for ref in work.recent], PACK_OCTETS_MAX):
            await self._reader.read_unpacked(work.recent[portion], keep=True)
        self._recent_position = work.recent_position
        return has_worked or len(work.recent) == RECENT_BODIES_MAX

    async def _work_alone(self, work: TextWork) -> bool:
        """Do due work unless another process does; return whether anything was done."""
        # The lease only avoids double work: the database accepts each text and each object once.
        name = self.name or ""
        async with hold_lease(self._leases, name, holder=self._holder, seconds=_LEASE, clock=self._clock) as lease:
            if lease is None:
                self.announce_work()
                return False
            if work.has_arrivals and await self._texts.assign_arrivals(delay=self._delay, enough=ENOUGH_BODIES):
                return True
            has_renewed = work.has_due_packs and await self._renew_due_packs()
            has_copied = work.has_due_copies and await self._copier.copy_due_texts(
                self.guard, age=self._delay, accounts=self.concurrency
            )
            return await self._pack_due_texts() or has_renewed or has_copied

    async def _renew_due_packs(self) -> bool:
        """Check or write again some packs at the same time; return whether any was due."""
        due = await self._texts.list_due_packs(garbage_age=self._delay, limit=self.concurrency)
        due = due[: count_fitting([pack.object.size * COMPRESSION for pack, _ in due])]
        renewals = {pack.object.key: partial(self._renew_pack, pack, has_garbage) for pack, has_garbage in due}
        await aio.gather(
            [aio.start(self.guard.attempt([key], renew, ObjectAccess.WRITE)) for key, renew in renewals.items()]
        )
        return bool(due)

    async def _pack_due_texts(self) -> bool:
        """Write a pack for each of some accounts at the same time; return whether any was due."""
        due = list((await self._texts.list_due_texts(accounts=self.concurrency, limit=PACK_BODIES_MAX)).items())
        sizes = [sum(one.stored_size or one.body.size for one in waiting) for _, waiting in due]
        due = due[: count_fitting([min(size, PACK_OCTETS_MAX) for size in sizes])]
        await aio.gather([aio.start(self._pack_or_postpone(account, waiting)) for account, waiting in due])
        return bool(due)

    async def _pack_or_postpone(self, account: AccountId, waiting: Sequence[WaitingTexts]) -> None:
        pack = partial(self._pack_texts, account, waiting)
        if not await self.guard.attempt([f"account {account}"], pack, ObjectAccess.WRITE):
            await self._texts.postpone_texts([one.body.id for one in waiting], seconds=_ACCOUNT_RETRY_AFTER)

    async def pack_with_attachments(self, account: AccountId, added: Mapping[BodyId, BodyTexts]) -> None:
        """Pack texts that include those of attachments at once, also of bodies that are in a pack already."""
        former, texts = await self._packs.open_small_pack(account)
        texts.update(added.items())
        members = [NewPackMember(body, VERSION) for body in added]
        await self._write_pack(account, texts, members, former, has_attachments=True)

    async def _pack_texts(self, account: AccountId, waiting: Sequence[WaitingTexts]) -> None:
        """Put the first waiting texts of an account into its newest pack if that is small, or into a new one."""
        former, texts = await self._packs.open_small_pack(account)
        waiting = waiting[: PACK_BODIES_MAX - len(texts)]
        members: list[NewPackMember] = []
        for portion in split_sizes([one.stored_size or one.body.size for one in waiting], _READ_OCTETS):
            if has_room(texts):
                members += await self._read_texts(waiting[portion], texts)
        if members:
            await self._write_pack(account, texts, members, former)
            await self._reader.forget(
                None, [one.body for one in waiting if one.body.id in texts and not one.stored_size]
            )
            await self.guard.forget(
                [f"body {one.body.id}" for one in waiting if one.has_failed and one.body.id in texts]
            )
            metrics.TEXTS_PACKED.inc(len(members))
            self._converted += sum(member.summary is not None for member in members)

    async def _read_texts(self, waiting: Sequence[WaitingTexts], texts: dict[int, BodyTexts]) -> list[NewPackMember]:
        """Add the texts of bodies to `texts`, and return the bodies. Those that cannot be read are postponed."""
        members = []
        if ids := [one.body.id for one in waiting if one.stored_size is not None]:
            for id, stored in (await self._texts.read_stored_texts(ids)).items():
                texts[id] = stored.texts
                members.append(NewPackMember(id, stored.version, stored.summary))
        # The database refuses texts of an older parser than the description's, so they are left to an upgraded node.
        if newer := [one.body.id for one in waiting if one.stored_size is None and one.version > VERSION]:
            await self._texts.postpone_texts(newer, seconds=_RETRY_AFTER)
        refs = [one.body for one in waiting if one.stored_size is None and one.version <= VERSION]
        parsed, errors = await self._reader.read_unpacked(refs, keep=False)
        texts |= parsed
        if errors:
            # Of several errors, one that may be an outage decides.
            body, error = min(errors.items(), key=lambda failed: isinstance(failed[1], BodyMissing | Corrupt))
            await self.guard.delay([f"body {id}" for id in errors], error, ObjectAccess.WRITE, pause=_RETRY_AFTER)
            log.warn(
                "the texts of {count} bodies cannot be packed; body {body}: {error}",
                event="texts-unpacked",
                count=len(errors),
                body=body,
                error=error,
            )
            await self._texts.postpone_texts(list(errors), seconds=_RETRY_AFTER)
        return members + [NewPackMember(ref.id, VERSION) for ref in refs if ref.id in parsed]

    async def _renew_pack(self, pack: TextPack, has_garbage: bool) -> None:
        """Check a pack, and write it again without its garbage."""
        texts = await self._packs.read_or_drop(pack)
        if texts and has_garbage:
            await self._write_pack(pack.account, texts, [], pack)
        elif texts:
            await self._texts.confirm_pack(pack)

    async def _write_pack(
        self,
        account: AccountId,
        texts: dict[int, BodyTexts],
        members: Sequence[NewPackMember],
        former: TextPack | None,
        *,
        has_attachments: bool = False,
    ) -> None:
        stored = await self._packs.store_object(texts)
        await self._texts.record_pack(
            account,
            stored,
            bodies=len(texts),
            members=members,
            former=former,
            patience=self._patience,
            has_attachments=has_attachments,
        )
        await self._reader.forget(None if former is None else former.object)

    async def _report_progress(self, *, is_finished: bool) -> None:
        """Update the number of waiting texts from time to time, and log it during a conversion."""
        if self._clock.seconds() < max(self._report_at, self._count_at) and not (is_finished and self._converted):
            return
        self._report_at = self._clock.seconds() + _REPORT_INTERVAL
        self._count_at = self._clock.seconds() + _IDLE_COUNT_INTERVAL
        waiting = await self._texts.count_waiting()
        metrics.TEXTS_WAITING.set(waiting)
        if self._converted:
            log.info(
                "the texts of {count} more bodies have left the database; {waiting} bodies wait for a pack",
                event="texts-converted",
                count=self._converted,
                waiting=waiting,
            )
            self._converted = 0
