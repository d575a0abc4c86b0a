"""Tests of what a provider's customers do themselves: new passwords, purges, the audit log and DNS records."""

from datetime import UTC, datetime

from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid
from sora.mail.outgoing_gate import SEND_AS_ACTION
from sora.storage.interfaces.audit_trail import AuditEvent
from tests.unit.administration.operations.organisation_case import ANN, BOB, ZOE, OrganisationCase

NEW_PASSWORD = {"password": "a new long password"}


class CustomerCareTests(OrganisationCase):
    def test_new_password_ends_the_blocks_of_only_that_account(self) -> None:
        alias = "sales@firm.example"
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/{alias}")
        self.worker_replies["throttle list"] = [[{"name": name} for name in (alias, ZOE, "")], None]
        for path in ("accounts", "profiles"):
            self.commands.clear()
            self.call_ok("PATCH", f"/{path}/{ANN}", NEW_PASSWORD, key="firm")
            cleared = [details for name, details in self.commands if name == "throttle clear"]
            self.assertEqual(cleared, [{"name": ANN}, {"name": alias}])

    def test_customer_activates_an_account_that_the_provider_has_imported_as_disabled(self) -> None:
        created = self.call_ok("POST", "/accounts", {"email": "kim@firm.example", "suspended": True})
        self.assertEqual(created["status"], "suspended")
        self.assertEqual(self.set_status("kim@firm.example", "active", key="firm"), "active")

    def test_provider_cannot_lock_the_organisation_of_the_own_account(self) -> None:
        self.call_ok("PUT", f"/administrators/{ZOE}", {"everything": True})
        for state in ("locked", "ended"):
            self.refused(409, "PATCH", "/organisations/other.example", {"state": state}, **self.sign_as(ZOE))
            self.call_ok("PATCH", "/organisations/firm.example", {"state": state}, **self.sign_as(ZOE))

    def test_address_of_a_deleted_person_changes_no_password_of_its_new_holder(self) -> None:
        self.call_ok("DELETE", f"/accounts/{BOB}")
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/{BOB}")
        self.refused(409, "PUT", f"/accounts/{BOB}", NEW_PASSWORD, key="firm")
        self.refused(409, "PATCH", f"/accounts/{BOB}", {"no_password": True})
        self.refused(409, "PATCH", f"/profiles/{BOB}", NEW_PASSWORD)
        self.refused(409, "POST", f"/accounts/{BOB}/credentials", {"name": "phone"})
        self.assertIsNone(self.find_login(ANN).main_credential)
        self.call_ok("PUT", f"/accounts/{ANN}", NEW_PASSWORD)

    def test_purge_of_an_account_on_hold_keeps_it_and_tells_only_the_provider_why(self) -> None:
        self.call_ok("PUT", f"/accounts/{BOB}/hold", {"reason": "a lawsuit"})
        answer = self.call_ok("DELETE", f"/accounts/{BOB}?purge=true", key="firm")
        self.assertEqual((answer["status"], answer["held_since"]), ("deleted", None))
        self.refused(409, "DELETE", f"/accounts/{BOB}?purge=true")
        self.assertFalse(self.successResultOf(self.store.accounts.read_account(BOB)).is_purged)

    def test_customer_reads_who_has_sent_as_one_of_its_accounts(self) -> None:
        event = AuditEvent(at=datetime.now(UTC), action=SEND_AS_ACTION, who=ANN, protocol="smtp", account=self.ids[BOB])
        self.successResultOf(self.store.audit_trail.write_events([event]))
        self.key("other", domain="other.example")
        for key, senders in (("firm", [ANN]), ("other", [])):
            events = self.call_ok("GET", "/audit?action=send", key=key)["events"]
            self.assertEqual([event["who"] for event in events], senders)

    def test_dns_records_name_the_mail_servers_and_the_dkim_key_of_the_provider(self) -> None:
        settings = '[autoconfig]\nmx_hosts = ["mx1.example.org"]\ndkim_records = ["k._domainkey.example.org"]'
        self.change_services(autoconfig=parse_configuration(settings).autoconfig)
        for domain, references in (("firm.example", ["k._domainkey.example.org."]), ("example.org", [])):
            records = self.call_ok("GET", f"/domains/{domain}/dns")["records"]
            values = [record["value"] for record in records if record["type"] != "TXT"]
            self.assertEqual(values, ["10 mx1.example.org.", *references])
        self.assertRaises(ConfigurationInvalid, parse_configuration, settings.replace("._domainkey", ""))
