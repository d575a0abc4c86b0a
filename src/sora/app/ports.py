"""Ports that replace those of the configuration for one start, and ports that are forbidden or in use."""

import socket
from collections.abc import Mapping
from itertools import count
from typing import Final

import attrs

from sora.config.model import Configuration
from sora.config.servers import ServerSection
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import TcpAddress
from sora.net.listeners import TakenAddressComplaint, bind_socket

EXTRA_SERVER: Final = ServerSection(name="pop3", type="pop3", addr="127.0.0.1:1110")
"""The server that a start without a configuration file adds to the default servers, if its port is free."""


def add_extra_server(configuration: Configuration) -> Configuration:
    """Return the configuration with `EXTRA_SERVER`."""
    return attrs.evolve(configuration, servers={**configuration.servers, EXTRA_SERVER.name: EXTRA_SERVER})


def omit_server(configuration: Configuration, name: str) -> Configuration:
    """Return the configuration without one of its servers."""
    return attrs.evolve(configuration, servers={key: one for key, one in configuration.servers.items() if key != name})


def reserve_port(configuration: Configuration, name: str) -> socket.socket:
    """Return a socket that keeps other programs off a server's port. Raises `ConfigurationInvalid` if it is taken."""
    address = configuration.servers[name].listen_address
    for other in configuration.list_started_servers():
        if other.name != name and other.listen_address == address:
            raise ConfigurationInvalid([f"the server {other.name} has the address {address}"])
    return bind_socket(address)


def parse_ports(words: str) -> dict[str, int]:
    """Parse `imap=1144 lmtp=2004`. Raises `ValueError` with the invalid part."""
    ports = {}
    for word in words.replace(",", " ").split():
        name, _, port = word.partition("=")
        if not name or not (port.isascii() and port.isdigit()) or not 0 < int(port) < 65_536:
            raise ValueError(f"{word} is not a server name with a port, such as imap=1144")
        ports[name] = int(port)
    return ports


def apply_ports(configuration: Configuration, ports: Mapping[str, int]) -> Configuration:
    """Return the configuration with other ports. Raises `ConfigurationInvalid` for unknown servers."""
    servers = dict(configuration.servers)
    for name, port in ports.items():
        server = servers.get(name)
        if server is None or not isinstance(server.listen_address, TcpAddress):
            present = ", ".join(each.name for each in servers.values() if isinstance(each.listen_address, TcpAddress))
            raise ConfigurationInvalid([f"there is no server {name} with a port; there are {present}"])
        servers[name] = attrs.evolve(server, addr=str(attrs.evolve(server.listen_address, port=port)))
    return attrs.evolve(configuration, servers=servers) if ports else configuration


def omit_forbidden_servers(configuration: Configuration) -> Configuration:
    """Return the configuration without starting the optional servers whose ports this process may not open."""
    omitted = {
        server.name: attrs.evolve(server, start=False)
        for server in configuration.list_started_servers()
        if server.optional and isinstance(address := server.listen_address, TcpAddress) and _is_forbidden(address.port)
    }
    return attrs.evolve(configuration, servers={**configuration.servers, **omitted}) if omitted else configuration


def _is_forbidden(port: int) -> bool:
    """Tell whether a port needs a privilege that this process lacks. Linux checks that before the port's use."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError as error:
            return isinstance(error, PermissionError)
    return False


def suggest_port(configuration: Configuration, name: str) -> str:
    """Return `NAME=PORT` with the first port above that of a server which no other server has."""
    addresses = {one.name: one.listen_address for one in configuration.servers.values() if one.addr}
    ports = {key: address.port for key, address in addresses.items() if isinstance(address, TcpAddress)}
    return f"{name}={next(port for port in count(ports[name]) if port not in ports.values())}"


def explain_taken_port(complaint: str, configuration: Configuration, *, with_demo_account: bool) -> str:
    """Add a remedy to the message that a server's port is in use; `with_demo_account`: `make run` started it."""
    if not isinstance(complaint, TakenAddressComplaint):
        return complaint
    for server in configuration.servers.values():
        address = server.listen_address if server.addr else None
        if isinstance(address, TcpAddress) and address == complaint.address:
            free = suggest_port(configuration, server.name)
            setting = f"set servers.{server.name}.addr, or start with --ports {free}"
            remedy = f"make run PORTS={free}" if with_demo_account else setting
            return f"{complaint}; to use another port: {remedy}"
    return complaint
