"""Tests of administrators: their rights, and the protection of their accounts from those with fewer rights."""

from sora.administration.operations.table import OPERATIONS
from sora.rest.operation import find_values
from tests.unit.administration.operations.organisation_case import PeopleTestCase
from tests.unit.administration.operations.sample_calls import VALUES, make_call
from tests.unit.servers.admin_api.api_case import ApiTestCase

BOSS, BOB = "boss@two.example", "bob@two.example"
SUMMARIES = {"get_account", "get_address", "has_account", "get_quota"}
"""Operations that show no more of an account than the list of accounts does."""
WITHOUT_ACCESS = {"add_member", "remove_member", "deliver_mail"}
"""Operations that name an account, but neither open nor change it."""


class NewcomerTests(ApiTestCase):
    def test_only_an_operation_that_sets_something_creates_the_account_of_a_directory_person(self) -> None:
        accounts = self.store.accounts
        locate = accounts.locate_address
        self.patch(
            accounts, "locate_address", lambda name: accounts.create(name, None, []).addCallback(lambda _: locate(name))
        )
        self.refused(404, "GET", "/accounts/new@example.org")
        self.refused(404, "DELETE", "/administrators/new@example.org")
        self.call_ok("PUT", "/administrators/new@example.org", {"everything": True})
        self.call_ok("GET", "/accounts/new@example.org")


class AdministratorTests(PeopleTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (BOSS, BOB, "ann@three.example"):
            self.call_ok("POST", "/accounts", {"email": address, "aliases": [f"alias-{address}"]})
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        self.call_ok("PUT", f"/administrators/{BOB}", {"domains": ["two.example", "three.example"]})

    def test_list_names_the_administrators_whose_accounts_are_deleted(self) -> None:
        self.call_ok("DELETE", f"/accounts/{BOB}")
        listing = self.call_ok("GET", "/administrators")
        self.assertEqual((len(listing["administrators"]), listing["deleted"]), (2, [BOB]))

    def test_domain_admin_gets_403_when_selecting_a_domain_of_another_admin(self) -> None:
        for chosen, count in (("*", 1), ("three.example", 1), ("two.example", 2)):
            self.assertEqual(len(self.call_ok("GET", "/accounts", **self.sign_as(BOB, chosen))["accounts"]), count)
        for chosen in ("one.example", "", "two.example,three.example"):
            self.refused(403, "GET", "/accounts", **self.sign_as(BOB, chosen))

    def test_admin_api_answers_401_if_a_request_has_only_the_session_cookie(self) -> None:
        self.refused(401, "GET", "/accounts", key=None, headers={"Cookie": BOSS})
        self.refused(401, "GET", "/accounts", key="wrong", headers=self.sign_as(BOSS)["headers"])

    def test_last_administrator_of_everything_cannot_give_up_that_right_before_a_hand_over(self) -> None:
        boss, own = self.sign_as(BOSS), f"/administrators/{BOSS}"
        self.assertEqual(self.refused(409, "DELETE", own, **boss)["code"], "LastAdministrator")
        self.refused(409, "PUT", own, {"domains": ["two.example"]}, **boss)
        self.call_ok("PUT", own, {"everything": True}, **boss)
        self.call_ok("PUT", f"/administrators/{BOB}", {"everything": True}, **boss)
        self.refused(409, "DELETE", own, **boss)
        self.call_ok("PATCH", f"/accounts/{BOB}", {"status": "suspended", "password": "a long password"})
        self.refused(409, "DELETE", own, **boss)
        self.call_ok("PATCH", f"/accounts/{BOB}", {"status": "active"})
        self.call_ok("DELETE", own, **boss)
        self.call_ok("DELETE", f"/administrators/{BOB}")

    def test_domain_administrator_cannot_raise_their_own_rights(self) -> None:
        bob = self.sign_as(BOB, "two.example")
        self.refused(403, "PUT", f"/administrators/{BOB}", {"everything": True}, **bob)
        self.refused(403, "DELETE", f"/administrators/{BOSS}", **bob)
        self.refused(403, "POST", "/api-keys", {"name": "mine"}, **bob)
        self.refused(403, "POST", "/masters", {"name": "mine"}, **bob)

    def test_api_key_limited_to_a_domain_cannot_access_an_administrator_with_wider_rights(self) -> None:
        self.key("tenant", domain="two.example")
        fields = ("email", "user_email", "owner", "recipient")
        operations = [
            operation
            for operation in OPERATIONS
            if set(fields) & set(find_values(operation.command)) and operation.name not in SUMMARIES | WITHOUT_ACCESS
        ]
        self.assertGreater(len(operations), 40)
        for email in (f"alias-{BOSS}", BOB):
            named = {**VALUES, "domain": "two.example", "alias": "new@two.example"}
            for operation in operations:
                with self.subTest(operation=operation.name, email=email):
                    path, body = make_call(operation, {**named, **dict.fromkeys(fields, email)})
                    self.assertEqual(self.call(operation.method, path, body, key="tenant").status, 403)

    def test_domain_admin_cannot_change_the_password_of_a_more_powerful_admin(self) -> None:
        change, bob = {"password": "a new password"}, self.sign_as(BOB, "three.example")
        for domains, status in ((["two.example", "three.example"], 200), (["three.example", "one.example"], 403)):
            self.call_ok("PUT", "/administrators/ann@three.example", {"domains": domains})
            self.assertEqual(self.call("PATCH", "/accounts/ann@three.example", change, **bob).status, status)
        self.refused(403, "PATCH", f"/accounts/{BOSS}", change, **self.sign_as(BOB, "two.example"))
        self.call_ok("GET", f"/accounts/{BOSS}", **self.sign_as(BOB, "two.example"))
        self.call_ok("PATCH", f"/accounts/{BOB}", change, **self.sign_as(BOSS))

    def test_audit_trail_records_who_granted_which_admin_rights(self) -> None:
        self.call_ok("PUT", f"/administrators/{BOB}", {"domains": ["one.example"]}, **self.sign_as(BOSS))
        [event] = self.call_ok("GET", f"/audit?who={BOSS}")["events"]
        self.assertEqual((event["action"], event["email"]), ("set administrator", BOB))
        self.assertTrue(event["detail"].endswith(": one.example"), event)

    def test_admin_api_requires_either_domains_or_full_rights_for_a_new_admin(self) -> None:
        for body in ({}, {"domains": []}, {"everything": False}, {"domains": ["a.example"], "everything": True}):
            self.refused(422, "PUT", f"/administrators/{BOB}", body)

    def test_admin_api_suggests_an_mx_record_that_points_to_this_host(self) -> None:
        records = self.call_ok("GET", "/domains/three.example/dns", **self.sign_as(BOB))["records"]
        self.assertEqual(
            records[0],
            {
                "name": "three.example.",
                "type": "MX",
                "value": "10 mx.example.org.",
                "state": None,
                "found": [],
                "reason": "",
            },
        )
        self.assertEqual([record["type"] for record in records[1:]], ["TXT", "TXT"])
