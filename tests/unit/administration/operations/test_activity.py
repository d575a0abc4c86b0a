"""Tests of the statistics history and the warning log in the admin API."""

from tests.unit.servers.admin_api.api_case import ApiTestCase

OLD = {"time": 1_700_000_000.5, "level": "warn", "event": "feed-lost", "message": "it was lost", "context": {}}


class ActivityApiTests(ApiTestCase):
    def test_admin_api_returns_the_statistics_history_for_the_requested_period(self) -> None:
        self.worker_replies["history"] = [
            {"ages": [30.0, 0.0], "lines": {"connections": [1, 2], "delivered": [None, 0.5]}}
        ]
        self.assertEqual(
            self.call_ok("GET", "/stats/history?seconds=600"),
            {
                "ages": [30.0, 0.0],
                "figures": [
                    {"name": "connections", "values": [1, 2]},
                    {"name": "delivered", "values": [None, 0.5]},
                ],
            },
        )
        self.refused(422, "GET", "/stats/history?seconds=100000")
        self.assertEqual(self.commands, [("history", {"seconds": 600})])

    def test_admin_api_lists_the_warnings_of_all_processes_newest_first(self) -> None:
        new = {**OLD, "time": 1_700_000_001.0, "message": "a\nb", "context": {"slot": "1", "account": "a@example.org"}}
        self.worker_replies["trouble"] = [[OLD], [new]]
        first, second = self.call_ok("GET", "/log/trouble")["entries"]
        self.assertEqual((first["message"], first["slot"], first["account"]), ("a\nb", "1", "a@example.org"))
        self.assertEqual((second["at"], second["event"]), ("2023-11-14T22:13:20.500000Z", "feed-lost"))

    def test_api_key_limited_to_a_domain_gets_403_for_server_statistics_and_log(self) -> None:
        self.key("tenant", domain="example.org")
        for path in ("/stats/history", "/log/trouble"):
            self.refused(403, "GET", path, key="tenant")
