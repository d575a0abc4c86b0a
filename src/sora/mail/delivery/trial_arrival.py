"""Describes a delivery that does not happen, so that `sieve explain` shows scripts what a real one would."""

from datetime import UTC, datetime

from sora.core.addressing.address import parse_recipient
from sora.core.errors import AddressInvalid
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.delivery.trace_header import ReceivedFieldWriter, split_trace_header, write_trace_header
from sora.mail.filing_decision import ArrivalInfo, DeliveryEnvelope, DeliveryTarget
from sora.storage.interfaces.accounts import AddressLookup, RecipientRow


async def make_trial_arrival(
    accounts: AddressLookup,
    recipient: RecipientRow,
    raw: bytes,
    *,
    sender: str | None,
    to: str | None,
    address: str,
    hostname: str,
) -> tuple[ArrivalInfo, bytes]:
    """Return the arrival of a message, and the message without the trace header that it has if it was stored.

    That header supplies a missing `sender`, and a missing `to` if the message was delivered to this account.
    Otherwise the message comes for `address`.
    """
    stored, raw = split_trace_header(raw)
    original = received = None
    if stored is not None:
        sender = stored.sender if sender is None else sender
        [found] = await resolve_recipients(accounts, [stored.envelope_recipient])
        is_own = isinstance(found, DeliveryTarget) and found.recipient.account == recipient.account
        if is_own and to in (None, stored.envelope_recipient):
            to, original, received = stored.envelope_recipient, stored.original_recipient, stored.received
    to = to or address
    try:
        full_address = parse_recipient(to).full_address
    except AddressInvalid:
        full_address = to
    envelope = DeliveryEnvelope(sender or "", hostname, "", "LMTP")
    target = DeliveryTarget(to, full_address, None, recipient, original)
    if received is None:
        writer = ReceivedFieldWriter(hostname, lambda: datetime.now(UTC))
        received = writer.complete_field(writer.begin_field(envelope), target, writer.format_date())
    arrival = ArrivalInfo(
        recipient=recipient,
        envelope_recipient=to,
        sender=envelope.sender,
        trace_header=write_trace_header(envelope, target, received)[0],
        original_recipient=original,
    )
    return arrival, raw
