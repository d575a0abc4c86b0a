"""Options for the restrictions of a password: protocols, networks and expiry."""

from datetime import UTC, datetime, timedelta
from typing import Final

import click

from sora.admin.parameters import make_callback, parse_network
from sora.auth.usable_credentials import PROTOCOLS
from sora.core.formats.units import parse_duration

DAYS_MAX: Final = 100 * 366


def _parse_end(value: str) -> datetime:
    """Parse an expiry time: a duration from now (`90d`), or a day, at the beginning of which the password expires."""
    now = datetime.now(UTC)
    try:
        end = datetime.fromisoformat(value).replace(tzinfo=UTC) if "-" in value else now + _parse_period(value)
    except ValueError:
        raise ValueError(f"{value!r} is neither a time such as 90d nor a day such as 2030-12-31") from None
    if end <= now:
        raise ValueError(f"{value} is in the past")
    return end


def _parse_period(value: str) -> timedelta:
    seconds = parse_duration(value)
    if seconds > DAYS_MAX * 86_400:
        raise ValueError(value)
    return timedelta(seconds=seconds)


protocol_option = click.option(
    "--protocol",
    "protocols",
    type=click.Choice(PROTOCOLS),
    multiple=True,
    help="Allow only this protocol (repeatable).",
)
network_option = click.option(
    "--network",
    "networks",
    callback=make_callback(parse_network),
    multiple=True,
    help="Allow only this network: 192.0.2.0/24 (repeatable).",
)
expires_option = click.option(
    "--expires", "expires_at", callback=make_callback(_parse_end), help="When it expires (UTC): 90d, 2030-12-31."
)


def format_bounds(protocols: tuple[str, ...], networks: tuple[str, ...]) -> str:
    """Return the protocols and networks of a password as text."""
    return f"{', '.join(protocols) or 'all protocols'} from {', '.join(networks) or 'everywhere'}"
