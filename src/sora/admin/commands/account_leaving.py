"""`sora-admin accounts leave`: lets a person leave."""

from typing import Any, Final

import click

from sora.admin.audit_rules import PRIVATE_TEXT
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.commands.accounts import print_account
from sora.admin.commands.forwards import describe_unread_addresses
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import address_callback, email_option
from sora.admin.terminal import confirm, json_option, print_note, print_text, yes_option
from sora.administration.operations.leaving import leave_account
from sora.administration.operations.profiles import AccountProfile
from sora.core.addressing.address import CATCH_ALL

_DOMAIN_LOCAL_PARTS: Final = (CATCH_ALL, "postmaster", "abuse", "root")
"""The local parts of addresses that serve a domain, and not a person."""


def _describe_new_mail(profile: AccountProfile) -> str:
    if profile.account.refuses_mail:
        return "new mail is refused"
    place = f"goes to {', '.join(profile.forward.targets)}" if profile.forward else "stays in the account"
    return f"new mail {place}" + (", and gets the reply" if profile.vacation and profile.vacation.enabled else "")


def _describe_unread_mail(profile: AccountProfile) -> list[str]:
    """Return a note for each forward and each address of the whole domain that no successor takes over."""
    if profile.forward is not None:
        return []
    notes = [
        f"{one.email} forwards to the person who leaves, and there is no successor: change that forward"
        for one in profile.lists
        if not one.is_list
    ]
    return notes + [
        f"nobody reads the mail for {alias} now: give that alias to another account"
        for alias in profile.account.aliases
        if alias.rpartition("@")[0] in _DOMAIN_LOCAL_PARTS
    ]


@click.command()
@email_option
@click.option("--successor", callback=address_callback, metavar="ADDRESS", help="Forward new mail there, with a copy.")
@click.option("--reply", metavar="TEXT", help="Answer new mail with this text.", type=PRIVATE_TEXT)
@click.option("--reply-subject", metavar="TEXT", help="The subject of that answer.", type=PRIVATE_TEXT)
@click.option("--refuse", is_flag=True, help="Refuse new mail. The account and its mail stay.")
@click.option("--pass-lists", is_flag=True, help="Give the successor the leaver's list memberships.")
@click.option("--open-folders", is_flag=True, help="Let the successor read all folders.")
@yes_option
@json_option
@pass_invocation
def leave(invocation: Invocation, /, *, email: str, yes: bool, as_json: bool, **choices: Any) -> None:
    """Let a person leave: end app passwords, forwards and rights for good, and decide about new mail.

    Repeat the command to decide otherwise. `accounts update --status active` lets the person return.
    """
    confirm(f"Let {email} leave? App passwords, forwards and rights end for good.", yes=yes)

    async def work(api: OperationCaller) -> tuple[AccountProfile, list[str]]:
        return await api(leave_account, email=email, **choices), await describe_unread_addresses(api)

    profile, notes = invocation.run_with_api(work)
    if as_json:
        print_account(profile.account)
    else:
        print_text(f"{profile.account.email} has left; {_describe_new_mail(profile)}")
    for note in (*_describe_unread_mail(profile), *notes):
        print_note(note)
