"""`sora-admin throttle`: lists and clears delays and blocks after failed sign-ins."""

from datetime import timedelta
from ipaddress import ip_network

import click

from sora.admin.audit_rules import reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import TerminalTable, json_option, print_json, print_text
from sora.administration.operations.throttle import forgive, list_throttled
from sora.auth.throttle import ThrottledParty
from sora.core.addressing.address import parse_account_address
from sora.core.errors import AddressInvalid
from sora.core.formats.units import format_duration


def _parse_target(_: click.Context, __: click.Parameter, value: str | None) -> dict[str, str]:
    """Parse an account's address, an IP address or a network."""
    if value is None:
        return {}
    try:
        return (
            {"email": str(parse_account_address(value))}
            if "@" in value
            else {"network": str(ip_network(value, strict=False))}
        )
    except (AddressInvalid, ValueError) as error:
        raise click.BadParameter(str(error)) from None


target_argument = click.argument("target", metavar="[ADDRESS|NETWORK]", required=False, callback=_parse_target)


@click.group()
def throttle() -> None:
    """List and clear failed sign-ins to the running server.

    ADDRESS is an account's; NETWORK an IP address, or several in CIDR notation.
    """


@reads_only()
@throttle.command("list")
@target_argument
@json_option
@pass_invocation
def list_throttled_(invocation: Invocation, target: dict[str, str], as_json: bool) -> None:
    """List blocked and delayed names and networks."""
    entries = invocation.call_server(list_throttled, **target).entries
    if as_json:
        print_json(entries)
        return
    if not entries:
        print_text("no sign-ins are delayed or blocked")
        return
    TerminalTable("name", "from", "failures", "now", right=(2,)).add_rows(map(_format_row, entries))


def _format_row(entry: ThrottledParty) -> tuple[object, ...]:
    blocked = f"blocked for {timedelta(seconds=round(entry.blocked))}"
    now = blocked if entry.blocked else f"waits {format_duration(entry.delay)}"
    return entry.name or "(all other names)", entry.network, entry.failures, now


@throttle.command()
@target_argument
@pass_invocation
def clear(invocation: Invocation, target: dict[str, str]) -> None:
    """Clear failures and blocks of an account, of a network, or all."""
    invocation.call_server(forgive, **target)
    print_text(f"cleared: {next(iter(target.values()), 'all')}")
