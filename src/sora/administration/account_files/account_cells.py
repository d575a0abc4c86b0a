"""Reads the cells of one account by their meaning, as people and other mail services write them.

The functions raise `ValueError` with the reason for a value that is invalid or ambiguous. It never has a password.
"""

import re
import unicodedata
from collections.abc import Mapping
from decimal import Decimal
from typing import Final

from sora.auth.usable_credentials import PROTOCOLS
from sora.core.accounts import account_name
from sora.core.formats.table_file import BLANKS
from sora.core.formats.units import QUOTA_MIN, parse_size
from sora.protocols.sasl.passwords import find_problem

NAME_MAX: Final = 200
_NULLS: Final = frozenset({"NULL", "\\N"})
"""How databases export a missing value."""

_MICROSOFT_DOMAIN: Final = ".onmicrosoft.com"
_PROXY_SEPARATOR: Final = re.compile(r'[\s+;,\[\]"]{1,9}(?=\w+:|\Z)')

_PLACEHOLDER: Final = re.compile(r"[*!x•●?#.–—-]+|\*(lk|np)\*|[<(\[]?(n/?a|null|none|hidden|redacted)[])>]?", re.I)
_PLAIN_PREFIX: Final = re.compile(r"\{(plain|clear|cleartext)}", re.I)
_NAMED_HASH: Final = re.compile(
    r"\{[a-z][\w.-]{2,39}}\S{8}|\$(\d[a-z]?|g?y|[ph]|apr1|argon2\w*|pbkdf2[\w-]*|sha1|md5|scrypt)\$\S{8}|pbkdf2_\w+\$",
    re.I,
)
_BARE_DIGEST: Final = re.compile(r"\*?([0-9a-f]{8}){4,}|[a-z0-9+/]{22}==|[a-z0-9+/]{27}=|[a-z0-9+/]{43}=", re.I)
_DES_HASH: Final = re.compile(r"[./A-Za-z0-9]{13}")
_HASH_FUNCTIONS: Final = {"md5": "{PLAIN-MD5}", "sha1": "{SHA1}", "sha-1": "{SHA1}", "crypt": "{CRYPT}"}
"""The schemes for the values of Google's column `Password Hash Function`."""
_ROUNDED_NUMBER: Final = re.compile(r"\d[.,]\d+E\+\d+\Z")
_SPREADSHEET_ERRORS: Final = frozenset({"#NAME?", "#REF!", "#VALUE!", "#N/A", "#DIV/0!", "#NUM!", "#NULL!"})

_YES: Final = ("1", "true", "t", "yes", "y", "wahr", "ja", "oui", "sí", "sì", "sim", "tak")
_NO: Final = ("0", "false", "f", "no", "n", "falsch", "nein", "nee", "non", "não", "nie")
_STATUSES: Final = (("active", "enabled", ""), ("suspended", "disabled", "inactive", "archived", "blocked"))
_STATE_WORDS: Final = {
    "status": _STATUSES,
    "new_status": _STATUSES,
    "active": (_YES, _NO),
    "blocked": ((*_NO, ""), _YES),
}
"""For each column, the words for an active account and for a suspended one."""

_DELIVERY: Final = "delivery"
PANEL_SWITCHES: Final = {
    # ISPConfig
    **{f"disable{name}": name for name in ("imap", "pop3", "smtp")},
    "disablesieve": "managesieve",
    "disabledeliver": _DELIVERY,
    # iRedMail, with a column for each kind of connection. The first is also Mailu's.
    **{f"enable{name}{kind}": name for name in ("imap", "pop3", "smtp", "managesieve") for kind in ("", "secured")},
    **{f"enable{name}tls": name for name in ("imap", "pop3")},
    **{f"enablesieve{kind}": "managesieve" for kind in ("", "secured", "tls")},
    "enabledeliver": _DELIVERY,
    # Mailu, PostfixAdmin
    "enablepop": "pop3",
    "smtpactive": "smtp",
}
"""What the panels' columns switch, by their reduced headings."""
_MAILCOW_SWITCH: Final = re.compile(r"\b(imap|pop3|smtp|sieve)_access\W+(?:0|false)\b")
"""A protocol that is off in the JSON of mailcow's column `attributes`."""

