"""The operations on receivers, and the events that other operations queue for them."""

import json
from typing import Any

from sora.core.accounts.account_states import AccountKind
from tests.unit.servers.admin_api.api_case import ApiTestCase

URL = "https://user:hidden@crm.example:8443/hidden?token=hidden"
ANN, BO = "ann@example.org", "bo@shop.example"
_TAKE_EVENTS = """
DELETE FROM webhook_events USING webhooks AS w WHERE w.id = webhook_id RETURNING name, type, data ->> 'email'
"""


class WebhookApiCase(ApiTestCase):
    def add_webhook(self, name: str = "crm", **more: Any) -> str:
        return self.call_ok("POST", "/webhooks", {"name": name, "url": URL, **more})["secret"]

    def read_webhook(self) -> dict[str, Any]:
        [status] = self.call_ok("GET", "/webhooks")["webhooks"]
        return status

    def create_account(self, email: str = ANN, **more: Any) -> None:
        self.call_ok("POST", "/accounts", {"email": email, **more})

    def deliver(self, *recipients: str) -> None:
        self.call_ok("POST", "/mail/deliver", {"recipients": recipients, "message": "Subject: one\r\n\r\nHello\r\n"})

    def take_events(self) -> list[str]:
        return sorted(" ".join(row) for row in self.store.sql(_TAKE_EVENTS))


class IntegrationTests(WebhookApiCase):
    def test_list_of_messages_has_the_hash_that_fetches_each(self) -> None:
        self.create_account()
        self.deliver(ANN)
        [listed] = self.call_ok("GET", f"/accounts/{ANN}/messages")["messages"]
        self.assertIn(b"Subject: one", self.call("GET", f"/accounts/{ANN}/bodies/{listed['hash']}/content").body)

    def test_former_address_reads_mail_after_a_rename_of_its_domain_and_changes_nothing(self) -> None:
        self.create_account()
        self.deliver(ANN)
        self.call_ok("POST", "/domains/example.org/rename", {"main_domain": "example.net"})
        self.create_account(BO)
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/messages")["total"], 1)
        self.refused(404, "DELETE", f"/accounts/{ANN}")
        answer = self.call("GET", f"/accounts/{ANN}/messages", key=self.key("shop", domain="shop.example"))
        self.assertIn(answer.status, (403, 404))

    def test_usage_has_permanent_ids_and_tells_people_lists_and_teams_apart(self) -> None:
        self.create_account()
        team = self.successResultOf(self.store.accounts.create("support@example.org", None, []))
        self.successResultOf(self.store.accounts.set_kind(team, AccountKind.TEAM))
        self.call_ok("PUT", "/forwards/all@example.org", {"targets": [ANN]})
        rows = self.call_ok("GET", "/usage/accounts")["accounts"]
        self.assertEqual([row["kind"] for row in rows], ["list", "person", "team"])
        self.assertEqual(rows[1]["permanent_id"], self.call_ok("GET", f"/accounts/{ANN}")["permanent_id"])


