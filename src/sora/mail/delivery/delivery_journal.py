"""Records the outcome of each delivery in the delivery trace."""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.core.errors import SoraError
from sora.mail.filing_decision import DeliveryEnvelope, DeliveryOutcome, DeliveryTarget
from sora.storage.batched_ledger import BatchedLedger
from sora.storage.interfaces.deliveries import Delivery, DeliveryFate, DeliveryStore
from sora.storage.interfaces.model import InsertedMessage

TRACE_MAX: Final = 4_096
"""Octets at the beginning of a message that are searched for the queue id of the previous mail server."""
# RFC 5321 4.4: "id" and a value, before the semicolon and the date; Postfix and Exim write their queue ids there.
_QUEUE_ID: Final = re.compile(rb"(?:\A|\n)received:[^;]*?\sid\s+<?([!-:=?-~]{1,100})", re.IGNORECASE)
ERROR_MAX: Final = 500
"""Characters of an error that are kept."""


def find_queue_id(raw: bytes) -> str:
    """Return the queue id that the previous mail server wrote into its Received field, or an empty text."""
    match = _QUEUE_ID.search(raw, 0, TRACE_MAX)
    return "" if match is None else match[1].decode("ascii")


class DeliveryJournal:
    """The delivery trace of all messages."""

    def __init__(
        self, deliveries: DeliveryStore, clock: IReactorTime, *, now: Callable[[], datetime] = lambda: datetime.now(UTC)
    ) -> None:
        self._deliveries = deliveries
        # Many records are made together, just before they are written. That costs a fraction of making each one alone.
        self._ledger: BatchedLedger[Callable[[], Delivery]] = BatchedLedger("deliveries", self._write_records, clock)
        self._now = now

    async def _write_records(self, records: Sequence[Callable[[], Delivery]]) -> None:
        await self._deliveries.add([make() for make in records])

    async def stop(self) -> None:
        """Store the records that are still in memory."""
        await self._ledger.stop()

    def record_delivery(
        self,
        envelope: DeliveryEnvelope,
        targets: Sequence[DeliveryTarget],
        outcomes: Sequence[DeliveryOutcome],
        raw: bytes,
        *,
        message_id: str,
        reasons: Mapping[str, tuple[str, ...]],
    ) -> None:
        """Record the outcomes of one message; `reasons` has the scripts' actions by `DeliveryTarget.full_address`."""
        now, id = self._now(), find_queue_id(raw)
        for target, outcome in zip(targets, outcomes, strict=True):
            did = reasons.get(target.full_address, ())
            self._ledger.record(partial(_make_record, now, id, message_id, envelope, target, outcome, did))


def _make_record(
    at: datetime,
    queue_id: str,
    message_id: str,
    envelope: DeliveryEnvelope,
    target: DeliveryTarget,
    outcome: DeliveryOutcome,
    reasons: tuple[str, ...],
) -> Delivery:
    """Return the record of the outcome for one recipient."""
    delivery = Delivery(
        at=at,
        queue_id=queue_id,
        message_id=message_id,
        sender=envelope.sender,
        recipient=target.envelope_recipient,
        account=target.recipient.account,
        address=target.recipient.address,
        peer=envelope.peer,
        protocol=envelope.protocol,
        fate=DeliveryFate.TAKEN,
        reasons=reasons,
    )
    if isinstance(outcome, InsertedMessage):
        delivery.fate = DeliveryFate.DUPLICATE if outcome.is_duplicate else DeliveryFate.STORED
        delivery.body = None if outcome.body is None else outcome.body.id
        if outcome.uid:
            delivery.mailbox_id, delivery.uid = outcome.mailbox, outcome.uid
            delivery.uid_validity = outcome.uid_validity
    elif isinstance(outcome, SoraError):
        delivery.fate = DeliveryFate.DEFERRED if outcome.temporary else DeliveryFate.REFUSED
        delivery.error = (str(outcome) or type(outcome).__name__)[:ERROR_MAX]
    return delivery
