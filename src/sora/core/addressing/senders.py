"""Senders as administrators name them: an address, or a domain that stands for its subdomains too."""

import re
from collections.abc import Collection, Iterable
from typing import Final

from sora.core.addressing.address import (
    ADDRESS_MAX,
    DOMAIN_MAX,
    encode_domain_part,
    normalize_domain_name,
    parse_recipient,
)
from sora.core.errors import AddressInvalid, Impossible

_IN_BRACKETS: Final = re.compile(r'(?:"[^"]*"|[^<>"])*<([^<>]*)>')
_DOMAIN_PREFIX: Final = re.compile(r"\A\*?[@.]")
_OTHER_COLUMN: Final = re.compile(r'[^"@]*[,;:].*@.*')
"""An address with text before it, which would otherwise become a part of the local part."""
_ROUTE_CHARACTERS: Final = frozenset("@%!")
"""In a local part, these can make Postfix pass the message on to another domain."""


def extract_sender(text: str) -> str:
    """Return the address in `Name <address>`, or the domain in `@domain`, `*@domain` and `*.domain`."""
    text = text.strip()
    named = _IN_BRACKETS.fullmatch(text)
    return _DOMAIN_PREFIX.sub("", named[1].strip() if named else text) or text


def parse_sender_entry(text: str) -> str:
    """Return an address or a domain in the form that `list_matching_entries` has. Raises `AddressInvalid`."""
    sender = extract_sender(text)
    if "*" in sender:
        raise AddressInvalid("wildcards are not supported: a domain also stands for its subdomains")
    if sender.count("@") > 1 or " " in sender or not sender.isprintable() or len(sender) > ADDRESS_MAX:
        raise AddressInvalid("expected one address or one domain")
    if _OTHER_COLUMN.fullmatch(sender):
        raise AddressInvalid("expected only an address: remove the column or prefix before it")
    entry = parse_recipient(sender).full_address if "@" in sender else normalize_domain_name(sender)
    if "@" in entry and "." not in entry.rpartition("@")[2]:
        raise AddressInvalid("expected an address, or a domain with a dot")
    return entry


def is_top_level(entry: str) -> bool:
    """Tell whether an entry is a top-level domain."""
    return "." not in entry


def refuse_own_domains(entries: Iterable[str], own_domains: Collection[str]) -> None:
    """Raise `Impossible` if an entry would block an address of some domains."""
    enclosing = {above for domain in own_domains for above in list_enclosing_domains(domain)}
    for entry in entries:
        if entry in enclosing or entry.rpartition("@")[2] in own_domains:
            raise Impossible(f"{entry} cannot be blocked: that would block the organisation's own mail")


def list_enclosing_domains(domain: str) -> list[str]:
    """Return a domain and all those above it."""
    labels = domain.split(".")
    return [".".join(labels[start:]) for start in range(len(labels))]


def list_matching_entries(address: str) -> list[str]:
    """Return the entries that stand for an address, the most exact one first."""
    try:
        parsed = parse_recipient(address)
    except AddressInvalid:
        # A forger must not escape the entry for a domain by a malformed address in it.
        _, at, domain = address.rpartition("@")
        end = domain.rstrip(".")[-DOMAIN_MAX - 1 :]
        return list_enclosing_domains(encode_domain_part(end.lower())) if at else []
    return [parsed.full_address, str(parsed), *list_enclosing_domains(parsed.domain)]


def is_inside(address: str, domains: Collection[str]) -> bool:
    """Tell whether mail for an address is sure to go to one of some domains."""
    try:
        parsed = parse_recipient(address)
    except AddressInvalid:
        return False
    return parsed.domain in domains and _ROUTE_CHARACTERS.isdisjoint(parsed.local + (parsed.detail or ""))
