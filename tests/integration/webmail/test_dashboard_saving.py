"""The admin page in a browser: a form saves only what its user has changed, and the audit log tells a leaving."""

from tests.integration.serving import ANNA
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser, open_imap
from tests.support.long import long_test

BEA, CARL, DORA, INFO = (f"{name}@example.org" for name in ("bea", "carl", "dora", "info"))


def sign_in(user: AdminPageUser) -> None:
    user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
    for address in (BEA, CARL, DORA):
        user.manage("POST", "/accounts", {"email": address})
    user.sign_in(ANNA)


class SavingTests(AdminPageTests):
    def save_list(self, user: AdminPageUser) -> None:
        """A colleague changes a setting while the form is open."""
        user.manage("PUT", f"/forwards/{INFO}", {"targets": [BEA], "members_may_send": True})
        user.browser.run("location.hash = '/addresses'")
        user.click(f"Change: {INFO}")
        user.manage("PUT", f"/forwards/{INFO}", {"targets": [BEA], "members_may_send": False})
        user.fill(forward_targets=f"{BEA}, {CARL}")
        user.click("Save")
        user.see(CARL, "table")
        saved = user.manage("GET", f"/forwards/{INFO}")
        self.assertEqual((saved["targets"], saved["members_may_send"]), ([BEA, CARL], False))

    def save_administrator(self, user: AdminPageUser) -> None:
        """A colleague removes the rights while the form is open."""
        user.manage("PUT", f"/administrators/{DORA}", {"everything": True})
        user.browser.run("location.hash = '/administrators'")
        user.click(f"Change: {DORA}")
        user.manage("DELETE", f"/administrators/{DORA}")
        user.click("Save")
        user.browser.wait(f"!document.querySelector('table').innerText.includes('{DORA}')")
        self.assertEqual([one["email"] for one in user.manage("GET", "/administrators")["administrators"]], [ANNA])

    def save_return(self, user: AdminPageUser) -> None:
        """The successor's forward ends, although the same Save adds a target."""
        user.manage("POST", f"/accounts/{BEA}/leave", {"successor": CARL, "open_folders": True})
        user.browser.run(f"location.hash = '/accounts/{BEA}'")
        user.choose("#status", "active")
        user.fill(targets=DORA)
        user.click("Save")
        user.see("Saved")
        profile = user.manage("GET", f"/profiles/{BEA}")
        self.assertEqual((profile["forward"]["targets"], profile["shares"]), ([DORA], []))
        user.browser.run("location.hash = '/audit'")
        user.search_until(f"removed {BEA} from {INFO}.")

    def save_own_password(self, user: AdminPageUser) -> None:
        """The change ends the session, so the page shows a generated password before it."""
        user.browser.run(f"location.hash = '/accounts/{ANNA}'")
        user.click("Generate")
        user.browser.wait("document.querySelector('#password').value")
        password = user.browser.run("document.querySelector('#password').value")
        user.click("Save")
        user.see(password)
        user.tick("#agree")
        user.browser.wait("document.querySelector('#own-password')")
        open_imap(user, ANNA, password).logout()

    @long_test
    async def test_forms_save_only_what_their_user_has_changed(self) -> None:
        def use(user: AdminPageUser) -> None:
            sign_in(user)
            for step in (self.save_list, self.save_administrator, self.save_return, self.save_own_password):
                step(user)

        await self.visit(use)