_NO_LIMIT: Final = frozenset({"", "none", "unlimited", "no limit", "-", "--", "-1", "-1.0", "-1,0"})
_FRACTIONAL_SIZE: Final = re.compile(r"(\d+)[.,](\d{1,2})\s*([kmgt](?:i?b)?)", re.I)
"""After three digits, the mark could also separate thousands."""
_GROUPED_NUMBER: Final = re.compile(
    r"[1-9]\d{0,2}(?P<mark>[.,'’\s])(?:\d{2,3}(?P=mark)){0,6}\d{3}(?![\dEe]|(?P=mark)\d)"
)
_WHOLE_DECIMALS: Final = re.compile(r"(?<=\A[01])[.,]0{1,2}\Z")
_SPREADSHEET_NUMBER: Final = re.compile(r"\d+[.,]00?|\d([.,]\d+)?E\+[01]?\d", re.I)


def _get_text(cells: Mapping[str, str], field: str) -> str:
    text = cells.get(field, "").strip(BLANKS)
    return "" if text in _NULLS else text


def read_addresses(cells: Mapping[str, str], domain: str | None) -> list[str]:
    """Return the primary address and the aliases; `domain` completes them. Also raises `AddressInvalid`."""
    primary = _get_text(cells, "email")
    if "#ext#@" in f"{primary} {_get_text(cells, 'principal')}".lower():
        raise ValueError("it is a guest, whose mail is at another server")
    aliases = re.findall(r"[^\s,;]+", _get_text(cells, "aliases"))
    for entry in filter(None, _PROXY_SEPARATOR.split(_get_text(cells, "proxy_addresses"))):
        kind, colon, address = entry.partition(":")
        if not colon:
            raise ValueError(f"its proxy address {entry[:100]!r} does not begin with a type such as smtp:")
        if kind.lower() == "smtp" and not address.lower().endswith(_MICROSOFT_DOMAIN):
            aliases.append(address)
            if kind == "SMTP":
                # Capitals mark the primary address. The name for signing in need not receive mail.
                primary = address
    if primary.lower().endswith(_MICROSOFT_DOMAIN):
        raise ValueError("its address is in a domain of Microsoft, whose mail cannot come here")
    return list(dict.fromkeys(_parse_address(address, domain) for address in (primary, *aliases)))


def _parse_address(text: str, domain: str | None) -> str:
    text = text.strip(BLANKS)
    if (named := re.match(r"[^<>]*<([^<>]+)>\Z", text)) is not None:
        text = named[1]
    text = re.sub(r"\Amailto:", "", text, flags=re.IGNORECASE)
    if not text:
        raise ValueError("this line has no address")
    if "@" not in text:
        if domain is None:
            raise ValueError("the address has no domain: add one with `sora-admin accounts import --domain`")
        text = f"{text}@{domain}"
    return account_name.parse_new_address(text)


def is_named_hash(text: str) -> bool:
    """Tell whether a cell begins with the name of a hash scheme, also after the mark of a locked password."""
    text = text.strip(BLANKS).lstrip("!*'")
    return _NAMED_HASH.match(text) is not None and _PLAIN_PREFIX.match(text) is None


def read_secret(cells: Mapping[str, str], *, expects_hashes: bool) -> tuple[str | None, str | None]:
    """Return the password and the hash, at most one of them. `expects_hashes`: the column of passwords has hashes."""
    password = _get_secret(cells, "password")
    hash = _get_secret(cells, "password_hash")
    if password is None:
        return None, hash
    if hash is not None:
        raise ValueError("it has both a password and a hash: keep one")
    if function := _get_text(cells, "hash_function").lower():
        if function not in _HASH_FUNCTIONS:
            raise ValueError("its hash function must be MD5, SHA-1 or crypt")
        password = _HASH_FUNCTIONS[function] + password
    if function or is_named_hash(password):
        if (problem := find_problem(password)) is not None:
            raise ValueError(f"its password is a hash that cannot be used: {problem}")
        return None, password
    if _BARE_DIGEST.fullmatch(password) or (expects_hashes and _DES_HASH.fullmatch(password)):
        raise ValueError("its password may be a hash; put the scheme before it, as in {PLAIN-MD5}, or else {PLAIN}")
    _check_password(cells["password"])
    prefix = _PLAIN_PREFIX.match(password)
    return password.removeprefix(prefix[0] if prefix else "") or None, None


def _get_secret(cells: Mapping[str, str], field: str) -> str | None:
    text = _get_text(cells, field)
    return text if text and not _PLACEHOLDER.fullmatch(text) else None


def _check_password(text: str) -> None:
    if text != text.strip(BLANKS):
        raise ValueError("its password begins or ends with a space, which may be a mistake")
    if any(unicodedata.category(character) == "Cc" or character in BLANKS for character in text.replace(" ", "")):
        raise ValueError("its password contains a control character or an unusual space, which may be a mistake")
    if _ROUNDED_NUMBER.match(text) or text in _SPREADSHEET_ERRORS:
        raise ValueError("its password was changed by a spreadsheet; format the column as text")


