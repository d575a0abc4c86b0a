"""Makes the DNS records of a mail domain: for incoming mail, SPF, DMARC and the configuration of mail programs."""

import fcntl
import socket
import struct
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from sora.host.setup import spam_filter
from sora.host.setup.answers import MailSite
from sora.protocols.autoconfig.offer import AutoconfigOffer
from sora.protocols.autoconfig.records import format_record, make_mail_records, make_records

_SIOCGIFADDR: Final = 0x8915
"""The ioctl request for the IPv4 address of an interface (netdevice(7))."""
_IPV6_FILE: Final = Path("/proc/net/if_inet6")
_TEMPORARY_FLAGS: Final = 0x01 | 0x20 | 0x40
"""Flags of IPv6 addresses that are temporary, deprecated or tentative."""

Address = IPv4Address | IPv6Address


def make_zone(
    site: MailSite, offer: AutoconfigOffer, addresses: Sequence[Address], web: str | None = None
) -> Iterator[str]:
    """Yield the records as lines of a zone file. `web` is the host that tells mail programs their settings, or None."""
    for address in addresses:
        yield format_record(site.hostname, f"{'A' if address.version == 4 else 'AAAA'} {address}")
    if not addresses:
        yield f"; {site.hostname}. needs an A record, and an AAAA record if it has IPv6, with its address from outside"
    yield from make_mail_records(site.domain, site.hostname)
    if site.hostname != site.domain:
        # Forwarded mail has a sender at the host's name.
        yield format_record(site.hostname, 'TXT "v=spf1 a ~all"')
    yield from spam_filter.make_key_record(site.domain)
    yield from make_records(offer, site.domain, web)


def find_public_addresses() -> list[Address]:
    """Return the public addresses of this host; none if it is behind a router with NAT."""
    addresses = [*_list_ipv4(), *_list_ipv6()]
    return [address for address in dict.fromkeys(addresses) if address.is_global]


def _list_ipv4() -> Iterator[Address]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as query_socket:
        for _, name in socket.if_nameindex():
            try:
                answer = fcntl.ioctl(query_socket, _SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
            except OSError:
                continue
            yield IPv4Address(answer[20:24])


def _list_ipv6() -> Iterator[Address]:
    try:
        lines = _IPV6_FILE.read_text().splitlines()
    except OSError:
        return
    for address, _, _, _, flags, *_ in map(str.split, lines):
        if not int(flags, 16) & _TEMPORARY_FLAGS:
            yield IPv6Address(bytes.fromhex(address))
