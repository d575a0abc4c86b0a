"""The records of deliveries in memory."""

import math
from collections.abc import Sequence
from datetime import UTC, datetime

from sora.storage.interfaces.deliveries import Delivery, DeliveryQuery, MessageLocation, MessageRemoval, TracedDelivery
from tests.memory.state import Departure, MemoryState, returns_fired_deferred


class MemoryDeliveries:
    """`DeliveryStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state
        self._written: list[tuple[int, Delivery]] = []

    @returns_fired_deferred
    def add(self, deliveries: Sequence[Delivery]) -> None:
        self._written += [(self._state.take_number("delivery"), delivery) for delivery in deliveries]

    @returns_fired_deferred
    def expire_deliveries(self, retention: float) -> list[str]:
        ended = datetime.fromtimestamp(self._state.seconds() - retention, UTC).date()
        days = sorted(
            {
                delivery.at.astimezone(UTC).date()
                for _, delivery in self._written
                if delivery.at.astimezone(UTC).date() < ended
            }
        )
        self._written = [
            (id, delivery) for id, delivery in self._written if delivery.at.astimezone(UTC).date() not in days
        ]
        return [str(day) for day in days]

    @returns_fired_deferred
    def list_deliveries(self, sought: DeliveryQuery, *, before: int | None = None, limit: int) -> list[TracedDelivery]:
        matching = [
            (id, delivery)
            for id, delivery in sorted(self._written, key=lambda each: -each[0])
            if (before is None or id < before)
            and sought.queue_id in (None, delivery.queue_id)
            and sought.message_id in (None, delivery.message_id)
            and sought.recipient in (None, delivery.address)
            and (sought.sender is None or sought.sender.lower() == delivery.sender.lower())
            and sought.account in (None, delivery.account)
            and (sought.domain is None or self._is_in_domain(delivery, sought.domain))
            and (sought.since is None or delivery.at >= sought.since)
            and (sought.until is None or delivery.at < sought.until)
        ]
        return [self._trace_delivery(id, delivery) for id, delivery in matching[:limit]]

    def _is_in_domain(self, delivery: Delivery, domain: str) -> bool:
        owner = self._state.accounts.get(delivery.account)
        return delivery.address.endswith(f"@{domain}") and owner is not None and owner.deleted_at != -math.inf

    def _trace_delivery(self, id: int, one: Delivery) -> TracedDelivery:
        state = self._state
        mailboxes = [*state.mailboxes.values(), *(former.mailbox for former in state.deleted_mailboxes.values())]
        names = [mailbox.name for mailbox in mailboxes if mailbox.id == one.mailbox_id]
        now = sorted(
            (mailbox.name, message.uid)
            for mailbox in state.mailboxes.values()
            for message in mailbox.messages.values()
            if message.body.id == one.body and mailbox.account == one.account
        )
        gone = [
            stone
            for stone in state.tombstones
            if stone.message.body.id == one.body
            and stone.account == one.account
            and stone.departure is not Departure.MOVE
            and not stone.restored
        ]
        removed = None
        if gone:
            last = max(gone, key=lambda stone: stone.gone_at)
            by = last.actor
            removed = MessageRemoval(datetime.fromtimestamp(last.gone_at, UTC), by.address, by.protocol, by.session)
        return TracedDelivery(
            id=id,
            delivery=one,
            mailbox=names[0] if names else None,
            locations=tuple(MessageLocation(*place) for place in now),
            removal=removed,
        )
