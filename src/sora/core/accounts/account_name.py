"""Parses the names of accounts, addresses and domains that administrators enter."""

import re
from typing import Final

from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid

_LISTED: Final = re.compile(r"(\([a-z0-9-]+\))(.*)@(.+)\Z", re.DOTALL)
"""Names in lists of accounts that cannot receive mail: a domain itself, or a released address."""


def normalize_account_name(text: str) -> str:
    """Return the canonical address of an account. Raises `AddressInvalid`."""
    parsed = addresses.parse_account_address(text)
    if parsed.detail is not None:
        reason = f"the address of an account must not contain a {addresses.DETAIL_SEPARATOR}detail"
        raise AddressInvalid(reason).with_cause("addressWithDetail", address=text)
    return str(parsed)


def parse_new_address(text: str) -> str:
    """Return a new address for an account, or a domain's catch-all (`@example.org`, `*@example.org`)."""
    address = normalize_account_name(addresses.CATCH_ALL + text if text.startswith("@") else text)
    local, _, domain = address.rpartition("@")
    if addresses.CATCH_ALL in local and local != addresses.CATCH_ALL:
        raise AddressInvalid(
            f"wildcards are not supported, except *@{domain}, "
            "which takes the mail for all addresses that no account has"
        ).with_cause("wildcard", domain=domain)
    if domain.rpartition(".")[2].isdecimal():
        raise AddressInvalid(f"{domain} is not a valid domain")
    return address


def parse_listed_name(text: str) -> str:
    """Return an account's address, or a name from a list of accounts that cannot receive mail."""
    match = _LISTED.match(text.lower())
    if match is None:
        return normalize_account_name(text)
    return f"{match[1]}{match[2]}@{normalize_domain(match[3])}"


def normalize_domain(text: str) -> str:
    """Return a domain in canonical form. Raises `AddressInvalid`."""
    try:
        return normalize_account_name(f"postmaster@{text}").rpartition("@")[2]
    except AddressInvalid as error:
        raise error.with_cause("invalidDomain", text=text) from None
