"""Decides whether a user may pass on a message that somebody else has written (RFC 5322 3.6.2, 3.6.6).

Nothing proves that such a message is genuine: the user may have written it. So it must get no trust that a stranger's
message would not get:

* It is not signed.
* It names nobody of a domain that is served here, or of one that DMARC would take for the same organisation.
* It goes only to other servers, which judge its author by DKIM and DMARC. Here it would arrive without these checks,
  because spam filters trust users who have signed in.

Only Postfix knows how it reads an address and which domains it delivers itself. So a recipient is outside only if
Postfix says that it sends the mail to the internet, and the address that Postfix has resolved is of no domain of sora.
A mail server that tells no route is trusted only with a plain address, which all programs read alike.

The same holds for a redirect of a *supplied* message: one that did not come from the mail server as it is. A user has
stored it in a mailbox, a script has rewritten it, or the key of a domain has delivered it for a foreign author.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Final

import attrs

from sora.core.addressing.address import parse_recipient, write_envelope_address
from sora.core.errors import AddressInvalid, NotPermitted
from sora.mime.originators import OriginatorsInvalid, read_originators
from sora.storage.interfaces.accounts import AddressLookup

SUPPLIED_MARK: Final = b"X-Sora-Supplied: yes\r\n"
"""Begins the queued redirect of a supplied message. The gate removes it."""
_REGISTRY_LABELS: Final = frozenset(("ac", "co", "com", "edu", "go", "gov", "gv", "ne", "net", "or", "org"))
"""Labels below which countries register domains, as in `co.uk`. A missing one only leads to more refusals."""
_PARENT_LABELS_MAX: Final = 5
"""Labels of the longest parent domain that is looked up."""
_SHOWN_MAX: Final = 300
_INTERNET_TRANSPORT: Final = "smtp"
"""Postfix's transport for domains that it knows nothing about. Any other one may lead to an account."""


@attrs.frozen
class RoutedRecipient:
    """A recipient as the client has written it, and the route that Postfix has found; empty if it does not tell."""

    address: str
    resolved_address: str = ""
    transport: str = ""

    def find_internet_address(self) -> str | None:
        """Return the address to which the mail is sent over the internet; None if it may stay on this host."""
        if self.transport or self.resolved_address:
            return self.resolved_address if self.transport == _INTERNET_TRANSPORT else None
        with suppress(AddressInvalid):
            if write_envelope_address(self.address) == self.address:
                return self.address
        return None


def has_foreign_origin(content: bytes, sender: str, is_own: Callable[[str], bool]) -> bool:
    """Tell whether the header or the envelope `sender` may name an origin for which `is_own` is false."""
    try:
        origins = {*read_originators(content).addresses, sender} - {""}
        return not all(is_own(str(parse_recipient(address))) for address in origins)
    except OriginatorsInvalid, AddressInvalid:
        return True


async def check_passing_on(
    accounts: AddressLookup,
    authors: Collection[str],
    recipients: Collection[RoutedRecipient],
    own_domains: Iterable[str],
) -> None:
    """Raise `NotPermitted` unless all `authors` and `recipients` are outside. Raises the store's errors.

    `authors`: the originators that the user may not send as. `own_domains`: those for which the message passes SPF.
    """
    organisations = set(map(_guess_organisation, own_domains))
    if author := await _find_inside_address(accounts, sorted(authors), organisations):
        raise NotPermitted(
            f"{author[:_SHOWN_MAX]} is not an address of this account, and mail of this server's users cannot be "
            "passed on unchanged: forward the message instead"
        )
    routes = [(one.address, one.find_internet_address()) for one in recipients]
    kept = next((written or "<>" for written, resolved in routes if not resolved), None)
    if recipient := kept or await _find_inside_address(accounts, (one or "" for _, one in routes), organisations):
        raise NotPermitted(
            f"a message of another author can be passed on unchanged only to other servers, not to "
            f"{recipient[:_SHOWN_MAX]}: forward it instead"
        )


async def _find_inside_address(
    accounts: AddressLookup, addresses: Iterable[str], organisations: Collection[str]
) -> str | None:
    """Return the first address that is not clearly of another organisation."""
    outside: set[str] = set()
    for address in addresses:
        try:
            domain = parse_recipient(address).domain
        except AddressInvalid:
            return address or "<>"
        labels = domain.split(".")
        # These names mean the host itself.
        if len(labels) == 1 or labels[0] == "localhost" or _guess_organisation(domain) in organisations:
            return address
        names = {domain, *(".".join(labels[-count:]) for count in range(2, _PARENT_LABELS_MAX + 1))}
        for name in sorted(names - outside):
            if await accounts.has_domain(name):
                return address
        outside |= names
    return None


def _guess_organisation(domain: str) -> str:
    """Return the registered part of a domain, by which DMARC aligns identifiers (RFC 7489 3.2)."""
    labels = domain.lower().split(".")
    is_below_registry = len(labels) > 1 and len(labels[-1]) == len("uk") and labels[-2] in _REGISTRY_LABELS
    return ".".join(labels[-3 if is_below_registry else -2 :])
