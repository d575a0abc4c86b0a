"""The commands of `sora-admin accounts` that show and end the ways into an account and out of it."""

import shlex
import sys
from collections.abc import Sequence
from typing import Final

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import add_account_argument
from sora.admin.terminal import (
    TerminalTable,
    confirm_at_terminal,
    dry_run_option,
    format_count,
    format_time,
    json_option,
    print_json,
    print_note,
    print_text,
    yes_option,
)
from sora.administration.operations.access import AccountAccess, SecuredAccount, end_access, list_access, secure_account
from sora.core.access_kinds import AccessDirection, AccessKind, SecuringEffect
from sora.core.address import format_names
from sora.mail.access.entries import AccessEntry, select_entries

_HEADINGS: Final = {
    AccessDirection.IN: "ways in",
    AccessDirection.REACH: "what it reaches",
    AccessDirection.OUT: "ways out",
}
_REVIEW_HEADING: Final = "this stays; ask the owner whether it is theirs"


def _describe_details(entry: AccessEntry) -> str:
    moments = {"made": entry.created_at, "used": entry.last_used, "from": entry.starts_at, "until": entry.expires_at}
    parts = [
        "" if entry.is_on else "OFF",
        "" if entry.name == entry.id else entry.name,
        ", ".join(entry.traits).replace("_", " "),
        ", ".join(entry.addresses),
        format_names([f"{one.name} {one.rights}".strip() for one in entry.folders]) if entry.folders else "",
        *(f"{word} {format_time(moment, '')}" for word, moment in moments.items() if moment is not None),
    ]
    return "; ".join(filter(None, parts))


def print_entries(heading: str, entries: Sequence[AccessEntry]) -> None:
    """Print entries below a heading, if there are any."""
    if entries:
        print_text(f"{heading}:", bold=True)
        TerminalTable("", "", "").add_rows((f"  {one.kind.value}", one.id, _describe_details(one)) for one in entries)


def _point_to_records(email: str, entries: Sequence[AccessEntry]) -> None:
    if select_entries(entries, AccessKind.ADMINISTRATION):
        print_note(f"see what this administrator has done: `sora-admin audit --who {shlex.quote(email)}`")


@reads_only()
@click.command()
@add_account_argument()
@json_option
@pass_invocation
def access(invocation: Invocation, *, account: str, as_json: bool) -> None:
    """Show who can get into an account, and where its mail goes.

    Each line has an entry's kind and id, which `end-access` takes. With --json, all folders are named.
    """
    answer = invocation.call(list_access, email=account)
    if as_json:
        print_json(answer)
        return
    print_text(f"{answer.email} {answer.state.rules.description}")
    for direction, heading in _HEADINGS.items():
        entries = [entry for entry in answer.entries if entry.direction is direction]
        print_entries(heading, entries)
        if not entries:
            print_text(f"{heading}: none", bold=True)
    if not answer.has_all_connections:
        print_note("connections may be missing: the server is not running here, or one of its nodes does not answer")
    _point_to_records(answer.email, answer.entries)


@click.command(name="end-access")
@add_account_argument()
@click.option(
    "--kind",
    type=click.Choice([kind.value for kind in AccessKind]),
    metavar="KIND",
    required=True,
    help="The entry's kind, as the list shows it.",
)
@click.option("--id", default="", help="The entry's id, if it has one.", type=RECORDED_TEXT)
@pass_invocation
def end_one(invocation: Invocation, *, account: str, kind: str, id: str) -> None:
    """End one entry of `accounts access`. No text is deleted."""
    print_text(f"ended: {invocation.call(end_access, email=account, kind=kind, id=id).describe()}")


@click.command()
@add_account_argument()
@yes_option
@dry_run_option
@json_option
@pass_invocation
def secure(invocation: Invocation, *, account: str, yes: bool, dry_run: bool, as_json: bool) -> None:
    """Suspend an account, and end all that a thief could use.

    Its passwords, its forward, Reply-To and Bcc end. Its scripts and its automatic reply are switched off, and its
    waiting mail is stopped. At a terminal, the command first shows all this, and asks.
    """

    async def work(api: OperationCaller) -> None:
        if dry_run or (not yes and sys.stdin.isatty()):
            before = await api(list_access, email=account)
            if not as_json:
                _print_plan(before)
            elif dry_run:
                print_json(before)
            if dry_run:
                return
            confirm_at_terminal(f"Secure {before.email}?", yes=yes)
        _print_result(await api(secure_account, email=account), as_json=as_json)

    invocation.run_with_api(work)


def _print_plan(before: AccountAccess) -> None:
    print_text(f"{before.email} will be suspended")
    print_entries("this will end", [one for one in before.entries if one.is_ended_by_securing])
    print_entries(_REVIEW_HEADING, [one for one in before.entries if one.securing is SecuringEffect.REVIEW])


def _print_result(done: SecuredAccount, *, as_json: bool) -> None:
    if as_json:
        print_json(done)
        return
    print_text(f"{done.email} is suspended")
    print_entries("this has ended", done.ended)
    print_entries(_REVIEW_HEADING, done.to_review)
    if done.stopped_mail:
        count = format_count(done.stopped_mail, "stopped message")
        print_note(f"the queue keeps {count}: `sora-admin relay retry ID` sends one, and `relay delete ID` deletes it")
    _point_to_records(done.email, done.to_review)
