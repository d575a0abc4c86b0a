"""The section about the user directory: LDAP or an SQL query, from which accounts and passwords come."""

# ruff: noqa: RUF009  the calls declare attrs fields

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import attrs

from sora.config.kinds import (
    BOOLEAN,
    DURATION,
    HOST,
    PATH,
    SECRET,
    SIZE,
    TEXT,
    SettingKind,
    ValueOrigin,
    choice,
    in_range,
    integer,
    list_of,
)
from sora.config.locate import TomlKey
from sora.config.secret import Secret
from sora.config.setting import setting, table
from sora.core.accounts.account_name import normalize_domain
from sora.core.errors import AddressInvalid


def _make_kind(name: str, pattern: str, wanted: str) -> SettingKind:
    def read_value(value: Any, origin: ValueOrigin) -> str:
        text: str = TEXT.read(value, origin)
        if re.fullmatch(pattern, text, re.DOTALL) is None:
            raise ValueError(f"must be {wanted}")
        return text

    return SettingKind(name, read_value)


def _read_domain(value: Any, origin: ValueOrigin) -> str:
    try:
        return normalize_domain(TEXT.read(value, origin))
    except AddressInvalid:
        raise ValueError('must be a domain such as "example.org"') from None


_DOMAIN: Final = SettingKind("domain", _read_domain)
_URL: Final = _make_kind(
    "LDAP URL",
    r"ldaps?://(?:\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_.-]+)(?::[0-9]{1,5})?/?",
    'a URL such as "ldaps://ldap.example.org", without a path',
)
_ATTRIBUTE: Final = _make_kind("attribute", r"[A-Za-z][A-Za-z0-9-]*", 'the name of an attribute, such as "mail"')
_OPTIONAL_ATTRIBUTE: Final = _make_kind("attribute", r"(?:[A-Za-z][A-Za-z0-9-]*)?", 'the name of an attribute, or ""')
_FILTER: Final = _make_kind("LDAP filter", r"\([^\0]+\)", 'a filter in parentheses, such as "(objectClass=person)"')
_PLACEHOLDER: Final = re.compile(r"%[A-Za-z]\b|[%$]?\{[a-z_]+\}|(?<==)[?$](?=[)@])")
"""Finds the placeholders that other mail servers allow in a filter. sora would not replace them."""
_DN: Final = _make_kind("distinguished name", r"[^\0=]+=[^\0]+", 'a name such as "ou=people,dc=example,dc=org"')

_PRESETS: Final[dict[str, dict[str, Any]]] = {
    "openldap": {
        "filter": "(objectClass=inetOrgPerson)",
        "id_attribute": "entryUUID",
        "alias_attributes": ("mailLocalAddress", "mailAlternateAddress"),
        "name_attribute": "cn",
        "password_time_attribute": "pwdChangedTime",
        "group_filter": "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=posixGroup))",
    },
    "active-directory": {
        "filter": "(&(objectCategory=person)(objectClass=user))",
        "id_attribute": "objectGUID",
        "alias_attributes": ("proxyAddresses",),
        "name_attribute": "displayName",
        "password_time_attribute": "pwdLastSet",
        "group_filter": "(objectClass=group)",
    },
    "freeipa": {
        "filter": "(objectClass=inetOrgPerson)",
        "id_attribute": "ipaUniqueID",
        "alias_attributes": ("mailAlternateAddress",),
        "name_attribute": "displayName",
        "password_time_attribute": "krbLastPwdChange",
        "group_filter": "(objectClass=ipaUserGroup)",
    },
}


