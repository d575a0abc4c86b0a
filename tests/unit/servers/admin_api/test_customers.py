"""Tests of the decision that makes a domain a customer's, and of a customer's further domains."""

from typing import Any

from sora.mail.delivery.forward_review import ForwardReviewer
from sora.mail.delivery.forwards import ForwardRules
from tests.unit.servers.admin_api.organisation_case import ANN, FIRM, ZOE, OrganisationCase

KIM, LIST = "kim@third.example", "all@other.example"


class CustomerTests(OrganisationCase):
    def is_customer(self, domain: str) -> Any:
        return self.call_ok("GET", f"/organisations/{domain}")["is_customer"]

    def is_served(self, domain: str) -> Any:
        return self.successResultOf(self.store.accounts.has_domain(domain))

    def list_unbound_members(self) -> Any:
        accounts = self.store.accounts

        async def list_stores(domain: str) -> Any:
            return [accounts]

        forward = dict(self.successResultOf(accounts.list_forwards()))[LIST]
        reviewer = ForwardReviewer(accounts, ForwardRules(), list_stores)
        return self.successResultOf(reviewer.list_unbound_members(LIST, forward))

    def test_quota_and_a_common_administrator_leave_a_domain_to_the_operator(self) -> None:
        self.call_ok("PATCH", "/domains/other.example/quota", {"storage": 1000})
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example", "third.example"]})
        self.assertFalse(self.is_customer("other.example"))
        self.call_ok("PUT", f"/accounts/{ZOE}/aliases/zoe@third.example")

    def test_domain_stays_a_customer_when_its_key_administrator_or_limit_ends(self) -> None:
        self.create(KIM)
        self.call_ok("DELETE", "/api-keys/firm")
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example"]})
        self.call_ok("DELETE", f"/administrators/{ZOE}")
        for limit in (5, None):
            self.call_ok("PATCH", "/organisations/third.example", {"max_accounts": limit})
        self.assertEqual([self.is_customer(f"{name}.example") for name in ("firm", "other", "third")], [True] * 3)

    def test_members_that_a_decision_has_released_are_named_and_bound_again_after_a_link(self) -> None:
        self.create(KIM)
        self.call_ok("PUT", f"/forwards/{LIST}", {"targets": [KIM, ANN]})
        answer = self.call("POST", "/api-keys", {"name": "third", "domain": "third.example"})
        self.assertIn(LIST, str(answer.headers))
        self.assertEqual(self.list_unbound_members(), [])
        self.call_ok("PUT", "/domains/other.example/links/third.example")
        self.assertEqual(self.list_unbound_members(), [KIM])
        first, second = (self.call("PUT", f"/forwards/{LIST}", {"targets": [KIM, ANN]}) for _ in range(2))
        self.assertEqual(self.list_unbound_members(), [])
        self.assertIn(f"now follows the accounts that have {KIM}%3A", str(first.headers))
        self.assertNotIn("now follows", str(second.headers))

    def test_list_of_an_administrator_follows_no_account_outside_the_administered_domains(self) -> None:
        self.create(KIM)
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example", "fourth.example"]})
        self.call_ok("PUT", f"/forwards/{LIST}", {"targets": [KIM]}, **self.sign_as(ZOE, "other.example"))
        self.assertEqual(self.list_unbound_members(), [KIM])

    def test_no_alias_leads_into_or_out_of_a_customer(self) -> None:
        for call in (
            ("PUT", f"/accounts/{ANN}/aliases/ann@other.example", None),
            ("PUT", f"/accounts/{ZOE}/aliases/*@firm.example", None),
            ("PATCH", f"/profiles/{ANN}", {"aliases": ["ann@other.example"]}),
            ("POST", "/accounts", {"email": "cy@firm.example", "aliases": ["cy@new.example"]}),
        ):
            self.assertIn("domains link", self.refused(409, *call)["detail"])
        self.refused(404, "GET", "/organisations/new.example")

    def test_account_is_restored_with_an_alias_from_before_the_decision(self) -> None:
        self.call_ok("PUT", f"/accounts/{ZOE}/aliases/zoe@third.example")
        self.key("other", domain="other.example")
        self.call_ok("DELETE", f"/accounts/{ZOE}")
        self.assertEqual(self.call_ok("POST", f"/accounts/{ZOE}/restore")["aliases"], ["zoe@third.example"])

    def test_order_for_a_taken_domain_is_refused_and_changes_nothing(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "new.example"})
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "other.example"})
        before = self.call_ok("GET", "/organisations")
        for name in ("firm", "other", "new", "old"):
            self.refused(409, "POST", "/organisations", {"domain": f"{name}.example", "max_accounts": 1})
        self.assertEqual(self.call_ok("GET", "/organisations"), before)

    def test_order_for_a_domain_with_an_administrator_is_refused(self) -> None:
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example", "new.example"]})
        self.assertIn("has rights", self.refused(409, "POST", "/organisations", {"domain": "new.example"})["detail"])

    def test_further_domains_of_a_prepared_customer_are_activated_with_it(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "new.example"})
        self.call_ok("PUT", "/domains/new.example/links/third.example")
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "new.example"})
        self.create(KIM)
        self.assertEqual([self.is_served("third.example"), self.is_served("old.example")], [False, False])
        self.call_ok("PATCH", "/organisations/new.example", {"state": "active"})
        self.assertEqual([self.is_served("third.example"), self.is_served("old.example")], [True, True])

    def test_prepared_domain_of_a_served_customer_is_activated_by_itself_and_lifts_no_lock(self) -> None:
        for domain in ("third.example", "old.example"):
            self.call_ok("POST", "/organisations", {"domain": domain})
        self.call_ok("PUT", "/domains/firm.example/links/third.example")
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "firm.example"})
        self.create(KIM)
        self.set_terms(state="locked")
        for address in (KIM, "ann@old.example"):
            domain = address.partition("@")[2]
            row = self.successResultOf(self.store.accounts.find_recipients([address]))[address]
            self.assertEqual((self.is_served(domain), row.is_served), (False, False))
            self.assertEqual(self.call_ok("PATCH", f"/organisations/{domain}", {"state": "active"})["state"], "locked")
            self.assertTrue(self.is_served(domain))

    def test_end_of_a_lock_does_not_activate_a_prepared_alias_domain(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "old.example"})
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "firm.example"})
        self.set_terms(state="locked")
        self.assertEqual((self.set_terms(state="active")["state"], self.is_served("old.example")), ("active", False))

    def test_alias_of_a_prepared_further_domain_is_activated_with_it(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "third.example"})
        self.call_ok("PUT", "/domains/firm.example/links/third.example")
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "third.example"})
        self.create(KIM)
        self.assertFalse(self.is_served("old.example"))
        self.call_ok("PATCH", "/organisations/third.example", {"state": "active"})
        self.assertTrue(self.is_served("old.example"))

    def test_domain_that_has_only_a_key_is_taken(self) -> None:
        self.key("third", domain="third.example")
        self.refused(409, "POST", "/organisations", {"domain": "third.example"})

    def test_operators_domain_becomes_a_customers_by_a_link(self) -> None:
        self.call_ok("PUT", "/domains/other.example/links/firm.example")
        self.assertTrue(self.is_customer("other.example"))

    def test_prepared_further_domain_does_not_end_its_whole_customer(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "third.example"})
        self.call_ok("PUT", "/domains/firm.example/links/third.example")
        self.refused(409, "PATCH", "/organisations/third.example", {"state": "ended"})

    def test_prepared_further_domain_stays_prepared_after_unlinking(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "third.example"})
        self.call_ok("PUT", "/domains/firm.example/links/third.example")
        self.successResultOf(self.store.domains.unlink_domain("third.example"))
        self.assertEqual(self.call_ok("GET", "/organisations/third.example")["state"], "prepared")

    def test_alias_domain_does_not_end_its_whole_customer(self) -> None:
        self.call_ok("PUT", "/domains/old.example/alias", {"main_domain": "firm.example"})
        refusal = self.refused(409, "PATCH", "/organisations/old.example", {"state": "ended"})
        self.assertIn("remove-alias", refusal["detail"])
        self.assertEqual(self.call_ok("GET", FIRM)["state"], "active")
