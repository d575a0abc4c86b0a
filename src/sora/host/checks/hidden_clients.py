"""Notices that a container engine gives Postfix its own address in place of the clients'."""

import os
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

from sora.host.setup.zone import list_ipv4_addresses

_POSTFIX_LOG: Final = Path("/var/log/sora-host/postfix.log")
_LOG_END_SIZE: Final = 262_144
_MAIL_CLIENT: Final = re.compile(
    r"^[^[\n]*/smtpd\[\d+]: \w+: (?:client=|reject: RCPT from )[^[\s]+\[([^]\s]+)]", re.MULTILINE
)
"""A client that has offered mail. Monitors on the engine's machine only connect."""


def find_shared_address(log: str, engine_addresses: Collection[str]) -> str | None:
    """Return the engine's address from which most mail in Postfix's log has come; None if there is none."""
    clients = [address for address in _MAIL_CLIENT.findall(log) if not address.startswith("127.")]
    return next((address for address in engine_addresses if 2 * clients.count(address) > len(clients)), None)


def list_gateways(routes: str) -> list[str]:
    """Return the gateways in the text of `/proc/net/route`."""
    numbers = (int(line.split()[2], 16) for line in routes.splitlines()[1:])
    return [str(IPv4Address(number.to_bytes(4, sys.byteorder))) for number in numbers if number]


def find_hiding_address() -> str | None:
    """Return the address behind which this container's clients are hidden; None also outside of such a container."""
    with suppress(OSError), _POSTFIX_LOG.open("rb") as log:
        log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_END_SIZE))
        # Podman without root uses the container's own address.
        addresses = [*list_gateways(Path("/proc/net/route").read_text()), *map(str, list_ipv4_addresses())]
        return find_shared_address(log.read().decode("utf-8", "replace"), addresses)
    return None
