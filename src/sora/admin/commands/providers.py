"""`sora-admin providers`: shows and releases links with OpenID providers, and turns main passwords off."""

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import add_account_argument, address_callback, check_domain_known, domain_callback
from sora.admin.terminal import confirm, json_option, print_json, print_text, yes_option
from sora.administration.operations.providers import (
    MainPasswordRule,
    get_main_password_rule,
    list_provider_links,
    release_account_links,
    release_provider_links,
    set_main_password_rule,
)


@click.group()
def providers() -> None:
    """Show and release links with OpenID providers, and turn main passwords off.

    The first token that opens an account links it with the provider's user. Other users' tokens are then refused.
    """


@reads_only()
@providers.command()
@add_account_argument()
@json_option
@pass_invocation
def show(invocation: Invocation, *, account: str, as_json: bool) -> None:
    """Show the users of providers that ACCOUNT is linked with."""
    answer = invocation.call(list_provider_links, email=account)
    if as_json:
        print_json(answer)
        return
    for link in answer.links:
        print_text(f"{link.purpose.value}: user {link.subject} of {link.issuer}")
    if not answer.links:
        print_text(f"{account} has no link with a provider")


@providers.command()
@click.option("--email", callback=address_callback, help="The links of this account.")
@click.option("--domain", callback=domain_callback, help="Those of the accounts in this domain.")
@click.option("--issuer", help="Those with this provider; can be combined with --domain.", type=RECORDED_TEXT)
@yes_option
@pass_invocation
def release(invocation: Invocation, *, email: str | None, domain: str | None, issuer: str | None, yes: bool) -> None:
    """Release links, and end the sign-ins of their accounts. The next token links each account again."""
    if (email is None) == (domain is None and issuer is None):
        raise click.UsageError("give either --email alone, or at least one of --domain and --issuer")
    confirm(
        "Release the links? Each account is then linked with the first user of the provider who signs in with its "
        "address.",
        yes=yes,
    )

    async def work(api: OperationCaller) -> int:
        if email is not None:
            return (await api(release_account_links, email=email)).accounts
        if domain is not None:
            await check_domain_known(api, domain)
        return (await api(release_provider_links, domain=domain, issuer=issuer)).accounts

    print_text(f"accounts whose links were released: {invocation.run_with_api(work)}")


@providers.command(name="main-passwords")
@click.argument("domain", type=RECORDED_TEXT)
@click.argument("switch", type=click.Choice(["on", "off"]), required=False)
@pass_invocation
def main_passwords(invocation: Invocation, *, domain: str, switch: str | None) -> None:
    """Turn main passwords on or off in DOMAIN, or show which they are. App passwords go on working."""

    async def work(api: OperationCaller) -> MainPasswordRule:
        if switch is None:
            rule = await api(get_main_password_rule, domain=domain)
        else:
            rule = await api(set_main_password_rule, domain=domain, enabled=switch == "on")
        await check_domain_known(api, rule.domain)
        return rule

    answer = invocation.run_with_api(work)
    print_text(f"main passwords are {'on' if answer.enabled else 'off'} in {answer.domain}")
