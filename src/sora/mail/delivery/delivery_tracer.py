"""Records the outcome of each delivery, and of each message that leaves the outgoing queue, in the delivery trace."""

import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from twisted.internet.interfaces import IReactorTime

from sora.core.errors import BOUNCING_ERRORS, SoraError
from sora.core.limits import HEADER_SCAN_MAX
from sora.mail.delivery.message_delivery import MessageDelivery
from sora.mail.filing_decision import DeliveryEnvelope, DeliveryOutcome, DeliveryTarget
from sora.mime.addresses import parse_addresses
from sora.mime.decode import decode_text
from sora.mime.envelope import find_author
from sora.mime.headers import find_first, parse_fields
from sora.mime.references import parse_message_ids
from sora.storage.batched_ledger import BatchedLedger
from sora.storage.interfaces.deliveries import Delivery, DeliveryFate, DeliveryStore
from sora.storage.interfaces.model import InsertedMessage
from sora.storage.interfaces.outbox import TRAINING_REASONS, OutgoingMessage

TRACE_MAX: Final = 4_096
"""Octets at the beginning of a message that are searched for the queue id of the previous mail server."""
# RFC 5321 4.4: "id" and a value, before the semicolon and the date; Postfix and Exim write their queue ids there.
_QUEUE_ID: Final = re.compile(rb"(?:\A|\n)received:[^;]*?\sid\s+<?([!-:=?-~]{1,100})", re.IGNORECASE)
_QUEUE_ID_IN_REPLY: Final = re.compile(r"\b(?:queued as |id=)([\w.-]{1,100})")
"""The words of Postfix and of Exim."""
_HEADER_END: Final = re.compile(rb"\n\r?\n")
TEXT_MAX: Final = 500
"""Characters that are kept of an error, a reply or an address that nothing else limits."""


def find_queue_id(raw: bytes) -> str:
    """Return the queue id that the previous mail server wrote into its Received field, or an empty text."""
    match = _QUEUE_ID.search(raw, 0, TRACE_MAX)
    return "" if match is None else match[1].decode("ascii")


class DeliveryTracer:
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
        arrived_at: datetime,
        envelope: DeliveryEnvelope,
        targets: Sequence[DeliveryTarget],
        outcomes: Sequence[DeliveryOutcome],
        raw: bytes,
        delivery: MessageDelivery | None,
    ) -> None:
        """Record the outcomes of one message. `delivery` is None if the message was refused before it was parsed.

        `arrived_at` is when the delivery began. The relay can accept a forward before the delivery ends, and a removal
        looks for forwards from this time on.
        """
        message_id, author, reasons, members = "", "", {}, {}
        if delivery is not None:
            described = delivery.bodies.original.described
            message_id, author = described.message_id or "", find_author(described.envelope)[:TEXT_MAX]
            reasons, members = delivery.reasons, delivery.members
        make = partial(_make_record, arrived_at, find_queue_id(raw), message_id, author, envelope)
        for target, outcome in zip(targets, outcomes, strict=True):
            route = target.route
            self._ledger.record(partial(make, target, outcome, reasons.get(route, ()), members.get(route, ())))

    def record_outgoing(self, mail: OutgoingMessage, content: bytes, fate: DeliveryFate, relay: str, text: str) -> None:
        """Record that a queued message was sent, with the relay's reply as `text`, or was given up, with the reason."""
        if mail.account is None or mail.reason in TRAINING_REASONS:
            return
        is_sent = fate is DeliveryFate.SENT
        queue_id = _QUEUE_ID_IN_REPLY.search(text) if is_sent else None
        author, message_id = _read_author_and_id(content)
        record = Delivery(
            at=self._now(),
            queue_id="" if queue_id is None else queue_id[1],
            message_id=message_id,
            sender=mail.sender,
            author=author,
            recipient=mail.recipient,
            account=mail.account,
            address="",
            # The URL of an HTTP relay may contain a secret.
            peer=(urlsplit(relay).hostname or "") if "://" in relay else relay,
            protocol="queue",
            fate=fate,
            outgoing=mail.reason.value,
            reply=text[:TEXT_MAX] if is_sent else "",
            error="" if is_sent else text[:TEXT_MAX],
        )
        self._ledger.record(lambda: record)


def describe_failure(error: SoraError, protocol: str) -> tuple[DeliveryFate, str]:
    """Return the outcome and the text that the trace has for an error. The outcome is what the sender was told."""
    is_retried = error.temporary if protocol == "HTTP" else not isinstance(error, BOUNCING_ERRORS)
    fate = DeliveryFate.DEFERRED if is_retried else DeliveryFate.REFUSED
    return fate, (str(error) or type(error).__name__)[:TEXT_MAX]


def read_message_id(value: bytes | None) -> str:
    """Return the id in the value of a Message-ID field, or an empty text."""
    return next(iter(parse_message_ids(value)), "")


def _read_author_and_id(content: bytes) -> tuple[str, str]:
    """Return the first address in From and the Message-ID of a message; each is empty if it has none."""
    end = _HEADER_END.search(content, 0, HEADER_SCAN_MAX)
    fields = parse_fields(content[: HEADER_SCAN_MAX if end is None else end.end()])
    authors = parse_addresses(find_first(fields, b"from") or b"")
    author = next((decode_text(b"%b@%b" % (local, host)) for _, _, local, host in authors if local and host), "")
    return author[:TEXT_MAX], read_message_id(find_first(fields, b"message-id"))


def _make_record(
    at: datetime,
    queue_id: str,
    message_id: str,
    author: str,
    envelope: DeliveryEnvelope,
    target: DeliveryTarget,
    outcome: DeliveryOutcome,
    reasons: tuple[str, ...],
    members: tuple[str, ...],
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
        author=author,
        original_recipient=target.original_recipient or "",
        members=members,
    )
    if isinstance(outcome, InsertedMessage):
        delivery.fate = DeliveryFate.DUPLICATE if outcome.is_duplicate else DeliveryFate.STORED
        delivery.body = None if outcome.body is None else outcome.body.id
        delivery.further_bodies = outcome.further_bodies
        if outcome.uid:
            delivery.mailbox_id, delivery.uid = outcome.mailbox, outcome.uid
            delivery.uid_validity = outcome.uid_validity
    elif isinstance(outcome, SoraError):
        delivery.fate, delivery.error = describe_failure(outcome, envelope.protocol)
    return delivery
