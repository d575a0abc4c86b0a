"""The commands of `sora-admin accounts` that show and end the ways into an account and out of it."""

import shlex
import sys
from collections.abc import Sequence
from datetime import datetime
from typing import Final

import attrs
import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import add_account_argument, moment_callback
from sora.admin.terminal import (
    TerminalTable,
    append_authors,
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
from sora.core.accounts.access_kinds import AccessDirection, AccessKind, SecuringEffect
from sora.core.addressing.address import format_names
from sora.mail.access.entries import MEMBER, UNKNOWN_MAKER, AccessEntry, FolderAccess, select_entries

_HEADINGS: Final = {
    AccessDirection.IN: "ways in",
    AccessDirection.REACH: "what it reaches",
    AccessDirection.OUT: "ways out",
}
_REVIEW_HEADING: Final = "this stays; ask the owner whether it is theirs"


def _describe_folder(folder: FolderAccess) -> str:
    rights = folder.rights if folder.level is None else f"{folder.rights} ({folder.level.value})"
    return " ".join(filter(None, (folder.name, rights, folder.origin and f"from {folder.origin}")))


def _describe_details(entry: AccessEntry) -> str:
    moments = {
        "made": None if entry.made_by else entry.created_at,
        "used": entry.last_used,
        "from": entry.starts_at,
        "until": entry.expires_at,
    }
    parts = [
        "" if entry.is_on else "OFF",
        "" if entry.name == entry.id else entry.name,
        ", ".join(entry.traits).replace("_", " "),
        ", ".join(entry.addresses),
        format_names([_describe_folder(one) for one in entry.folders]) if entry.folders else "",
        *(f"{word} {format_time(moment, '')}" for word, moment in moments.items() if moment is not None),
    ]
    return append_authors("; ".join(filter(None, parts)), entry.made_by, entry.changed_by)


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
@yes_option
@pass_invocation
def end_one(invocation: Invocation, *, account: str, kind: str, id: str, yes: bool) -> None:
    """End one entry of `accounts access`. No text is deleted.

    The entry `sender` of a team's member ends the whole membership. At a terminal, the command asks first.
    """

    async def work(api: OperationCaller) -> None:
        if kind == AccessKind.SENDER.value:
            before = await api(list_access, email=account)
            if any(one.id == id and MEMBER in one.traits for one in select_entries(before.entries, AccessKind.SENDER)):
                print_text(f"{id} is a member of {before.email}: this ends the membership, with all its folders")
                confirm_at_terminal("End the membership?", yes=yes)
        print_text(f"ended: {(await api(end_access, email=account, kind=kind, id=id)).describe()}")

    invocation.run_with_api(work)


@click.command()
@add_account_argument()
@click.option(
    "--made-since",
    callback=moment_callback,
    metavar="TIME",
    help="Also end the credentials that it has made or changed since then: 2h, 2026-12-31.",
)
@yes_option
@dry_run_option
@json_option
@pass_invocation
def secure(
    invocation: Invocation, *, account: str, made_since: datetime | None, yes: bool, dry_run: bool, as_json: bool
) -> None:
    """Suspend an account, and end all that a thief could use.

    Its passwords, its forward, Reply-To and Bcc end. Its scripts and its automatic reply are switched off, and its
    waiting mail is stopped. At a terminal, the command first shows all this, and asks.

    API keys, masters, administrators and webhooks that go back to the account stay, because your own programs may need
    them. The command names them, and at a terminal it offers to end each.
    """

    async def work(api: OperationCaller) -> None:
        may_ask = not yes and sys.stdin.isatty()
        if dry_run or may_ask:
            before = await api(list_access, email=account)
            if not as_json:
                _print_plan(before, made_since)
            elif dry_run:
                print_json(before)
            if dry_run:
                return
            confirm_at_terminal(f"Secure {before.email}?", yes=yes)
        done = await api(secure_account, email=account, made_since=made_since)
        if may_ask and not as_json:
            done = await _offer_to_end_credentials(api, done)
        _print_result(done, as_json=as_json)

    invocation.run_with_api(work)


async def _offer_to_end_credentials(api: OperationCaller, done: SecuredAccount) -> SecuredAccount:
    for entry in _select_credentials(done.to_review, is_maker_known=True):
        print_entries("this goes back to the account", [entry])
        if click.confirm("End it?", err=True):
            await api(end_access, email=done.email, kind=entry.kind.value, id=entry.id)
            rest = tuple(one for one in done.to_review if one is not entry)
            left = done.credentials_left - 1
            done = attrs.evolve(done, ended=(*done.ended, entry), to_review=rest, credentials_left=left)
    return done


def _select_credentials(entries: Sequence[AccessEntry], *, is_maker_known: bool) -> list[AccessEntry]:
    credentials = select_entries(entries, AccessKind.CREDENTIAL)
    return [one for one in credentials if (UNKNOWN_MAKER not in one.traits) is is_maker_known]


def _print_credentials(entries: Sequence[AccessEntry]) -> None:
    print_entries(
        "the account has made or changed this, and it stays", _select_credentials(entries, is_maker_known=True)
    )
    print_entries("nobody knows who has made this, and it stays", _select_credentials(entries, is_maker_known=False))


def _print_plan(before: AccountAccess, made_since: datetime | None) -> None:
    def will_end(entry: AccessEntry) -> bool:
        if entry.kind is AccessKind.CREDENTIAL and made_since is not None:
            return entry.is_made_since(before.permanent_id, made_since)
        return entry.is_ended_by_securing

    staying = [one for one in before.entries if one.securing is SecuringEffect.REVIEW and not will_end(one)]
    print_text(f"{before.email} will be suspended")
    print_entries("this will end", [one for one in before.entries if will_end(one)])
    _print_credentials(staying)
    print_entries(_REVIEW_HEADING, [one for one in staying if one.kind is not AccessKind.CREDENTIAL])


def _print_result(done: SecuredAccount, *, as_json: bool) -> None:
    warning = (
        f"not everything has ended: {format_count(done.credentials_left, 'credential')} that {done.email} has made or "
        "changed can still be used"
    )
    if as_json:
        if done.credentials_left:
            print_note(warning)
        print_json(done)
        return
    if done.credentials_left:
        print_text(warning, bold=True)
    _print_credentials(done.to_review)
    print_text(f"{done.email} is suspended")
    print_entries("this has ended", done.ended)
    print_entries(_REVIEW_HEADING, [one for one in done.to_review if one.kind is not AccessKind.CREDENTIAL])
    if select_entries(done.to_review, AccessKind.CREDENTIAL):
        print_note("end a credential with `accounts end-access --kind credential --id ID`, or repeat with --made-since")
    elif done.credentials_left:
        print_note("only the provider can see and end them: ask for that")
    if done.stopped_mail:
        count = format_count(done.stopped_mail, "stopped message")
        print_note(f"the queue keeps {count}: `sora-admin relay retry ID` sends one, and `relay delete ID` deletes it")
    _point_to_records(done.email, done.to_review)
