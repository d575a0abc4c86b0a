"""`sora-admin audit`: shows the audit log."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final

import attrs
import click

from sora.admin.audit_rules import reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.csv_output import CsvTable
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import address_callback, domain_callback, moment_callback
from sora.admin.terminal import json_option, make_visible, print_json, print_note, print_text
from sora.administration.operations.audit import get_audit
from sora.core.formats.units import format_duration
from sora.storage.interfaces.audit_trail import PARTLY_DONE, UNFINISHED, PastAuditEvent

PAGE_SIZE: Final = 1_000


@reads_only()
@click.command()
@click.option(
    "--account", "email", callback=address_callback, help="Only events of this account, by any of its addresses."
)
@click.option("--domain", callback=domain_callback, help="Only events of this domain and its accounts.")
@click.option("--who", help="Only events caused by this account, API key or master.")
@click.option("--action", help="Only events with this in their name: `delete`, `expunge`, `sign in`.")
@click.option("--protocol", help="Only events by `imap`, `pop3`, `http` or `admin` (this program).")
@click.option("--peer", help="Only events from this IP address.")
@click.option("--since", callback=moment_callback, help="Only events since then: 2h, 2026-12-31.")
@click.option("--until", callback=moment_callback, help="Only events before then (UTC).")
@click.option("--limit", type=click.IntRange(1), default=100, show_default=True, help="The maximum number of entries.")
@click.option("--csv", "as_csv", is_flag=True, help="Print a table for spreadsheets.")
@json_option
@pass_invocation
def audit(invocation: Invocation, /, *, limit: int, as_csv: bool, as_json: bool, **filters: Any) -> None:
    """Show the audit log, latest first: administration, deleted and moved mail, accounts opened by masters.

    With --json one object a line.
    """
    if as_csv and as_json:
        raise click.UsageError("use either --csv or --json")
    print_event = _make_csv_printer() if as_csv else print_json if as_json else _print_event
    count = invocation.run_with_api(lambda api: _print_events(api, filters, limit, print_event))
    if not count:
        retention = format_duration(invocation.load_configuration().cleanup.audit_retention)
        print_note(f"no such events; events are kept for {retention}")
    elif count >= limit:
        print_note("there may be more; use --limit, or --since and --until")


async def _print_events(
    api: OperationCaller, filters: dict[str, Any], limit: int, print_event: Callable[[PastAuditEvent], None]
) -> int:
    """Call `print_event` with each event, page by page; returns the number of events."""
    count, before = 0, None
    while count < limit:
        page = await api(get_audit, **filters, before_event=before, limit=min(PAGE_SIZE, limit - count))
        for event in page.events:
            print_event(event)
        count, before = count + len(page.events), page.next_event
        if before is None:
            break
    return count


def _make_csv_printer() -> Callable[[PastAuditEvent], None]:
    # Spreadsheets keep their columns; `detail` has the values.
    names = [field.name for field in attrs.fields(PastAuditEvent) if field.name not in ("organisation", "operations")]
    table = CsvTable(names)
    return lambda event: table.add_row(getattr(event, name) for name in names)


def _describe_outcome(status: int | None) -> str:
    """Return the words for anything except a success."""
    if status is not None and status >= HTTPStatus.BAD_REQUEST:
        return "refused" if status < HTTPStatus.INTERNAL_SERVER_ERROR else "failed"
    return {UNFINISHED: "unfinished", PARTLY_DONE: "incomplete"}.get(status or 0, "")


def _print_event(event: PastAuditEvent) -> None:
    through = " ".join(word for word in (event.protocol, event.peer, event.session) if word)
    parts = [
        event.email,
        event.mailbox,
        f"{event.messages} messages, UID {event.uids}" if event.uids else "",
        event.detail,
        _describe_outcome(event.status),
    ]
    status = f" ({event.status})" if event.status is not None else ""
    details = "; ".join(make_visible(part) for part in parts if part)
    print_text(
        f"{event.at:%Y-%m-%d %H:%M:%S} {make_visible(event.who) or 'the server'} [{through}] "
        f"{event.action}: {details}{status}"
    )
