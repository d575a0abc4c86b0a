"""Describes stored mail again after the parser was improved, a few bodies at a time in one process of all nodes."""

import secrets
from collections.abc import Sequence
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.config.storage import DescriptionsSection
from sora.core.errors import BodyMissing, Corrupt
from sora.core.ids import BodyId
from sora.jobs.pacing import rest_after_work
from sora.jobs.worker import BackgroundWorker
from sora.mail.texts.description_renewal import DescriptionRenewer
from sora.mime.description import VERSION
from sora.observe import metrics
from sora.storage.interfaces.descriptions import DescriptionStore
from sora.storage.interfaces.model import BodyRef

log = Logger()

_LEASE: Final = 120.0
"""Seconds after which another process continues the work of one that has stopped."""
_CHECKED_AGAIN: Final = 10_000
"""The newest bodies are checked again, since some are committed late and older nodes still use the old parser."""
_ITEM_PREFIX: Final = "body "


class Describer(BackgroundWorker):
    """Describes bodies again that have a description of an earlier version.

    `share` is the part of its time that it works.
    """

    def __init__(
        self,
        descriptions: DescriptionStore,
        renewer: DescriptionRenewer,
        *,
        clock: IReactorTime,
        settings: DescriptionsSection,
        version: int = VERSION,
    ) -> None:
        super().__init__("describe", clock=clock, interval=settings.wake_interval, backoff_max=600.0)
        self._descriptions = descriptions
        self._renewer = renewer
        self._settings = settings
        self._version = version
        self._holder = secrets.token_hex(8)
        self._position = self._done = BodyId(0)
        self._renewed = 0

    async def step(self) -> bool:
        """Describe the next bodies, then pause."""
        turn = await self._descriptions.take_turn(self._version, self._holder, lease=_LEASE, done=self._done)
        if turn is None:
            self._position = BodyId(0)
            return False
        began = self._clock.seconds()
        after = max(turn.after, self._position)
        page = await self._descriptions.list_outdated(self._version, after=after, limit=self._settings.batch_size)
        if page.upto is None:
            if not (due := await self._find_due_bodies()):
                self._finish()
                return False
            await self._describe_bodies(due)
        else:
            if page.bodies:
                await self._describe_bodies(page.bodies)
            self._position = page.upto
            self._done = BodyId(max(0, min(page.upto, turn.newest - _CHECKED_AGAIN)))
        await rest_after_work(self._clock, began, share=self._settings.share / 100)
        return True

    async def _find_due_bodies(self) -> list[BodyRef]:
        """Return bodies that have failed and are due again. Those that need no description any more are forgotten."""
        bodies = []
        for item in await self.guard.list_due(self._settings.batch_size):
            if item.startswith(_ITEM_PREFIX):
                id = int(item.removeprefix(_ITEM_PREFIX))
                page = await self._descriptions.list_outdated(self._version, after=BodyId(id - 1), limit=1)
                if page.bodies and page.bodies[0].id == id:
                    bodies += page.bodies
                else:
                    await self.guard.forget([item])
        return bodies

    async def _describe_bodies(self, refs: Sequence[BodyRef]) -> None:
        renewed = await self._renewer.renew(refs)
        failed = {ref.id for ref, _ in renewed.failed}
        await self.guard.forget([f"{_ITEM_PREFIX}{ref.id}" for ref in refs if ref.id not in failed])
        # An error that may be an outage comes first, so that an outage delays no body.
        for ref, error in sorted(renewed.failed, key=lambda one: isinstance(one[1], BodyMissing | Corrupt)):
            await self.guard.delay([f"{_ITEM_PREFIX}{ref.id}"], error)
            log.warn(
                "body {body} ({key}) keeps its old description: {error}",
                event="undescribed",
                body=ref.id,
                key=ref.object_key,
                error=error,
            )
        self._renewed += renewed.done
        metrics.DESCRIPTION_DONE.inc(renewed.done)
        metrics.DESCRIPTION_FAILED.inc(len(renewed.failed))

    def _finish(self) -> None:
        """Start again with the newest bodies at the next interval."""
        self._position = BodyId(0)
        if self._renewed:
            log.info("describe: {count} bodies were described again", event="described", count=self._renewed)
            self._renewed = 0