def is_disabled(cells: Mapping[str, str]) -> bool:
    """Tell whether any column says that the person may not sign in."""
    for field, (active, suspended) in _STATE_WORDS.items():
        word = _WHOLE_DECIMALS.sub("", _get_text(cells, field).lower())
        if word in suspended:
            return True
        if field in cells and word not in active:
            raise ValueError(f"its status is {word[:100]!r}, but must be {active[0]} or {suspended[0]}")
    return any(map(str.isdigit, _get_text(cells, "deleted_at")))


def read_switch(cells: Mapping[str, str], field: str, *, default: bool = True) -> bool:
    """Return the yes or no in a cell; `default` for an empty one."""
    word = _WHOLE_DECIMALS.sub("", _get_text(cells, field).lower())
    if word and word not in (*_YES, *_NO):
        raise ValueError(f"its {field} is {word[:100]!r}, but must be 1 or 0")
    return word in _YES if word else default


def _list_switched_off(cells: Mapping[str, str]) -> set[str]:
    return {
        name
        for field, name in PANEL_SWITCHES.items()
        # Beside its twin, a column only forbids sign-ins without TLS. But iRedMail's Postfix also reads that for SMTP.
        if name == "smtp" or f"{field}secured" not in cells
        if (read_switch(cells, field, default=False) if field.startswith("disable") else not read_switch(cells, field))
    }


def refuses_mail(cells: Mapping[str, str]) -> bool:
    """Tell whether a panel delivers no mail to the account."""
    return _DELIVERY in _list_switched_off(cells) or not read_switch(cells, "postfix")


def read_protocols_off(cells: Mapping[str, str]) -> tuple[str, ...]:
    """Return the protocols that the account must not use. A panel's webmail needs IMAP, so `http` goes with that."""
    if _get_text(cells, "allownets"):
        raise ValueError("only some networks may sign in (allow_nets): import it with `accounts import-passwd`")
    own = re.findall(r"[^\s,;]+", _get_text(cells, "protocolsoff").lower())
    if unknown := set(own).difference(PROTOCOLS):
        raise ValueError(f"{min(unknown)[:100]!r} is none of the protocols {', '.join(PROTOCOLS)}")
    off = _list_switched_off(cells)
    off.update(name.replace("sieve", "managesieve") for name in _MAILCOW_SWITCH.findall(cells.get("attributes", "")))
    return tuple(name for name in PROTOCOLS if name in own or ("imap" if name == "http" else name) in off)


def read_person_name(cells: Mapping[str, str]) -> str | None:
    """Return the whole name, or None."""
    first_name = _get_text(cells, "first_name")
    name = _get_text(cells, "name") or f"{first_name} {_get_text(cells, 'last_name')}"
    if "last_name" not in cells and first_name not in name:
        # Beside a first name, "Name" is the last one.
        name = f"{first_name} {name}"
    name = " ".join(name.split())
    if len(name) > NAME_MAX or any(unicodedata.category(character) == "Cc" for character in name):
        raise ValueError(f"its name has a control character, or more than {NAME_MAX} characters")
    return name or None


def read_quota(cells: Mapping[str, str], unit: str) -> int | None:
    """Return the quota in octets; None for no limit, which PostfixAdmin writes as 0. `unit` is for bare numbers."""
    text = _get_text(cells, "quota")
    if text.lower() in _NO_LIMIT:
        return None
    if text[-1].isdigit():
        text += unit
    text = _join_digit_groups(text)
    if (parts := _FRACTIONAL_SIZE.fullmatch(text)) is not None:
        size = int(Decimal(f"{parts[1]}.{parts[2]}") * parse_size(f"1{parts[3]}"))
    elif _SPREADSHEET_NUMBER.fullmatch(text):
        size = int(Decimal(text.replace(",", ".")))
    else:
        size = parse_size(text)
    if 0 < size < QUOTA_MIN:
        advice = f"write a unit, such as {text}mb" if text.isdigit() else f"the minimum is {QUOTA_MIN} bytes"
        raise ValueError(f"its quota is {size} bytes; {advice}")
    return size or None


def _join_digit_groups(text: str) -> str:
    """Return a size without the marks between its thousands. In `1.024 MB`, the mark could also begin a fraction."""
    if (number := _GROUPED_NUMBER.match(text)) is None:
        return text
    mark, rest = number["mark"], text[number.end() :]
    if mark in ".," and number[0].count(mark) == 1 and re.match(r"\s*[kmgt]", rest, re.I):
        raise ValueError(f"its quota {text[:100]!r} may have thousands or a fraction; write it without the {mark!r}")
    return number[0].replace(mark, "") + rest
