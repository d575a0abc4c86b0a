"""`sora-admin deliver`: delivers a message in the same way as LMTP, including filters."""

import sys
from typing import Any

import attrs
import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_audit import get_command_record
from sora.admin.invocation import REFUSED, TEMPORARY, Invocation, pass_invocation
from sora.admin.terminal import json_option, print_json, print_text
from sora.administration.operations.delivery import Recipient, deliver_mail


@attrs.frozen
class DeliveryResult:
    """The outcome of a delivery for one recipient."""

    recipient: str
    answer: str
    """`stored`, `duplicate`, `taken` (discarded or redirected by a filter), or `refused`."""
    detail: str = ""
    temporary: bool = False
    """Whether the delivery may succeed later."""


@click.command()
@click.option("--to", "recipients", multiple=True, required=True, help="A recipient (repeatable).", type=RECORDED_TEXT)
@click.option(
    "--from", "sender", default="", help="The envelope sender; left out: none, as for a report.", type=RECORDED_TEXT
)
@click.argument("message", type=click.File("rb"), default="-")
@json_option
@pass_invocation
def deliver(invocation: Invocation, *, recipients: tuple[str, ...], sender: str, message: Any, as_json: bool) -> None:
    """Deliver a message from a file or standard input, with an answer for each recipient."""
    raw = message.read()

    async def work(api: OperationCaller) -> tuple[Recipient, ...]:
        reply: Any = await api(deliver_mail, message=raw, recipients=recipients, **{"from": sender})
        results: tuple[Recipient, ...] = reply.value.recipients
        get_command_record().has_problems = not all(result.accepted for result in results)
        return results

    results = [_make_result(result) for result in invocation.run_with_api(work, is_heavy=True)]
    if as_json:
        print_json(results)
    for result in [] if as_json else results:
        print_text(f"{result.recipient}: {result.answer}{f': {result.detail}' if result.detail else ''}")
    if any(result.answer == "refused" for result in results):
        sys.exit(TEMPORARY if all(result.temporary for result in results if result.answer == "refused") else REFUSED)


def _make_result(recipient: Recipient) -> DeliveryResult:
    if not recipient.accepted:
        return DeliveryResult(recipient.email, "refused", recipient.error or "", recipient.transient)
    return DeliveryResult(
        recipient.email, "duplicate" if recipient.duplicate else "stored" if recipient.stored else "taken"
    )
