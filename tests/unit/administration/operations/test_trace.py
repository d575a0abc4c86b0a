"""Tests of message tracing in the admin API."""

from datetime import UTC, datetime

from sora.core.errors import NoSuchAccount
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.delivery.delivery_tracer import DeliveryTracer
from tests.unit.servers.admin_api.api_case import ApiTestCase

RAW = b"Received: from x\r\n\tby mx (Postfix) with ESMTP id 4VfX; Mon\r\nMessage-ID: <1@example.net>\r\n\r\nhello\r\n"
MAIL = {"Content-Type": "message/rfc822"}
ANN = "ann@example.org"
LATE = datetime(2999, 1, 1, tzinfo=UTC)
"""A moment after the creation of all accounts."""


class TracingApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.services.deliverer._tracer = DeliveryTracer(self.store.deliveries, self.clock)
        for address in (ANN, "bob@example.com"):
            self.call_ok("POST", "/accounts", {"email": address, "aliases": [f"x{address}"]})
        self.call_ok("POST", f"/mail/deliver?recipients=x{ANN},bob@example.com", RAW, headers=MAIL)
        self.clock.advance(1)

    def test_admin_api_finds_a_delivery_by_queue_id_or_by_message_id_or_by_recipient(self) -> None:
        both = self.call_ok("GET", "/messages/trace?queue_id=4VfX")["messages"]
        self.assertEqual([one["email"] for one in both], ["bob@example.com", ANN])
        self.assertEqual(self.call_ok("GET", "/messages/trace?message_id=%3C1@example.net%3E")["messages"], both)
        ann = both[1]
        self.assertEqual(
            self.call_ok("GET", f"/messages/trace?recipient={ANN}"),
            {"messages": [ann], "next_before": None, "next_step": None},
        )
        self.assertEqual((ann["outcome"], ann["mailbox"], ann["uid"], ann["filtered"]), ("stored", "INBOX", 1, []))
        self.assertEqual((ann["now"], ann["removed"]), ([{"mailbox": "INBOX", "uid": 1}], None))
        page = self.call_ok("GET", "/messages/trace?queue_id=4VfX&limit=1")
        self.assertEqual((page["messages"], page["next_before"]), (both[:1], both[0]["id"]))
        rest = self.call_ok("GET", f"/messages/trace?queue_id=4VfX&before={page['next_before']}")
        self.assertEqual(rest["messages"], [ann])

    def test_admin_api_refuses_to_search_the_delivery_log_without_an_id_or_an_address(self) -> None:
        self.refused(422, "GET", "/messages/trace")
        self.refused(422, "GET", "/messages/waiting")

    def test_deliveries_are_found_by_their_sender_alone(self) -> None:
        self.call_ok("POST", "/mail/deliver", {"recipients": [ANN], "from": "zoe@example.net", "message": "x"})
        self.clock.advance(1)
        found = self.call_ok("GET", "/messages/trace?sender=zoe@example.net")["messages"]
        self.assertEqual([(one["sender"], one["email"]) for one in found], [("zoe@example.net", ANN)])
        self.assertEqual(self.call_ok("GET", "/messages/trace?sender=nobody@example.net")["messages"], [])

    def test_api_key_limited_to_a_domain_finds_only_deliveries_to_that_domain(self) -> None:
        tenant = self.key("tenant", domain="example.com")
        found = self.call_ok("GET", "/messages/trace?queue_id=4VfX", key=tenant)["messages"]
        self.assertEqual([one["email"] for one in found], ["bob@example.com"])
        self.refused(404, "GET", f"/messages/trace?recipient={ANN}", key=tenant)

    def test_empty_answer_says_where_to_look_next(self) -> None:
        self.assertIn("Postfix's log", self.call_ok("GET", "/messages/trace?sender=example.edu")["next_step"])

    def test_mistyped_address_is_shown_only_to_the_administrators_of_its_domain(self) -> None:
        tracer = AdmissionTracer(self.store.deliveries.add, self.clock, refusals_max=10, now=lambda: LATE)
        tracer.record_refusal(
            "zoe@example.net", "Bbo+x@example.com", NoSuchAccount("no"), peer="", protocol="", holder=None
        )
        self.clock.advance(1)
        own, other = self.key("own", domain="example.com"), self.key("other", domain="example.org")
        [found] = self.call_ok("GET", "/messages/trace?recipient=bbo@example.com", key=own)["messages"]
        self.assertEqual((found["outcome"], found["email"], found["recipient"]), ("refused", "", "Bbo+x@example.com"))
        self.assertIn("alias", found["next_step"])
        self.refused(404, "GET", "/messages/trace?recipient=bbo@example.com", key=other)
        self.assertEqual(self.call_ok("GET", "/messages/trace?sender=zoe@example.net", key=other)["messages"], [])

    def test_list_names_its_members_but_not_those_of_other_domains_to_a_domains_key(self) -> None:
        self.call_ok("PUT", "/forwards/all@example.org", {"targets": [ANN, "bob@example.com"]})
        self.call_ok(
            "POST", "/mail/deliver?recipients=all@example.org", b"From: Z <z@example.edu>\r\n\r\n", headers=MAIL
        )
        self.clock.advance(1)
        found = {one["email"]: one for one in self.call_ok("GET", "/messages/trace?sender=z@example.edu")["messages"]}
        self.assertEqual(found["all@example.org"]["members"], [ANN, "bob@example.com"])
        self.assertEqual((found[ANN]["original_recipient"], found[ANN]["author"]), ("all@example.org", "z@example.edu"))
        tenant = self.key("tenant", domain="example.org")
        [seen] = self.call_ok("GET", "/messages/trace?recipient=all@example.org", key=tenant)["messages"]
        self.assertEqual((seen["members"], seen["hidden_members"]), ([ANN], 1))

    def test_next_holder_of_an_address_has_none_of_its_earlier_deliveries(self) -> None:
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.call_ok("POST", "/accounts", {"email": ANN})
        self.assertEqual(self.call_ok("GET", f"/messages/trace?recipient={ANN}")["messages"], [])

    def test_deliveries_to_a_purged_account_are_shown_only_to_administrators_of_all_domains(self) -> None:
        tenant = self.key("tenant", domain="example.org")
        self.call_ok("DELETE", f"/accounts/{ANN}?purge=true")
        self.assertEqual(self.call_ok("GET", "/messages/trace?queue_id=4VfX", key=tenant)["messages"], [])
        self.assertEqual(len(self.call_ok("GET", f"/messages/trace?recipient={ANN}")["messages"]), 1)
