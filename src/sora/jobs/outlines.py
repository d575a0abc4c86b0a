"""Makes the outlines of large bodies that have none: those stored by an earlier release, an import or a move."""

import secrets
from collections.abc import Sequence
from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.core.ids import BodyId
from sora.jobs.pacing import rest_after_work
from sora.jobs.worker import BackgroundWorker
from sora.mail.reading.outline_maker import outline_body
from sora.mail.reading.part_reader import BackgroundRunner
from sora.mime.outline import OUTLINE_VERSION
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.leases import LeaseStore
from sora.storage.interfaces.mail_store import BodyReader
from sora.storage.interfaces.model import BodyRef
from sora.storage.interfaces.outlines import OutlineRule, OutlineStore
from sora.storage.transfers.budget import MemoryClaim, MessageMemory

_NAME: Final = "outlines"
_INTERVAL: Final = 5.0
_LEASE: Final = 60.0
_BODIES_AT_ONCE: Final = 8
_WINDOW: Final = 20_000
"""Ids that one round examines at most."""
_SHARE: Final = 0.5
"""The part of its time that the job works while it is behind."""
_ITEM_PREFIX: Final = "body "


class Outliner(BackgroundWorker):
    """Examines each body once, in the order of the ids. One process of all nodes reads bodies at a time."""

    def __init__(
        self,
        outlines: OutlineStore,
        leases: LeaseStore,
        bodies: BodyReader,
        *,
        background: BackgroundRunner,
        clock: IReactorTime,
        min_size: int,
        memory: MessageMemory | None = None,
    ) -> None:
        super().__init__(_NAME, clock=clock, interval=_INTERVAL, backoff_max=600.0)
        self._outlines = outlines
        self._leases = leases
        self._bodies = bodies
        self._background = background
        self._memory = memory or MessageMemory()
        self._rule = OutlineRule(OUTLINE_VERSION, min_size)
        self._holder = secrets.token_hex(8)
        self._horizon: BodyId | None = None
        """The newest body before the last pause. Later ones may get their outlines from the process that stored them,
        and may have neighbours that are not committed yet."""

    async def step(self) -> bool:
        """Outline the next bodies, or those whose earlier failure is due."""
        began, progress = self._clock.seconds(), await self._outlines.read_progress(self._rule)
        horizon = self._horizon = progress.newest if self._horizon is None else min(self._horizon, progress.newest)
        if progress.next_body is not None and progress.next_body <= horizon:
            last = BodyId(min(horizon, progress.next_body + _WINDOW))
            refs = await self._outlines.list_unoutlined(
                self._rule, first=progress.next_body, last=last, limit=_BODIES_AT_ONCE
            )
            if not await self._outline_bodies(refs):
                return False
            last = refs[-1].id if len(refs) == _BODIES_AT_ONCE else last
            await self._outlines.record_progress(self._rule, last)
            if last < horizon:
                await rest_after_work(self._clock, began, share=_SHARE)
                return True
        self._horizon = progress.newest
        if horizon < progress.newest:
            self.announce_work()
        await self._outline_bodies(await self._find_due_bodies())
        return False

    async def _find_due_bodies(self) -> list[BodyRef]:
        """Return bodies that have failed and are due again. Those that need no outline any more are forgotten."""
        refs: list[BodyRef] = []
        for item in await self.guard.list_due(_BODIES_AT_ONCE):
            if item.startswith(_ITEM_PREFIX):
                id = BodyId(int(item.removeprefix(_ITEM_PREFIX)))
                if found := await self._outlines.list_unoutlined(self._rule, first=id, last=id, limit=1):
                    refs += found
                else:
                    await self.guard.forget([item])
        return refs

    async def _outline_bodies(self, refs: Sequence[BodyRef]) -> bool:
        """Outline bodies one after the other; return False if another process is at work."""
        if not refs:
            return True
        async with hold_lease(self._leases, _NAME, holder=self._holder, seconds=_LEASE, clock=self._clock) as lease:
            if lease is None:
                self.announce_work()
                return False
            for ref in refs:
                with MemoryClaim(self._memory) as claim:
                    await claim.reserve(ref.size)
                    await self.guard.attempt([f"{_ITEM_PREFIX}{ref.id}"], partial(self._read_and_outline, ref))
        return True

    async def _read_and_outline(self, ref: BodyRef) -> None:
        raw = (await self._bodies.read_bodies([ref]))[ref.id]
        if isinstance(raw, Exception):
            raise raw
        await outline_body(ref, raw, self._outlines, self._background)
