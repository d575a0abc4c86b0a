"""Tests of the audit log in the admin API."""

from datetime import UTC, datetime

from sora.storage.interfaces.audit_trail import AuditEvent
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "/accounts/ann@example.org"


class AuditApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.key("panel")
        self.call_ok("POST", "/accounts", {"email": "ann@example.org", "aliases": ["a@example.org"]}, key="panel")

    def actions(self, query: str = "") -> list[str]:
        return [one["action"] for one in self.call_ok("GET", f"/audit{query}")["events"]]

    def test_audit_log_records_which_api_key_and_ip_address_changed_which_account(self) -> None:
        self.call_ok("GET", ANN, key="panel")
        self.refused(409, "DELETE", "/accounts/a@example.org", key="panel")
        self.call_ok("PATCH", ANN, {"password": "geheim"})
        told = self.call_ok("GET", "/audit?key=panel")
        refused, created = told["events"]
        self.assertEqual((created["action"], created["who"], created["status"]), ("create account", "panel", 201))
        self.assertEqual((created["email"], created["peer"]), ("ann@example.org", "127.0.0.1"))
        self.assertEqual((refused["email"], refused["status"]), ("ann@example.org", 409))
        self.assertEqual(refused["detail"], "DELETE /api/v1/accounts/a@example.org")
        self.assertEqual([call["method"] for call in told["calls"]], ["DELETE", "GET", "POST"])
        self.assertNotIn(b"geheim", self.call("GET", "/audit").body)

    def test_audit_log_is_filtered_and_paginated(self) -> None:
        for name in "xy":
            self.call_ok("POST", f"{ANN}/mailboxes", {"name": name})
        self.call_ok("DELETE", f"{ANN}/mailboxes/x")
        deleted = ["delete mailbox", "delete mailbox"]
        self.assertEqual(self.actions("?action=delete"), deleted)
        self.assertEqual(self.call_ok("GET", "/audit?action=delete")["calls"], [])
        self.assertEqual(self.actions("?email=a@example.org&protocol=http&until=2020-01-01"), [])
        self.assertEqual(len(self.actions("?domain=example.org&peer=127.0.0.1")), 5)
        first = self.call_ok("GET", "/audit?limit=3")
        rest = self.call_ok("GET", f"/audit?limit=3&before_event={first['next_event']}")
        self.assertEqual([len(page["events"]) for page in (first, rest)], [3, 2])
        self.assertIsNone(rest["next_event"])

    def test_admin_api_still_lists_the_audit_events_of_a_purged_account(self) -> None:
        at = datetime.fromtimestamp(self.clock.seconds(), UTC)
        gone = AuditEvent(at=at, action="purge", who="", protocol="http", email="gone@example.org")
        self.successResultOf(self.store.audit_trail.write_events([gone]))
        self.assertEqual(self.actions("?email=gone@example.org"), ["purge"])
