"""Leaving and returning, and the addresses that a leaver had."""

from typing import Any

from sora.core.accounts.account_states import AccountKind
from sora.core.errors import AddressInherited
from tests.unit.servers.admin_api.api_case import ApiTestCase

LEA, SAM, INFO, OUTSIDE = "lea@example.org", "sam@example.org", "info@example.org", "lea@example.net"
GONE = "lea.gone@example.org"


class LeavingCase(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.lea = self.call_ok("POST", "/profiles", {"email": LEA, "name": "Lea", "new_domain": True})["account"]
        self.call_ok("POST", "/profiles", {"email": SAM})

    def leave(self, **choices: Any) -> Any:
        return self.call_ok("POST", f"/accounts/{LEA}/leave", choices)

    def come_back(self) -> Any:
        return self.call_ok("PATCH", f"/profiles/{LEA}", {"status": "active"})

    def list_passwords(self) -> list[str]:
        return [one["name"] for one in self.call_ok("GET", f"/accounts/{LEA}/credentials")["credentials"]]


class LeavingTests(LeavingCase):
    def test_app_passwords_and_rights_do_not_return_with_the_person(self) -> None:
        self.call_ok("POST", f"/accounts/{LEA}/credentials", {"name": "phone"})
        self.call_ok("PUT", "/groups/$crew@example.org")
        self.call_ok("PUT", f"/administrators/{LEA}", {"domains": ["example.org"]})
        share = {"owner": SAM, "mailbox": "INBOX", "rights": "read"}
        self.call_ok("PATCH", f"/profiles/{LEA}", {"joined_groups": ["$crew@example.org"], "received_shares": [share]})
        self.call_ok("PATCH", f"/profiles/{SAM}", {"added_senders": [LEA]})
        account = self.leave()["account"]
        self.assertEqual((account["status"], account["state"]), ("suspended", "left"))
        profile = self.come_back()
        self.assertEqual(profile["account"]["state"], "active")
        self.assertEqual([profile[name] for name in ("groups", "received_shares", "sends_as")], [[], [], []])
        self.assertEqual(self.list_passwords(), [])
        self.assertIsNone(self.successResultOf(self.store.administrators.find(self.lea["account_id"])))

    def test_return_ends_the_forward_to_the_successor_and_the_reply(self) -> None:
        left = self.leave(successor=SAM, reply="Write to Sam.")
        self.assertEqual((left["forward"]["targets"], left["vacation"]["enabled"]), ([SAM], True))
        returned = self.come_back()
        self.assertEqual((returned["forward"], returned["vacation"]), (None, None))

    def test_second_call_replaces_the_choices(self) -> None:
        self.leave(successor=SAM, reply="Write to Sam.")
        left = self.leave(refuse=True)
        self.assertEqual(
            (left["forward"], left["vacation"]["enabled"], left["account"]["refuses_mail"]), (None, False, True)
        )
        self.assertFalse(self.come_back()["account"]["refuses_mail"])

    def test_successor_gets_lists_and_folders_only_on_request(self) -> None:
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [LEA]})
        left = self.leave(successor=SAM)
        self.assertEqual((self.call_ok("GET", f"/forwards/{INFO}")["targets"], left["shares"]), ([], []))
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [LEA]})
        left = self.leave(successor=SAM, pass_lists=True, open_folders=True)
        self.assertEqual(self.call_ok("GET", f"/forwards/{INFO}")["targets"], [SAM])
        self.assertEqual({one["mailbox"] for one in left["shares"]}, set(left["mailboxes"]))

    def test_opening_the_folders_takes_no_right_from_the_successor(self) -> None:
        share = {"identifier": SAM, "mailbox": "INBOX", "rights": "write"}
        [before] = self.call_ok("PATCH", f"/profiles/{LEA}", {"shares": [share]})["shares"]
        self.assertIn(before, self.leave(successor=SAM, open_folders=True)["shares"])

    def test_successor_may_have_forwarded_to_the_leaver(self) -> None:
        self.call_ok("PUT", f"/forwards/{SAM}", {"targets": [LEA]})
        self.assertEqual(self.leave(successor=SAM)["forward"]["targets"], [SAM])

    def test_contradictory_choices_change_nothing(self) -> None:
        self.call_ok("POST", "/profiles", {"email": GONE})
        self.call_ok("POST", f"/accounts/{GONE}/leave", {})
        for choices in ({"refuse": True, "reply": "x"}, {"pass_lists": True}, {"successor": LEA}, {"successor": GONE}):
            self.refused(409, "POST", f"/accounts/{LEA}/leave", choices)
        self.refused(404, "POST", f"/accounts/{LEA}/leave", {"successor": OUTSIDE})
        self.assertEqual(self.call_ok("GET", f"/accounts/{LEA}")["state"], "active")

    def test_neither_a_list_nor_a_team_can_leave(self) -> None:
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [SAM]})
        self.successResultOf(self.store.accounts.set_kind(self.lea["account_id"], AccountKind.TEAM))
        for address in (INFO, LEA):
            self.assertIn("only a person", self.refused(409, "POST", f"/accounts/{address}/leave", {})["detail"])

    def test_suspension_is_a_leaving_only_if_it_settles_forward_lists_and_groups(self) -> None:
        self.call_ok("POST", f"/accounts/{LEA}/credentials", {"name": "phone"})
        suspension = {"status": "suspended", "targets": []}
        self.assertEqual(self.call_ok("PATCH", f"/profiles/{LEA}", suspension)["account"]["state"], "suspended")
        self.assertEqual(self.list_passwords(), ["phone"])
        leaving = suspension | {"left_lists": [], "left_groups": []}
        self.assertEqual(self.call_ok("PATCH", f"/profiles/{LEA}", leaving)["account"]["state"], "left")
        self.assertEqual(self.list_passwords(), [])

    def test_restored_leaver_has_still_left(self) -> None:
        self.leave()
        self.call_ok("DELETE", f"/accounts/{LEA}")
        self.assertEqual(self.call_ok("POST", f"/accounts/{LEA}/restore")["state"], "left")

    def test_alias_that_a_deleted_account_had_is_refused_but_can_be_removed(self) -> None:
        self.call_ok("DELETE", f"/accounts/{LEA}")
        self.call_ok("PUT", f"/accounts/{SAM}/aliases/{LEA}")
        for path in (f"/accounts/{LEA}", f"/accounts/{LEA}/messages", f"/profiles/{LEA}"):
            self.assertRegex(self.refused(409, "GET", path)["detail"], f"names {SAM} now; .*deleted-")
        self.assertEqual(self.call_ok("DELETE", f"/accounts/{SAM}/aliases/{LEA}")["aliases"], [])

    def test_only_scripts_that_send_mail_are_retired(self) -> None:
        scripts, account = self.store.scripts, self.lea["account_id"]
        for name, text in (
            ("away", f'if true {{ REDIRECT "{OUTSIDE}"; }}'),
            ("away (before leaving)", "keep;"),
            ("sorting", 'if header :is "subject" "redirect" { discard; }'),
        ):
            self.successResultOf(scripts.store_script(account, name, text.encode(), count_max=9))
        self.successResultOf(scripts.activate(account, "away"))
        for _ in range(2):
            self.leave()
            rows = [(row.name, row.active) for row in self.successResultOf(scripts.list_script_rows(account))]
            self.assertEqual(
                rows, [("away (before leaving)", False), ("away+ (before leaving)", False), ("sorting", False)]
            )

    def test_list_reaches_nobody_if_its_only_member_is_suspended_or_has_left(self) -> None:
        def review() -> tuple[bool, list[str]]:
            forward = self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [LEA]})
            return forward["reaches_nobody"], forward["missing"]

        self.assertEqual(review(), (False, []))
        self.call_ok("PATCH", f"/accounts/{LEA}", {"status": "suspended"})
        self.assertEqual(review(), (True, []))
        self.call_ok("PUT", f"/forwards/{LEA}", {"targets": [SAM]})
        self.assertEqual(review(), (False, []))
        self.leave(successor=SAM)
        self.assertEqual(review(), (True, [LEA]))

    def test_forward_to_a_leaver_without_a_successor_has_a_missing_target(self) -> None:
        self.call_ok("POST", "/profiles", {"email": INFO})
        self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [LEA]})
        for choices, missing in (({"successor": SAM}, []), ({}, [LEA])):
            self.leave(**choices)
            self.assertEqual(self.call_ok("GET", f"/forwards/{INFO}")["missing"], missing)


