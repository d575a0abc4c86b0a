"""Makes the DNS records of a mail domain: MX, SPF, DKIM, DMARC and those for mail clients."""

import fcntl
import socket
import struct
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from sora.app.hostname import find_hostname
from sora.app.wiring.autoconfig import find_autoconfig_host, make_offer
from sora.config.model import Configuration
from sora.host.setup import dkim_keys, host
from sora.protocols.autoconfig.records import format_record, make_mail_records, make_records

_SIOCGIFADDR: Final = 0x8915
"""The ioctl request for the IPv4 address of an interface (netdevice(7))."""
_IPV6_FILE: Final = Path("/proc/net/if_inet6")
_TEMPORARY_FLAGS: Final = 0x01 | 0x20 | 0x40
"""Flags of IPv6 addresses that are temporary, deprecated or tentative."""

Address = IPv4Address | IPv6Address


def make_zone(
    configuration: Configuration, domain: str, addresses: Sequence[Address], relay_host: str | None = None
) -> Iterator[str]:
    """Yield all records of a domain and of its host, as lines of a zone file. `relay_host` is Postfix's smarthost."""
    hostname = find_hostname(configuration)
    for address in addresses:
        yield format_record(hostname, f"{'A' if address.version == 4 else 'AAAA'} {address}")
    if not addresses:
        ipv6 = "but no AAAA record" if host.is_container_host() else "and an AAAA record if it has IPv6"
        yield f"; {hostname}. needs an A record, {ipv6}, with its address from outside"
    if relay_host is not None:
        yield f"; mail leaves through {relay_host}: add the `include:` that its operator names to each v=spf1 record"
    yield from make_mail_records(domain, hostname, configuration.autoconfig)
    if hostname != domain:
        # Forwarded mail has a sender at the host's name.
        yield format_record(hostname, 'TXT "v=spf1 a ~all"')
    yield from (record.format_line() for record in dkim_keys.list_records(domain))
    yield from make_records(make_offer(configuration), domain, find_autoconfig_host(configuration))


def find_public_addresses() -> list[Address]:
    """Return the public addresses of this host; none if it is behind a router with NAT."""
    addresses = [*list_ipv4_addresses(), *_list_ipv6()]
    return [address for address in dict.fromkeys(addresses) if address.is_global]


def list_ipv4_addresses() -> Iterator[Address]:
    """Yield the first IPv4 address of each interface."""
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
