"""Tests of the admin API for connections, throttling and caches, which the worker processes report."""

from sora.core.errors import Temporary
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = {"email": "ann@example.org", "protocol": "imap", "peer": "192.0.2.7", "session": "a1"}
SLOWED = {"name": "ann@example.org", "network": "192.0.2.7", "failures": 4, "delay": 4.0, "blocked": 0.0}
CACHE = {"process": 7, "objects": 3, "octets": 300, "capacity": 1_000, "hits": 30, "misses": 10, "uptime": 9.9}


class RunningApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": "ann@example.org", "aliases": ["a@example.org"]})

    def test_admin_api_lists_the_connections_of_all_processes(self) -> None:
        one = {"total": 1, "connections": [ANN]}
        self.worker_replies["connections list"] = [one, None, {**one, "total": 1_001}]
        listed = {
            "connections": [{**ANN, "node": "", "tally": None}] * 2,
            "complete": False,
            "missing_nodes": ["mx.example.org"],
        }
        self.assertEqual(self.call_ok("GET", "/connections"), {**listed, "total": 1_002})
        self.assertEqual(len(self.call_ok("GET", "/connections?limit=1&email=a@example.org")["connections"]), 1)
        self.call_ok("GET", "/connections", key=self.key("tenant", domain="example.net"))
        self.refused(404, "GET", "/connections?email=ann@example.org", key="tenant")
        self.refused(422, "GET", "/connections?protocol=smtp")
        self.call_ok("GET", "/connections?protocol=imap&address=192.0.2.7/24")
        told = self.call_ok("GET", "/connections/user/a@example.org")
        self.assertEqual(told, {"email": "ann@example.org", **listed, "count": 1_002})
        whose = [
            {},
            {"name": "ann@example.org"},
            {"domain": "example.net"},
            {"protocol": "imap", "network": "192.0.2.0/24"},
            {"name": "ann@example.org"},
        ]
        self.assertEqual(self.commands, [("connections list", details) for details in whose])

    def test_admin_api_sums_the_connection_counts_of_all_processes(self) -> None:
        self.worker_replies["connections count"] = [{"imap": 2}, {"imap": 1, "pop3": 4}]
        counted = {"imap": 3, "pop3": 4, "managesieve": 0, "http": 0}
        told = {"total_connections": 7, "connections_by_protocol": counted, "complete": True, "missing_nodes": []}
        self.assertEqual(self.call_ok("GET", "/connections/stats"), told)
        self.worker_replies["connections count"] = [{"imap": 2}, None]
        self.assertFalse(self.call_ok("GET", "/connections/stats")["complete"])

    def test_admin_api_closes_connections_by_account_or_by_ip_address_or_by_session_id(self) -> None:
        self.worker_replies["connections kick"] = [2, None, 1]
        kicked = {"email": "ann@example.org", "connections": 3}
        self.assertEqual(self.call_ok("POST", "/connections/kick", {"user_email": "a@example.org"}), kicked)
        nobody = {"email": None, "connections": 3}
        self.assertEqual(self.call_ok("POST", "/connections/kick", {"address": "::1", "protocol": "IMAP"}), nobody)
        self.call_ok("POST", "/connections/kick", {"session": "a1"}, key=self.key("tenant", domain="example.net"))
        self.refused(422, "POST", "/connections/kick", {"protocol": "imap"})
        self.refused(404, "POST", "/connections/kick", {"email": "x@example.org"})
        whose = [
            {"name": "ann@example.org"},
            {"protocol": "imap", "network": "::1/128"},
            {"domain": "example.net", "session": "a1"},
        ]
        self.assertEqual(self.commands, [("connections kick", details) for details in whose])

    def test_disconnecting_a_user_through_the_admin_api_succeeds_even_if_no_worker_answers(self) -> None:
        async def ask(request: object, details: object) -> list[object]:
            raise Temporary("no server answers")

        object.__setattr__(self.services, "ask_processes", ask)
        kicked = {"email": "ann@example.org", "connections": 0}
        self.assertEqual(self.call_ok("POST", "/connections/kick", {"email": "ann@example.org"}), kicked)
        self.refused(503, "POST", "/connections/kick", {"address": "::1"})

    def test_admin_api_lists_and_clears_throttled_logins(self) -> None:
        self.worker_replies["throttle list"] = [[SLOWED], [{**SLOWED, "blocked": 9.5}], None]
        self.assertEqual(self.call_ok("GET", "/throttle"), {"entries": [{**SLOWED, "blocked": 9.5}]})
        [blocked] = self.call_ok("GET", "/auth/blocked")["blocked_entries"]
        told = {
            "ip": "192.0.2.7",
            "username": "ann@example.org",
            "blocked_until": "2027-01-15T08:00:10Z",
            "failure_count": 4,
        }
        self.assertEqual(blocked, told)
        self.call_ok("DELETE", "/throttle?network=192.0.2.7/24&email=ann@example.org")
        self.refused(422, "DELETE", "/throttle?network=x")
        whom = {"name": "ann@example.org", "network": "192.0.2.0/24"}
        self.assertEqual(self.commands[2:], [("throttle clear", whom)])

    def test_admin_api_sums_the_cache_statistics_of_all_processes(self) -> None:
        self.worker_replies["cache stats"] = [CACHE, None, {**CACHE, "process": 8, "hits": 0, "misses": 0}]
        together = {"total_size_bytes": 600, "object_count": 6, "capacity_bytes": 2_000, "hits": 30, "misses": 10}
        self.assertEqual(self.call_ok("GET", "/cache/stats"), together)
        first, second = self.call_ok("GET", "/cache/metrics")["metrics"]
        self.assertEqual((first["instance_id"], first["hit_rate"], first["total_operations"]), ("7", 0.75, 40))
        self.assertEqual((second["hit_rate"], second["server_hostname"]), (0.0, "mx.example.org"))
        [one] = self.call_ok("GET", "/cache/metrics?instance_id=8")["metrics"]
        self.assertEqual(one["instance_id"], "8")
        self.worker_replies["cache purge"] = self.worker_replies["cache stats"]
        self.worker_replies["cache stats"] = [{**CACHE, "objects": 0, "octets": 0}]
        told = self.call_ok("POST", "/cache/purge")
        self.assertEqual((told["stats_before"], told["stats_after"]["object_count"]), (together, 0))
