"""Tests of the check of a table of accounts before its import."""

from sora.auth.new_password import PasswordHasher
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BEN, STRANGER = "ann@example.org", "ben@example.org", "zoe@example.net"


class AccountTableTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, BEN, STRANGER):
            self.call_ok("POST", "/accounts", {"email": address})

    def test_table_warns_of_taken_addresses_new_domains_and_short_passwords(self) -> None:
        self.change_services(hashing=PasswordHasher(4, None, 12))
        self.call_ok("POST", "/accounts", {"email": "*@example.org"})
        self.call_ok("DELETE", f"/accounts/{BEN}")
        table = f"email,password\n{ANN},\ncy@exmaple.org,\ndi@example.org,short\ned@example.org,\n{BEN},\n"
        warnings = self.call_ok("POST", "/account-tables", {"table": table})["warnings"]
        self.assertEqual([one["line"] for one in warnings], [2, 3, 4, 6])

    def test_table_warns_of_a_password_that_is_allowed_but_shorter_than_forms_demand(self) -> None:
        table = "email,password\ndi@example.org,abc\ned@example.org,8 signs.\n"
        answer = self.call_ok("POST", "/account-tables", {"table": table})
        self.assertEqual((len(answer["accounts"]), [one["line"] for one in answer["warnings"]]), (2, [2]))

    def test_table_does_not_tell_which_accounts_another_domain_has(self) -> None:
        table, key = f"email\n{STRANGER}\nnobody@example.net\n", self.key("tenant", domain="example.org")
        warnings = self.call_ok("POST", "/account-tables", {"table": table}, key=key)["warnings"]
        self.assertEqual([one["reason"] for one in warnings], ["you do not administer example.net"] * 2)