@attrs.frozen(kw_only=True)
class LdapSection:
    """An LDAP server or Active Directory as the user directory."""

    preset: str = setting(choice(*_PRESETS), "openldap", "The kind of server, which sets filters and attributes.")
    urls: tuple[str, ...] = setting(
        list_of(_URL),
        (),
        "Servers with the same data. The next is used if one fails. A frozen one hides its name's other addresses.",
        example=["ldaps://ldap1"],
        shared=False,
    )
    starttls: bool | None = setting(
        BOOLEAN, None, "Require StartTLS for `ldap://`. Default: yes, except on loopback.", example=True, shared=False
    )
    ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the servers. Default: the system's.",
        example="/etc/sora/ldap-ca.pem",
        shared=False,
    )
    bind_dn: str | None = setting(
        TEXT,
        None,
        "The name with which sora searches. Default: anonymous.",
        example="cn=sora,dc=example,dc=org",
        shared=False,
    )
    bind_password: Secret | None = setting(
        SECRET, None, "Its password.", example="file:/etc/sora/ldap-password", shared=False
    )
    base: str | None = setting(_DN, None, "The entry below which people are.", example="ou=people,dc=example,dc=org")
    filter: str | None = setting(
        _FILTER, None, "Selects the people with mail. Default: by the preset.", example="(objectClass=inetOrgPerson)"
    )
    id_attribute: str | None = setting(
        _ATTRIBUTE, None, "Identifies a person, and never changes. Default: by the preset.", example="entryUUID"
    )
    address_attribute: str = setting(_ATTRIBUTE, "mail", "Has the primary address. Other values are aliases.")
    alias_attributes: tuple[str, ...] | None = setting(
        list_of(_ATTRIBUTE), None, "Have aliases. Default: by the preset.", example=["mailLocalAddress"]
    )
    name_attribute: str | None = setting(
        _OPTIONAL_ATTRIBUTE, None, "Has the sender's name; empty: none. Default: by the preset.", example="cn"
    )
    quota_attribute: str = setting(_OPTIONAL_ATTRIBUTE, "", "Has the storage quota: a number, or a size such as `5G`.")
    quota_unit: int = setting(in_range(SIZE, 1), 1, "The unit of a quota that is only a number.")
    password_time_attribute: str | None = setting(
        _OPTIONAL_ATTRIBUTE,
        None,
        "Changes with the password, which ends sessions; empty: none. Default: by the preset.",
        example="pwdChangedTime",
    )
    group_base: str | None = setting(
        _DN, None, "The entry below which groups are. Default: no groups.", example="ou=groups,dc=example,dc=org"
    )
    group_filter: str | None = setting(
        _FILTER, None, "Selects the groups. Default: by the preset.", example="(objectClass=groupOfNames)"
    )
    group_name_attribute: str = setting(_ATTRIBUTE, "cn", "Has the name of a group.")
    page_size: int = setting(integer(1, 10_000), 500, "Entries in one page of a search (RFC 2696).", shared=False)

    @property
    def group_id_attributes(self) -> tuple[str, ...]:
        """The attributes that may have a group's stable id. That of people can be one which groups lack."""
        return tuple(dict.fromkeys(filter(None, (_PRESETS[self.preset]["id_attribute"], self.id_attribute))))

    def apply_preset(self) -> LdapSection:
        """Return a copy in which the preset has filled the settings that are not set."""
        preset = _PRESETS[self.preset]
        return attrs.evolve(self, **{name: value for name, value in preset.items() if getattr(self, name) is None})


@attrs.frozen(kw_only=True)
class SqlDirectorySection:
    """A query in a PostgreSQL database as the user directory."""

    hosts: tuple[str, ...] = setting(
        list_of(HOST), ("127.0.0.1",), "Servers with the same data, tried in order.", shared=False
    )
    port: int = setting(integer(1, 65_535), 5432, "Their port.", shared=False)
    name: str = setting(TEXT, "postfix", "The database.")
    user: str = setting(TEXT, "sora", "The role, which only needs to read.", shared=False)
    password: Secret | None = setting(
        SECRET, None, "Its password.", example="file:/etc/sora/directory-password", shared=False
    )
    tls: bool | None = setting(
        BOOLEAN,
        None,
        "Require TLS with a verified certificate. Default: yes, except on this host.",
        example=True,
        shared=False,
    )
    ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the servers. Default: the system's.",
        example="/etc/sora/sql-ca.pem",
        shared=False,
    )
    query: str = setting(
        TEXT,
        "",
        "Returns all people, with the columns `id`, `address`, `aliases`, `password_hash`, and optionally `name`, "
        "`quota`, `groups`, `group_ids`, `active`.",
        example="SELECT id, address, aliases, password_hash FROM people",
    )


