"""Tests of peer addresses and of the error messages for Unix sockets that cannot be bound."""

import grp
import os
import tempfile
from ipaddress import ip_address
from pathlib import Path

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.trial.unittest import SynchronousTestCase

from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import UnixAddress
from sora.net.listeners import bind_socket, find_peer_ip


class PeerTests(SynchronousTestCase):
    def test_peer_address_is_stripped_of_the_ipv4_mapping_and_the_ipv6_zone(self) -> None:
        self.assertEqual(find_peer_ip(IPv4Address("TCP", "192.0.2.1", 1)), ip_address("192.0.2.1"))
        self.assertEqual(find_peer_ip(IPv6Address("TCP", "::ffff:192.0.2.1", 1)), ip_address("192.0.2.1"))
        self.assertEqual(find_peer_ip(IPv6Address("TCP", "fe80::1%eth0", 1)), ip_address("fe80::1"))
        self.assertIsNone(find_peer_ip(UNIXAddress(b"/run/x")))


class UnixSocketTests(SynchronousTestCase):
    def test_listening_on_a_unix_socket_fails_if_the_parent_directory_cannot_be_created(self) -> None:
        file = Path(self.mktemp()).absolute()
        file.write_text("in the way")
        error = self.assertRaises(ConfigurationInvalid, bind_socket, UnixAddress(f"{file}/run/lmtp"))
        (told,) = error.complaints
        self.assertIn(f"cannot listen on unix:{file}/run/lmtp: the folder {file}/run cannot be made", told)

    def test_listener_deletes_the_new_unix_socket_if_chown_fails(self) -> None:
        def refused(*_: object) -> None:
            raise PermissionError(1, "Operation not permitted")

        self.patch(os, "chown", refused)
        path = Path(tempfile.mkdtemp(prefix="sora-"), "lmtp")
        self.addCleanup(path.parent.rmdir)
        group = grp.getgrgid(os.getgid()).gr_name
        error = self.assertRaises(ConfigurationInvalid, bind_socket, UnixAddress(str(path)), socket_group=group)
        self.assertIn("must be a member of that group", error.complaints[0])
        self.assertFalse(path.exists())
