"""`sora-admin messages search`: finds messages of an account."""

import re
from collections.abc import Callable
from datetime import date
from functools import wraps
from typing import Any, Final, cast

import click

from sora.admin.audit_rules import PRIVATE_TEXT, RECORDED_TEXT
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import add_account_argument, make_callback, parse_moment
from sora.admin.terminal import TerminalTable, format_time, json_option, print_json, print_note
from sora.administration.operations.search import find_messages
from sora.core.formats.units import parse_retention
from sora.rest.json_values import to_json_value
from sora.self_service.search import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX
from sora.self_service.summaries import Summary

_WHOLE_DAYS: Final = re.compile(r"[0-9-]{10}|(\s*[0-9.]+\s*[dw])+\s*", re.IGNORECASE)


def _parse_day_or_time(text: str) -> date:
    """Return a day for a date or a number of days, and otherwise the exact time. Refuses `6M`, meant as months."""
    moment = parse_moment(text)
    if "-" not in text:
        parse_retention(text)
    return moment.date() if _WHOLE_DAYS.fullmatch(text) else moment


def _make_condition(*names: str, parse: Callable[[str], object] = str, **options: Any) -> Callable[[Any], Any]:
    """Return an option that cannot be repeated. Click would drop the first value, and so choose further messages."""

    def take_one(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> object:
        if len(values) > 1:
            raise click.BadParameter("it can be given only once")
        return make_callback(parse)(context, parameter, values[0] if values else None)

    return click.option(*names, multiple=True, callback=take_one, **options)


_CONDITION_OPTIONS: Final = (
    click.argument("words", nargs=-1, metavar="[WORD...]", type=PRIVATE_TEXT),
    _make_condition("--from", "sender", help="This is in the sender's name or address.", type=RECORDED_TEXT),
    _make_condition("--to", help="This is in the recipients' names or addresses.", type=RECORDED_TEXT),
    _make_condition("--delivered-to", help="It was delivered for this address, such as an alias.", type=RECORDED_TEXT),
    _make_condition("--subject", help="This is in the subject.", type=PRIVATE_TEXT),
    _make_condition(
        "--since", parse=_parse_day_or_time, help="It arrived then or later: 2h, or whole days: 7d, 2026-12-31."
    ),
    _make_condition("--until", "before", parse=_parse_day_or_time, help="It arrived before that time or day."),
    _make_condition(
        "--saved-until",
        "saved_before",
        parse=_parse_day_or_time,
        help="It came into its mailbox before that time or day.",
    ),
)


def add_message_conditions[F: Callable[..., Any]](command: F) -> F:
    """Give a command the options that choose messages. It gets them as `conditions`, under the names of the API."""

    @wraps(command)
    def gather(*arguments: Any, words: tuple[str, ...], sender: str | None, **others: Any) -> Any:
        conditions = {
            name: others.pop(name) for name in ("to", "delivered_to", "subject", "since", "before", "saved_before")
        }
        return command(
            *arguments, conditions={"q": " ".join(words) if words else None, "from": sender, **conditions}, **others
        )

    for option in reversed(_CONDITION_OPTIONS):
        option(gather)
    return cast(F, gather)


@click.command()
@add_account_argument(before="words")
@add_message_conditions
@click.option(
    "--mailbox", help="Only those of this mailbox, or of the one with this special use: \\Trash.", type=RECORDED_TEXT
)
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
    invocation: Invocation, /, *, account: str, conditions: dict[str, Any], as_json: bool, **others: Any
) -> None:
    """Find messages of ACCOUNT that contain all WORDs, latest first.

    With --json one object a line. Exit code 1 if there is none.
    """
    # An empty word finds everything here. The commands that change mail refuse it.
    conditions["q"] = conditions["q"] or None
    result = invocation.call(find_messages, email=account, **conditions, **others)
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