@attrs.frozen(kw_only=True)
class DirectorySection:
    """The user directory, from which accounts and passwords come. It needs one of the two tables below."""

    domains: tuple[str, ...] = setting(
        list_of(_DOMAIN), (), "The mail domains of its people. Other addresses are ignored.", example=["example.org"]
    )
    sync_interval: float = setting(
        in_range(DURATION, 1, 86_400), 300.0, "How often all accounts are compared with the directory."
    )
    create_all: bool = setting(
        BOOLEAN, False, "Create accounts for all people at each sync, instead of at their first sign-in or mail."
    )
    adopt_accounts: bool = setting(
        BOOLEAN, False, "Give a local account, with its mail, to the person who has its primary address."
    )
    max_loss_percent: int = setting(
        integer(0, 100),
        10,
        "If more of the accounts, and more than three, are missing or lose addresses or groups at once, that waits.",
    )
    leave_after: float = setting(
        in_range(DURATION, 0, 365 * 86_400),
        7 * 86_400.0,
        "How long a person may be missing, or disabled together with many others, before that counts as leaving.",
    )
    password_ttl: float = setting(
        in_range(DURATION, 1, 7 * 86_400), 900.0, "How long a password that the directory accepted is remembered."
    )
    refusal_ttl: float = setting(
        in_range(DURATION, 0, 86_400),
        300.0,
        "How long a wrong password is not sent to the directory again. Each repetition makes that six times longer.",
    )
    unknown_ttl: float = setting(
        in_range(DURATION, 0, 3600), 10.0, "How long it is remembered that the directory lacks an address."
    )
    timeout: float = setting(in_range(DURATION, 0.1, 120), 5.0, "Timeout of each request to one server.", shared=False)
    max_connections: int = setting(integer(1, 64), 4, "Connections of each process to the directory.", shared=False)
    max_waiting: int = setting(
        integer(0, 100_000),
        500,
        "Requests of each process that may wait for a connection. Others fail temporarily.",
        shared=False,
    )
    ldap: LdapSection | None = table(LdapSection, optional=True)
    sql: SqlDirectorySection | None = table(SqlDirectorySection, optional=True)


def find_directory_mistakes(section: DirectorySection | None) -> Iterator[tuple[TomlKey, str]]:
    """Yield the settings of `[directory]` that are missing or contradict each other."""
    if section is None:
        return
    if not section.domains:
        yield ("directory",), "needs domains: the mail domains of the people in the directory"
    if (section.ldap is None) == (section.sql is None):
        yield ("directory",), "needs either [directory.ldap] or [directory.sql]"
    if section.sql is not None and not section.sql.query:
        yield ("directory", "sql"), "needs a query"
    if (ldap := section.ldap) is not None:
        if not ldap.urls or ldap.base is None:
            yield ("directory", "ldap"), "needs urls and base"
        for name, filter in (("filter", ldap.filter), ("group_filter", ldap.group_filter)):
            if found := _PLACEHOLDER.search(filter or ""):
                yield ("directory", "ldap", name), f"has the placeholder {found[0]}: remove its condition"
        # A bind with an empty password succeeds as an anonymous one (RFC 4513 5.1.2).
        if bool(ldap.bind_dn) != bool(ldap.bind_password):
            yield ("directory", "ldap"), "needs both bind_dn and bind_password, or neither"
