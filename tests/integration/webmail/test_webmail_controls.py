"""The webmail's controls: keys, marks, and buttons for fingers."""

from tests.integration.serving import ANNA, PASSWORD
from tests.integration.webmail.folder_case import REPLY, FolderTests
from tests.integration.webmail.page_actions import begin_message
from tests.integration.webmail.sample_mail import ONE, make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import
from tests.support.long import long_test

ATTACHED = "Content-Type: application/pdf\r\nContent-Disposition: attachment; filename=plan.pdf\r\n"
CONTROL = 2
"""The bit of that key in the DevTools protocol."""
NEXT_FRAME = "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"
TOO_SMALL = """[...document.querySelectorAll(".quiet, .chip > button")].filter((one) => one.checkVisibility())
  .filter((one) => !one.closest(".row")).map((one) => [one.title, one.getBoundingClientRect()])
  .filter(([, box]) => box.height < 40 || box.right > innerWidth).map(([title]) => title)"""


@long_test
class WebmailControlTests(FolderTests):
    async def test_message_that_was_marked_as_unread_stays_so_after_a_reload_until_it_is_opened_again(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Plan", more=ONE + ATTACHED))
            user.sign_in()
            user.open_message("Plan")
            self.wait_for_count("INBOX", 1, "SEEN")
            self.answers.deliver(make_message("Re: Plan", more=REPLY))
            self.wait_for_count("INBOX", 2, "SEEN")
            user.wait("document.querySelectorAll('.message').length === 2 && !document.querySelector('.unseen')")
            user.browser.press("U")
            self.wait_for_count("INBOX", 1, "UNSEEN")
            user.browser.run("window.isOld = true, location.reload()")
            user.wait("!window.isOld && document.querySelector('.reader .content')")
            user.wait("document.querySelector('.message.folded .mark.attachment')")
            user.browser.run(NEXT_FRAME)
            self.assertTrue(user.browser.run("Boolean(document.querySelector('.message.unseen'))"))
            user.browser.press("u")
            user.wait("!document.querySelector('.reader .subject')")
            user.open_message("Plan")
            self.wait_for_count("INBOX", 2, "SEEN")

        await self.visit(visit)

    async def test_control_and_enter_in_an_address_does_what_the_button_does(self) -> None:
        await self.create_team()

        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            for typed, result in (("bo", ".composer .complaint"), ("bob@example.net", ".notice button")):
                user.browser.run("document.querySelector('.chip.wrong > button')?.click()")
                user.browser.run("document.querySelector('#write-to').focus()")
                user.browser.write(typed)
                key = {"key": "Enter", "code": "Enter", "windowsVirtualKeyCode": 13, "modifiers": CONTROL}
                user.browser.ask("Input.dispatchKeyEvent", type="rawKeyDown", **key)
                user.wait(f"document.querySelector('{result}')")
            self.wait_for_count("Sent", 1, "TO zoe@example.net TO bob@example.net")

        await self.visit(visit)

    async def test_buttons_of_a_phone_are_large_enough_for_a_finger(self) -> None:
        await self.create_team()

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Plan"))
            user.browser.ask("Emulation.setTouchEmulationEnabled", enabled=True)
            user.sign_in()
            user.browser.set_screen(360, 740)
            user.open_message("Plan")
            user.browser.run(NEXT_FRAME)
            self.assertEqual(user.browser.run(TOO_SMALL), [])
            user.browser.press("r")
            user.wait("document.querySelector('.chip')")
            self.assertEqual(user.browser.run(TOO_SMALL), [])

        await self.visit(visit)

    async def test_end_of_the_rules_names_the_script_that_they_include(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            text = {"data": [{"data:asText": 'redirect "zoe@example.net";'}]}
            blob = user.call("Blob/upload", create={"k": text})["created"]["k"]["id"]
            user.call("SieveScript/set", create={"k": {"name": "older", "blobId": blob}})
            storing = "async (it) => it.storeRules(await it.readScripts(), [], 'older', true)"
            user.browser.run(f"{write_import('settings/scripts.js')}.then({storing})")
            user.browser.run("location.hash = '#/settings/access'")
            user.wait("document.querySelector('.card:has(#further-access) button').click() ?? true")
            user.wait_for_text("The script “older”, which runs after the rules")

        await self.visit(visit)

    async def test_sign_in_says_that_the_webmail_is_switched_off(self) -> None:
        self.sql("UPDATE accounts SET protocols_off = '{http}'")

        def visit(user: WebmailUser) -> None:
            user.wait("document.activeElement.name === 'address'")
            user.browser.write(ANNA)
            user.browser.press("Tab")
            user.browser.write(PASSWORD)
            user.browser.press("Enter")
            user.wait_for_text("The webmail is switched off for your account.")
            user.browser.errors[:] = [one for one in user.browser.errors if "status of 403" not in one]

        await self.visit(visit)
