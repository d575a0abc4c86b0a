"""Tests of the operations on blocked senders and on the ban of outside forwards."""

from typing import Any

from sora.storage.postgres.accounts import mail_rules
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BOB, LEAVER, LIST = (f"{name}@mail.firm.example" for name in ("ann", "bob", "leaver", "all"))
LINKED, OUTSIDE = "lin@linked.example", "out@example.net"
DOMAIN = "/domains/mail.firm.example"


class MailRuleTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, BOB, LEAVER, LINKED):
            self.call_ok("POST", "/accounts", {"email": address})
        self.call_ok("PUT", f"{DOMAIN}/links/linked.example")

    def block(self, *senders: str) -> Any:
        return self.call("PATCH", f"{DOMAIN}/blocked-senders", {"blocked": senders})

    def list_blocked(self, domain: str = DOMAIN) -> list[str]:
        return [one["sender"] for one in self.call_ok("GET", f"{domain}/blocked-senders")["senders"]]

    def test_senders_are_read_as_people_type_them(self) -> None:
        typed = ('"Bank, Inc." <Info+x@Bänk.example>', " @Spam.Example. ", "*.junk.example", "*@bulk.example")
        stored = ["bulk.example", "info+x@xn--bnk-qla.example", "junk.example", "spam.example"]
        self.assertEqual(self.block(*typed).json, {"changed": stored, "unchanged": []})
        self.assertEqual(self.block("SPAM.example").json, {"changed": [], "unchanged": ["spam.example"]})
        self.assertEqual(self.list_blocked(), stored)
        self.assertEqual(len(self.call_ok("GET", f"{DOMAIN}/blocked-senders?search=B%C3%A4nk.example")["senders"]), 1)
        self.assertEqual(self.call_ok("PATCH", f"{DOMAIN}/blocked-senders", {"unblocked": typed})["changed"], stored)
        self.assertEqual(self.list_blocked(), [])

    def test_wrong_entry_is_named_and_nothing_is_blocked(self) -> None:
        for wrong in ("bob", "a@x.example, b@y.example", "sp*m.example", "a@b", "http://x.example/"):
            answer = self.block("spam.example", wrong)
            self.assertEqual((answer.status, wrong in str(answer.json)), (422, True))
        self.assertEqual(self.list_blocked(), [])

    def test_own_mail_cannot_be_blocked_and_a_mistyped_domain_gets_no_rules(self) -> None:
        for own in (ANN, "mail.firm.example", "firm.example", "Linked.example"):
            self.assertIn("organisation's own mail", self.block(own).json["detail"])
        self.assertEqual(self.block("news.linked.example", "ann@firm.example").status, 200)
        self.refused(404, "PUT", "/domains/mail.frim.example/forward-ban", {"forbidden": True})

    def test_top_level_domain_needs_its_flag_and_must_not_be_above_an_own_domain(self) -> None:
        path = f"{DOMAIN}/blocked-senders"
        self.assertIn("top_level", self.block(".ru").json["detail"])
        self.assertEqual(self.call_ok("PATCH", path, {"blocked": ["*.RU"], "top_level": True})["changed"], ["ru"])
        self.assertIn("own mail", self.call("PATCH", path, {"blocked": ["example"], "top_level": True}).json["detail"])
        self.assertEqual(self.call_ok("PATCH", path, {"unblocked": ["ru"]})["changed"], ["ru"])

    def test_rule_that_would_reach_nobody_is_refused_with_the_domain_that_counts(self) -> None:
        brand, block = "/domains/brand.example", {"blocked": ["spam.example"]}
        self.call_ok("POST", "/accounts", {"email": "own@operator.example", "aliases": ["info@brand.example"]})
        self.call_ok("PATCH", f"{brand}/blocked-senders", block)
        self.assertIn(
            "in operator.example", self.call("PUT", f"{brand}/forward-ban", {"forbidden": True}).json["detail"]
        )
        self.successResultOf(self.store.domains.set_owner("brand.example", is_customer=True, declares=True))
        self.assertIn("in operator.example", self.call("PATCH", f"{brand}/blocked-senders", block).json["detail"])
        self.call_ok("PATCH", f"{brand}/blocked-senders", {"unblocked": ["spam.example"]})

    def test_list_beyond_its_limit_is_refused_as_a_whole(self) -> None:
        self.patch(mail_rules, "BLOCKED_SENDERS_MAX", 2)
        self.block("a.example")
        self.assertIn("the limit is 2", self.block("b.example", "c.example").json["detail"])
        self.assertEqual(self.list_blocked(), ["a.example"])

    def test_rules_follow_a_renamed_domain(self) -> None:
        self.block("spam.example")
        self.call_ok("PUT", f"{DOMAIN}/forward-ban", {"forbidden": True})
        self.call_ok("POST", f"{DOMAIN}/rename", {"main_domain": "new.example"})
        self.assertEqual(self.list_blocked("/domains/new.example"), ["spam.example"])
        self.assertTrue(self.call_ok("GET", "/domains/new.example/forward-ban")["forbidden"])
        self.assertIn("is an alias of new.example", self.block("more.example").json["detail"])

    def test_ban_lists_the_stored_forwards_and_ends_only_those_that_are_picked(self) -> None:
        self.call_ok("POST", f"/accounts/{LEAVER}/leave", {})
        for address, targets in ((ANN, [OUTSIDE, LINKED]), (BOB, [OUTSIDE]), (LEAVER, [OUTSIDE]), (LIST, [OUTSIDE])):
            self.call_ok("PUT", f"/forwards/{address}", {"targets": targets})
        ban = self.call_ok("PUT", f"{DOMAIN}/forward-ban", {"forbidden": True})
        self.assertEqual(ban["forwards"], [{"email": one, "targets": [OUTSIDE]} for one in (ANN, BOB)])
        self.call_ok("DELETE", f"/accounts/{ANN}/outside-forward")
        self.assertEqual(self.call_ok("GET", f"/forwards/{ANN}")["targets"], [LINKED])
        self.assertEqual([one["email"] for one in self.call_ok("GET", f"{DOMAIN}/forward-ban")["forwards"]], [BOB])
        self.call_ok("DELETE", f"/accounts/{BOB}/outside-forward")
        self.refused(404, "GET", f"/forwards/{BOB}")
        self.assertIn("is a list", self.call("DELETE", f"/accounts/{LIST}/outside-forward").json["detail"])
