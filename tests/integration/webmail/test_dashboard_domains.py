"""The admin page in a browser: a new domain, and what a customer sees of its state and limits."""

from tests.integration.serving import ANNA, PASSWORD
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser
from tests.support.long import long_test

DOMAIN = "second.example"
OWNER = f"owner@{DOMAIN}"
WARNING = "Do not change the MX record yet"


@long_test
class DomainPageTests(AdminPageTests):
    async def test_new_domain_begins_with_its_first_account_and_shows_its_records(self) -> None:
        def visit(user: AdminPageUser) -> None:
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(ANNA)
            user.click("Domains", "New domain")
            user.fill(new_domain="example.org")
            user.click("Continue")
            user.see("example.org is already here.")
            user.fill(new_domain="second")
            user.click("Continue")
            user.see("“second” is not a valid domain.")
            user.fill(new_domain=DOMAIN)
            user.click("Continue")
            user.fill(email="owner@third.example")
            user.click("Continue")
            user.see(f"must end with @{DOMAIN}")
            user.fill(email="owner")
            user.click("Continue", "Add the domain")
            user.see(f"DNS records of {DOMAIN}")
            user.see(DOMAIN, "#domains")
            self.assertNotIn(WARNING, user.read("body"))
            self.assertTrue(user.manage("GET", f"/accounts/{OWNER}/exists")["exists"])

        await self.visit(visit)

    async def test_own_domains_have_their_umlauts_beside_the_sections_and_can_be_chosen(self) -> None:
        def visit(user: AdminPageUser) -> None:
            domains = ["xn--bcher-kva.example", "xn--mller-kva.example"]
            for domain in domains:
                user.manage("POST", "/accounts", {"email": f"jo@{domain}", "password": PASSWORD})
            user.manage("PUT", f"/domains/{domains[0]}/links/{domains[1]}")
            user.manage("PUT", f"/administrators/jo@{domains[0]}", {"domains": domains})
            user.sign_in("jo@bücher.example")
            self.assertEqual(user.read("#who"), "jo@bücher.example")
            self.assertEqual(user.read("#own-domain").split(), ["bücher.example", "müller.example"])
            user.choose("#own-domain", domains[1])
            user.see("jo@müller.example", "#accounts")

        await self.visit(visit)

    async def test_prepared_customer_sees_its_state_its_limits_and_a_warning_at_the_records(self) -> None:
        def visit(user: AdminPageUser) -> None:
            user.manage("PATCH", f"/organisations/{DOMAIN}", {"state": "prepared", "max_accounts": 25})
            user.manage("POST", "/accounts", {"email": OWNER, "password": PASSWORD})
            user.manage("PUT", f"/administrators/{OWNER}", {"domains": [DOMAIN]})
            user.sign_in(OWNER)
            user.click("Domains")
            user.see(WARNING)
            self.assertRegex(user.read("#plan"), r"Prepared\s+Accounts\s+1\s+Most accounts\s+25")
            self.assertNotIn("New domain", user.read("body"))

        await self.visit(visit)

    async def test_provider_activates_a_further_domain_whose_owner_begins_in_the_own_one(self) -> None:
        def visit(user: AdminPageUser) -> None:
            user.manage("PATCH", f"/organisations/{DOMAIN}", {"state": "active"})
            user.manage("POST", "/accounts", {"email": OWNER, "password": PASSWORD})
            user.manage("POST", "/organisations", {"domain": "brand.example"})
            user.manage("PUT", f"/domains/{DOMAIN}/links/brand.example")
            user.manage("PUT", f"/administrators/{OWNER}", {"domains": ["brand.example", DOMAIN]})
            user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
            user.sign_in(OWNER)
            user.click("Domains")
            user.see(f"No limit ({DOMAIN})", "#plan")
            self.assertNotIn(WARNING, user.read("body"))
            user.choose("#own-domain", "brand.example")
            user.see(WARNING)
            user.click("Sign out")
            user.browser.wait("document.activeElement.id === 'address'")
            user.sign_in(ANNA)
            user.click("Domains")
            user.see(DOMAIN, "#domains")
            user.fill(wanted_domain="brand.example")
            user.click("DNS and rules")
            user.see(WARNING)
            user.choose("#terms-state", "active")
            user.click("Save")
            user.see("Done")
            self.assertEqual(user.manage("GET", f"/organisations/{DOMAIN}")["prepared_domains"], [])

        await self.visit(visit)
