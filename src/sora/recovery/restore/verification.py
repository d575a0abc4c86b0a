"""The job that reads all bodies once after a restore, which only compares listings so that the server starts soon."""

from contextlib import suppress
from functools import partial
from typing import Final

from twisted.logger import Logger

from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.core.ids import BodyId
from sora.jobs.worker import BackgroundWorker
from sora.recovery.known_damage import BODY_ITEM, REPAIR_ADVICE, VERIFYING_JOB
from sora.recovery.storage_check import StorageCheck
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.objects import PackStore
from sora.storage.postgres.store import PostgresStore

log = Logger()

_INTERVAL: Final = 300.0
_LEASE_SECONDS: Final = 60.0
_RETRIES_AT_ONCE: Final = 50


class BodyVerifier(BackgroundWorker):
    """Does what `check --contents` does. A damaged body is a stuck item, which health shows until it is right again."""

    def __init__(self, store: PostgresStore, objects: PackStore, *, reactor: Reactor) -> None:
        super().__init__(VERIFYING_JOB, clock=reactor, interval=_INTERVAL)
        self._store = store
        self._check = StorageCheck(store.checks, objects, now=reactor.seconds, contents=True)

    async def step(self) -> bool:
        """Look at damaged bodies again, and read the next ones."""
        journal = self._store.journal
        has_found_repair = False
        for item in await self.guard.list_due(_RETRIES_AT_ONCE):
            if item.startswith(BODY_ITEM):
                has_found_repair |= await self.guard.attempt([item], partial(self._verify_item, item))
        if await journal.read_unverified() is None:
            return has_found_repair
        async with hold_lease(self._store.leases, "verification", seconds=_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is None or (position := await journal.read_unverified()) is None:
                return False
            findings, position = await self._check.check_next_part(position)
            for finding in findings:
                if finding.ids:
                    await self.guard.delay(
                        [f"{BODY_ITEM}{finding.ids[0]}"], Corrupt(f"{finding.detail}; {REPAIR_ADVICE}")
                    )
            await journal.record_unverified(position)
        if position is None:
            log.info("all bodies have been read since the restore", event="bodies-verified")
        return True

    async def forget_repaired(self) -> None:
        """Read all bodies that are known to be damaged now, and take the right ones out of the health."""
        for item in await self._store.stuck_items.list_items(VERIFYING_JOB):
            if item.startswith(BODY_ITEM):
                with suppress(Corrupt):
                    await self._verify_item(item)
                    await self._store.stuck_items.forget(VERIFYING_JOB, [item])

    async def _verify_item(self, item: str) -> None:
        body = BodyId(int(item.removeprefix(BODY_ITEM)))
        for ref in await self._store.checks.list_bodies(after=BodyId(body - 1), limit=1):
            if ref.id == body and not ref.staged and (damage := await self._check.find_damage(ref)) is not None:
                raise Corrupt(f"{damage}; {REPAIR_ADVICE}")
