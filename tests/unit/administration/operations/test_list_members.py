"""Tests of lists whose members are entered by, or leave through, the administrator of only one of a firm's domains."""

from typing import Any
from urllib.parse import unquote

from tests.unit.administration.operations.organisation_case import PeopleTestCase

ANN, BOB, HELP = "ann@firm.example", "bob@firm.example", "help@firm.example"
CY, KIM = "cy@shop.example", "kim@third.example"
BOARD, ORDERS = "board@firm.example", "orders@shop.example"
LEAVING = {"status": "suspended", "targets": [], "left_lists": [], "left_groups": []}


class FirmCase(PeopleTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, BOB, HELP, CY, KIM):
            self.call_ok("POST", "/accounts", {"email": address})
        self.call_ok("PUT", f"/administrators/{HELP}", {"domains": ["firm.example"]})
        self.helpdesk = self.sign_as(HELP, "firm.example")

    def save_list(self, address: str, *targets: str, **given: Any) -> None:
        self.call_ok("PUT", f"/forwards/{address}", {"targets": targets}, **given)

    def read_targets(self, address: str) -> Any:
        return self.call_ok("GET", f"/forwards/{address}")["targets"]

    def list_people(self, address: str) -> list[str]:
        forward = dict(self.successResultOf(self.store.accounts.list_forwards()))[address]
        return [target.address for target in forward.targets if target.is_account]


class LinkedMemberTests(FirmCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("PUT", "/domains/firm.example/links/shop.example")

    def test_colleague_is_a_person_and_an_account_of_an_unlinked_domain_is_an_address(self) -> None:
        for caller in (self.helpdesk, {"key": self.key("firm", domain="firm.example")}):
            self.save_list(BOARD)
            self.save_list(BOARD, CY, KIM, **caller)
            self.assertEqual(self.list_people(BOARD), [CY])

    def test_colleague_is_a_person_in_a_profiles_forward_and_by_an_alias_domain(self) -> None:
        self.call_ok("PUT", "/domains/brand.example/alias", {"main_domain": "shop.example"})
        self.call_ok("PATCH", f"/profiles/{ANN}", {"targets": ["cy@brand.example"]}, **self.helpdesk)
        self.assertEqual(self.list_people(ANN), [CY])

    def test_stranger_is_an_address(self) -> None:
        self.call_ok("PATCH", "/organisations/firm.example", {"strangers": True})
        self.save_list(BOARD, ANN, CY, **self.helpdesk)
        self.assertEqual(self.list_people(BOARD), [ANN])

    def test_links_of_the_list_count_and_not_those_of_the_domain_that_the_call_names(self) -> None:
        self.call_ok("PUT", f"/administrators/{HELP}", {"domains": ["firm.example", "third.example"]})
        self.save_list(BOARD, CY, **self.sign_as(HELP, "third.example"))
        self.save_list("all@third.example", CY, **self.helpdesk)
        self.assertEqual([self.list_people(BOARD), self.list_people("all@third.example")], [[CY], []])


class HiddenListTests(FirmCase):
    def let_ann_leave(self, **choices: Any) -> str:
        answer = self.call("POST", f"/accounts/{ANN}/leave", {"successor": BOB, **choices}, **self.helpdesk)
        self.assertEqual(answer.status, 200, answer.body)
        notice = unquote(answer.headers.get("sora-notice", ""))
        self.assertNotIn("shop.example", notice + answer.body.decode())
        return notice

    def test_successor_takes_the_place_of_the_only_member(self) -> None:
        self.add_alias(ANN, "anna@firm.example")
        self.save_list(ORDERS, ANN, "anna@firm.example")
        self.assertIn(f"{BOB} gets them", self.let_ann_leave(pass_lists=True))
        self.assertEqual(self.list_people(ORDERS), [BOB])

    def test_deleted_member_does_not_keep_the_successor_out(self) -> None:
        self.save_list(ORDERS, ANN, CY)
        self.call_ok("DELETE", f"/accounts/{CY}")
        self.let_ann_leave(pass_lists=True)
        self.assertEqual(self.read_targets(ORDERS), [CY, BOB])

    def test_successor_joins_other_members_only_in_lists_that_the_caller_sees(self) -> None:
        others = {BOARD: CY, ORDERS: CY, "news@shop.example": "zoe@outside.example"}
        for address, other in others.items():
            self.save_list(address, ANN, other)
        self.assertIn("without a successor", self.let_ann_leave(pass_lists=True))
        self.assertEqual(list(map(self.read_targets, others)), [[CY, BOB], [CY], ["zoe@outside.example"]])

    def test_without_pass_lists_the_leaver_is_only_removed(self) -> None:
        self.save_list(ORDERS, ANN)
        self.assertIn("without a successor", self.let_ann_leave())
        self.assertEqual(self.read_targets(ORDERS), [])

    def test_successor_who_would_close_a_loop_is_left_out(self) -> None:
        self.save_list(ORDERS, ANN)
        self.save_list(BOB, ORDERS)
        self.call_ok("PATCH", f"/profiles/{ANN}", {**LEAVING, "successor": BOB}, **self.helpdesk)
        self.assertEqual(self.read_targets(ORDERS), [])

    def test_persons_own_forward_to_the_leaver_stays(self) -> None:
        self.save_list(CY, ANN)
        self.assertEqual(self.let_ann_leave(pass_lists=True), "")
        self.assertEqual(self.read_targets(CY), [ANN])

    def test_change_of_the_profile_leaves_hidden_lists_only_if_the_person_leaves(self) -> None:
        self.save_list(ORDERS, ANN, CY)
        self.call_ok("PATCH", f"/profiles/{ANN}", {"status": "suspended"}, **self.helpdesk)
        self.assertEqual(self.read_targets(ORDERS), [ANN, CY])
        self.call_ok("PATCH", f"/profiles/{ANN}", LEAVING, **self.helpdesk)
        self.assertEqual(self.read_targets(ORDERS), [CY])


class RenamedDomainTests(FirmCase):
    def test_addresses_follow_in_the_forwards_of_the_same_owner_only(self) -> None:
        self.call_ok("PATCH", "/organisations/third.example", {"is_customer": True})
        for address in (CY, KIM):
            key = self.key(address[:2], domain=address.partition("@")[2])
            self.save_list(address, "Ann+news@firm.example", "ann@firm.example.org", key=key)
        self.call_ok("POST", "/domains/firm.example/rename", {"main_domain": "corp.example"})
        self.assertEqual(self.read_targets(CY), ["Ann+news@corp.example", "ann@firm.example.org"])
        self.assertEqual(self.read_targets(KIM), ["Ann+news@firm.example", "ann@firm.example.org"])
        self.assertEqual(self.list_people(CY), [])

    def test_new_group_with_the_name_of_a_deleted_member_stays_out(self) -> None:
        self.call_ok("PUT", "/groups/staff@firm.example", {"members": [ANN]})
        self.save_list(BOARD, "$staff@firm.example")
        self.call_ok("DELETE", "/groups/staff@firm.example")
        self.call_ok("PUT", "/groups/staff@firm.example", {"members": [BOB]})
        self.call_ok("POST", "/domains/firm.example/rename", {"main_domain": "corp.example"})
        self.assertTrue(self.call_ok("GET", "/forwards/board@corp.example")["reaches_nobody"])
