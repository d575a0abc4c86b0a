"""Reads Dovecot's passwd-file: `user:password:uid:gid:gecos:home:shell:extra fields`.

https://doc.dovecot.org/2.4.0/core/config/auth/databases/passwd_file.html
"""

import codecs
import re
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

import attrs

from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid
from sora.protocols.sasl.passwords import adopt_hash, is_plaintext

LINE_MAX: Final = 65_536
"""The longest accepted line in octets, far above the length of usual lines."""
_EXTRA_FIELD: Final = 7
"""The number of the field with the extra fields, which are separated by spaces."""
_HASH: Final = re.compile(
    r"(?i)\{[a-z0-9._-]+\}[\w$./+]\S*|\$[a-z0-9-]+\$\S+|(?<![\w@.+/-])[a-z0-9+/]{26,}=*(?![\w@.-])"
)
_AFTER_ADDRESS: Final = re.compile(r"(@[\w.-]+\s*[|;,:\s])\s*\S.*", re.S)
_UNSUPPORTED_FIELDS: Final = frozenset({"nopassword", "noauthenticate", "allow_real_nets"})
"""Extra fields that change who may sign in, for which sora has no equivalent."""
_LOCKING_FIELDS: Final = frozenset({"nologin", "fail", "deny"})
"""Extra fields with which Dovecot refuses the user, whatever their values."""
_LOCK_MARK: Final = re.compile(r"(?P<scheme>\{[\w.-]+\})?[!*]+(?P<rest>.*)")
_LOCKING_WORD: Final = "SUSPENDED"
"""HestiaCP writes this in place of the hash."""


@attrs.frozen
class PasswdUser:
    """A user in the file."""

    line: int
    address: str
    hash: str | None = attrs.field(repr=False)
    """None if a lock has left no usable one."""
    networks: tuple[IPv4Network | IPv6Network, ...] = ()
    """The networks from which the user may sign in. Empty: all."""
    ignored: tuple[str, ...] = ()
    """Names of extra fields that are ignored."""
    is_locked: bool = False


def hide_hashes(text: str) -> str:
    """Return a text without what looks like a password's hash, which a misread line can have in any field."""
    return _HASH.sub("…", text)


def _cut_name(text: str) -> str:
    """Return the start of a name. In a line with another separator than expected, the secret follows."""
    return hide_hashes(_AFTER_ADDRESS.sub(r"\1…", text))


@attrs.frozen
class SkippedPasswdLine:
    """A line that was not imported, and the reason."""

    line: int
    name: str = attrs.field(converter=_cut_name)
    reason: str = attrs.field(converter=hide_hashes)
    exists: bool = False
    """Whether the reason is that the account exists already."""


def read_passwd_file(
    lines: Iterable[bytes], *, scheme: str = "CRYPT", domain: str | None = None
) -> Iterator[PasswdUser | SkippedPasswdLine]:
    """Yield the users in a file, and the lines that cannot be imported. Comments and empty lines are ignored.

    `scheme` is the hash scheme of passwords that name none (Dovecot's default is CRYPT). `domain` completes user names
    without a domain.
    """
    seen: dict[str, int] = {}
    for number, octets in enumerate(_split_lines(lines), 1):
        line = octets.removeprefix(codecs.BOM_UTF8) if number == 1 else octets
        if not line.strip() or line.startswith((b"#", b":")):
            continue
        name = line.partition(b":")[0].decode("utf-8", "replace")[:100]
        try:
            user = _parse_user(number, line, scheme, domain)
            if user.address in seen:
                raise ValueError(f"this user is already in line {seen[user.address]}")
        except UnicodeDecodeError:
            yield SkippedPasswdLine(number, name, "the line is not UTF-8")
        except (ValueError, AddressInvalid) as error:
            yield SkippedPasswdLine(number, name, str(error))
        else:
            seen[user.address] = number
            yield user


def _split_lines(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield lines without their line ends. Some editors write a carriage return alone."""
    for line in lines:
        yield from line.removesuffix(b"\n").removesuffix(b"\r").split(b"\r")


def _parse_user(number: int, line: bytes, scheme: str, domain: str | None) -> PasswdUser:
    if len(line) > LINE_MAX:
        raise ValueError("the line is too long")
    name, _, rest = line.decode("utf-8").partition(":")
    fields = rest.split(":", _EXTRA_FIELD - 1)
    extra = dict(
        _split_pair(word) for word in (fields[_EXTRA_FIELD - 1] if len(fields) == _EXTRA_FIELD else "").split()
    )
    if closed := sorted(_UNSUPPORTED_FIELDS & extra.keys()):
        raise ValueError(f"the extra field {closed[0]} is not supported by sora")
    address, networks = _parse_address(name, domain), _parse_networks(extra.pop("allow_nets", ""))
    password, is_locked = _remove_lock(fields[0], scheme)
    is_locked = is_locked or not _LOCKING_FIELDS.isdisjoint(extra)
    try:
        if not password:
            raise ValueError("the line has no password")
        hash = adopt_hash(password if password.startswith("{") else f"{{{scheme}}}{password}")
    except ValueError:
        if not is_locked:
            raise
        hash = None
    return PasswdUser(
        number, address, hash, networks, tuple(one for one in extra if one not in _LOCKING_FIELDS), is_locked
    )


def _remove_lock(password: str, scheme: str) -> tuple[str, bool]:
    """Return a password field without the marks that keep it from matching, and whether it had any."""
    if password.rpartition("}")[2] == _LOCKING_WORD:
        return "", True
    if (marked := _LOCK_MARK.fullmatch(password)) is None:
        return password, False
    if marked["scheme"] is None and marked["rest"].startswith("{"):
        return marked["rest"], True
    prefix = marked["scheme"] or f"{{{scheme}}}"
    # A password in plain text may begin with any character.
    return (password, False) if is_plaintext(prefix) else (prefix + marked["rest"], True)


def _split_pair(word: str) -> tuple[str, str]:
    name, _, value = word.partition("=")
    return name, value


def _parse_address(name: str, domain: str | None) -> str:
    if "@" not in name:
        if domain is None:
            raise ValueError("the user name has no domain: add one with --domain")
        name = f"{name}@{domain}"
    address = addresses.parse_account_address(name)
    if address.detail is not None:
        raise ValueError("the address of an account must not contain a +detail")
    return str(address)


def _parse_networks(text: str) -> tuple[IPv4Network | IPv6Network, ...]:
    """Parse `allow_nets`: networks and addresses with commas between them; `local` stands for Unix sockets."""
    try:
        return tuple(
            ip_network("127.0.0.1" if network == "local" else network, strict=False)
            for network in text.split(",")
            if network
        )
    except ValueError:
        raise ValueError("allow_nets has an entry that is not an IP address or a network") from None