class ReceiverTests(WebhookApiCase):
    def test_secret_and_url_are_in_no_listing_audit_record_or_stored_answer(self) -> None:
        body = {"name": "crm", "url": URL}
        secret = self.call_ok("POST", "/webhooks", body, headers={"Idempotency-Key": "one"})["secret"]
        self.call_ok("PATCH", "/webhooks/crm", {"url": URL})
        refusals = [self.refused(409, "POST", "/webhooks", body)]
        refusals.append(self.refused(422, "POST", "/webhooks", body | {"types": ["hm"]}))
        self.clock.advance(10)
        rows = self.store.sql("SELECT e::text FROM audit_events AS e UNION ALL SELECT c::text FROM api_calls AS c")
        shown = json.dumps([rows, refusals, self.read_webhook()])
        self.assertIn("add webhook", shown)
        for hidden in ("hidden", secret):
            self.assertNotIn(hidden, shown)
            self.assertNotIn(hidden.encode().hex(), shown)
        self.assertEqual(self.read_webhook()["origin"], "https://crm.example:8443")

    def test_key_of_a_domain_neither_sees_nor_sets_receivers(self) -> None:
        self.add_webhook(domains=["example.org"])
        key = self.key("customer", domain="example.org")
        self.refused(403, "POST", "/webhooks", {"name": "own", "url": URL, "domains": ["example.org"]}, key=key)
        for call in ("GET /webhooks", "PATCH /webhooks/crm", "DELETE /webhooks/crm", "POST /webhooks/crm/test"):
            self.refused(403, *call.split(), key=key)

    def test_wrong_url_is_refused_with_its_reason_and_is_not_repeated(self) -> None:
        for reason, urls in {
            "must begin with": ("ftp://hidden/", "hidden.example/x"),
            "percent-encoding": ("http://x/hidden one", "http://x/hidden\r\n", "http://ü/hidden", "http://x/#hidden"),
            "valid host": ("http:///hidden", "http://x:hidden/", "http://x:0/", "http://[hidden/", "http://a..b/"),
            "no underscore": ("http://hidden_app/", "http://-hidden/", "http://hidden-/", "http://ab--hidden/"),
        }.items():
            for url in urls:
                detail = self.refused(422, "POST", "/webhooks", {"name": "crm", "url": url})["detail"]
                self.assertIn(reason, detail)
                self.assertNotIn("hidden", detail)

    def test_url_may_have_an_ipv6_address_and_underscores_outside_its_host(self) -> None:
        for number, url in enumerate(("http://[::1]:8025/", "https://a_b:c_d@crm-1.example./e_f?g_h=1")):
            self.assertTrue(self.add_webhook(f"crm{number}", url=url))

    def test_host_may_have_capitals_punycode_and_double_hyphens(self) -> None:
        for number, host in enumerate(("CRM.Example", "xn--bcher-kva.example", "draft--crm.example", "10.0.0.1", "7")):
            self.assertTrue(self.add_webhook(f"crm{number}", url=f"https://{host}/"))

    def test_wrong_name_is_refused_with_the_rule_for_receivers(self) -> None:
        detail = self.refused(422, "POST", "/webhooks", {"name": "my crm", "url": URL})["detail"]
        self.assertIn("begin with a letter or a digit", detail)
        self.assertNotIn("master", detail)

    def test_malformed_domain_and_alias_domain_are_refused(self) -> None:
        self.create_account()
        self.successResultOf(self.store.domains.add_alias_domain("example.com", "example.org"))
        self.refused(422, "POST", "/webhooks", {"name": "crm", "url": URL, "domains": ["no domain"]})
        problem = self.refused(409, "POST", "/webhooks", {"name": "crm", "url": URL, "domains": ["example.com"]})
        self.assertIn("name example.org instead", problem["detail"])

    def test_change_keeps_all_that_it_does_not_name(self) -> None:
        self.add_webhook(types=["account.changed"], domains=["example.org"])
        before = self.read_webhook()
        answer = self.call_ok("PATCH", "/webhooks/crm", {"paused": True, "types": [], "domains": []})
        changed = {"paused": True, "changed_by": self.read_webhook()["changed_by"]}
        self.assertEqual((answer["secret"], self.read_webhook()), (None, before | changed))
        self.call_ok("PATCH", "/webhooks/crm", {"all_domains": True})
        self.assertEqual(self.read_webhook() | {"changed_by": None}, before | {"paused": True, "domains": []})

    def test_replaced_secret_keeps_the_events_and_signs_for_one_more_day(self) -> None:
        former = self.add_webhook()
        self.create_account()
        present = self.call_ok("PATCH", "/webhooks/crm", {"new_secret": True})["secret"]
        self.call_ok("PATCH", "/webhooks/crm", {"paused": False})
        for secrets in ((present, former), (present,)):
            self.assertEqual(self.successResultOf(self.store.webhooks.list_receivers())[0].secrets, secrets)
            self.clock.advance(86_400)
        self.assertEqual(self.read_webhook()["waiting"], 1)

    def test_unknown_receiver_is_not_found(self) -> None:
        for call in ("PATCH /webhooks/crm", "DELETE /webhooks/crm", "POST /webhooks/crm/test"):
            self.refused(404, *call.split())


