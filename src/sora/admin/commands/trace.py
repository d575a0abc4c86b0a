"""`sora-admin messages trace`: shows the outcome of deliveries."""

import sys
from typing import Any, Final

import click

from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import address_callback, moment_callback
from sora.admin.terminal import json_option, make_visible, print_json, print_note, print_text
from sora.core.units import format_duration
from sora.servers.admin_api.trace import TracedMessage, trace_message
from sora.storage.interfaces.deliveries import DeliveryFate

_OUTCOME_TEXTS: Final = {
    DeliveryFate.STORED: "stored in",
    DeliveryFate.DUPLICATE: "a duplicate, stored earlier in",
    DeliveryFate.TAKEN: "discarded or redirected by a filter",
    DeliveryFate.REFUSED: "refused",
    DeliveryFate.DEFERRED: "deferred; the sending server tries again",
}


@click.command()
@click.option("--queue-id", help="The queue ID of the mail server in front, as in Postfix's log.")
@click.option("--message-id", help="The Message-ID, with or without brackets.")
@click.option("--recipient", callback=address_callback, help="The recipient's account, by any address.")
@click.option("--sender", help="The envelope sender.")
@click.option("--since", callback=moment_callback, help="Only deliveries since then: 2h, 2026-12-31.")
@click.option("--until", callback=moment_callback, help="Only deliveries before then (UTC).")
@click.option(
    "--limit", type=click.IntRange(1, 1_000), default=100, show_default=True, help="The maximum number of entries."
)
@json_option
@pass_invocation
def trace(invocation: Invocation, /, *, as_json: bool, **sought: Any) -> None:
    """Trace a message: its outcome for each recipient, the filter that decided, and its mailbox.

    The last delivery first; with --json one object a line. Exit code 1 if there is none.
    """
    if not (sought["queue_id"] or sought["message_id"] or sought["recipient"] or sought["sender"]):
        raise click.UsageError("name --queue-id, --message-id, --recipient or --sender")
    result = invocation.call(trace_message, **sought)
    for message in result.messages:
        if as_json:
            print_json(message)
        else:
            _print_message(message)
    if not result.messages:
        retention = invocation.load_configuration().cleanup.delivery_retention
        retention_text = (
            f"deliveries are recorded for {format_duration(retention)}"
            if retention
            else "cleanup.delivery_retention is 0"
        )
        print_note(f"no such delivery: {retention_text}")
        sys.exit(REFUSED)
    if result.next_before is not None:
        print_note("there are more; use --limit, or --since and --until")


def _print_message(message: TracedMessage) -> None:
    location = f" {make_visible(message.mailbox)}, UID {message.uid}" if message.mailbox and message.uid else ""
    print_text(
        f"{message.at:%Y-%m-%d %H:%M:%S} {make_visible(message.queue_id) or '-'} from "
        f"<{make_visible(message.sender)}> to "
        f"{make_visible(message.recipient)}: {_OUTCOME_TEXTS[message.outcome]}{location}"
        f"{f': {make_visible(message.error)}' if message.error else ''}"
    )
    for reason in message.filtered:
        print_text(f"    filter: {make_visible(reason)}")
    for position in message.now:
        print_text(f"    now in {make_visible(position.mailbox)}, UID {position.uid}")
    if message.removed is not None:
        by = make_visible(message.removed.by) or "the server"
        print_text(f"    deleted {message.removed.at:%Y-%m-%d %H:%M:%S} by {by} ({message.removed.protocol})")
