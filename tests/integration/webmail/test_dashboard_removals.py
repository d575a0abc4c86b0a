"""Removals, blocked senders and the ban of forwards on the admin page, in a browser."""

from tests.integration.serving import ANNA
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser
from tests.support.long import long_test

BEA, TEAM, PARTNER = "bea@example.org", "sales@example.org", "billing@partner.example"


@long_test
class RemovalPageTests(AdminPageTests):
    def open_page(self, user: AdminPageUser, place: str) -> None:
        user.manage("PUT", f"/administrators/{ANNA}", {"domains": ["example.org"]})
        user.manage("POST", "/accounts", {"email": BEA})
        user.sign_in(ANNA)
        user.browser.run(f"location.hash = '{place}'")

    def deliver(self, user: AdminPageUser, sender: str, subject: str) -> None:
        message = f"From: {PARTNER}\r\nSubject: {subject}\r\n\r\nPay\r\n"
        user.manage("POST", "/mail/deliver", {"recipients": [ANNA, BEA], "from": sender, "message": message})

    async def test_ticked_group_is_removed_and_restored_for_one_person(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_page(user, "/trace")
            self.deliver(user, "x@forger.example", "<b>New bank</b>")
            self.deliver(user, PARTNER, "Invoice")
            user.fill(sender=PARTNER)
            user.search_until("x@forger.example")
            user.tick("#find-copies")
            user.see("<b>New bank</b>", "#copy-groups")
            user.click("Copies: 2, read: 0, answered: 0")
            user.see(BEA, "#copy-groups")
            user.tick("#copy-groups input")
            user.click("Remove the ticked groups")
            user.tick("#agree")
            user.see("Copies removed: 2.", "#removal-news")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}")["messages"], 1)
            user.click("Close")
            user.see("removed it as an administrator")
            user.click("Removals")
            user.fill(**{"undo-for": BEA})
            user.click("Restore: <b>New bank</b>")
            user.tick("#agree")
            user.see("Copies restored: 1.", "#removal-news")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}")["messages"], 2)

        await self.visit(use)

    async def test_removal_takes_the_copies_of_all_accounts_after_a_search_for_one_recipient(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_page(user, f"/trace/{BEA}")
            self.deliver(user, "x@forger.example", "New bank")
            user.fill(sender=PARTNER)
            user.search_until("Remove from all accounts")
            user.tick("#find-copies")
            user.see(PARTNER, "#removal-conditions")
            user.see("Copies: 2,", "#copy-groups")
            user.tick("#copy-groups input")
            user.tick("#remove-copies:enabled")
            user.tick("#agree")
            user.see("Copies removed: 2.", "#removal-news")
            user.click("Close", "Removals")
            user.fill(undo_for="bea")
            user.click("Restore: New bank")
            user.tick("#agree")
            user.see("Copies restored: 1.", "#removal-news")

        await self.visit(use)

    async def test_one_tick_takes_a_campaign_and_the_removal_names_its_accounts(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_page(user, "/trace")
            self.deliver(user, PARTNER, "Invoice")
            for number in range(3):
                self.deliver(user, f"{number}@mailer.example", f"Order {number}")
            user.fill(sender=PARTNER)
            user.search_until("2@mailer.example")
            user.tick("#find-copies")
            user.see("Groups: 4, accounts: 2, copies: 8", "#removal-totals")
            user.tick("#all-groups")
            user.tick("#copy-groups input")
            user.click("Remove the ticked groups")
            user.tick("#agree")
            user.see("Copies removed: 6.", "#removal-news")
            user.see("Removed earlier: Copies: 2", "#copy-groups")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}")["messages"], 1)
            user.click("Close")
            user.click("Removals")
            user.click("Who had it?")
            user.see(BEA, "#removals")

        await self.visit(use)

    async def test_sender_is_blocked_forwards_are_forbidden_and_the_overview_sorts(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_page(user, "/accounts")
            user.manage("PUT", f"/forwards/{BEA}", {"targets": ["out@example.net"]})
            user.click("Overview")
            user.choose("#overview-order", "overview.leaves")
            user.see(BEA, "#overview tr")
            user.see("not since", "#overview tr")
            user.click("Close")

            user.browser.run("location.hash = '/domains'")
            user.fill(**{"blocked-sender": f"Billing <{PARTNER.upper()}>"})
            user.click("Block")
            user.see(PARTNER, "#blocked-senders .items")
            user.click("Forbid: example.org")
            user.tick("#agree")
            user.see("may not forward mail outside", "#forward-ban")
            user.click(f"End: {BEA}")
            user.tick("#agree")
            user.browser.wait("!document.querySelector('#forward-ban .items')")
            self.assertEqual(user.manage("GET", "/forwards")["forwards"], [])

            self.deliver(user, PARTNER, "Invoice")
            user.browser.run("location.hash = '/trace'")
            user.fill(sender=PARTNER)
            user.search_until(f"blocks the sender, by the entry {PARTNER}")

            user.manage("POST", "/teams", {"email": TEAM, "members": [BEA]})
            user.browser.run(f"location.hash = '/accounts/{TEAM}'")
            user.fill(**{"team-signature": "Sales"})
            user.click("Save")
            user.see("Saved", "#account-message")
            self.assertEqual(user.manage("GET", f"/profiles/{TEAM}")["team_signature"], "Sales")

        await self.visit(use)
