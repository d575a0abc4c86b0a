"""`sora-admin second-factor`: shows and resets the second factors of accounts, and requires them for domains."""

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import add_account_argument
from sora.admin.terminal import confirm, format_time, json_option, print_json, print_note, print_text, yes_option
from sora.administration.operations.second_factors import (
    list_second_factors,
    reset_second_factors,
    set_factor_requirement,
)


@click.group(name="second-factor")
def second_factor() -> None:
    """Show and reset second factors, and require them for domains.

    Users add their own factors, in the settings of the webmail.
    """


@reads_only()
@second_factor.command()
@add_account_argument()
@json_option
@pass_invocation
def show(invocation: Invocation, *, account: str, as_json: bool) -> None:
    """Show the second factors of ACCOUNT."""
    answer = invocation.call(list_second_factors, email=account)
    if as_json:
        print_json(answer)
        return
    for factor in answer.factors:
        label = f"{factor.kind.value} {factor.name}".strip()
        print_text(
            f"{label}: added {format_time(factor.created_at, '')}, used {format_time(factor.last_used, 'never')}"
        )
    print_text(f"{answer.recovery_codes} recovery codes" if answer.factors else f"{account} has no second factor")
    if answer.required:
        print_text("the domain requires a second factor")


@second_factor.command()
@add_account_argument()
@yes_option
@pass_invocation
def reset(invocation: Invocation, *, account: str, yes: bool) -> None:
    """Remove all second factors and recovery codes of ACCOUNT, and end its sign-ins. App passwords stay."""
    from sora.administration.operations.credentials import list_credentials
    from sora.storage.interfaces.accounts import CredentialKind

    confirm(f"Remove the second factors of {account}?", yes=yes)

    async def work(api: OperationCaller) -> list[str]:
        await api(reset_second_factors, email=account)
        rows = (await api(list_credentials, email=account)).credentials
        return [row.name for row in rows if row.kind is CredentialKind.APP]

    names = invocation.run_with_api(work)
    print_text(f"{account} has no second factor now")
    if names:
        step = f"revoke the password of a lost device with `sora-admin credentials revoke {account} NAME`"
        print_note(f"warning: these app passwords still open the account: {', '.join(names)}; {step}")


@second_factor.command()
@click.argument("domain", type=RECORDED_TEXT)
@click.option("--off", is_flag=True, help="Stop requiring it. Accounts keep the factors that they have.")
@pass_invocation
def require(invocation: Invocation, *, domain: str, off: bool) -> None:
    """Require a second factor of each account in DOMAIN. From then on, mail clients need app passwords."""
    answer = invocation.call(set_factor_requirement, domain=domain, required=not off)
    print_text(f"{answer.domain} {'requires a' if answer.required else 'requires no'} second factor")
