"""Tests of the operations on links with providers, and on main passwords."""

from tests.unit.auth.issuer import LINK
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "ann@example.org"
LINKS = f"/accounts/{ANN}/provider-links"
RULE = "/domains/example.org/main-passwords"


class ProviderOperationTests(ApiTestCase):
    def test_links_are_released_for_an_account_a_domain_or_an_issuer(self) -> None:
        self.call_ok("POST", "/accounts", {"email": ANN})
        login = self.successResultOf(self.store.accounts.find_login_account(ANN))
        for release in (
            ("DELETE", LINKS),
            ("POST", "/provider-links/release", {"domain": "example.org"}),
            ("POST", "/provider-links/release", {"issuer": LINK.issuer}),
        ):
            self.successResultOf(self.store.accounts.link_provider(login, LINK))
            self.assertEqual([link["subject"] for link in self.call_ok("GET", LINKS)["links"]], [LINK.subject])
            self.assertEqual(self.call_ok(*release), {"accounts": 1})
        self.assertEqual(self.call("POST", "/provider-links/release", {}).status // 100, 4)

    def test_main_passwords_are_turned_off_and_on(self) -> None:
        for enabled in (False, True):
            self.call_ok("PUT", RULE, {"enabled": enabled})
            self.assertEqual(self.call_ok("GET", RULE)["enabled"], enabled)
