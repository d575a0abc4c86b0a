"""`sora-admin forwards`: manages forwards and lists."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import click

from sora.admin.audit_rules import reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_group import LazyCommandGroup
from sora.admin.commands.accounts import warn_of_refused_domains
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import domain_callback, new_address_callback
from sora.admin.terminal import json_option, print_json, print_note, print_rows, print_text
from sora.administration.operations.access import SendingScript, list_sending_scripts
from sora.administration.operations.accounts import get_account
from sora.administration.operations.forwards import (
    CheckedForward,
    ReviewedForward,
    delete_forward,
    get_forward,
    review_forwards,
    set_forward,
)
from sora.core.accounts.account_states import AccountState
from sora.core.errors import AddressInvalid, Impossible, NewDomain, NoSuchAccount, SoraError, Temporary
from sora.mail.delivery.forwards import parse_target

TargetChange = Callable[[OperationCaller, Sequence[str]], Awaitable[Sequence[str]]]
"""Returns the new targets for the present ones."""


def _parse_targets(context: click.Context, parameter: click.Parameter, texts: Sequence[str]) -> list[str]:
    targets = []
    for text in texts:
        try:
            targets.append(parse_target(text))
        except AddressInvalid as error:
            raise click.BadParameter(f"{text}: {error}") from None
    return targets


address_argument = click.argument("email", metavar="ADDRESS", callback=new_address_callback)
targets_argument = click.argument("targets", nargs=-1, required=True, callback=_parse_targets)
new_domain_option = click.option("--new-domain", is_flag=True, help="Let a list be the first address of its domain.")


def _describe_options(forward: ReviewedForward) -> str:
    kind = "list" if forward.is_list else "account"
    options = ", keeps a copy" * forward.keep_copy + ", members may send" * forward.members_may_send
    options += ", misses members" * bool(_list_missed_members(forward))
    return kind + options + ", reaches nobody" * forward.reaches_nobody


def _list_missed_members(forward: ReviewedForward) -> list[str]:
    targets = set(forward.targets)
    return [address for address in forward.missing if address not in targets]


def _describe_target(forward: ReviewedForward, target: str) -> str:
    reason = "deleted or empty" if target.startswith("$") else "deleted or left"
    return f"{target} ({reason}, gets no mail)" if target in forward.missing else target


async def read_all_forwards(api: OperationCaller, domain: str | None = None) -> list[ReviewedForward]:
    """Return all forwards, or those of a domain."""
    rows: list[ReviewedForward] = []
    after: str | None = ""
    while after is not None:
        page = await api(review_forwards, after=after, **({"domain": domain} if domain else {}))
        rows += page.forwards
        after = page.next_after
    return rows


async def describe_unread_addresses(api: OperationCaller) -> list[str]:
    """Return a note for each list that reaches nobody, and for each team whose mail nobody reads."""
    from sora.admin.commands.teams import describe_unread_teams

    try:
        forwards = await read_all_forwards(api)
    except SoraError as error:
        return [f"run `sora-admin forwards list` to see whether a list has lost its last member: {error}"]
    return [
        f"the list {forward.email} reaches nobody who can read its mail: add a member, or delete it"
        for forward in forwards
        if forward.reaches_nobody
    ] + await describe_unread_teams(api)


def _print_forward(forward: CheckedForward, *, as_json: bool) -> None:
    if as_json:
        print_json(forward)
        return
    print_text(f"{forward.email} ({_describe_options(forward)})")
    for target in forward.targets:
        print_text(f"    {_describe_target(forward, target)}")
    if missed := _list_missed_members(forward):
        print_note(
            f"warning: these members of its groups in the user directory get no mail: {', '.join(missed)}. "
            "`sora-admin directory sync` adds those without an account, `sora-admin domains link` those of another "
            "domain; name all others as targets"
        )
    if forward.is_list and forward.messages and not forward.keep_copy:
        print_note(f"the list has kept {forward.messages} messages that it could not forward to all targets")


def _warn_of_missing_targets(forward: CheckedForward, targets: Sequence[str]) -> None:
    for target in targets:
        if target in forward.missing:
            step = "if a new account or group has taken the name of this deleted target, remove it, and add it again"
            print_note(f"warning: {target} gets no mail; {step}")


async def _list_addresses(api: OperationCaller, address: str) -> set[str]:
    """Return all addresses of the account that has one; none if the caller knows no such account."""
    try:
        account = await api(get_account, email=address)
    except SoraError as error:
        if error.temporary:
            raise
        return set()
    return {account.email, *account.aliases}


async def _warn_of_forwarded_lists(api: OperationCaller, email: str) -> None:
    """Say if a new forward also passes on the mail that its account gets as a member."""
    from sora.administration.operations.profiles import get_profile

    # The forward is stored, so a cell that is away must not fail the command.
    with suppress(Temporary):
        profile = await api(get_profile, email=email)
        is_member = profile.groups or any(one.is_list for one in profile.lists)
        if is_member and (profile.account.state or AccountState.ACTIVE).rules.gets_list_mail:
            print_note(
                "the mail of its lists is forwarded too; for a person who leaves, use `sora-admin accounts leave`"
            )


def _change_targets(invocation: Invocation, email: str, change: TargetChange, **options: bool | None) -> CheckedForward:
    async def work(api: OperationCaller) -> CheckedForward:
        try:
            present = (await api(get_forward, email=email)).targets
        except NoSuchAccount:
            present = ()
        try:
            forward = await api(set_forward, email=email, targets=list(await change(api, present)), **options)
        except NewDomain as error:
            hint = "ADDRESS comes first, then its TARGETS; if the domain is yours, add --new-domain"
            raise NewDomain(f"{error}. {hint}") from None
        if not (forward.is_list or present):
            await _warn_of_forwarded_lists(api, email)
        return forward

    forward = invocation.run_with_api(work)
    warn_of_refused_domains([email])
    return forward


_COMMAND_LOCATIONS: Final = {
    "allow-outside": "commands.mail_rules:allow_outside",
    "end-outside": "commands.mail_rules:end_outside",
    "forbid-outside": "commands.mail_rules:forbid_outside",
    "import": "commands.import_forwards:import_forwards",
    "list-outside": "commands.mail_rules:list_outside",
}


@click.group(commands=LazyCommandGroup(_COMMAND_LOCATIONS))
def forwards() -> None:
    """Manage forwards and lists: addresses whose mail goes to others."""


@forwards.command(name="add")
@address_argument
@targets_argument
@new_domain_option
@json_option
@pass_invocation
def add_targets(invocation: Invocation, *, email: str, targets: list[str], new_domain: bool, as_json: bool) -> None:
    """Forward the mail for ADDRESS also to TARGETS: addresses, or groups as '$name@domain'.

    If no account has ADDRESS, it becomes a list.
    """

    async def add(_: OperationCaller, present: Sequence[str]) -> Sequence[str]:
        return [*present, *targets]

    forward = _change_targets(invocation, email, add, new_domain=new_domain)
    _print_forward(forward, as_json=as_json)
    _warn_of_missing_targets(forward, targets)


@forwards.command(name="remove")
@address_argument
@targets_argument
@json_option
@pass_invocation
def remove_targets(invocation: Invocation, *, email: str, targets: list[str], as_json: bool) -> None:
    """Stop forwarding the mail for ADDRESS to TARGETS."""

    async def remove(api: OperationCaller, present: Sequence[str]) -> list[str]:
        listed, unwanted = {target.lower() for target in present}, set[str]()
        for target in map(str.lower, targets):
            # A list can have a member under another of its addresses.
            if not (names := listed & {target} or listed & await _list_addresses(api, target)):
                raise Impossible(f"{email} does not forward to {target}")
            unwanted |= names
        return [target for target in present if target.lower() not in unwanted]

    _print_forward(_change_targets(invocation, email, remove), as_json=as_json)


@forwards.command(name="set")
@address_argument
@click.argument("targets", nargs=-1, callback=_parse_targets)
@click.option("--keep-copy/--no-keep-copy", default=None, help="Also keep messages. At first only accounts do.")
@click.option(
    "--members-may-send/--no-members-may-send", default=None, help="Let accounts among the targets send as ADDRESS."
)
@new_domain_option
@json_option
@pass_invocation
def set_targets(
    invocation: Invocation, /, *, email: str, targets: list[str], as_json: bool, **options: bool | None
) -> None:
    """Forward the mail for ADDRESS to exactly TARGETS; without TARGETS, change only the options.

    If no account has ADDRESS, it becomes a list.
    """

    async def replace(_: OperationCaller, present: Sequence[str]) -> Sequence[str]:
        if not (targets or present):
            raise Impossible(f"{email} has no targets yet: give at least one address")
        return targets or present

    forward = _change_targets(invocation, email, replace, **options)
    _print_forward(forward, as_json=as_json)
    _warn_of_missing_targets(forward, targets)


@reads_only()
@forwards.command(name="show")
@address_argument
@json_option
@pass_invocation
def show_forward(invocation: Invocation, *, email: str, as_json: bool) -> None:
    """Show where the mail for ADDRESS goes."""

    async def work(api: OperationCaller) -> tuple[CheckedForward, AccountState | None]:
        forward = await api(get_forward, email=email)
        return forward, (await api(get_account, email=email)).state if forward.members_may_send else None

    forward, state = invocation.run_with_api(work)
    _print_forward(forward, as_json=as_json)
    if state is not None and not (rules := state.rules).sends_mail:
        print_note(
            f"warning: nobody can send as {email}, because the account {rules.description}; see `sora-admin teams`"
        )


@forwards.command(name="delete")
@address_argument
@pass_invocation
def end_forward(invocation: Invocation, *, email: str) -> None:
    """End the forward of an account, or delete a list. `accounts restore` brings a list back."""

    async def work(api: OperationCaller) -> bool:
        forward = await api(get_forward, email=email)
        await api(delete_forward, email=email)
        return forward.is_list and (await api(get_account, email=email)).deleted_at is None

    is_kept = invocation.run_with_api(work)
    print_text(f"mail for {email} is no longer forwarded")
    if is_kept:
        print_note(f"{email} has a password, so it stays as an account and takes mail; `accounts delete` ends that")


@reads_only()
@forwards.command(name="list")
@click.option("--domain", callback=domain_callback, help="Only those of this domain.")
@json_option
@pass_invocation
def list_all(invocation: Invocation, *, domain: str | None, as_json: bool) -> None:
    """List forwards and lists, and the users' scripts that pass mail on.

    With --json one object a line, for forwards and lists only.
    """

    async def work(api: OperationCaller) -> tuple[list[ReviewedForward], list[SendingScript]]:
        return await read_all_forwards(api, domain), [] if as_json else await _read_sending_scripts(api, domain)

    rows, scripts = invocation.run_with_api(work)
    print_rows(
        rows,
        ("address", "kind", "targets"),
        lambda forward: (
            forward.email,
            _describe_options(forward),
            ", ".join(_describe_target(forward, target) for target in forward.targets),
        ),
        as_json=as_json,
    )
    for script in scripts:
        start = f"{script.email}: its script {script.name}"
        if (allowed := [one for one in script.recipients if one not in script.forbidden]) or not script.forbidden:
            print_text(f"{start} sends to {', '.join(allowed)}")
        if script.forbidden:
            print_text(f"{start} names {', '.join(script.forbidden)}, but the domain forbids outside forwards")


async def _read_sending_scripts(api: OperationCaller, domain: str | None) -> list[SendingScript]:
    scripts: list[SendingScript] = []
    after: str | None = ""
    while after is not None:
        page = await api(list_sending_scripts, after=after, **({"domain": domain} if domain else {}))
        scripts += page.scripts
        after = page.next_after
    return scripts
