"""The people of a user directory, and the interface that each driver implements."""

import hashlib
import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from enum import Enum
from typing import Final, Protocol
from urllib.parse import quote_from_bytes

import attrs

from sora.core.accounts.account_name import normalize_account_name, parse_new_address
from sora.core.accounts.password_marker import make_marker
from sora.core.addressing.address import CATCH_ALL
from sora.core.errors import AddressInvalid
from sora.core.formats.control_characters import replace_control_characters
from sora.core.formats.units import parse_size

NAME_MAX: Final = 200
"""Characters of a person's name that are kept."""
_QUOTA_MAX: Final = 2**53
_QUOTA: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?)\s*([A-Za-z]*)")


class PasswordVerdict(Enum):
    """The directory's answer to a password."""

    ACCEPTED = "accepted"
    WRONG = "wrong"
    """The same password gets the same answer until it changes. The directory may count it towards a lock-out."""
    EXPIRED = "expired"
    """The password is right, but the person must change it first."""
    REFUSED = "refused"
    """For another reason, such as a lock-out or a policy, which can end at any moment."""


@attrs.frozen(cache_hash=True)
class DirectoryGroup:
    """A group as the directory describes it."""

    id: str
    """The stable id, percent-encoded. Empty if the directory has none."""
    name: str | None
    """Without `$` and domain; None: it cannot be part of an address."""
    label: str = attrs.field(eq=False)
    """How operators find the entry."""


@attrs.frozen(kw_only=True)
class DirectoryPerson:
    """A person as the directory describes them."""

    id: str
    """The stable id, percent-encoded. Empty if the entry has none, and then the person gets no account."""
    label: str
    """How operators find the entry: its distinguished name, or its id."""
    addresses: tuple[str, ...]
    """Canonical addresses in the directory's domains, the primary one first."""
    primary_addresses: tuple[str, ...] = ()
    """Those of them that the entry offers as the primary one. The values of an attribute have no order."""
    name: str = ""
    quota: int | None = None
    """Octets; None: the default."""
    groups: tuple[DirectoryGroup, ...] = ()
    """Only in a `DirectoryListing`."""
    is_enabled: bool = True
    password_stamp: str = ""
    """Changes when the password changes."""
    revision: str = ""
    """Stands in for a missing stamp: it changes with the password, but also with other attributes."""
    lacks_password: bool = False
    """Whether the entry shows no sign of a password, although the driver has asked for one."""
    is_locked_out: bool = False
    """Whether the directory may refuse even the right password for a while, after wrong ones."""
    password_problem: str = ""
    """Why no password can match."""
    password_hash: str = attrs.field(default="", repr=False)
    """Only for a driver that compares hashes itself."""

    @property
    def has_mail(self) -> bool:
        """Whether the person may have an active account."""
        return self.is_enabled and bool(self.addresses)

    @property
    def password_marker(self) -> str:
        """What the person's account has in place of a hash."""
        return make_marker(self.id, self.password_stamp)


@attrs.frozen
class DirectoryListing:
    """All that a directory has."""

    people: Sequence[DirectoryPerson]
    groups: Sequence[DirectoryGroup] | None = None
    """None: groups are not configured, or cannot be read."""
    groups_failure: str = ""
    """Why the groups cannot be read."""
    referrals: frozenset[str] = frozenset()
    """The parts of the tree that other servers have. Their entries are missing here."""
    outside_members: Sequence[tuple[str, tuple[DirectoryGroup, ...]]] = ()
    """The address and the groups of each enabled member that gets no account, such as a contact."""


class DirectoryConnection(Protocol):
    """A driver's connection, which opens on first use and after failures. All methods block.

    They raise `DirectoryUnavailable` unless the answer is complete, so a missing person really is not there.
    """

    server: str
    """The server that gave the last answer."""

    def find_by_addresses(self, addresses: Sequence[str]) -> list[DirectoryPerson]:
        """Return the people who may have one of the addresses."""

    def find_by_id(self, person_id: str) -> list[DirectoryPerson]:
        """Return the people with an id: one or none, unless the directory is misconfigured."""

    def find_disabled(self, person_ids: Sequence[str]) -> set[str]:
        """Return those of some ids whose entries are disabled, even if they are outside the filter."""

    def list_entries(self) -> DirectoryListing:
        """Return all people and groups."""

    def check_password(self, person: DirectoryPerson, password: bytes) -> PasswordVerdict:
        """Return whether a person has a password."""

    def describe_search(self, address: str) -> str:
        """Return the search for an address, for operators."""

    def close(self) -> None:
        """Close the connection, if it is open."""


def encode_id(octets: bytes) -> str:
    """Return an id, which may be binary, as text without spaces."""
    return quote_from_bytes(octets, safe="")


def make_password_stamp(octets: bytes) -> str:
    """Return a digest that shows a change, and is too short to identify a password."""
    return hashlib.sha256(octets).hexdigest()[:8]


def select_addresses(texts: Iterable[str], domains: Collection[str]) -> tuple[str, ...]:
    """Return the valid addresses in these domains, canonical and each once. A person cannot claim a catch-all."""
    addresses: dict[str, None] = {}
    for text in texts:
        with suppress(AddressInvalid):
            address = parse_new_address(text.strip())
            local, _, domain = address.rpartition("@")
            if domain in domains and local != CATCH_ALL:
                addresses[address] = None
    return tuple(addresses)


def list_spellings(addresses: Iterable[str]) -> list[str]:
    """Return canonical addresses, and their forms with the domain in Unicode, as a directory may have them."""
    spellings: dict[str, None] = {}
    for address in addresses:
        local, _, domain = address.rpartition("@")
        spellings[address] = None
        with suppress(UnicodeError):
            labels = (
                label[4:].encode().decode("punycode") if label.startswith("xn--") else label
                for label in domain.split(".")
            )
            spellings[f"{local}@{'.'.join(labels)}"] = None
    return list(spellings)


def clean_name(text: str) -> str:
    """Return a person's name as one line without control characters."""
    return replace_control_characters(text[:NAME_MAX]).strip()


def make_group_name(text: str) -> str | None:
    """Return the name of a group in sora: `Sales Team` becomes `sales-team`. None: it cannot have one."""
    try:
        return normalize_account_name("-".join(text.split()) + "@example.org").rpartition("@")[0]
    except AddressInvalid:
        return None


def read_quota(text: str, unit: int = 1) -> int | None:
    """Return the octets of a quota such as `500`, `5G` or `1.5 GB`; None for zero and for everything else."""
    found = _QUOTA.fullmatch(text.strip()[:40])
    if found is None:
        return None
    try:
        octets = round(float(found[1]) * (parse_size(f"1{found[2]}") if found[2] else unit))
    except ValueError:
        return None
    return octets if 0 < octets <= _QUOTA_MAX else None
