"""Tells authors of their messages that stay in the queue, which look like sent mail to them."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from sora.core.errors import SoraError
from sora.mail.filtering.automatic_messages import DeliveryFailure, is_delay_report_wanted, is_failure_report_wanted
from sora.mail.filtering.report_texts import ENGLISH
from sora.storage.interfaces.mail_store import BodyReader
from sora.storage.interfaces.outbox import OutgoingMessage, OutgoingQueue, QueueBacklog

DELAY_CHECK_INTERVAL: Final = 3_600.0
"""Seconds of running time. Two checks must find a message, so that a relay that starts late causes no report."""
_HOLD: Final = DeliveryFailure(ENGLISH.hold_reason, "5.3.0")
_DELAY: Final = DeliveryFailure(ENGLISH.delay_reason, "4.0.0")


class WaitingMailReporter:
    """Finds held and delayed messages of users. Methods raise the errors of the database."""

    def __init__(self, outbox: OutgoingQueue, bodies: BodyReader, report_once: Callable[..., Awaitable[None]]) -> None:
        """`report_once` queues a report, unless any process has done so."""
        self._outbox = outbox
        self._bodies = bodies
        self._report_once = report_once
        self._reported_holds: set[int] = set()
        self._seen_delays: set[int] = set()
        self._reported_delays: set[int] = set()
        self._check_delays_at = 0.0

    async def report_waiting_mail(self, backlog: QueueBacklog, now: float) -> None:
        """Send the reports that are due. An empty queue costs no statement."""
        if backlog.failed:
            await self._report_holds()
        if backlog.pending or backlog.processing:
            await self._report_delays(now)

    async def _report_holds(self) -> None:
        """Report the messages that a restore has stopped."""
        held = set(await self._outbox.list_held_submissions())
        await self._report_messages(held - self._reported_holds, _HOLD, is_final=True)
        self._reported_holds = held

    async def _report_delays(self, now: float) -> None:
        """Report the messages that have not left since the last check, whatever the reason."""
        if now >= self._check_delays_at:
            delayed = set(await self._outbox.list_delayed_submissions())
            lasting = delayed & self._seen_delays
            await self._report_messages(lasting - self._reported_delays, _DELAY, is_final=False)
            self._seen_delays, self._reported_delays = delayed, lasting
            self._check_delays_at = now + DELAY_CHECK_INTERVAL

    async def _report_messages(self, ids: set[int], trouble: DeliveryFailure, *, is_final: bool) -> None:
        is_wanted = is_failure_report_wanted if is_final else is_delay_report_wanted
        for id in sorted(ids):
            if (mail := await self._outbox.find_message(id)) is not None and is_wanted(mail):
                await self._report_once(mail, await self._read_available_content(mail), trouble, is_final=is_final)

    async def _read_available_content(self, mail: OutgoingMessage) -> bytes:
        if mail.body is not None:
            with suppress(SoraError):
                if isinstance(body := (await self._bodies.read_bodies([mail.body]))[mail.body.id], bytes):
                    return mail.join_content(body)
        return mail.head
