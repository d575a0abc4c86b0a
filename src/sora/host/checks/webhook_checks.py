"""Finds receivers of webhooks that do not get their events."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from sora.host.checks.examined_service import NO_DATABASE, DoctorFinding, ExaminedService, make_warning
from sora.storage.interfaces.webhooks import WebhookBacklog, WebhookReceiver

LATE_FROM: Final = 3_600.0
"""Seconds that an event may wait without a warning."""
DROPS_REPORTED_FOR: Final = timedelta(days=7)


async def check_webhooks(service: ExaminedService) -> list[DoctorFinding]:
    """Check whether a receiver of this database is paused, is behind, or has lost events."""
    if service.storage is None:
        return [NO_DATABASE]
    store = service.storage.store.webhooks
    receivers, backlogs = await store.list_receivers(), await store.measure_backlogs()
    return [
        finding
        for receiver in receivers
        for finding in _check_receiver(service, receiver, backlogs.get(receiver.name, WebhookBacklog()))
    ]


def _check_receiver(
    service: ExaminedService, receiver: WebhookReceiver, backlog: WebhookBacklog
) -> Iterator[DoctorFinding]:
    name = receiver.name
    cell = service.configuration.selected_cell
    arguments = f"{name} --cell {cell}" if cell else name
    if receiver.is_paused:
        text = f"the webhook {name} is paused, by a restore or by an operator; waiting events: {backlog.waiting}"
        yield make_warning(text, f"run {service.format_command(f'webhooks set {arguments} --resume')}")
    elif backlog.oldest_age > LATE_FROM:
        text = f"the webhook {name} is more than an hour behind; waiting events: {backlog.waiting}"
        reason = f"; last error: {backlog.last_error}" if backlog.last_error else ""
        yield make_warning(
            text + reason, f"repair the receiver, and run {service.format_command(f'webhooks test {arguments}')}"
        )
    if backlog.dropped_at is not None and datetime.now(UTC) - backlog.dropped_at < DROPS_REPORTED_FOR:
        text = f"events for the webhook {name} were dropped after webhooks.max_age: {backlog.dropped} in all"
        yield make_warning(text, "let the receiver read its accounts and mailboxes again")


def compare_receivers(cells: Mapping[str, Sequence[WebhookReceiver]]) -> list[DoctorFinding]:
    """Return a warning for each receiver that some cells lack, or in which they differ by more than its secret."""
    settings = {
        cell: {one.name: (one.url, one.types, set(one.domains), one.is_paused) for one in own}
        for cell, own in cells.items()
    }
    findings = []
    for name in sorted({name for own in settings.values() for name in own}):
        first = next(cell for cell, own in settings.items() if name in own)
        if others := [cell for cell, own in settings.items() if own.get(name) != settings[first][name]]:
            text = f"the webhook {name} of {first} is missing or different in {', '.join(others)}"
            findings.append(make_warning(text, "run `sora-admin webhooks add` or `webhooks set` with --cell"))
    return findings
