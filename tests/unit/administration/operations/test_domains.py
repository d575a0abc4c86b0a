"""Tests of how a domain becomes served, and of what is removed with it."""

from tests.unit.servers.admin_api.api_case import ApiTestCase


class NewDomainTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"})

    def test_list_is_the_first_address_of_a_domain_only_if_that_is_confirmed(self) -> None:
        body = {"targets": ["ann@example.org"]}
        for address in ("ann@example.net", "*@example.net"):
            self.assertEqual(self.refused(409, "PUT", f"/forwards/{address}", body)["code"], "NewDomain")
        self.assertFalse(self.successResultOf(self.store.accounts.has_domain("example.net")))
        self.call_ok("PUT", "/forwards/ann@example.net", {**body, "new_domain": True})
        self.call_ok("PUT", "/forwards/info@example.net", body)

    def test_key_for_a_domain_can_begin_it_with_a_list(self) -> None:
        key = self.key("tenant", domain="example.net")
        self.call_ok("PUT", "/forwards/info@example.net", {"targets": ["eve@example.com"]}, key=key)

    def test_account_and_alias_begin_a_domain_unless_the_caller_excludes_that(self) -> None:
        self.refused(409, "POST", "/accounts", {"email": "b@example.net", "new_domain": False})
        self.refused(409, "POST", "/accounts", {"email": "b@example.org", "aliases": ["b@x.org"], "new_domain": False})
        self.refused(409, "PUT", "/accounts/ann@example.org/aliases/ann@example.com?new_domain=false")
        self.call_ok("POST", "/accounts", {"email": "b@example.net"})
        self.call_ok("PUT", "/accounts/ann@example.org/aliases/ann@example.com")


class RetiredDomainTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for email in ("old@example.net", "ann@example.org", "bob@example.org"):
            self.call_ok("POST", "/accounts", {"email": email})
        self.call_ok("POST", "/domains/example.net/mailboxes", {"name": "Team"})
        self.call_ok("PUT", "/groups/$sales@example.net")
        self.call_ok("PUT", "/administrators/ann@example.org", {"domains": ["example.net"]})
        self.call_ok("PUT", "/administrators/bob@example.org", {"domains": ["example.net", "example.org"]})
        self.key("former", domain="example.net")
        self.key("other", domain="example.org")

    def test_domain_with_an_address_is_not_retired(self) -> None:
        self.refused(409, "DELETE", "/domains/example.net")
        self.call_ok("GET", "/accounts", key="former")

    def test_next_owner_of_a_domain_inherits_no_mailboxes_groups_or_administrators(self) -> None:
        self.call_ok("DELETE", "/accounts/old@example.net?purge=true")
        self.assertEqual(len(self.call_ok("DELETE", "/domains/example.net")["removed"]), 5)
        self.call_ok("POST", "/accounts", {"email": "new@example.net"})
        self.refused(401, "GET", "/accounts", key="former")
        self.call_ok("GET", "/accounts", key="other")
        self.assertEqual(self.call_ok("GET", "/groups")["groups"], [])
        administrators = self.call_ok("GET", "/administrators")["administrators"]
        self.assertEqual(
            [(one["email"], one["domains"]) for one in administrators], [("bob@example.org", ["example.org"])]
        )
        self.assertEqual(self.call_ok("POST", "/domains/example.net/mailboxes", {"name": "Team"})["name"], "Team")

    def test_domain_is_not_retired_while_a_deleted_account_can_be_restored_into_it(self) -> None:
        self.add_alias("ann@example.org", "ann@example.net")
        self.call_ok("POST", "/accounts", {"email": "near@example.network"})
        for email in ("near@example.network", "old@example.net", "ann@example.org"):
            self.call_ok("DELETE", f"/accounts/{email}")
        for email in ("ann@example.org", "old@example.net"):
            self.assertIn(email, self.refused(409, "DELETE", "/domains/example.net")["detail"])
            self.call_ok("DELETE", f"/accounts/{email}?purge=true")
        self.call_ok("DELETE", "/domains/example.net")

    def test_next_owner_of_a_domain_cannot_open_the_purged_accounts_that_await_the_clean_up(self) -> None:
        self.call_ok("DELETE", "/accounts/old@example.net?purge=true")
        self.call_ok("DELETE", "/domains/example.net")
        key = self.key("next", domain="example.net")
        self.refused(404, "POST", "/accounts/old@example.net/restore", key=key)
        self.refused(404, "PATCH", "/accounts/old@example.net", {"status": "active"}, key=key)
        self.refused(404, "GET", "/accounts/old@example.net/messages", key=key)
        self.call_ok("DELETE", "/accounts/old@example.net?purge=true", key=key)
        self.call_ok("PUT", "/forwards/old@example.net", {"targets": ["eve@example.com"]}, key=key)
