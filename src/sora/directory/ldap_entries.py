"""Makes LDAP filters, and turns entries into people and their groups. Does no I/O."""

import re
from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import unquote, unquote_to_bytes

import attrs

from sora.config.directory import LdapSection
from sora.directory.people import (
    DirectoryGroup,
    DirectoryPerson,
    clean_name,
    encode_id,
    list_spellings,
    make_group_name,
    make_password_stamp,
    read_quota,
    select_addresses,
)

MEMBER_ATTRIBUTES: Final = ("member", "uniqueMember", "memberUid", "objectSid")
_NUMBER_ATTRIBUTES: Final = ("userAccountControl", "accountExpires", "shadowExpire")
_STATE_ATTRIBUTES: Final = (*_NUMBER_ATTRIBUTES, "nsAccountLock", "pwdAccountLockedTime", "ak-active")
_END_ATTRIBUTES: Final = ("krbPrincipalExpiration", "pwdEndTime")
"""When a person expires in FreeIPA and in OpenLDAP, as a GeneralizedTime (RFC 4517 3.3.13)."""
_TYPED_ADDRESSES: Final = "proxyaddresses"
"""The attribute whose values begin with a type, such as `smtp:` or `sip:`."""
_ACCOUNT_DISABLED: Final = 2
"""The bit of `userAccountControl`."""
_LOCKED_BY_ADMINISTRATOR: Final = "000001010000Z"
"""The time in `pwdAccountLockedTime`, in any spelling. Others follow wrong passwords, which anybody can send."""
_SECONDS_FROM_1601_TO_1970: Final = 11_644_473_600
_REVISION_ATTRIBUTES: Final = ("entryCSN", "pwdFailureTime")
_GENERALIZED_TIME: Final = re.compile(
    r"(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)?(\d\d)?(?:[.,](\d{1,20}))?(?:Z|([+-])(\d\d)(\d\d)?)", re.ASCII
)
_OPTIONAL_UID: Final = re.compile(r"#'[01]*'B\Z")
"""What may follow the name in a value of `uniqueMember` (RFC 4517 3.3.21)."""
_BLANK_AFTER_SEPARATOR: Final = re.compile(r"(\\.)|(,) ")
"""The first group skips an escaped character (RFC 4514 2.4)."""
_SYSTEM_PARTITIONS: Final = ("cn=configuration,", "cn=schema,", "dc=domaindnszones,", "dc=forestdnszones,")
_SPECIAL_OCTET: Final = re.compile(rb"[^A-Za-z0-9@._:-]")


@attrs.frozen
class LdapEntry:
    """An entry, with the names of its attributes in lower case."""

    dn: str
    attributes: dict[str, list[bytes]]

    def get_octets(self, attribute: str | None) -> bytes:
        """Return the first value of an attribute; empty without one."""
        return next(iter(self.attributes.get((attribute or "").lower(), ())), b"")

    def get_text(self, attribute: str | None) -> str:
        """Return the first value of an attribute as text."""
        return self.get_octets(attribute).decode("utf-8", "replace")

    def list_texts(self, attribute: str) -> list[str]:
        """Return all values of an attribute that are UTF-8."""
        texts = (value.decode("utf-8", "replace") for value in self.attributes.get(attribute.lower(), ()))
        return [text for text in texts if "\ufffd" not in text]


def escape_value(octets: bytes) -> str:
    """Return a value for a filter (RFC 4515 3)."""
    return _SPECIAL_OCTET.sub(lambda found: b"\\%02x" % found[0][0], octets).decode("ascii")


def make_address_filter(section: LdapSection, addresses: Sequence[str]) -> str:
    """Return the filter for the people with one of the addresses."""
    terms = (
        f"({attribute}={'smtp:' * (attribute.lower() == _TYPED_ADDRESSES)}{escape_value(address.encode())})"
        for address in list_spellings(addresses)
        for attribute in (section.address_attribute, *(section.alias_attributes or ()))
    )
    return f"(&{section.filter}(|{''.join(terms)}))"


