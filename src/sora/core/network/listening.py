"""Parses listening addresses such as `127.0.0.1:1143` and `unix:/run/sora/lmtp`."""

import os
import re
from ipaddress import ip_address
from typing import Final

import attrs

UNIX_PATH_MAX: Final = 107
"""Octets of a unix socket's path; the kernel's structure has 108, including the final zero octet."""
_SHOWN_MAX: Final = 60
"""Characters of an invalid address that an error message quotes."""
_TCP = re.compile(r"(?:\[(?P<v6>[0-9A-Fa-f:.]+(?:%\w+)?)\]|(?P<host>[^:\[\]/]*)):(?P<port>[0-9]{1,5})\Z")
_EVERYWHERE: Final = ("", "::", "0.0.0.0")  # noqa: S104  compared with, not bound


@attrs.frozen
class TcpAddress:
    """An IP address (empty: all IPv4 and IPv6 addresses) and a port (0: the system chooses a free one)."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@attrs.frozen
class UnixAddress:
    """The path of a unix socket."""

    path: str

    def __str__(self) -> str:
        return f"unix:{self.path}"


Address = TcpAddress | UnixAddress


def parse_address(text: str) -> Address:
    """Parse `:143`, `127.0.0.1:1143`, `[::1]:143`, `localhost:143` or `unix:/path`.

    Raises `ValueError`. Its message continues a sentence that begins with the setting's name.
    """
    if text.startswith("unix:"):
        return _parse_unix_path(text.removeprefix("unix:"))
    match = _TCP.match(text)
    if match is None or int(match["port"]) > 65_535:
        raise _make_complaint(text, 'an address such as ":143", "127.0.0.1:1143", "[::1]:143" or "unix:/path"')
    host = match["v6"] or match["host"]
    host = {"localhost": "127.0.0.1", "*": ""}.get(host, host)
    if host:
        try:
            host = str(ip_address(host))
        except ValueError:
            raise _make_complaint(text, "an address to listen on: an IP address, not a name") from None
    return TcpAddress(host, int(match["port"]))


def _parse_unix_path(path: str) -> UnixAddress:
    if not path.startswith("/") or "\0" in path:
        raise _make_complaint(f"unix:{path}", 'the absolute path of a unix socket, such as "unix:/run/sora/lmtp"')
    octets = len(os.fsencode(path))
    if octets > UNIX_PATH_MAX:
        raise ValueError(f"has a path of {octets} bytes; the limit for a unix socket is {UNIX_PATH_MAX}")
    return UnixAddress(path)


def _make_complaint(text: str, wanted: str) -> ValueError:
    quoted_text = repr(text)
    return ValueError(
        f"must be {wanted}, not {quoted_text if len(quoted_text) <= _SHOWN_MAX else quoted_text[:_SHOWN_MAX] + '…'}"
    )


def do_addresses_overlap(first: Address, other: Address) -> bool:
    """Tell whether two servers cannot listen on these addresses at the same time."""
    if isinstance(first, UnixAddress) or isinstance(other, UnixAddress):
        return first == other
    if first.port != other.port or first.port == 0:
        return False
    return first.host == other.host or first.host in _EVERYWHERE or other.host in _EVERYWHERE
