"""Records what sora decides before it has a message: refused recipients, and the mail that users hand to Postfix.

Strangers cause most refusals, so their number is limited. They also wait for their write apart from the records of
deliveries, and so never take the place of one.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from typing import Final

import attrs
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.core.addressing.address import parse_recipient
from sora.core.errors import AddressInvalid, SoraError
from sora.mail.delivery.delivery_tracer import TEXT_MAX, describe_failure, read_message_id
from sora.storage.batched_ledger import BatchedLedger
from sora.storage.interfaces.accounts import RecipientRow
from sora.storage.interfaces.deliveries import NO_ACCOUNT, Delivery, DeliveryFate
from sora.storage.interfaces.outbox import OutgoingReason

LIMIT_PERIOD: Final = 3_600.0
"""Seconds for which the limit of refusals holds."""
SHARES: Final = 10
"""One sender gets only one of so many shares of the limit, so that its flood does not hide the refusals of others."""


@attrs.frozen(kw_only=True)
class SubmittedMessage:
    """A message that a user has handed to Postfix."""

    user: RecipientRow
    sender: str
    author: str
    recipients: Sequence[str]
    message_id: bytes
    """The value of the field."""
    queue_id: str


class AdmissionTracer:
    """The part of the delivery trace that the answers to mail servers make."""

    log = Logger()

    def __init__(
        self,
        write: Callable[[Sequence[Delivery]], Awaitable[None]],
        clock: IReactorTime,
        *,
        refusals_max: int,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        """`refusals_max`: the refusals that are recorded within `LIMIT_PERIOD`."""
        self._ledger = BatchedLedger("deliveries", write, clock)
        self._clock = clock
        self._refusals_max = refusals_max
        self._now = now
        self._period_end = 0.0
        self._room = 0
        self._refusals_by_sender = Counter[str]()

    async def stop(self) -> None:
        """Store the records that are still in memory."""
        await self._ledger.stop()

    def record_refusal(
        self, sender: str, recipient: str, error: SoraError, *, peer: str, protocol: str, holder: RecipientRow | None
    ) -> None:
        """Record a refused recipient, within the limit. `holder` is its account, if it has one."""
        sender = sender[:TEXT_MAX]
        if not self._count_refusal(sender):
            return
        fate, text = describe_failure(error, protocol)
        self._ledger.record(
            Delivery(
                at=self._now(),
                queue_id="",
                message_id="",
                sender=sender,
                recipient=recipient[:TEXT_MAX],
                account=NO_ACCOUNT if holder is None else holder.account,
                address=_normalize_recipient(recipient)[:TEXT_MAX] if holder is None else holder.address,
                peer=peer[:TEXT_MAX],
                protocol=protocol[:TEXT_MAX],
                fate=fate,
                error=text,
            )
        )

    def record_submission(self, message: SubmittedMessage, error: SoraError | None = None) -> None:
        """Record a user's message for each recipient. With an `error` it was refused, and the limit applies."""
        fate, text = (DeliveryFate.SENT, "") if error is None else (DeliveryFate.REFUSED, str(error)[:TEXT_MAX])
        now, message_id = self._now(), read_message_id(message.message_id)[:TEXT_MAX]
        for recipient in message.recipients:
            if error is not None and not self._count_refusal(message.user.address):
                return
            self._ledger.record(
                Delivery(
                    at=now,
                    queue_id=message.queue_id[:TEXT_MAX],
                    message_id=message_id,
                    sender=message.sender[:TEXT_MAX],
                    author=message.author[:TEXT_MAX],
                    recipient=recipient[:TEXT_MAX],
                    account=message.user.account,
                    address=message.user.address,
                    peer="",
                    protocol="milter",
                    fate=fate,
                    error=text,
                    outgoing=OutgoingReason.SUBMISSION.value,
                )
            )

    def _count_refusal(self, sender: str) -> bool:
        """Count a refusal, and return whether it is within the limit."""
        if self._clock.seconds() >= self._period_end:
            self._period_end, self._room = self._clock.seconds() + LIMIT_PERIOD, self._refusals_max
            self._refusals_by_sender.clear()
        if not self._room or self._refusals_by_sender[sender] * SHARES >= self._refusals_max:
            return False
        self._room -= 1
        self._refusals_by_sender[sender] += 1
        if not self._room:
            self.log.info(
                "the trace leaves out refusals for {seconds:.0f} s, because cleanup.traced_refusals is reached",
                event="refusals-untraced",
                seconds=self._period_end - self._clock.seconds(),
            )
        return True


def _normalize_recipient(written: str) -> str:
    """Return an address as an account would have it, or as it was written if it is invalid."""
    try:
        return str(parse_recipient(written))
    except AddressInvalid:
        return written
