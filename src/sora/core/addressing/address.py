"""Mail addresses as names of accounts: parsed once, compared in canonical form.

RFC 5321 4.1.2, RFC 6531 3.3, RFC 5233 (detail). Canonical: local part without `+detail`, both sides
NFC and lower-cased, the domain in its A-label form, so that different spellings name the same account.

An account's name is a dot-string. Recipients are accepted in any form: with quotes, with a dot after the domain,
and with any text as the detail.
"""

import re
import unicodedata
from collections.abc import Collection
from functools import cached_property, lru_cache
from typing import Final

import attrs
import idna

from sora.core.errors import AddressInvalid
from sora.core.language.text import normalize_text

DETAIL_SEPARATOR: Final = "+"
CATCH_ALL: Final = "*"
"""The local part that stands for all addresses of a domain that belong to no account."""
RELEASED_PREFIX: Final = "deleted-"
"""Start of the name, in parentheses, that a deleted account's address gets when it is free for other accounts."""
ADDRESS_MAX: Final = 512
"""Octets without the detail; RFC 5321 says 256, rewritten senders (SRS) are longer."""
DOMAIN_MAX: Final = 255
"""Characters (RFC 5321 4.5.3.1.2)."""
NAMES_MAX: Final = 20
"""Names in one notice, which can become an HTTP header."""
_CACHED_MAX: Final = 4_096
"""Parsed addresses in the cache, since mail often comes for the same recipients."""

