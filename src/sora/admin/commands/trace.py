"""`sora-admin messages trace`: shows the outcome of deliveries."""

import re
import sys
from collections.abc import Callable
from typing import Any, Final

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import address_callback, moment_callback
from sora.admin.terminal import json_option, make_visible, print_json, print_note, print_text
from sora.administration.operations.trace import TracedMessage, TracedMessages, list_waiting_messages, trace_message
from sora.core.formats.units import format_duration
from sora.storage.interfaces.deliveries import DeliveryFate
from sora.storage.interfaces.outbox import OutboxState

_OUTCOME_TEXTS: Final = {
    DeliveryFate.STORED: "stored in",
    DeliveryFate.DUPLICATE: "a duplicate, stored earlier in",
    DeliveryFate.TAKEN: "discarded or redirected by a filter",
    DeliveryFate.REFUSED: "refused",
    DeliveryFate.DEFERRED: "deferred; the sending server tries again",
    DeliveryFate.SENT: "handed to",
}


def _parse_recipient(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Return an address without its detail, which the search ignores."""
    address: str | None = address_callback(context, parameter, value and re.sub(r"(?<=.)\+.*@", "@", value))
    return address


_CONDITION_OPTIONS: Final = (
    click.option("--queue-id", help="The queue ID of the message, as in Postfix's log.", type=RECORDED_TEXT),
    click.option("--message-id", help="The Message-ID, with or without brackets.", type=RECORDED_TEXT),
    click.option(
        "--recipient",
        callback=_parse_recipient,
        help="Any address of an account, a mistyped address, or one of another server.",
    ),
    click.option(
        "--sender", help="The address in From or the envelope sender, or the domain of either.", type=RECORDED_TEXT
    ),
    click.option("--since", callback=moment_callback, help="Only deliveries since then: 2h, 2026-12-31."),
    click.option("--until", callback=moment_callback, help="Only deliveries before then (UTC)."),
)


def add_condition_options[F: Callable[..., Any]](command: F) -> F:
    """Give a command the options that select deliveries."""
    for option in reversed(_CONDITION_OPTIONS):
        command = option(command)
    return command


@reads_only()
@click.command()
@add_condition_options
@click.option(
    "--limit", type=click.IntRange(1, 1_000), default=100, show_default=True, help="The maximum number of entries."
)
@json_option
@pass_invocation
def trace(invocation: Invocation, /, *, as_json: bool, **sought: Any) -> None:
    """Trace a message: its outcome for each recipient, the filter that decided, and its mailbox.

    Mail that users have sent and refused recipients are listed, too.
    The last delivery first; with --json one object a line. Exit code 1 if there is none.
    """
    if not (sought["queue_id"] or sought["message_id"] or sought["recipient"] or sought["sender"]):
        raise click.UsageError("give at least one of --queue-id, --message-id, --recipient and --sender")

    async def work(api: OperationCaller) -> tuple[TracedMessages, bool]:
        traced = await api(trace_message, **sought)
        return traced, await _has_waiting_messages(api, sought["sender"], sought["recipient"])

    result, is_waiting = invocation.run_with_api(work)
    for message in result.messages:
        if as_json:
            print_json(message)
        else:
            _print_message(message)
    if is_waiting:
        print_note("mail with these addresses still waits in sora's queue: see `sora-admin relay list`")
    if not result.messages:
        retention = invocation.load_configuration().cleanup.delivery_retention
        retention_text = (
            f"deliveries are recorded for {format_duration(retention)}"
            if retention
            else "cleanup.delivery_retention is 0"
        )
        print_note(f"no such delivery: {retention_text}")
        if result.next_step is not None:
            print_note(result.next_step)
        sys.exit(REFUSED)
    if result.next_before is not None:
        print_note("there are more; use --limit, or --since and --until")


async def _has_waiting_messages(api: OperationCaller, sender: str | None, recipient: str | None) -> bool:
    """Search the outgoing queue, whose messages the trace gets only when they are sent or given up."""
    if not (sender or recipient):
        return False
    queued = await api(list_waiting_messages, sender=sender, to=recipient)
    return any(message.state is not OutboxState.FAILED for message in queued.messages)


def _print_message(message: TracedMessage) -> None:
    location = f" {make_visible(message.mailbox)}, UID {message.uid}" if message.mailbox and message.uid else ""
    outcome = _OUTCOME_TEXTS[message.outcome]
    if message.outcome is DeliveryFate.TAKEN and message.members:
        outcome = "forwarded"
    elif message.outcome is DeliveryFate.DEFERRED and message.original_recipient:
        outcome = "deferred; sora tries again"
    elif message.outcome is DeliveryFate.SENT:
        location = f" the relay {make_visible(message.peer)}" if message.peer else " Postfix"
    print_text(
        f"{message.at:%Y-%m-%d %H:%M:%S} {make_visible(message.queue_id) or '-'} from "
        f"<{make_visible(message.sender)}> to "
        f"{make_visible(message.recipient)}: {outcome}{location}"
        f"{f': {make_visible(answer)}' if (answer := message.error or message.reply) else ''}"
    )
    if message.author and message.author != message.sender:
        print_text(f"    From: {make_visible(message.author)}")
    if message.outgoing and (message.outgoing, message.email) != ("submission", message.sender):
        print_text(f"    {message.outgoing} of the account {make_visible(message.email)}")
    if message.original_recipient:
        print_text(f"    written to {make_visible(message.original_recipient)}")
    if message.members:
        print_text(f"    passed on to {make_visible(', '.join(message.members))}")
    for reason in message.filtered:
        print_text(f"    filter: {make_visible(reason)}")
    for position in message.now:
        print_text(f"    now in {make_visible(position.mailbox)}, UID {position.uid}")
    if message.removed is not None:
        by = make_visible(message.removed.by) or "the server"
        how = f"removal {message.removed.session}" if message.removed.is_removal else message.removed.protocol
        print_text(f"    deleted {message.removed.at:%Y-%m-%d %H:%M:%S} by {by} ({how})")
    if message.next_step:
        print_text(f"    {make_visible(message.next_step)}")