def make_id_filter(section: LdapSection, person_id: str) -> str:
    """Return the filter for the person with an id."""
    return f"(&{section.filter}{make_id_term(section, person_id)})"


def make_id_term(section: LdapSection, person_id: str) -> str:
    """Return the filter for the entry with an id, whether or not it is a person with mail."""
    return f"({section.id_attribute}={escape_value(unquote_to_bytes(person_id))})"


def list_person_attributes(section: LdapSection) -> list[str]:
    """Return the attributes that `make_person` and `find_groups` read."""
    names = (
        *(section.id_attribute, section.address_attribute, *(section.alias_attributes or ()), section.name_attribute),
        *(section.quota_attribute, section.password_time_attribute, "uid", *_STATE_ATTRIBUTES, *_END_ATTRIBUTES),
        *(*_REVISION_ATTRIBUTES, "primaryGroupID", "objectSid", "mail"),
    )
    return [name for name in dict.fromkeys(names) if name]


def make_person(entry: LdapEntry, section: LdapSection, domains: Collection[str], now: float) -> DirectoryPerson:
    """Return the person of an entry, without groups; `now` is in seconds since 1970."""
    texts: list[str] = []
    primaries: tuple[str, ...] = ()
    for attribute in (section.address_attribute, *(section.alias_attributes or ())):
        values = entry.list_texts(attribute)
        offered = values if attribute == section.address_attribute else []
        if attribute.lower() == _TYPED_ADDRESSES:
            # `SMTP:` marks the primary address, and sorts before `smtp:`.
            offered = [value[5:] for value in values if value.startswith("SMTP:")]
            values = [value[5:] for value in sorted(values) if value[:5].lower() == "smtp:"]
        texts += values
        primaries = primaries or select_addresses(offered, domains)
    password_time = entry.get_octets(section.password_time_attribute)
    return DirectoryPerson(
        id=encode_id(entry.get_octets(section.id_attribute)),
        label=entry.dn,
        addresses=select_addresses(texts, domains),
        primary_addresses=primaries,
        name=clean_name(entry.get_text(section.name_attribute)),
        quota=read_quota(entry.get_text(section.quota_attribute), section.quota_unit),
        is_enabled=not _is_disabled(entry, now),
        password_stamp=make_password_stamp(password_time),
        # Recording a failed bind changes the entry too.
        revision="" if password_time or entry.get_octets("pwdFailureTime") else entry.get_text("entryCSN"),
        lacks_password=bool(section.password_time_attribute) and not password_time,
        is_locked_out=bool(entry.get_octets("pwdAccountLockedTime")),
    )


def _is_disabled(entry: LdapEntry, now: float) -> bool:
    control, expires, expiry_day = (
        int(text) if (text := entry.get_text(name)[:20]).isdecimal() else 0 for name in _NUMBER_ATTRIBUTES
    )
    ends = [read_generalized_time(entry.get_text(name)) for name in _END_ATTRIBUTES]
    return (
        bool(control & _ACCOUNT_DISABLED)
        or any(end is not None and end <= now for end in ends)
        or 0 < expires < (now + _SECONDS_FROM_1601_TO_1970) * 10_000_000
        or 0 < expiry_day * 86_400 <= now
        or entry.get_text("nsAccountLock").lower() == "true"
        or entry.get_text("ak-active").lower() == "false"
        or read_generalized_time(entry.get_text("pwdAccountLockedTime"))
        == read_generalized_time(_LOCKED_BY_ADMINISTRATOR)
    )


def read_generalized_time(text: str) -> float | None:
    """Return the seconds since 1970 of a GeneralizedTime (RFC 4517 3.3.13); None if it is malformed."""
    found = _GENERALIZED_TIME.fullmatch(text)
    if found is None:
        return None
    year, month, day, hour, minute, second, fraction, sign, offset_hours, offset_minutes = found.groups("")
    try:
        # The year 0 means "always" in OpenLDAP, and Python lacks it.
        start = datetime(max(int(year), 1), int(month), int(day), int(hour), int(minute or 0), tzinfo=UTC)
    except ValueError:
        return None
    last_unit = 1 if second else 60 if minute else 3600
    offset = int(f"{sign}1") * (int(offset_hours or 0) * 3600 + int(offset_minutes or 0) * 60)
    return start.timestamp() + int(second or 0) + float(f"0.{fraction}") * last_unit - offset


