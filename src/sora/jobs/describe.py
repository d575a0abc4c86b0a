"""Describes stored mail again after the parser was improved, a few bodies at a time in one process of all nodes."""

import secrets
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.config.storage import DescriptionsSection
from sora.core.errors import BodyUnavailable
from sora.core.ids import BodyId
from sora.jobs.worker import BackgroundWorker
from sora.mail.description_renewal import DescriptionRenewer, RenewalResult
from sora.mime.description import VERSION
from sora.observe import metrics
from sora.storage.interfaces.descriptions import DescriptionStore

log = Logger()

_LEASE: Final = 120.0
"""Seconds after which another process continues the work of one that has stopped."""
_CHECKED_AGAIN: Final = 10_000
"""The newest bodies are checked again, since some are committed late and older nodes still use the old parser."""
_TRIES: Final = 5
"""How often the same bodies are tried while the storage seems to be unavailable."""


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
        self._renewed = self._tries = 0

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
            self._finish()
            return False
        if page.bodies:
            self._count_result(await self._renewer.renew(page.bodies))
        self._position = page.upto
        self._done = BodyId(max(0, min(page.upto, turn.newest - _CHECKED_AGAIN)))
        await aio.sleep(self._clock, (self._clock.seconds() - began) * (100.0 / self._settings.share - 1.0))
        return True

    def _count_result(self, renewed: RenewalResult) -> None:
        if renewed.is_storage_unavailable and self._tries < _TRIES:
            self._tries += 1
            raise BodyUnavailable(f"stored messages cannot be read: {renewed.failed[0][1]}")
        self._tries = 0
        for ref, error in renewed.failed:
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
