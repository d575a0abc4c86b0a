"""The commands of `sora-admin accounts` that set a person's name and automatic reply."""

from datetime import UTC, datetime
from typing import Any

import click

from sora.admin.audit_rules import PRIVATE_TEXT
from sora.admin.client.operation_caller import NULL
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import add_account_argument, make_callback
from sora.admin.terminal import format_time, make_visible, print_text
from sora.administration.operations.profile_changes import update_profile


def _parse_time(text: str) -> datetime:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a valid time: write 2026-12-31 or 2026-12-31T08:00") from None
    return moment if moment.tzinfo is not None else moment.replace(tzinfo=UTC)


@click.command(name="set-name")
@add_account_argument()
@click.option("--name", required=True, type=PRIVATE_TEXT, help="The name that recipients see; '' for none.")
@pass_invocation
def set_name(invocation: Invocation, *, account: str, name: str) -> None:
    """Set the name under which a person or a team writes in the webmail."""
    profile = invocation.call(update_profile, email=account, name=name)
    email = profile.account.email
    print_text(f"{email} writes as {make_visible(profile.name)}" if profile.name else f"{email} writes without a name")


@click.command(name="auto-reply")
@add_account_argument()
@click.option("--text", type=PRIVATE_TEXT, help="Switch the reply on, with this text.")
@click.option("--subject", type=PRIVATE_TEXT, help="Its subject; by default that of the message.")
@click.option("--from", "starts_at", callback=make_callback(_parse_time), help="Its start (UTC); by default now.")
@click.option("--until", "ends_at", callback=make_callback(_parse_time), help="Its end (UTC): the day of the return.")
@click.option("--off", is_flag=True, help="Switch the reply off. Its text stays.")
@pass_invocation
def auto_reply(invocation: Invocation, /, *, account: str, off: bool, **reply: Any) -> None:
    """Set the automatic reply of a person who is absent, or switch it off."""
    if (reply["text"] is None) != off or (off and any(reply.values())):
        raise click.UsageError("give either --text, with the other options of the reply, or only --off")
    # A new reply takes over nothing of an earlier absence.
    defaults = {} if off else {"text": "", "subject": "", "starts_at": NULL, "ends_at": NULL}
    values = {f"vacation_{name}": reply[name] or default for name, default in defaults.items()}
    profile = invocation.call(update_profile, email=account, vacation_enabled=not off, **values)
    stored, state = profile.vacation, "off"
    if stored is not None and stored.enabled:
        state = f"on from {format_time(stored.starts_at, 'now')} until {format_time(stored.ends_at, 'it is ended')}"
    print_text(f"the automatic reply of {profile.account.email} is {state}")
