"""Parses and formats the data of a proxy's client: XCLIENT in LMTP, POP3 and ManageSieve, and ID in IMAP.

Postfix's XCLIENT_README specifies the command and the encoding of values (xtext, RFC 3461 4). Dovecot's proxies add
SESSION, CLIENT-TRANSPORT, and TTL, the number of proxies that may still follow. Unknown and unavailable values are
ignored.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

import attrs

from sora.core.network.origin import UNKNOWN_ORIGIN, ForwardedOrigin

ATTRIBUTES: Final = ("NAME", "ADDR", "PORT", "PROTO", "HELO", "LOGIN", "SESSION", "CLIENT-TRANSPORT", "TTL")
"""The supported attributes, which LMTP advertises."""
_ID_FIELDS: Final = {
    "x-originating-ip": "ADDR",
    "x-originating-port": "PORT",
    "x-session-id": "SESSION",
    "x-session-ext-id": "SESSION",
    "x-client-transport": "CLIENT-TRANSPORT",
    "x-proxy-ttl": "TTL",
    "x-forward-ja4-fingerprint": "JA4",
}
"""The attributes of XCLIENT for fields of ID; only ID has JA4."""
_PAIR: Final = re.compile(r"([A-Za-z][A-Za-z0-9-]*)=([!-~]*)\Z")
_ENCODED_OCTET: Final = re.compile(rb"[^!-*,-<>-~]")
_HEX: Final = re.compile(r"\+([0-9A-F]{2})")
_PORT: Final = re.compile(r"[0-9]{1,5}\Z")
_PROTOCOL: Final = re.compile(r"(?:E?SMTP|LMTP)\Z")
_UNKNOWN_VALUES: Final = ("", "[UNAVAILABLE]", "[TEMPUNAVAIL]")
VALUE_MAX: Final = 255
"""Characters of a value (note 1)."""


class XclientMalformed(ValueError):
    """The data is invalid; the text is for the proxy."""


def encode_xtext(text: str) -> bytes:
    """Encode a value (RFC 3461 4)."""
    return _ENCODED_OCTET.sub(lambda octet: b"+%02X" % ord(octet[0]), text.encode())


def format_attributes(origin: ForwardedOrigin, *, mail_server: bool = False) -> bytes:
    """Return the attributes of a client with a known address.

    Only a `mail_server` accepts names, the protocol and the prefix of IPv6 addresses; Dovecot's login servers do not.
    """
    attributes = {
        "ADDR": f"IPV6:{origin.address}" if mail_server and ":" in origin.address else origin.address,
        "PORT": str(origin.port or ""),
        "SESSION": origin.session,
        "CLIENT-TRANSPORT": "TLS" if origin.tls else "insecure",
        "TTL": "" if origin.hops is None else str(origin.hops),
    }
    if mail_server:
        attributes |= {"HELO": origin.helo, "PROTO": origin.proto, "NAME": origin.host, "LOGIN": origin.login}
    return b" ".join(b"%b=%b" % (name.encode(), encode_xtext(value)) for name, value in attributes.items() if value)


def make_id_fields(origin: ForwardedOrigin) -> list[tuple[str, str]]:
    """Return the data of a client as fields of ID."""
    fields = (
        ("x-originating-ip", origin.address),
        ("x-originating-port", str(origin.port or "")),
        ("x-session-id", origin.session),
        ("x-client-transport", "TLS" if origin.tls else "insecure"),
        ("x-proxy-ttl", "" if origin.hops is None else str(origin.hops)),
        ("x-forward-ja4-fingerprint", origin.ja4),
    )
    return [field for field in fields if field[1]]


def parse_attributes(text: str, before: ForwardedOrigin) -> ForwardedOrigin:
    """Return `before` updated by the arguments of XCLIENT. Raises `XclientMalformed`."""
    attributes: dict[str, object] = {}
    for word in text.split():
        match = _PAIR.match(word)
        if match is None:
            raise XclientMalformed("XCLIENT takes attributes: NAME=value")
        # Some proxies do not encode values, so that an invalid code stands for itself.
        value = _HEX.sub(lambda code: chr(int(code[1], 16)), match[2]) if "+" in match[2] else match[2]
        if value.upper() not in _UNKNOWN_VALUES:
            attributes.update(_convert_attribute(match[1].upper(), value))
    if not text.strip():
        raise XclientMalformed("XCLIENT takes attributes: NAME=value")
    return attrs.evolve(before, **attributes)  # type: ignore[arg-type]


def parse_id_fields(fields: Iterable[tuple[str, str | None]], before: ForwardedOrigin) -> ForwardedOrigin:
    """Return `before` updated by the fields of ID (RFC 2971). Raises `XclientMalformed`."""
    attributes: dict[str, object] = {}
    for key, value in fields:
        name = _ID_FIELDS.get(key.lower())
        if name is not None and value:
            attributes.update(_convert_attribute(name, value))
    return ForwardedOrigin(**attributes) if before is UNKNOWN_ORIGIN else attrs.evolve(before, **attributes)  # type: ignore[arg-type]


@lru_cache
def _parse_address(value: str) -> str:
    # Postfix requires a prefix before IPv6 addresses, which Dovecot omits.
    return str(ip_address(value[5:] if value.upper().startswith("IPV6:") else value))


def _convert_attribute(name: str, value: str) -> dict[str, object]:
    if name not in ATTRIBUTES and name != "JA4":
        return {}
    if len(value) > VALUE_MAX or not value.isprintable():
        raise XclientMalformed(f"the value of {name} is too long, or has control characters")
    if name == "ADDR":
        try:
            return {"address": _parse_address(value)}
        except ValueError:
            raise XclientMalformed("ADDR must be an IP address") from None
    if name == "PORT":
        if not _PORT.match(value):
            raise XclientMalformed("PORT must be a number")
        return {"port": int(value)}
    if name == "TTL":
        if not _PORT.match(value):
            raise XclientMalformed("TTL must be a number")
        return {"hops": int(value)}
    if name == "PROTO" and not _PROTOCOL.match(value):
        raise XclientMalformed("PROTO must be SMTP, ESMTP or LMTP")
    if name == "CLIENT-TRANSPORT":
        return {"tls": value.upper().startswith("TLS")}
    return {"host" if name == "NAME" else name.lower(): value}
