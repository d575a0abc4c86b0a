"""The requests of `sora-admin` that a running server carries out."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.trial.unittest import TestCase

from sora.app.control_requests import require_admin_request, run_request
from sora.app.wiring.proxy_listeners import ProxyOnlyServer
from sora.net.client_connection import ClientConnection


class ConnectionRequestTests(TestCase):
    def test_kick_command_closes_only_the_connections_of_the_given_account(self) -> None:
        ann, bob = (
            Mock(
                spec=ClientConnection,
                user=SimpleNamespace(address=f"{name}@example.org", permanent_id=name, master=""),
                peer="",
                duration=1.0,
            )
            for name in ("ann", "bob")
        )
        for one in (ann, bob):
            one.connection_limits = SimpleNamespace(protocol="imap")
        servers = Mock(spec=ProxyOnlyServer, event_listeners=set())
        servers.find_factories.return_value = [SimpleNamespace(connections={ann, bob})]
        self.assertEqual(run_request(servers, {"errand": "connections kick", "name": "ann@example.org"}), 1)
        ann.close_for_administrator.assert_called_once_with()
        bob.close_for_administrator.assert_not_called()

    def test_control_socket_accepts_neither_unknown_requests_nor_those_of_the_parent(self) -> None:
        require_admin_request({"errand": "throttle list"})
        for name in ("tell sign-ins", "hear sign-ins", "tell health", "unheard of", None):
            self.assertRaises(ValueError, require_admin_request, {"errand": name})
