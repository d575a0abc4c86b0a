"""What support does on an account's page, in a browser."""

from tests.integration.serving import ANNA
from tests.integration.webmail.admin_page_user import AdminPageTests, AdminPageUser
from tests.support.long import long_test

BEA = "bea@example.org"


@long_test
class AccountToolTests(AdminPageTests):
    def open_account(self, user: AdminPageUser) -> None:
        user.manage("PUT", f"/administrators/{ANNA}", {"everything": True})
        user.manage("POST", "/accounts", {"email": BEA})
        user.sign_in(ANNA)
        user.browser.run(f"location.hash = '/accounts/{BEA}'")

    async def test_log_of_commands_and_a_protocol_are_switched(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            user.click("Show activity", "Log for an hour")
            user.see("Commands are logged until", "#activity")
            user.click("Stop logging")
            user.see("Log for an hour", "#activity")
            self.assertIsNone(user.manage("GET", f"/accounts/{BEA}/debug")["until"])
            user.tick("#protocol-pop3")
            user.click("Switch off")
            user.see("Protocol: pop3", "#ways")
            user.fill(name="Bea")
            user.click("Save")
            user.see("Saved", "#account-message")
            user.tick("#protocol-pop3:not(:checked)")
            user.browser.wait("!document.querySelector('#ways').textContent.includes('pop3')")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}")["protocols_off"], [])
            user.manage("POST", "/teams", {"email": "team@example.org", "members": [BEA]})
            user.browser.run("location.hash = '/accounts/team@example.org'")
            user.see("team@example.org", "#account-title")
            self.assertIsNone(user.browser.run("document.querySelector('#protocol-pop3')?.id"))

        await self.visit(use)

    async def test_flood_is_moved_then_deleted_and_purged(self) -> None:
        def use(user: AdminPageUser) -> None:
            self.open_account(user)
            for number in range(2):
                message = f"From: shop@example.net\r\nSubject: Welcome {number}\r\n\r\nHello\r\n"
                user.manage(
                    "POST", "/mail/deliver", {"recipients": [BEA], "from": "shop@example.net", "message": message}
                )
            user.click("Tidy a folder")
            user.fill(**{"tidy-into": " "})
            user.tick("#tidy-look")
            user.tick("#tidy-start:enabled")
            user.see("into", "#tidy-news")
            user.fill(**{"tidy-into": "Flood", "tidy-subject": "welcome"})
            for news in ("Messages moved: 2", "Messages brought back: 2.", "Messages moved: 2"):
                if "moved" in news:
                    user.tick("#tidy-look")
                    user.see("shop@example.net (2)", "#tidy-preview")
                user.tick("#tidy-start:enabled" if "moved" in news else "#tidy-undo")
                user.see(news, "#tidy-news")
            self.assertTrue(
                user.browser.run("((it) => it.scrollHeight <= it.clientHeight)(document.querySelector('dialog'))")
            )
            user.click("Close", "Tidy a folder")
            user.choose("#tidy-mailbox", "Flood")
            user.choose("#tidy-action", "delete")
            user.tick("#tidy-look")
            user.see("2 messages", "#tidy-preview")
            user.fill(**{"tidy-from": "shop"})
            user.browser.wait("document.querySelector('#tidy-start').disabled")
            user.tick("#tidy-look")
            user.tick("#tidy-start:enabled")
            user.see("Messages deleted: 2", "#tidy-news")
            user.click("Close", "Show deleted mail", "Purge: Flood")
            user.tick("#agree")
            user.see("The space is free at about", "#account-message")
            self.assertEqual(user.manage("GET", f"/accounts/{BEA}/deleted-usage")["size"], 0)

        await self.visit(use)