def _make_dn_key(dn: str) -> str:
    """Return a text that no other entry has. OpenLDAP tells ß from ss, and an escaped comma is part of a value."""
    return _BLANK_AFTER_SEPARATOR.sub(r"\1\2", dn.lower())


def make_group(entry: LdapEntry, section: LdapSection) -> DirectoryGroup:
    """Return the group of an entry."""
    ids = (entry.get_octets(attribute) for attribute in section.group_id_attributes)
    # Of several names, the one in the entry's own name counts, because values have no order.
    own = entry.dn.partition(",")[0].partition("=")[2].casefold()
    name = min(entry.list_texts(section.group_name_attribute), key=lambda one: (one.casefold() != own, one), default="")
    return DirectoryGroup(encode_id(next(filter(None, ids), b"")), make_group_name(name), entry.dn)


def find_groups(
    people: Iterable[LdapEntry], groups: Sequence[tuple[LdapEntry, DirectoryGroup]]
) -> list[tuple[DirectoryGroup, ...]]:
    """Return each person's groups, including the groups that those are members of."""
    by_key = {_make_dn_key(entry.dn): group for entry, group in groups}
    parents: dict[str, list[str]] = {}
    for entry, _ in groups:
        key = _make_dn_key(entry.dn)
        unique_members = (_OPTIONAL_UID.sub("", value) for value in entry.list_texts("uniqueMember"))
        for member in (*entry.list_texts("member"), *unique_members):
            parents.setdefault(_make_dn_key(member), []).append(key)
        for uid in entry.list_texts("memberUid"):
            parents.setdefault(f"\0{uid}", []).append(key)
        if sid := entry.get_octets("objectSid"):
            # Active Directory omits those whose primary group this is. They name the last number of its SID.
            parents.setdefault(_make_sid_key(sid, str(int.from_bytes(sid[-4:], "little"))), []).append(key)
    memberships = []
    for person in people:
        reached: set[str] = set()
        waiting = [_make_dn_key(person.dn), *(f"\0{uid}" for uid in person.list_texts("uid"))]
        waiting += [_make_sid_key(person.get_octets("objectSid"), one) for one in person.list_texts("primaryGroupID")]
        while waiting:
            new = set(parents.get(waiting.pop(), ())) - reached
            reached |= new
            waiting += new
        memberships.append(tuple(by_key[key] for key in sorted(reached)))
    return memberships


def _make_sid_key(sid: bytes, number: str) -> str:
    """Return a key for the object with a number in the domain of a SID. Numbers repeat within a forest."""
    return f"\1{sid[:-4].hex()}-{number}"


def make_outsider_filter(section: LdapSection) -> str:
    """Return the filter for entries that have an address, but are neither people nor groups."""
    return f"(&(mail=*)(!{section.filter})(!{section.group_filter}))"


def list_outside_members(
    entries: Sequence[LdapEntry], groups: Sequence[tuple[LdapEntry, DirectoryGroup]], now: float
) -> list[tuple[str, tuple[DirectoryGroup, ...]]]:
    """Return the address and the groups of those entries without an account that are enabled members with mail."""
    entries = [entry for entry in entries if entry.get_octets("mail") and not _is_disabled(entry, now)]
    memberships = zip(entries, find_groups(entries, groups), strict=True)
    return [(_clean_address(entry.get_text("mail")), own) for entry, own in memberships if own]


def _clean_address(text: str) -> str:
    """Return an address in lower case, with spaces in place of invisible characters within it."""
    return clean_name("".join(character if character.isprintable() else " " for character in text)).lower()


def select_referrals(urls: Iterable[str]) -> frozenset[str]:
    """Return the names that search references point to, except the partitions that Active Directory always names."""
    names = (_make_dn_key(unquote(url.partition("?")[0].split("/", 3)[-1])) for url in urls)
    return frozenset(name for name in names if not name.startswith(_SYSTEM_PARTITIONS))
