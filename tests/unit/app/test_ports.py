"""Tests of `--ports` and of the error for a port that is in use."""

import socket
from pathlib import Path

from twisted.python import usage
from twisted.trial import unittest

from sora.app import ports
from sora.app.ports import apply_ports, explain_taken_port, parse_ports, suggest_port
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import TcpAddress
from sora.net.listeners import TakenAddressComplaint
from sora.tap import Options


class PortsTests(unittest.SynchronousTestCase):
    """`--ports`."""

    def test_ports_option_changes_only_the_servers_that_it_names(self) -> None:
        configuration = apply_ports(parse_configuration(""), parse_ports("imap=1144, lmtp=2004"))
        addresses = {name: server.addr for name, server in configuration.servers.items()}
        self.assertEqual((addresses["imap"], addresses["lmtp"]), ("127.0.0.1:1144", "127.0.0.1:2004"))
        self.assertEqual(addresses["imaps"], "127.0.0.1:1993")

    def test_ports_option_changes_only_the_port_of_a_listen_address(self) -> None:
        text = '[servers.a]\ntype = "imap"\naddr = "[::1]:143"\n[servers.b]\ntype = "lmtp"\naddr = "unix:/run/b"\n'
        self.assertEqual(apply_ports(parse_configuration(text), {"a": 5}).servers["a"].addr, "[::1]:5")
        for name in ("b", "c"):
            error = self.assertRaises(ConfigurationInvalid, apply_ports, parse_configuration(text), {name: 5})
            self.assertEqual(error.complaints, [f"there is no server {name} with a port; there are a"])

    def test_ports_option_refuses_an_invalid_entry_and_quotes_the_entry_in_the_error(self) -> None:
        for wrong in ("1144", "imap=", "imap=0", "imap=65536", "=5", "imap=x"):
            error = self.assertRaises(usage.UsageError, Options().parseOptions, ["--ports", f"lmtp=5 {wrong}"])
            self.assertIn(f"--ports: {wrong} is not a server name with a port", str(error))

    def test_file_without_an_option_is_refused_with_the_name_of_the_option(self) -> None:
        error = self.assertRaises(usage.UsageError, Options().parseOptions, ["etc/sora.toml"])
        self.assertIn("--config FILE", str(error))

    def test_port_in_use_error_suggests_another_port(self) -> None:
        told = TakenAddressComplaint(TcpAddress("127.0.0.1", 1143))
        configuration = parse_configuration("")
        self.assertEqual(
            explain_taken_port(told, configuration, with_demo_account=True),
            "cannot listen on 127.0.0.1:1143: another program listens there; "
            "to use another port: make run PORTS=imap=1144",
        )
        self.assertIn(
            "set servers.imap.addr, or start with --ports",
            explain_taken_port(told, configuration, with_demo_account=False),
        )
        self.assertEqual(explain_taken_port("no room", configuration, with_demo_account=True), "no room")

    def test_suggested_port_is_not_that_of_another_server(self) -> None:
        configuration = apply_ports(parse_configuration(""), {"imap": 1080, "lmtp": 1081})
        self.assertEqual(suggest_port(configuration, "imap"), "imap=1082")


class ExtraServerTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.configuration = ports.add_extra_server(parse_configuration(""))

    def test_pop3_has_port_1110_on_loopback(self) -> None:
        self.assertEqual([one.addr for one in self.configuration.list_started_servers("pop3")], ["127.0.0.1:1110"])

    def test_reserved_port_is_refused_to_a_server_that_starts_at_the_same_time(self) -> None:
        with ports.reserve_port(apply_ports(self.configuration, {"pop3": 0}), "pop3") as reserved:
            second = apply_ports(self.configuration, {"pop3": reserved.getsockname()[1]})
            error = self.assertRaises(ConfigurationInvalid, ports.reserve_port, second, "pop3")
        self.assertIn("another program listens there", str(error))

    def test_port_that_was_given_to_another_server_is_not_reserved(self) -> None:
        configuration = apply_ports(self.configuration, {"imap": 1110})
        error = self.assertRaises(ConfigurationInvalid, ports.reserve_port, configuration, "pop3")
        self.assertEqual(error.complaints, ["the server imap has the address 127.0.0.1:1110"])


class OptionalServerTests(unittest.SynchronousTestCase):
    def test_server_skips_an_optional_listener_if_it_lacks_permission_to_bind_the_port(self) -> None:
        text = """
            [servers.imap]
            addr = ":143"
            optional = true
            [servers.pop3]
            addr = ":110"
            [servers.lmtp]
            addr = ":2003"
            optional = true
        """
        self.patch(ports, "_is_forbidden", lambda port: port < 1024)
        configuration = ports.omit_forbidden_servers(parse_configuration(text, Path("sora.toml")))
        self.assertEqual([server.name for server in configuration.list_started_servers()], ["pop3", "lmtp"])

    def test_port_that_is_in_use_is_not_mistaken_for_a_port_that_needs_privileges(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listening:
            self.assertFalse(ports._is_forbidden(listening.getsockname()[1]))
