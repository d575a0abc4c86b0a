"""Tests of the operations on forwards and lists."""

from itertools import pairwise
from typing import Any

from sora.core.accounts.password_marker import make_marker
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, INFO, TEAM = "ann@example.org", "info@example.org", "team@example.org"


class ForwardOperationTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": ANN, "aliases": ["a@example.org"]})

    def put(self, email: str, *targets: str) -> Any:
        return self.call("PUT", f"/forwards/{email}", {"targets": list(targets)})

    def assert_refused(self, reason: bytes, email: str, *targets: str) -> None:
        answer = self.put(email, *targets)
        self.assertEqual(answer.status // 100, 4, answer.body)
        self.assertIn(reason, answer.body)

    def test_admin_api_creates_a_mailing_list_when_forwarding_is_set_for_an_unused_address(self) -> None:
        made, own = self.put(INFO, ANN).json, self.put(ANN, "Eve@Example.NET").json
        self.assertEqual([(one["is_list"], one["keep_copy"]) for one in (made, own)], [(True, False), (False, True)])
        listed = self.call_ok("GET", "/forwards")["forwards"]
        self.assertEqual([one["targets"] for one in listed], [["Eve@example.net"], [ANN]])
        for email, status in ((INFO, "deleted"), (ANN, "active")):
            self.call("DELETE", f"/forwards/{email}")
            self.assertEqual(self.call_ok("GET", f"/accounts/{email}")["status"], status)
        self.assertEqual(self.call_ok("GET", "/forwards")["forwards"], [])

    def test_setting_a_forward_does_not_turn_a_new_ldap_user_into_a_mailing_list(self) -> None:
        accounts, find_stored = self.store.accounts, self.store.accounts.find_recipients

        def provide_account(addresses: list[str]) -> Any:
            if INFO in addresses and not self.successResultOf(find_stored([INFO])):
                self.successResultOf(accounts.create(INFO, make_marker("id", "stamp"), DEFAULT_MAILBOXES))
            return find_stored(addresses)

        self.patch(accounts, "find_recipients", provide_account)
        forward = self.put(INFO, ANN).json
        self.assertEqual((forward["is_list"], forward["keep_copy"]), (False, True))

    def test_admin_api_shows_whether_an_account_takes_its_password_from_the_user_directory(self) -> None:
        self.successResultOf(self.store.accounts.create(INFO, make_marker("id", "stamp"), DEFAULT_MAILBOXES))
        answers = [self.call_ok("GET", f"/accounts/{email}/credentials") for email in (INFO, ANN)]
        self.assertEqual([answer["has_directory_password"] for answer in answers], [True, False])

    def test_admin_api_refuses_a_forwarding_address_that_would_create_an_indirect_loop(self) -> None:
        self.call_ok("PUT", "/groups/$staff@example.org")
        self.call_ok("PUT", f"/groups/$staff@example.org/members/{ANN}")
        self.put(INFO, "$staff@example.org")
        self.put("*@example.org", ANN)
        for target in ("a+x@example.org", INFO, "$staff@example.org", "nobody@example.org"):
            self.assert_refused(b"loop", ANN, target)
        self.assert_refused(b"loop", "new@other.example", "new+x@other.example")
        self.assert_refused(b"loop", "*@other.example", "any@other.example")

    def test_admin_api_refuses_a_target_that_only_a_catch_all_receives(self) -> None:
        self.put("*@example.org", ANN)
        self.assert_refused(b"name the account of the catch-all", INFO, "typo@example.org")

    def test_admin_api_refuses_to_forward_mail_to_an_unknown_or_malformed_address(self) -> None:
        self.assert_refused(b"no account has", INFO, "typo@example.org")
        self.assert_refused(b"only to existing groups", INFO, "$none@example.org")
        self.assert_refused(b"targets", INFO, "a@example.net\r\nBcc: b")
        self.assert_refused(b"max_forward_targets", INFO, *(f"{n}@example.net" for n in range(1001)))
        self.refused(404, "GET", f"/accounts/{INFO}")

    def test_admin_api_refuses_a_chain_of_more_than_ten_forwards(self) -> None:
        names = [ANN, *(f"list{n}@example.org" for n in range(10))]
        for target, email in pairwise(names):
            self.assertEqual(self.put(email, target).status, 200)
        self.assert_refused(b"max_forward_depth", TEAM, names[-1])

    def test_admin_api_treats_an_empty_group_as_a_missing_forwarding_target(self) -> None:
        group = "$staff@example.org"
        self.call_ok("PUT", f"/groups/{group}")
        self.assertEqual(self.put(INFO, group).json["missing"], [group])
        self.call_ok("PUT", f"/groups/{group}/members/{ANN}")
        self.assertEqual(self.put(INFO, group).json["missing"], [])
        self.call("DELETE", f"/groups/{group}")
        self.assertEqual(self.put(INFO, group).json["missing"], [group])

    def test_admin_api_shows_a_deleted_member_of_a_mailing_list_as_missing(self) -> None:
        self.put(INFO, ANN)
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.assertEqual(self.put(INFO, ANN, "eve@example.net").json["missing"], [ANN])

    def test_admin_api_names_lists_that_reach_nobody(self) -> None:
        self.put(INFO, ANN)
        self.put(TEAM, INFO)
        self.put("far@example.org", ANN, "eve@example.net")
        self.call_ok("PUT", "/forwards/kept@example.org", {"targets": [ANN], "keep_copy": True})
        self.assertEqual(self.list_unread(), [])
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.assertEqual(self.list_unread(), [INFO, TEAM])

    def list_unread(self) -> list[str]:
        return [one["email"] for one in self.call_ok("GET", "/forward-reviews")["forwards"] if one["reaches_nobody"]]

    def test_list_with_a_group_can_take_the_address_of_a_deleted_member_of_it(self) -> None:
        group = "$staff@example.org"
        self.call_ok("PUT", f"/groups/{group}")
        self.call_ok("PUT", f"/groups/{group}/members/{ANN}")
        self.call_ok("POST", "/accounts", {"email": INFO})
        self.call_ok("DELETE", f"/accounts/{ANN}")
        answer = self.put(ANN, group)
        self.assertEqual(answer.json.get("targets"), [group], answer.body)

    def test_new_group_does_not_inherit_the_lists_of_a_deleted_one(self) -> None:
        group = "$staff@example.org"
        self.call_ok("PUT", f"/groups/{group}")
        self.put(INFO, group)
        self.call("DELETE", f"/groups/{group}")
        self.call_ok("PUT", f"/groups/{group}")
        self.call_ok("PUT", f"/groups/{group}/members/{ANN}")
        self.assertEqual(self.put(INFO, group).json["missing"], [group])
        self.put(INFO)
        self.assertEqual(self.put(INFO, group).json["missing"], [])

    def test_api_key_limited_to_a_domain_learns_nothing_about_the_addresses_of_another(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "bob@two.example"})
        self.key("tenant", domain="example.org")
        targets = ["bob@two.example", "nobody@two.example"]
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": targets}, key="tenant")
        self.call_ok("DELETE", "/accounts/bob@two.example")
        shown = self.call_ok("GET", f"/forwards/{INFO}", key="tenant")
        self.assertEqual((shown["targets"], shown["missing"]), (targets, []))

    def test_target_in_a_linked_domain_does_not_pass_to_the_next_holder_of_its_address(self) -> None:
        bob = self.call_ok("POST", "/accounts", {"email": "bob@two.example"})
        self.call_ok("PUT", "/domains/example.org/links/two.example")
        self.key("tenant", domain="example.org")
        self.put(INFO, "bob@two.example")
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": ["bob@two.example"]}, key="tenant")
        self.assertEqual(self.list_members(), [bob["account_id"]])
        self.call_ok("DELETE", "/accounts/bob@two.example")
        self.call_ok("POST", "/accounts", {"email": "bob@two.example"})
        self.assertEqual(self.call_ok("GET", f"/forwards/{INFO}")["missing"], ["bob@two.example"])

    def test_recreated_account_does_not_inherit_mailing_list_memberships(self) -> None:
        self.put(INFO, ANN)
        self.call_ok("DELETE", f"/accounts/{ANN}")
        self.call_ok("POST", "/accounts", {"email": ANN})
        self.assertEqual(self.put(INFO, ANN, "eve@example.net").json["missing"], [ANN])
        self.put(INFO, "eve@example.net")
        self.assertEqual(self.put(INFO, ANN, "eve@example.net").json["missing"], [])

    def rename_ann(self, address: str) -> None:
        self.call_ok("PUT", f"/accounts/{ANN}/aliases/{address}")
        self.call_ok("PATCH", f"/accounts/{address}", {"make_primary": True})
        self.call_ok("DELETE", f"/accounts/{address}/aliases/{ANN}")

    def list_members(self) -> list[int]:
        row = self.successResultOf(self.store.accounts.find_recipients([INFO]))[INFO]
        return [target.account for target in row.forward.targets]

    def test_mailing_list_shows_the_new_address_of_a_renamed_member(self) -> None:
        self.put(INFO, ANN)
        (member,) = self.list_members()
        self.rename_ann(TEAM)
        holder = self.call_ok("POST", "/accounts", {"email": ANN})["account_id"]
        self.assertEqual(self.call_ok("GET", f"/forwards/{INFO}")["targets"], [TEAM])
        self.put(INFO, TEAM, ANN)
        self.assertEqual(self.list_members(), [member, holder])

    def test_mailing_list_does_not_confuse_a_renamed_member_with_a_deleted_member(self) -> None:
        self.call_ok("POST", "/accounts", {"email": TEAM})
        self.put(INFO, ANN, TEAM)
        member, _ = self.list_members()
        self.call_ok("DELETE", f"/accounts/{TEAM}")
        self.rename_ann(TEAM)
        self.put(INFO, TEAM)
        self.assertIn(member, self.list_members())

    def test_api_key_limited_to_a_domain_cannot_see_the_forwards_of_another_domain(self) -> None:
        self.put(INFO, ANN)
        self.key("tenant", domain="two.example")
        self.assertEqual(self.call_ok("GET", "/forwards", key="tenant")["forwards"], [])
        self.refused(403, "PUT", f"/forwards/{TEAM}", {"targets": []}, key="tenant")
