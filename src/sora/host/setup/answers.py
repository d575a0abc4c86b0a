"""The answers to quickstart's questions, and the functions that check them."""

import re
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import attrs
import idna

from sora.config.kinds import MAIL_ADDRESS, ValueOrigin
from sora.config.letsencrypt import DIRECTORY
from sora.core.accounts import account_name
from sora.core.addressing.address import normalize_domain_name
from sora.core.errors import AddressInvalid

ALIASES: Final = ("postmaster", "abuse", "root")
"""Addresses that every domain needs (RFC 2142 4 and 5), and the recipient of this host's own reports."""
_SCHEME: Final = re.compile(r"[a-z][a-z0-9+.-]*://", re.IGNORECASE)


@attrs.frozen(kw_only=True)
class MailSite:
    """A mail domain, its host and its first account."""

    domain: str
    """The domain in the form of the DNS (ASCII)."""
    hostname: str
    """The name to which mail servers and mail clients connect."""
    email: str
    """The address of the first account."""
    config: Path
    state: Path
    directory_url: str = DIRECTORY
    """The ACME directory of the authority for the host's certificate."""
    ca_file: Path | None = None
    """The certificates to trust for the connection to the authority; None: the usual ones."""

    report_to: str | None = None
    """The recipient of the reports of `doctor`; None: root."""
    autoconfig_domains: tuple[str, ...] = ()
    """The domains whose hosts for the settings of mail clients get certificates from the authority, too."""
    other_hostnames: tuple[str, ...] = ()
    """Further names of the host that get certificates, such as a former one that mail clients still use."""

    @property
    def aliases(self) -> list[str]:
        """Further addresses of the first account."""
        return [address for name in ALIASES if (address := f"{name}@{self.domain}") != self.email]


def parse_report_address(text: str) -> str:
    """Return a valid value of `doctor.report_to`. Raises `ValueError`."""
    return str(MAIL_ADDRESS.read(text, ValueOrigin()))


def list_spellings(domain: str) -> list[str]:
    """Return a domain in ASCII and, if it differs, in Unicode. Envelopes may contain either (RFC 6531)."""
    try:
        return list(dict.fromkeys((domain, idna.decode(domain))))
    except idna.IDNAError:
        return [domain]


def parse_domain(text: str) -> str:
    """Return a valid mail domain. Raises `ValueError` with the reason and, if possible, a correction."""
    bare_domain = text.strip()
    if (scheme := _SCHEME.match(bare_domain)) is not None:
        bare_domain = bare_domain[scheme.end() :].partition("/")[0]
    bare_domain = bare_domain.rpartition("@")[2]
    if bare_domain != text.strip():
        raise ValueError(
            f"{text} is not a domain" + (f"; did you mean {bare_domain}?" if _is_domain(bare_domain) else "")
        )
    try:
        domain = normalize_domain_name(bare_domain)
    except AddressInvalid:
        raise ValueError(f"{text} is not a domain: only letters, digits, hyphens and dots are allowed") from None
    last = domain.rpartition(".")[2]
    if last == domain:
        raise ValueError(f"{text} is not a domain that can get mail from outside: it needs a dot, as in example.org")
    if last.isdecimal():
        raise ValueError(f"{text} is an IP address, not a domain")
    if "_" in domain:
        raise ValueError(f"{text} is not a mail domain: it must not contain _")
    return domain


def _is_domain(text: str) -> bool:
    try:
        parse_domain(text)
    except ValueError:
        return False
    return True


def parse_email(text: str, domain: str) -> str:
    """Return an address in the domain; the text may be only the local part. Raises `ValueError`."""
    address = text.strip() if "@" in text else f"{text.strip()}@{domain}"
    try:
        normalized_address = account_name.parse_new_address(address)
    except AddressInvalid as error:
        raise ValueError(f"{text} cannot be the address of an account: {error}") from None
    if normalized_address.startswith("*@"):
        raise ValueError(
            "the first account cannot be a catch-all: name a person's address, and add the catch-all as an alias later"
        )
    if normalized_address.rpartition("@")[2] != domain:
        raise ValueError(f"the first account must be in the domain {domain}, and {text} is not")
    return normalized_address


def guess_hostname(domain: str, names: Sequence[str] = ()) -> str:
    """Return the host's own name if it is below the domain, otherwise `mail.` and the domain."""
    own = next((name.lower() for name in names or (socket.getfqdn(),)), "")
    return own if own.endswith("." + domain) else f"mail.{domain}"
