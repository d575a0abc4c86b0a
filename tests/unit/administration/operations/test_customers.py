"""Tests of the decision that makes a domain a customer's, and of a customer's further domains."""

from typing import Any
from urllib.parse import unquote

from sora.mail.delivery.forward_review import ForwardReviewer
from sora.mail.delivery.forwards import ForwardRules
from tests.unit.administration.operations.organisation_case import ANN, FIRM, ZOE, OrganisationCase

KIM, LIST = "kim@third.example", "all@other.example"


class CustomerTests(OrganisationCase):
    def is_customer(self, domain: str) -> Any:
        return self.call_ok("GET", f"/organisations/{domain}")["is_customer"]

    def read_notice(self, method: str, path: str, body: Any = None) -> str:
        answer = self.call(method, path, body)
        self.assertLess(answer.status, 300, answer.body)
        return unquote(answer.headers.get("sora-notice", ""))

    def declare(self, domain: str, *, is_customer: bool) -> str:
        return self.read_notice("PATCH", f"/organisations/{domain}", {"is_customer": is_customer})

    def save_list(self, *targets: str, **given: Any) -> None:
        self.call_ok("PUT", f"/forwards/{LIST}", {"targets": targets}, **given)

    def is_served(self, domain: str) -> Any:
        return self.successResultOf(self.store.accounts.has_domain(domain))

    def list_unbound_members(self) -> Any:
        accounts = self.store.accounts

        async def list_stores(domain: str) -> Any:
            return [accounts]

        forward = dict(self.successResultOf(accounts.list_forwards()))[LIST]
        reviewer = ForwardReviewer(accounts, ForwardRules(), list_stores)
        return self.successResultOf(reviewer.list_unbound_members(LIST, forward))

    def test_key_administrator_limit_and_lock_make_no_customer(self) -> None:
        self.call_ok("POST", "/api-keys", {"name": "other", "domain": "other.example"})
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example"]})
        self.call_ok("GET", "/accounts", **self.sign_as(ZOE))
        self.call_ok("PATCH", "/organisations/other.example", {"max_accounts": 5, "state": "locked"})
        self.assertFalse(self.is_customer("other.example"))

    def test_state_for_an_unknown_domain_makes_a_customer(self) -> None:
        self.assertTrue(self.call_ok("PATCH", "/organisations/new.example", {"state": "active"})["is_customer"])

    def test_customer_stays_one_when_its_last_account_is_replaced(self) -> None:
        self.declare("other.example", is_customer=True)
        self.call_ok("DELETE", f"/accounts/{ZOE}?purge=true")
        self.create(ZOE)
        self.assertTrue(self.is_customer("other.example"))
        self.call_ok("DELETE", f"/accounts/{ZOE}?purge=true")
        self.call_ok("POST", "/organisations", {"domain": "other.example"})

    def test_default_owner_covers_future_domains_and_spares_declared_ones(self) -> None:
        self.create(KIM)
        self.save_list(KIM)
        self.declare("other.example", is_customer=False)
        self.assertIn(LIST, self.read_notice("PUT", "/default-owner", {"is_customer": True}))
        self.create("cy@new.example")
        self.call_ok("POST", "/domains/other.example/rename", {"main_domain": "own.example"})
        self.assertFalse(self.is_customer("own.example"))
        undone = self.call_ok("PUT", "/default-owner", {"is_customer": False})
        self.assertEqual(undone["domains"], ["new.example", "third.example"])

    def test_only_undoing_the_default_owner_warns_that_members_stay_addresses(self) -> None:
        self.assertEqual(self.read_notice("PUT", "/default-owner", {"is_customer": True}), "")
        self.assertIn("doctor forwards", self.read_notice("PUT", "/default-owner", {"is_customer": False}))

    def test_members_that_a_new_owner_has_made_addresses_stay_so_until_they_are_entered_anew(self) -> None:
        self.create(KIM)
        self.save_list(KIM, ANN)
        self.assertIn(LIST, self.declare("third.example", is_customer=True))
        self.assertEqual(self.list_unbound_members(), [])
        self.assertIn("doctor forwards", self.declare("third.example", is_customer=False))
        for spelling in (KIM.capitalize(), KIM):
            self.save_list(spelling, ANN)
            self.assertEqual(self.list_unbound_members(), [spelling])
        self.save_list()
        self.save_list(KIM)
        self.assertEqual(self.list_unbound_members(), [])

    def test_link_names_the_new_owner_and_the_lists_of_a_third_domain(self) -> None:
        self.create(KIM)
        self.save_list(KIM)
        notice = self.read_notice("PUT", "/domains/firm.example/links/third.example")
        self.assertIn("the owner of third.example is now the customer", notice)
        self.assertIn(LIST, notice)

    def test_link_serves_a_new_domain_only_for_the_operator(self) -> None:
        self.assertIn("only prepared", self.read_notice("PUT", "/domains/third.example/links/firm.example"))
        self.assertEqual(self.read_notice("PUT", "/domains/other.example/links/new.example"), "")
        for address in (KIM, "cy@new.example"):
            self.create(address)
        self.assertEqual([self.is_served("third.example"), self.is_served("new.example")], [False, True])

    def test_namesake_does_not_take_the_place_of_a_domains_last_account(self) -> None:
        self.create(KIM)
        self.save_list(KIM)
        self.call_ok("DELETE", f"/accounts/{KIM}?purge=true")
        self.create(KIM)
        self.save_list(KIM.capitalize())
        self.assertEqual(self.call_ok("GET", f"/forwards/{LIST}")["missing"], [KIM])

    def test_key_does_not_follow_a_stranger_with_an_alias_in_its_domain(self) -> None:
        self.create(KIM)
        self.add_alias(KIM, "kim@other.example")
        self.save_list("kim@other.example", key=self.key("other", domain="other.example"))
        self.assertEqual(self.list_unbound_members(), ["kim@other.example"])

    def test_administrator_works_at_once_in_its_unlocked_domains_of_one_owner(self) -> None:
        for address in (KIM, "eve@third.example"):
            self.create(address)
        self.save_list(KIM)
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["firm.example", "other.example", "third.example"]})
        helpdesk = self.sign_as(ZOE, "third.example")
        self.call_ok(
            "POST", f"/accounts/{KIM}/leave", {"successor": "eve@third.example", "pass_lists": True}, **helpdesk
        )
        self.assertEqual(self.call_ok("GET", f"/forwards/{LIST}")["targets"], ["eve@third.example"])
        self.refused(404, "GET", f"/accounts/{ANN}", **helpdesk)
        self.call_ok("PATCH", "/organisations/third.example", {"state": "locked"})
        self.refused(404, "GET", f"/accounts/{KIM}", **self.sign_as(ZOE, "other.example"))

    def test_list_of_an_administrator_follows_no_account_outside_the_administered_domains(self) -> None:
        self.create(KIM)
        self.call_ok("PUT", f"/administrators/{ZOE}", {"domains": ["other.example", "fourth.example"]})
        self.call_ok("PUT", f"/forwards/{LIST}", {"targets": [KIM]}, **self.sign_as(ZOE, "other.example"))
        self.assertEqual(self.list_unbound_members(), [KIM])

    def test_alias_from_another_owner_is_given_with_a_notice(self) -> None:
        for call in (
            ("PUT", f"/accounts/{ANN}/aliases/ann@other.example", None),
            ("PUT", f"/accounts/{ZOE}/aliases/*@firm.example", None),
            ("PATCH", f"/profiles/{ANN}", {"aliases": ["a@other.example"]}),
            ("POST", "/accounts", {"email": "cy@firm.example", "aliases": ["cy@other.example"]}),
        ):
            self.assertIn("another owner", self.read_notice(*call))
        self.assertEqual(self.read_notice("PUT", f"/accounts/{ZOE}/aliases/zoe@third.example"), "")

    def test_alias_of_a_declared_customer_begins_no_unknown_domain(self) -> None:
        advice = "domains link firm.example new.example"
        for call in (
            ("PUT", f"/accounts/{ANN}/aliases/ann@new.example", None),
            ("PATCH", f"/profiles/{ANN}", {"aliases": ["*@new.example"], "new_domain": True}),
            ("POST", "/accounts", {"email": "cy@firm.example", "aliases": ["cy@new.example"]}),
        ):
            self.assertIn(advice, self.refused(409, *call)["detail"])
        table = self.call_ok("POST", "/account-tables", {"table": "email,aliases\ncy@firm.example,cy@new.example"})
        self.assertIn(advice, table["warnings"][0]["reason"])
        self.refused(404, "GET", "/organisations/new.example")
        self.call_ok("PUT", "/domains/firm.example/links/new.example")
        self.add_alias(ANN, "ann@new.example")

    def test_alias_of_a_customer_by_default_or_of_the_operator_begins_a_domain(self) -> None:
        self.declare("other.example", is_customer=False)
        self.call_ok("PUT", "/default-owner", {"is_customer": True})
        self.create(KIM)
        for address, domain in ((KIM, "new.example"), (ZOE, "brand.example")):
            self.add_alias(address, f"info@{domain}")
            self.assertTrue(self.is_served(domain))

    def test_alias_enters_no_prepared_customer_and_serves_no_domain_for_one(self) -> None:
        self.call_ok("POST", "/organisations", {"domain": "third.example"})
        self.create(KIM)
        self.refused(409, "PUT", f"/accounts/{ZOE}/aliases/zoe@third.example")
        self.refused(409, "PUT", f"/accounts/{KIM}/aliases/kim@new.example")
        self.refused(404, "GET", "/organisations/new.example")

    def test_linked_domains_end_only_by_the_name_of_the_oldest(self) -> None:
        self.create("al@brand.example")
        self.call_ok("PUT", "/domains/brand.example/links/firm.example")
        self.refused(409, "PATCH", "/organisations/brand.example", {"state": "ended"})
        self.assertIn("brand.example", self.read_notice("PATCH", FIRM, {"state": "ended"}))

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
        self.refused(409, "PATCH", "/organisations/third.example", {"state": "locked"})
        self.set_terms(state="locked")
        self.refused(409, "PATCH", "/organisations/third.example", {"state": "active"})
        self.set_terms(state="active")
        for address in (KIM, "ann@old.example"):
            domain = address.partition("@")[2]
            row = self.successResultOf(self.store.accounts.find_recipients([address]))[address]
            self.assertEqual((self.is_served(domain), row.is_served), (False, False))
            self.call_ok("PATCH", f"/organisations/{domain}", {"state": "active"})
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
