"""Tests of real listening sockets that are bound once and served by several owners."""

import grp
import os
import socket
import stat
import tempfile
from pathlib import Path

from twisted.internet import defer, reactor
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from sora.app.processes.sockets import WorkerSockets
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import Address, TcpAddress, UnixAddress
from sora.net.listeners import bind_socket, check_address_free, get_bound_address, remove_socket_file, serve_socket

ANY_LOCAL_PORT = TcpAddress("127.0.0.1", 0)


class NameFactory(Factory):
    """Sends its name to each client and closes the connection."""

    noisy = False

    def __init__(self, name: bytes) -> None:
        self.name = name

    def buildProtocol(self, addr: object) -> Protocol:
        protocol = Protocol()
        protocol.connectionMade = lambda: (  # type: ignore[method-assign]
            protocol.transport.write(self.name),  # type: ignore[union-attr]
            protocol.transport.loseConnection(),  # type: ignore[union-attr]
        )[0]
        return protocol


def read_greeting(address: object) -> bytes:
    """Connect to an address and return the first data received."""
    if isinstance(address, UnixAddress):
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(100)
            client.connect(address.path)
            return client.recv(100)
    assert isinstance(address, TcpAddress)
    with socket.create_connection((address.host, address.port), 60) as client:
        return client.recv(100)


class SharedTests(unittest.TestCase):
    """One socket, served by two factories in turn."""

    def setUp(self) -> None:
        made = tempfile.TemporaryDirectory(prefix="sora-sockets-")
        self.addCleanup(made.cleanup)
        self.path = UnixAddress(f"{made.name}/socket")

    async def _hand_over(self, address: Address) -> None:
        listening = bind_socket(address)
        self.addCleanup(listening.close)
        where = get_bound_address(listening, address)
        first = serve_socket(listening, NameFactory(b"first"), reactor)
        self.assertEqual(await deferToThread(read_greeting, where), b"first")
        await defer.maybeDeferred(first.stopListening)
        # No factory serves the socket now, so new clients wait.
        waiting = deferToThread(read_greeting, where)
        second = serve_socket(listening, NameFactory(b"second"), reactor)
        self.assertEqual(await waiting, b"second")
        await defer.maybeDeferred(second.stopListening)

    async def test_no_client_is_refused_while_a_listening_socket_is_passed_to_a_new_process(self) -> None:
        await self._hand_over(ANY_LOCAL_PORT)

    async def test_unix_socket_keeps_its_path_and_permissions_when_it_is_handed_to_a_new_process(self) -> None:
        await self._hand_over(self.path)
        self.assertEqual(stat.S_IMODE(Path(self.path.path).stat().st_mode), 0o660)
        remove_socket_file(self.path)
        self.assertFalse(Path(self.path.path).exists())

    def test_server_refuses_to_share_a_port_with_another_program_that_uses_reuseport(self) -> None:
        with bind_socket(ANY_LOCAL_PORT, shared=True) as stranger:
            taken = get_bound_address(stranger, ANY_LOCAL_PORT)
            error = self.assertRaises(ConfigurationInvalid, check_address_free, taken)
            self.assertIn("another program listens there", error.complaints[0])
            self.assertRaises(ConfigurationInvalid, bind_socket, taken)
        check_address_free(taken)

    def test_each_worker_has_a_socket_of_its_own_on_the_same_port(self) -> None:
        text = f'[servers.imap]\naddr = "127.0.0.1:0"\n[servers.lmtp]\naddr = "unix:{self.path.path}"\n'
        sockets = WorkerSockets(parse_configuration(text).list_started_servers(), 3)
        sockets.bind()
        self.addCleanup(sockets.close)
        mine = [sockets.get_worker_sockets(slot) for slot in range(3)]
        self.assertEqual(len({one["imap"].getsockname() for one in mine}), 1)
        self.assertEqual(len({one["imap"].fileno() for one in mine}), 3)
        self.assertEqual(len({one["lmtp"].fileno() for one in mine}), 1)
        self.assertEqual(sockets.find_plain_address("imap"), sockets.addresses["imap"])
        sockets.close()
        self.assertFalse(Path(self.path.path).exists())

    def test_unix_socket_gets_the_configured_mode_and_group(self) -> None:
        group = grp.getgrgid(os.getgid()).gr_name
        text = f'[servers.lmtp]\naddr = "unix:{self.path.path}"\nsocket_mode = "0606"\nsocket_group = "{{}}"\n'
        sockets = WorkerSockets(parse_configuration(text.format(group)).list_started_servers(), 1)
        sockets.bind()
        self.addCleanup(sockets.close)
        made = Path(self.path.path).stat()
        self.assertEqual((stat.S_IMODE(made.st_mode), made.st_gid), (0o606, os.getgid()))
        sockets.close()
        error = self.assertRaises(
            ConfigurationInvalid,
            WorkerSockets(parse_configuration(text.format("no such")).list_started_servers(), 1).bind,
        )
        self.assertEqual(error.complaints, [f"cannot listen on unix:{self.path.path}: there is no group no such"])

    def test_failure_to_bind_one_listener_closes_the_sockets_already_bound(self) -> None:
        with bind_socket(ANY_LOCAL_PORT) as stranger:
            taken = get_bound_address(stranger, ANY_LOCAL_PORT)
            text = f'[servers.lmtp]\naddr = "unix:{self.path.path}"\n[servers.imap]\naddr = "{taken}"\n'
            sockets = WorkerSockets(parse_configuration(text).list_started_servers(), 2)
            error = self.assertRaises(ConfigurationInvalid, sockets.bind)
            self.assertEqual(len(error.complaints), 1)
        self.assertFalse(Path(self.path.path).exists())
