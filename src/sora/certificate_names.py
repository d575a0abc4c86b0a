"""Decides whether the trusted certificate of another server is valid for a host.

A certificate is valid only for the hosts among its alternative names. If it has none, its common name counts (RFC 6125
6.4.4), unless the operator trusts this very certificate. Nothing else in it matters here: OpenSSL has checked the rest.

`service_identity` and `cryptography` cannot do this, because they judge no certificate with any irregular name or
extension. Private authorities issue those, and OpenSSL accepts them.
"""

from functools import lru_cache
from ipaddress import ip_address
from typing import Any, Final

import idna
from pyasn1.codec.ber.decoder import decode
from pyasn1.error import PyAsn1Error
from pyasn1.type import univ
from pyasn1_modules import rfc5280

_UNPARSED_NAMES: Final = univ.SequenceOf(componentType=univ.Any())
"""The alternative names. With the schema of RFC 5280, one name with an umlaut would make all of them unreadable."""
# The tags in DER.
_DNS_NAME: Final = 0x82
_IP_ADDRESS: Final = 0x87
_OCTET_STRING: Final = b"\x04"


@lru_cache(256)
def is_valid_for_host(certificate: bytes, host: str, *, is_pinned: bool) -> bool:
    """Return whether a certificate in DER is valid for a host's name or IP address.

    `is_pinned`: the certificate itself is among the trusted ones, and no authority vouches for it.
    """
    try:
        fields = decode(certificate, rfc5280.Certificate())[0]["tbsCertificate"]
        hosts = _list_hosts(fields)
        if is_pinned and not hosts:
            return True
        names = hosts or _list_common_names(fields)
    except (PyAsn1Error, ValueError):
        return False
    return not _list_matching_names(host).isdisjoint(name.lower() for name in names)


def _list_matching_names(host: str) -> set[str]:
    """Return the names in lower case by which a certificate can stand for a host."""
    host = host.lower()
    try:
        return {host, str(ip_address(host))}
    except ValueError:
        name = idna.encode(host).decode().removesuffix(".")
    parent = name.partition(".")[2]
    return {host, name, f"*.{parent}"} if parent else {host, name}


def _list_hosts(fields: Any) -> list[str]:
    """Return the DNS names and IP addresses among the alternative names."""
    hosts = []
    for extension in fields["extensions"]:
        if extension["extnID"] == rfc5280.id_ce_subjectAltName:
            for name in map(bytes, decode(extension["extnValue"], _UNPARSED_NAMES)[0]):
                if name[0] == _DNS_NAME:
                    hosts.append(_read_content(name).decode(errors="replace"))
                elif name[0] == _IP_ADDRESS:
                    # An entry of another length, such as a network, matches no host.
                    octets = _read_content(name)
                    hosts.append(str(ip_address(octets)) if len(octets) in (4, 16) else "")
    return hosts


def _read_content(name: bytes) -> bytes:
    """Return a name's octets without its tag and length."""
    return bytes(decode(_OCTET_STRING + name[1:])[0])


def _list_common_names(fields: Any) -> list[str]:
    return [
        str(decode(attribute["value"])[0])
        for part in fields["subject"].getComponent()
        for attribute in part
        if attribute["type"] == rfc5280.id_at_commonName
    ]
