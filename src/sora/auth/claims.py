"""Parses the login name: which account a client wants to open, and with whose password.

`ann@example.org` opens her own account. A master opens it with his own password, as `ann@example.org*master` or
`ann@example.org@master`, or by a mechanism that transmits both names (RFC 4616: the authorization identity).
"""

import re
import string
from functools import lru_cache
from typing import Final

import attrs
import idna

from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid, AuthorizationFailed

MASTER_NAME_PATTERN: Final = re.compile(r"[a-z0-9](?:[a-z0-9._-]{0,62}[a-z0-9])?\Z")
"""A master's name: small letters, and never an address."""
SEPARATORS: Final = "*@"
CACHED_NAMES_MAX: Final = 4_096
"""Number of cached results, because the same users sign in repeatedly."""
_ASCII_LOWER_CASE: Final = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)


@attrs.frozen
class SignInClaim:
    """The account and the owner of the password in a sign-in."""

    address: str
    """The canonical address; for an impossible name, its beginning."""
    is_possible: bool = True
    """Whether an account can have this address."""
    master: str = ""
    """The master whose password is used; empty for the account's own password."""

    @property
    def throttled_name(self) -> str:
        """The name that failures count for: guessing a master's password does not throttle the user."""
        return f"{SEPARATORS[0]}{self.master}" if self.master else self.address

    def __str__(self) -> str:
        return f"{self.address}{SEPARATORS[0]}{self.master}" if self.master else self.address


def parse_claim(login: str, acting_for: str = "") -> SignInClaim:
    """Parse a login name and the account to act for. Raises `AuthorizationFailed` if only a master could do that."""
    own = _parse_cached_login(login) if len(login) <= addresses.ADDRESS_MAX else _parse_login(login)
    if not acting_for:
        return own
    target = parse_owner(acting_for)
    if own.master or MASTER_NAME_PATTERN.match(login.lower()):
        return attrs.evolve(target, master=own.master or login.lower())
    if target != own:
        raise AuthorizationFailed("acting for another user is not supported")
    return own


def _parse_login(login: str) -> SignInClaim:
    claim = parse_owner(login)
    if claim.is_possible:
        return claim
    for separator in SEPARATORS:
        address, _, master = login.rpartition(separator)
        if MASTER_NAME_PATTERN.match(master.lower()):
            target = parse_owner(address)
            if target.is_possible:
                return attrs.evolve(target, master=master.lower())
    return claim


_parse_cached_login: Final = lru_cache(CACHED_NAMES_MAX)(_parse_login)


def parse_exact_address(name: str) -> str | None:
    """Return the canonical form of an address that a token or a certificate names; None if it needs interpreting.

    To its issuer, a name with a detail, quotes or another spelling is another user. Only the case of ASCII letters and
    the encoding of the domain may differ.
    """
    claim = parse_owner(name)
    local, _, domain = claim.address.rpartition("@")
    if not claim.is_possible or local == addresses.CATCH_ALL:
        return None
    lowered = name.translate(_ASCII_LOWER_CASE)
    if lowered == claim.address:
        return claim.address
    try:
        return claim.address if lowered == f"{local}@{idna.decode(domain)}" else None
    except idna.IDNAError:
        return None


def parse_owner(name: str) -> SignInClaim:
    """Parse the name of an account that is opened with its own password."""
    try:
        return SignInClaim(str(addresses.parse_account_address(name)))
    except AddressInvalid:
        # No account has this name, and the database may reject it. Throttle keys are limited to this length.
        return SignInClaim(name[: addresses.ADDRESS_MAX].lower(), is_possible=False)
