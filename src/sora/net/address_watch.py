"""Notices new address records of hosts whose orders have failed, so that these need not wait for hours.

Let's Encrypt allows five failures an hour for each name. So only addresses that were not yet tried end a pause, and at
most `EARLY_ORDERS_MAX` times an hour.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

import attrs
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.net.dns_client import DnsQuery, DnsUnavailable

WATCH_INTERVAL: Final = 60.0
"""Seconds between two looks at the records of a host."""
EARLY_ORDERS_MAX: Final = 3
FAILURES_MAX: Final = 500
"""After so many failures in a row, only the daily retry is left. Let's Encrypt blocks a name after 1,152."""
_HOUR: Final = 3_600.0
_NAME_SERVERS_MAX: Final = 4


@attrs.define
class _WatchedHost:
    next_look: float
    tried: set[frozenset[str]] = attrs.Factory(set)
    early_orders: list[float] = attrs.Factory(list)


class AddressWatch:
    """Asks the zone's own name servers, because a resolver can remember for hours that a name did not exist."""

    def __init__(self, query_dns: DnsQuery, connect: Callable[[str], DnsQuery], clock: IReactorTime) -> None:
        """`query_dns` asks the system's resolver, and `connect` takes the address of a name server."""
        self._query_dns = query_dns
        self._connect = connect
        self._clock = clock
        self._hosts: dict[str, _WatchedHost] = defaultdict(lambda: _WatchedHost(clock.seconds() + WATCH_INTERVAL))

    async def has_new_addresses(self, name: str, failures: int) -> bool:
        """Tell whether to repeat the order for a host now, after so many failures in a row."""
        host, now = self._hosts[name], self._clock.seconds()
        host.early_orders = [moment for moment in host.early_orders if moment > now - _HOUR]
        if now < host.next_look or len(host.early_orders) >= EARLY_ORDERS_MAX or failures >= FAILURES_MAX:
            return False
        host.next_look = now + WATCH_INTERVAL
        addresses = await self._find_public_addresses(name)
        # The first look cannot know what the authority saw. Restarts must not repeat the order without end.
        is_new = addresses not in host.tried if host.tried else failures <= EARLY_ORDERS_MAX
        host.tried.add(addresses)
        if not (addresses and is_new):
            return False
        host.early_orders.append(now)
        return True

    async def _find_public_addresses(self, name: str) -> frozenset[str]:
        """Return the addresses of a host; none while its name servers disagree."""
        try:
            servers = await self._find_name_servers(name)
            answers = await aio.gather([aio.start(self._ask_name_server(server, name)) for server in servers])
            versions = {answer for answer in answers if answer is not None}
            if len(versions) > 1:
                return frozenset()
            # Port 53 may be closed, or the name may exist only in a private network.
            return next(iter(versions), None) or await find_addresses(self._query_dns, name)
        except DnsUnavailable:
            return frozenset()

    async def _find_name_servers(self, name: str) -> list[str]:
        while "." in name:
            if servers := await self._query_dns(name, "NS"):
                return sorted(servers)[:_NAME_SERVERS_MAX]
            name = name.partition(".")[2]
        return []

    async def _ask_name_server(self, server: str, name: str) -> frozenset[str] | None:
        """Return the addresses of a host as one name server has them; None if that does not answer."""
        try:
            if not (addresses := await self._query_dns(server, "A")):
                return None
            query_server = self._connect(addresses[0])
            if found := await find_addresses(query_server, name):
                return found
            targets = await query_server(name, "CNAME")
            return await find_addresses(self._query_dns, targets[0]) if targets else frozenset()
        except DnsUnavailable:
            return None


async def find_addresses(query_dns: DnsQuery, name: str) -> frozenset[str]:
    """Return the IPv4 and IPv6 addresses of a host. Raises `DnsUnavailable`."""
    return frozenset([*await query_dns(name, "A"), *await query_dns(name, "AAAA")])
