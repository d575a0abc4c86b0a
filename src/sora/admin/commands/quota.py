"""`sora-admin quota`: shows and sets the quotas of accounts and domains."""

from typing import Any

import click

from sora.admin.audit_rules import reads_only
from sora.admin.client.operation_caller import Handler, OperationCaller
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import (
    address_callback,
    check_domain_known,
    domain_callback,
    make_callback,
    parse_limit,
    size_limit_callback,
)
from sora.admin.terminal import json_option, print_json, print_text
from sora.administration.operations.quotas import (
    clear_domain_quota,
    clear_quota,
    get_domain_quota,
    get_quota,
    set_domain_quota,
    set_quota,
)
from sora.core.formats.units import format_size
from sora.core.mailbox.quota import QuotaUsage


def _parse_count(text: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a whole number")
    return int(text)


count_limit_callback = make_callback(lambda text: parse_limit(text, _parse_count))


def format_usage(usage: QuotaUsage) -> str:
    """Return the usage and the limits as text."""
    limits = usage.limits
    storage = None if limits.storage is None else format_size(limits.storage)
    rows = (
        ("storage:", f"{usage.storage} bytes", storage),
        ("messages:", usage.messages, limits.messages),
        ("mailboxes:", usage.mailboxes, limits.mailboxes),
    )
    return "\n".join(
        f"{name:11} {used}, no limit" if limit is None else f"{name:11} {used} of {limit}" for name, used, limit in rows
    )


email_option = click.option("--email", callback=address_callback, help="The account.")
domain_option = click.option("--domain", callback=domain_callback, help="A domain, all its accounts together.")


shared_option = click.option(
    "--shared", is_flag=True, help="With --domain: the mailboxes that belong to the domain itself, as an account's."
)


def _call_and_print(
    invocation: Invocation,
    for_account: Handler[QuotaUsage],
    for_domain: Handler[QuotaUsage],
    *,
    email: str | None,
    domain: str | None,
    shared: bool,
    as_json: bool,
    **limits: object,
) -> None:
    """Call the operation for an account or the one for a whole domain, and print the usage that it returns."""
    from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME

    if (email is None) == (domain is None) or (shared and domain is None):
        raise click.UsageError("give either --email or --domain; --shared needs --domain")

    async def work(api: OperationCaller) -> QuotaUsage:
        if email is not None or shared:
            return await api(for_account, email=email or f"{DOMAIN_OWNER_NAME}@{domain}", **limits)
        await check_domain_known(api, domain or "")
        return await api(for_domain, domain=domain, **limits)

    usage = invocation.run_with_api(work)
    if as_json:
        print_json(usage)
    else:
        print_text(format_usage(usage))


@click.group()
def quota() -> None:
    """Show and set quotas of accounts and domains. Accounts without one have `[quota]`."""


@reads_only()
@quota.command()
@email_option
@domain_option
@shared_option
@json_option
@pass_invocation
def show(invocation: Invocation, /, **scope: Any) -> None:
    """Show the usage and limits of an account, or of a domain as last counted."""
    _call_and_print(invocation, get_quota, get_domain_quota, **scope)


@quota.command(name="set")
@email_option
@domain_option
@shared_option
@click.option("--storage", callback=size_limit_callback, help="The storage limit (64mb, 10gb), or none.")
@click.option("--messages", callback=count_limit_callback, help="Messages, or none.")
@click.option("--mailboxes", callback=count_limit_callback, help="Mailboxes of the account, or none.")
@json_option
@pass_invocation
def set_(invocation: Invocation, /, *, storage: object, messages: object, mailboxes: object, **scope: Any) -> None:
    """Set limits. Others stay unchanged, or as in `[quota]`."""
    if storage is None and messages is None and mailboxes is None:
        raise click.UsageError("give at least one of --storage, --messages and --mailboxes")
    if mailboxes is not None and scope["domain"] is not None and not scope["shared"]:
        raise click.UsageError("--mailboxes cannot be set for a whole domain, only for an account or with --shared")
    scope |= {"storage": storage, "messages": messages, "mailboxes": mailboxes}
    _call_and_print(invocation, set_quota, set_domain_quota, **scope)


@quota.command()
@email_option
@domain_option
@shared_option
@json_option
@pass_invocation
def clear(invocation: Invocation, /, **scope: Any) -> None:
    """Remove the quota of an account, so that `[quota]` applies, or of a domain."""
    _call_and_print(invocation, clear_quota, clear_domain_quota, **scope)