class EarlySuccessorTests(LeavingCase):
    def test_address_that_passed_on_before_the_leaving_is_refused_with_both_accounts(self) -> None:
        self.call_ok("PUT", f"/accounts/{LEA}/aliases/{GONE}")
        self.call_ok("DELETE", f"/accounts/{LEA}/aliases/{GONE}")
        self.call_ok("PUT", f"/accounts/{SAM}/aliases/{GONE}")
        self.assertEqual(self.call_ok("GET", f"/accounts/{GONE}")["email"], SAM)
        self.leave()
        detail = self.refused(409, "PUT", f"/accounts/{GONE}/hold", {"reason": "audit"})["detail"]
        self.assertEqual((LEA in detail, SAM in detail), (True, True))


class FormerAddressTests(LeavingCase):
    """Lea has left, and her account has given up its address."""

    def setUp(self) -> None:
        super().setUp()
        self.leave()
        self.call_ok("PUT", f"/accounts/{LEA}/aliases/{GONE}")
        self.call_ok("PATCH", f"/accounts/{GONE}", {"make_primary": True})
        self.call_ok("DELETE", f"/accounts/{GONE}/aliases/{LEA}")

    def test_leaver_keeps_the_name_and_is_found_by_the_former_address(self) -> None:
        (found,) = self.call_ok("GET", "/account-summaries?search=lea@")["accounts"]
        self.assertEqual((found["email"], found["name"]), (GONE, "Lea"))
        self.assertEqual(self.call_ok("GET", "/accounts?search=lea@")["accounts"][0]["former_addresses"], [LEA])
        self.assertIn(GONE, self.refused(404, "GET", f"/accounts/{LEA}")["detail"])

    def test_successors_alias_is_refused_with_both_accounts(self) -> None:
        self.call_ok("PUT", f"/accounts/{SAM}/aliases/{LEA}")
        for method, path, body in (
            ("PUT", f"/accounts/{LEA}/hold", {"reason": "audit"}),
            ("GET", f"/accounts/{LEA}/messages", None),
            ("PUT", f"/accounts/{GONE}/mailboxes/INBOX/acl/{LEA}", {"rights": "read"}),
            ("PUT", f"/forwards/{INFO}", {"targets": [LEA]}),
            ("PATCH", f"/profiles/{GONE}", {"targets": [LEA]}),
        ):
            detail = self.refused(409, method, path, body)["detail"]
            self.assertEqual((GONE in detail, SAM in detail), (True, True))
        self.failureResultOf(self.store.accounts.read_account(LEA), AddressInherited)

    def test_operations_about_the_address_itself_still_work(self) -> None:
        self.call_ok("PUT", f"/accounts/{SAM}/aliases/{LEA}")
        self.assertTrue(self.call_ok("GET", f"/accounts/{LEA}/exists")["exists"])
        self.assertEqual(self.call_ok("GET", f"/credentials/{LEA}")["account"]["email"], SAM)
        self.assertEqual(self.call_ok("PATCH", f"/accounts/{LEA}", {"make_primary": True})["aliases"], [SAM])

    def test_namesake_is_named_with_a_notice(self) -> None:
        self.call_ok("POST", "/accounts", {"email": LEA})
        self.assertIn(GONE, self.call("GET", f"/accounts/{LEA}").headers["sora-notice"])
        self.assertNotIn("sora-notice", self.call("GET", f"/accounts/{SAM}").headers)

    def test_former_address_is_forgotten_when_the_person_returns(self) -> None:
        self.call_ok("PUT", f"/accounts/{SAM}/aliases/{LEA}")
        self.assertEqual(self.call_ok("PATCH", f"/accounts/{GONE}", {"status": "active"})["former_addresses"], [])
        self.assertEqual(self.call_ok("GET", f"/accounts/{LEA}")["email"], SAM)

    def test_key_of_a_domain_does_not_learn_of_a_holder_in_another_one(self) -> None:
        self.call_ok("POST", "/accounts", {"email": "zoe@other.example", "aliases": [LEA]})
        problem = self.refused(404, "GET", f"/accounts/{LEA}", key=self.key("tenant", domain="example.org"))
        self.assertNotIn("zoe", problem["detail"])
