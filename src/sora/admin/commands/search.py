"""`sora-admin messages search`: finds messages of an account."""

from datetime import datetime
from typing import Any

import click

from sora.admin.audit_rules import PRIVATE_TEXT, RECORDED_TEXT
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import add_account_argument, moment_callback
from sora.admin.terminal import TerminalTable, format_time, json_option, print_json, print_note
from sora.administration.operations.search import find_messages
from sora.rest.json_values import to_json_value
from sora.self_service.search import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX
from sora.self_service.summaries import Summary


@click.command()
@add_account_argument(before="words")
@click.argument("words", nargs=-1, metavar="[WORD...]", type=PRIVATE_TEXT)
@click.option("--mailbox", help="Only those of this mailbox.", type=RECORDED_TEXT)
@click.option("--from", "sender", help="This is in the sender's name or address.", type=RECORDED_TEXT)
@click.option("--to", help="This is in the recipients' names or addresses.", type=RECORDED_TEXT)
@click.option("--subject", help="This is in the subject.", type=PRIVATE_TEXT)
@click.option(
    "--since", callback=moment_callback, help="Only messages that arrived on that day or later: 7d, 2026-12-31."
)
@click.option("--until", "before", callback=moment_callback, help="Only messages that arrived before that day.")
@click.option(
    "--limit",
    type=click.IntRange(1, PAGE_SIZE_MAX),
    default=PAGE_SIZE_DEFAULT,
    show_default=True,
    help="The maximum number of entries.",
)
@json_option
@pass_invocation
def search(
    invocation: Invocation,
    /,
    *,
    account: str,
    words: tuple[str, ...],
    sender: str | None,
    since: datetime | None,
    before: datetime | None,
    as_json: bool,
    **sought: Any,
) -> None:
    """Find messages of ACCOUNT that contain all WORDs, latest first.

    With --json one object a line. Exit code 1 if there is none.
    """
    result = invocation.call(
        find_messages,
        email=account,
        q=" ".join(words) or None,
        since=None if since is None else since.date(),
        before=None if before is None else before.date(),
        **{"from": sender},
        **sought,
    )
    if as_json:
        for message in result.messages:
            print_json(to_json_value(message))
    else:
        TerminalTable("", "", "", "", "", right=(4,)).add_rows(map(_format_row, result.messages))
    if result.total > len(result.messages):
        print_note(f"there are {result.total}; use --limit for more")
    if not result.total:
        print_note("no message was found")
        raise SystemExit(REFUSED)


def _format_row(message: Summary) -> tuple[object, ...]:
    sender = ", ".join(person.email or person.name for person in message.from_)
    return format_time(message.internal_date, ""), message.mailbox_path, sender, message.subject, message.size