class QueuedEventTests(WebhookApiCase):
    def test_receiver_gets_only_its_types_and_domains(self) -> None:
        self.add_webhook("mail", types=["message.delivered"])
        self.add_webhook("shop", domains=["shop.example"])
        self.create_account(ANN)
        self.create_account(BO)
        self.assertEqual(self.take_events(), [f"shop account.changed {BO}"])
        self.deliver(ANN, BO)
        receivers = (("mail", ANN), ("mail", BO), ("shop", BO))
        self.assertEqual(self.take_events(), [f"{name} message.delivered {email}" for name, email in receivers])

    def test_each_change_of_status_or_addresses_is_one_event(self) -> None:
        self.add_webhook()
        for call in (
            ("POST", "/accounts", {"email": ANN, "aliases": ["a@example.org", "b@example.org"]}),
            ("PUT", f"/accounts/{ANN}/aliases/c@example.org"),
            ("DELETE", f"/accounts/{ANN}/aliases/c@example.org"),
            ("PATCH", f"/profiles/{ANN}", {"status": "suspended"}),
            ("DELETE", f"/accounts/{ANN}"),
            ("POST", f"/accounts/{ANN}/restore"),
            ("DELETE", f"/accounts/{ANN}"),
        ):
            self.call_ok(*call)
            self.assertEqual(self.take_events(), [f"crm account.changed {ANN}"], call)
        self.successResultOf(self.store.accounts.release_addresses([ANN]))
        self.assertEqual(self.take_events(), [])

    def test_domain_that_an_account_leaves_hears_only_its_former_address(self) -> None:
        self.create_account(ANN, aliases=[BO])
        self.successResultOf(self.store.domains.link_domains("example.org", "shop.example"))
        for name, domains in (("all", []), ("former", ["example.org"]), ("shop", ["shop.example"])):
            self.add_webhook(name, domains=domains)
        self.call_ok("PATCH", f"/profiles/{ANN}", {"primary": BO})
        receivers = (("all", BO), ("former", ANN), ("shop", BO))
        self.assertEqual(self.take_events(), [f"{name} account.changed {email}" for name, email in receivers])

    def test_receiver_follows_the_rename_of_its_domain(self) -> None:
        self.create_account()
        self.add_webhook(domains=["example.org"])
        self.successResultOf(self.store.domains.rename_domain("example.org", "example.com"))
        self.assertEqual(self.take_events(), ["crm account.changed ann@example.com"])

    def test_rename_is_refused_if_a_receiver_would_get_more_accounts_or_lose_its_own(self) -> None:
        self.create_account(ANN)
        self.create_account(BO)
        self.successResultOf(self.store.domains.link_domains("example.org", "shop.example"))
        self.add_webhook(domains=["example.com", "shop.example"])
        for former, present in (("example.org", "example.com"), ("shop.example", "example.org")):
            failure = self.failureResultOf(self.store.domains.rename_domain(former, present))
            self.assertIn("the webhook crm is for", failure.getErrorMessage())

    def test_receiver_of_a_removed_domain_keeps_its_events_and_hears_nothing_of_the_next_owner(self) -> None:
        self.create_account(BO)
        self.add_webhook(domains=["shop.example"])
        self.call_ok("DELETE", f"/accounts/{BO}?purge=true")
        self.call_ok("DELETE", "/domains/shop.example")
        self.create_account("new@shop.example")
        self.assertEqual(self.take_events(), [f"crm account.changed {BO}"])
        self.refused(409, "PATCH", "/webhooks/crm", {"types": ["account.changed"]})
