"""Parses JSON with the addresses of an account and a password or hash for each, as scripts for other servers write it.

[{"email": "ann@example.org", "password": "…", "is_primary": true}, {"email": "a@example.org", "password_hash": "…"}]
"""

import json
import sys
from typing import Any, Final

import attrs
import click

from sora.admin.invocation import exit_refused
from sora.admin.parameters import parse_new_address
from sora.admin.terminal import print_note

FIELDS: Final = frozenset({"email", "password", "password_hash", "is_primary", "hash_type"})
"""Accepted members of an address. `hash_type` is ignored, because the hash itself shows its type."""


@attrs.frozen
class AddressCredentials:
    """An address of an account, and the password or hash for signing in with this address."""

    email: str
    secret: dict[str, str] = attrs.field(repr=False)
    is_primary: bool


def _parse_address(entry: Any) -> AddressCredentials:
    if not isinstance(entry, dict) or not isinstance(entry.get("email"), str):
        raise click.BadParameter('each must be an object with an "email"', param_hint="--credentials")
    email = parse_new_address(entry["email"])
    if unknown := sorted(entry.keys() - FIELDS):
        raise click.BadParameter(
            f"{email}: the field {unknown[0]!r} is unknown; allowed are {', '.join(sorted(FIELDS))}",
            param_hint="--credentials",
        )
    secret = {name: entry[name] for name in ("password", "password_hash") if entry.get(name)}
    if len(secret) > 1 or not all(isinstance(member, str) for member in secret.values()):
        raise click.BadParameter(
            f"{email}: give either a password or a hash, as a JSON string", param_hint="--credentials"
        )
    if "password_hash" in secret:
        from sora.auth.new_password import check_foreign_hash

        try:
            check_foreign_hash(secret["password_hash"])
        except ValueError as error:
            exit_refused(f"{email}: `password_hash` {error}")
    return AddressCredentials(email, secret, entry.get("is_primary") is True)


def parse_credentials(text: str) -> list[AddressCredentials]:
    """Parse the JSON text and return the addresses, the primary one first; `-` reads standard input."""
    if text == "-":
        text = sys.stdin.read()
    else:
        print_note("warning: passwords on the command line are visible to others; use --credentials -")
    try:
        entries = json.loads(text)
    except ValueError as error:
        raise click.BadParameter(f"the value is not valid JSON: {error}", param_hint="--credentials") from None
    if not isinstance(entries, list) or not entries:
        raise click.BadParameter("must be a list of objects", param_hint="--credentials")
    addresses = [_parse_address(entry) for entry in entries]
    if sum(entry.is_primary for entry in addresses) > 1:
        raise click.BadParameter("several addresses are marked as primary; mark only one", param_hint="--credentials")
    return sorted(addresses, key=lambda entry: not entry.is_primary)