_ATOM = r"[^\x00-\x20\x7f()<>@,;:\\\".\[\]]+"
_LOCAL = re.compile(rf"{_ATOM}(?:\.{_ATOM})*\Z")
_LABEL = re.compile(r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?\Z")
_ESCAPED = re.compile(r"\\.", re.DOTALL)
_QUOTING = re.compile(r'\\(.)|"', re.DOTALL)


@attrs.frozen
class MailAddress:
    """An address whose parts are canonical; `str()` gives the canonical text without detail."""

    local: str
    domain: str
    detail: str | None = None

    def __str__(self) -> str:
        return f"{self.local}@{self.domain}"

    @cached_property
    def full_address(self) -> str:
        """The canonical text with its detail, quoted where RFC 5321 asks for it."""
        local = self.local if self.detail is None else f"{self.local}{DETAIL_SEPARATOR}{self.detail}"
        return f"{quote_local_part(local)}@{self.domain}"

    @cached_property
    def account_candidates(self) -> tuple[str, ...]:
        """The accounts that may receive mail for this address, in order: the address itself, the catch-all."""
        rest = f"{CATCH_ALL}@{self.domain}"
        return (str(self), rest) if is_account_name(self.local) else (rest,)


def make_released_name(address: str, account: int) -> str:
    """Return the name that replaces a deleted account's address when other accounts may use the address."""
    return f"({RELEASED_PREFIX}{account}){address}"


def find_released_address(address: str) -> str | None:
    """Return the address in a name from `make_released_name`; None for any other name."""
    return address.partition(")")[2] if address.startswith(f"({RELEASED_PREFIX}") else None


def is_account_name(local: str) -> bool:
    """Tell whether an account may have this canonical local part."""
    return (
        _LOCAL.match(local) is not None
        and len(local.encode("utf-8", "surrogatepass")) < ADDRESS_MAX
        and (local.isascii() or not any(unicodedata.category(c) in ("Cc", "Cs", "Zl", "Zp") for c in local))
    )


def normalize_domain_name(text: str) -> str:
    """Return a domain as the DNS writes it: lower-cased, in A-labels. Raises `AddressInvalid`."""
    if len(text) > DOMAIN_MAX:
        raise AddressInvalid(f"the domain has more than {DOMAIN_MAX} characters")
    lowered = normalize_text("NFC", text).lower().removesuffix(".")
    if not lowered.isascii():
        lowered = _to_a_labels(lowered)
    labels = lowered.split(".")
    if len(lowered) > DOMAIN_MAX or not all(_LABEL.match(label) for label in labels):
        raise AddressInvalid("the domain is malformed")
    return lowered


def encode_domain_part(text: str) -> str:
    """Return a part of an address with its domain in A-labels, for a search. A text without `@` counts as a domain."""
    local, at, domain = text.rpartition("@")
    try:
        return local + at + ".".join(label if label.isascii() else _to_a_labels(label) for label in domain.split("."))
    except AddressInvalid:
        return text


def decode_domain_part(text: str) -> str:
    """Return an address with its domain in Unicode. A malformed domain stays as it is."""
    local, at, domain = text.rpartition("@")
    try:
        return local + at + ".".join(map(_decode_label, domain.split(".")))
    except UnicodeError:
        return text


def _decode_label(label: str) -> str:
    return label[4:].encode("ascii").decode("punycode") if label.startswith("xn--") else label


def _to_a_labels(domain: str) -> str:
    """Return a domain in A-labels, even if IDNA 2008 forbids it: registries have sold such names, mostly emoji."""
    try:
        return idna.encode(domain, uts46=True).decode("ascii")
    except idna.IDNAError:
        pass
    try:
        mapped = idna.uts46_remap(domain, std3_rules=False)
    except idna.IDNAError:
        raise AddressInvalid("the domain is not a valid internationalized name") from None
    return ".".join(
        label if label.isascii() else "xn--" + label.encode("punycode").decode("ascii") for label in mapped.split(".")
    )


def _unquote_local_part(local: str) -> str:
    """Return a local part without its quoting, which is not part of the name (RFC 5321 4.1.2)."""
    if _ESCAPED.sub("", local).count('"') % 2:
        return local
    return _QUOTING.sub(lambda match: match[1] or "", local)


def quote_local_part(local: str) -> str:
    """Return a local part with quotes, unless it is a dot-string (RFC 5321 4.1.2)."""
    return local if _LOCAL.match(local) else '"' + local.replace("\\", "\\\\").replace('"', '\\"') + '"'


def unquote_address(text: str) -> str:
    """Return an address without the quotes that protocols require."""
    local, at, domain = text.rpartition("@")
    return f"{_unquote_local_part(local)}{at}{domain}"


def write_envelope_address(text: str) -> str:
    """Return an address as SMTP commands have it, with quotes if it needs them. Raises `AddressInvalid`.

    The local part keeps its case, which is the recipient's affair (RFC 5321 2.4).
    """
    local, at, domain = text.rpartition("@")
    local = _unquote_local_part(local)
    if not at or not local or not text.isprintable() or len(text) > ADDRESS_MAX:
        raise AddressInvalid("invalid address: expected the form local@domain")
    normalize_domain_name(domain)
    return f"{quote_local_part(local)}@{domain}"


def _parse_recipient(text: str) -> MailAddress:
    local, at, domain = text.rpartition("@")
    if not at or not local or not domain:
        raise AddressInvalid("invalid address: expected the form local@domain")
    if '"' in local or "\\" in local:
        local = _unquote_local_part(local)
    name, separator, detail = normalize_text("NFC", local).lower().partition(DETAIL_SEPARATOR)
    return MailAddress(name, normalize_domain_name(domain), detail if separator else None)


_parse_recipient_cached = lru_cache(_CACHED_MAX)(_parse_recipient)


def parse_recipient(text: str) -> MailAddress:
    """Parse a recipient's address, even if no account can have it. Raises `AddressInvalid`."""
    # Long addresses are not cached, which limits the memory of the cache.
    return _parse_recipient_cached(text) if len(text) <= ADDRESS_MAX else _parse_recipient(text)


def parse_account_address(text: str) -> MailAddress:
    """Parse `local[+detail]@domain` as the address of an account. Raises `AddressInvalid` with the reason.

    Address literals are refused, since no account can have one.
    """
    address = parse_recipient(text)
    if not address.local:
        raise AddressInvalid("the address has nothing before its +detail")
    if not is_account_name(address.local):
        raise AddressInvalid("the local part is malformed")
    return address


def parse_account_reference(text: str) -> str:
    """Return the canonical form of an account's address or permanent id. Raises `AddressInvalid`."""
    is_id = re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", text.lower())
    return text.lower() if is_id else str(parse_account_address(text))


def format_names(names: Collection[str]) -> str:
    """Return some addresses or other names for a notice."""
    others = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(sorted(names)[:NAMES_MAX]) + others
