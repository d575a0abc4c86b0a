"""`sora-admin senders`, and the commands of `forwards` about the ban on outside forwards."""

import shlex
from collections.abc import Sequence

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import add_account_argument, domain_callback
from sora.admin.terminal import format_time, json_option, print_json, print_note, print_rows, print_text
from sora.administration.operations.mail_rules import (
    ForwardBan,
    change_blocked_senders,
    end_outside_forward,
    get_forward_ban,
    list_blocked_senders,
    set_forward_ban,
)
from sora.administration.parameters import PAGE_SIZE_MAX

domain_option = click.option("--domain", callback=domain_callback, required=True, help="The domain of the recipients.")
senders_argument = click.argument("names", metavar="SENDER...", nargs=-1, required=True, type=RECORDED_TEXT)
domain_argument = click.argument("domain", callback=domain_callback)


@click.group()
def senders() -> None:
    """Block senders for a domain.

    A SENDER is the address in From, or a domain with its subdomains. Its mail goes to Junk, is not forwarded, and gets
    no automatic reply.
    """


@senders.command()
@senders_argument
@domain_option
@pass_invocation
def block(invocation: Invocation, *, names: Sequence[str], domain: str) -> None:
    """Send all further mail of senders to Junk."""
    answer = invocation.call(change_blocked_senders, domain=domain, blocked=names)
    for sender in answer.changed:
        print_text(f"blocked {sender} for {domain}")
    for sender in answer.unchanged:
        print_text(f"{sender} was blocked already")


@senders.command()
@senders_argument
@domain_option
@pass_invocation
def unblock(invocation: Invocation, *, names: Sequence[str], domain: str) -> None:
    """Remove entries of blocked senders. Mail that is in Junk stays there."""
    answer = invocation.call(change_blocked_senders, domain=domain, unblocked=names)
    for sender in answer.changed:
        print_text(f"removed the entry {sender} for {domain}")
    if answer.unchanged:
        exit_refused(f"{domain} has no entry {', '.join(answer.unchanged)}: see `sora-admin senders list`")


@reads_only()
@senders.command(name="list")
@domain_option
@json_option
@pass_invocation
def list_senders(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """List the blocked senders of a domain.

    With --json one object a line.
    """

    async def work(api: OperationCaller) -> None:
        after: str | None = ""
        while after is not None:
            page = await api(list_blocked_senders, domain=domain, after=after, limit=PAGE_SIZE_MAX)
            print_rows(
                page.senders, ("", ""), lambda one: (one.sender, format_time(one.created_at, "")), as_json=as_json
            )
            after = page.next_after

    invocation.run_with_api(work)


def _print_ban(domain: str, ban: ForwardBan, *, as_json: bool) -> None:
    if as_json:
        print_json(ban)
        return
    print_text(f"the users of {domain} may {'not ' * ban.forbidden}forward outside the organisation")
    print_rows(ban.forwards, ("", ""), lambda one: (one.email, ", ".join(one.targets)), as_json=False)
    if ban.forbidden and ban.forwards:
        example = shlex.quote(ban.forwards[0].email)
        print_note(f"these forwards go on until you end them: `sora-admin forwards end-outside {example}`")


@click.command(name="forbid-outside")
@domain_argument
@json_option
@pass_invocation
def forbid_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """Forbid users to forward outside the organisation.

    That covers new forwards, and the redirects and notifications of their scripts. Stored forwards are listed.
    """
    _print_ban(domain, invocation.call(set_forward_ban, domain=domain, forbidden=True), as_json=as_json)


@click.command(name="allow-outside")
@domain_argument
@json_option
@pass_invocation
def allow_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """Let users forward outside again. Their scripts do so at once."""
    _print_ban(domain, invocation.call(set_forward_ban, domain=domain, forbidden=False), as_json=as_json)


@reads_only()
@click.command(name="list-outside")
@domain_argument
@json_option
@pass_invocation
def list_outside(invocation: Invocation, *, domain: str, as_json: bool) -> None:
    """List people's and teams' forwards outside the organisation."""
    _print_ban(domain, invocation.call(get_forward_ban, domain=domain), as_json=as_json)


@click.command(name="end-outside")
@add_account_argument()
@pass_invocation
def end_outside(invocation: Invocation, *, account: str) -> None:
    """Remove the outside targets from the forward of an account."""
    ended = invocation.call(end_outside_forward, email=account)
    print_text(f"{ended.email} no longer forwards to {', '.join(ended.targets)}")
