"""Tests of what the audit log shows a domain's owner, and of the fields of its records."""

from typing import Any

from tests.unit.administration.operations.organisation_case import ANN, BOB, FIRM, ZOE, OrganisationCase

MAIL = {"message": "Subject: Wages\n\ntext\n", "recipients": [BOB]}


class OwnerAuditTests(OrganisationCase):
    def read_events(self, query: str = "", **given: Any) -> Any:
        return self.call_ok("GET", f"/audit?{query}", **given)["events"][::-1]

    def read_actions(self, query: str = "", **given: Any) -> list[str]:
        return [event["action"] for event in self.read_events(query, **given)]

    def test_record_has_its_operation_values_and_organisation_but_no_secret(self) -> None:
        self.call_ok("PATCH", f"/accounts/{BOB}", {"password": "a long password", "status": "suspended"}, key="firm")
        [event] = self.read_events("who=firm")
        values = {"email": BOB, "password": None, "status": "suspended"}
        self.assertEqual(event["operations"], [{"name": "update_account", "values": values, "status": 200}])
        self.assertEqual(event["organisation"], self.call_ok("GET", FIRM)["permanent_id"])

    def test_log_outlasts_the_key_the_account_and_the_name_and_does_not_pass_on(self) -> None:
        self.key("brief", domain="firm.example")
        self.call_ok("PUT", "/groups/$sales@firm.example", key="brief")
        self.call_ok("DELETE", f"/accounts/{BOB}?purge=true", key="brief")
        self.call_ok("DELETE", "/api-keys/brief")
        self.call_ok("POST", "/domains/firm.example/rename", {"main_domain": "new.example"})
        self.call_ok("DELETE", "/domains/firm.example/alias")
        self.assertEqual(self.read_actions(key="firm"), ["create group", "delete account"])
        self.assertEqual(self.read_actions(key=self.key("brief", domain="firm.example")), [])

    def test_record_names_the_account_of_the_call_although_its_address_passes_on_before_it_is_written(self) -> None:
        queued: list[Any] = []
        self.patch(self.store.audit_trail, "record_event", queued.append)
        for path, address in (("/accounts", "cy@firm.example"), ("/profiles", "di@firm.example")):
            self.call_ok("POST", path, {"email": address})
            self.refused(409, "POST", f"/accounts/{address}/restore")
            self.call_ok("DELETE", f"/accounts/{address}")
            self.call_ok("DELETE", f"/accounts/{address}?purge=true")
            self.add_alias(BOB, address)
        written = len(self.read_events())
        self.successResultOf(self.store.audit_trail.write_events(queued))
        named = [event["email"] for event in self.read_events()[written:]]
        self.assertEqual(named, [*["cy@firm.example"] * 4, BOB, *["di@firm.example"] * 4, BOB])

    def test_key_of_a_linked_domain_sees_only_its_own_log(self) -> None:
        self.call_ok("PUT", "/domains/other.example/links/firm.example")
        self.call_ok("PUT", "/groups/$sales@firm.example", key="firm")
        self.assertEqual(self.read_actions(key=self.key("other", domain="other.example")), [])

    def test_attempt_on_another_domain_is_in_the_callers_log_without_the_holder(self) -> None:
        self.add_alias(ZOE, "payroll@other.example")
        self.refused(404, "DELETE", "/accounts/payroll@other.example", key="firm")
        [event] = self.read_events(key="firm")
        self.assertNotIn(ZOE, str(event))
        self.assertEqual(self.read_events(key=self.key("other", domain="other.example")), [])
        self.assertEqual(self.read_events("who=firm")[0]["email"], ZOE)

    def test_search_by_domain_finds_its_links_and_the_locks_of_its_organisation(self) -> None:
        self.call_ok("PUT", "/domains/firm.example/links/other.example")
        self.set_terms(state="locked")
        actions = self.read_actions("domain=other.example")
        self.assertEqual(actions, ["create account", "link domains", "set organisation"])

    def test_search_in_mail_is_recorded_without_its_words(self) -> None:
        self.call_ok("GET", f"/accounts/{BOB}/messages?subject=Wages", key="firm")
        [event] = self.read_events(f"email={BOB}", key="firm")
        self.assertEqual(event["action"], "find messages")
        self.assertNotIn("Wages", str(event))

    def test_attempts_to_download_a_stored_or_queued_message_are_recorded(self) -> None:
        self.call("GET", f"/accounts/{BOB}/bodies/{'0' * 64}/content", key="firm")
        self.call("GET", "/relay/queue/1/content")
        self.assertEqual(self.read_actions(key="firm"), ["get body"])
        self.assertEqual(self.read_actions()[-1], "get queued content")

    def test_placed_mail_is_recorded_and_an_ordinary_delivery_is_not(self) -> None:
        self.call_ok("PUT", f"/administrators/{ANN}", {"domains": ["firm.example"]})
        self.call_ok("POST", "/mail/deliver", MAIL, key="firm")
        self.call_ok("POST", "/mail/deliver", MAIL, **self.sign_as(ANN))
        for mailbox in ("Sent", "Missing"):
            self.call("POST", "/mail/deliver", MAIL | {"mailbox": mailbox}, key="firm")
        events = self.read_events(f"email={BOB}", key="firm")
        found = [(event["who"], event["mailbox"], event["status"]) for event in events]
        self.assertEqual(found, [(ANN, "", 200), ("firm", "Sent", 200), ("firm", "Missing", 404)])
        self.assertNotIn("Wages", str(events))
