"""The listening sockets of a server with workers: one for each TCP address and worker, one for each unix socket."""

import contextlib
import socket
from collections.abc import Sequence

import attrs

from sora.config.servers import ServerSection
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import Address, TcpAddress, UnixAddress
from sora.net import listeners


@attrs.frozen
class _ServerSockets:
    server: ServerSection
    address: Address
    sockets: list[socket.socket]
    """One socket for each worker; a unix socket is the same for all."""


class WorkerSockets:
    """The listening sockets of all workers, open from `bind` to `close`."""

    def __init__(self, servers: Sequence[ServerSection], workers: int) -> None:
        """`servers` are the servers to start."""
        self._servers = servers
        self._workers = workers
        self._bound: dict[str, _ServerSockets] = {}

    def __bool__(self) -> bool:
        """Whether there are servers with sockets."""
        return bool(self._servers)

    def bind(self) -> None:
        """Bind all sockets. Raises `ConfigurationInvalid` with a complaint for each address that cannot be used."""
        complaints = []
        for server in self._servers:
            address = server.listen_address
            served = self._bound[server.name] = _ServerSockets(server, address, [])
            try:
                self._bind_server(served)
            except ConfigurationInvalid as error:
                complaints += error.complaints
        if complaints:
            self.close()
            raise ConfigurationInvalid(complaints)

    def _bind_server(self, served: _ServerSockets) -> None:
        address, server = served.address, served.server
        backlog = server.listen_backlog
        if isinstance(address, UnixAddress):
            bound_socket = listeners.bind_socket(
                address, backlog=backlog, socket_mode=server.socket_mode, socket_group=server.socket_group
            )
            served.sockets.extend([bound_socket] * self._workers)
            return
        listeners.check_address_free(address)
        for _ in range(self._workers):
            bound_socket = listeners.bind_socket(address, backlog=backlog, shared=True)
            served.sockets.append(bound_socket)
            # The system may have chosen the port of the first socket; the others use the same one.
            address = TcpAddress(address.host, bound_socket.getsockname()[1])

    def get_worker_sockets(self, slot: int) -> dict[str, socket.socket]:
        """Return the sockets of a worker by server name."""
        return {name: served.sockets[slot] for name, served in self._bound.items()}

    @property
    def addresses(self) -> dict[str, Address]:
        """The addresses that are bound, with the ports that the system chose, by server name."""
        return {name: listeners.get_bound_address(one.sockets[0], one.address) for name, one in self._bound.items()}

    def find_plain_address(self, type: str) -> TcpAddress | None:
        """Return the TCP address without TLS of the first server of a type, or None."""
        for served in self._bound.values():
            if served.server.type == type and not served.server.tls:
                address = listeners.get_bound_address(served.sockets[0], served.address)
                if isinstance(address, TcpAddress):
                    return address
        return None

    def close(self) -> None:
        """Close all sockets; the system refuses connections that still wait to be accepted."""
        for served in self._bound.values():
            for open_socket in served.sockets:
                open_socket.close()
            if served.sockets:
                with contextlib.suppress(OSError):
                    listeners.remove_socket_file(served.address)
        self._bound.clear()
