"""A day's work in the webmail and on the admin page, in each engine."""

from email import message_from_bytes, policy
from typing import Any

from tests.integration.engines.drivers import CHROMIUM, FIREFOX, WEBKIT, WEBKIT_WITH_SAFARI_FOCUS, BrowserEngine
from tests.integration.engines.window_user import WindowTests, WindowUser, write_control, write_query
from tests.integration.serving import ANNA, HOST, PASSWORD
from tests.integration.webmail.admin_page_user import KEY, send
from tests.integration.webmail.sample_mail import FRAME, HTML, make_message
from tests.support.long import long_test
from tests.support.waiting import wait_until

BEN, EVE, ZOE = (f"{name}@example.org" for name in ("ben", "eve", "zoe"))
NARROW = 520
"""Pixels; Firefox has no window below 500."""
ORDER = f'<p>Which ones?</p><p>And when?</p><p style="white-space: nowrap; height: 400px">{"Too wide. " * 18}</p>'
GAP_BELOW_MAIL = f"{write_query('iframe.mail')}.clientHeight - {FRAME}.documentElement.offsetHeight"


@long_test
class JourneyTests(WindowTests):
    def wait_for_count(self, mailbox: str, count: int) -> None:
        with self.server.connect() as client:
            wait_until(lambda: int(client.select(mailbox, readonly=True)[1][0]) == count, f"{count} in {mailbox}")

    def call_api(self, method: str, path: str, body: Any = None) -> Any:
        status, _, content = send(self.admin_port, method, f"/api/v1{path}", body, Authorization=f"Bearer {KEY}")
        self.assertLess(status, 300, content)
        return content

    def read_new_mail(self, user: WindowUser) -> None:
        user.sign_in(self.webmail_url)
        self.server.deliver(make_message("Order", ORDER, more=f"{HTML}Message-ID: <order@example.net>\r\n"))
        user.click("Order", ".rows")
        user.wait(f"parseFloat({FRAME}.body.style.zoom) < 1")
        user.wait(f"Math.abs({GAP_BELOW_MAIL}) < 20")
        self.assertNotIn("allow-scripts", user.run(f"{write_query('iframe.mail')}.getAttribute('sandbox')"))

    def use_menu_and_dialog(self, user: WindowUser) -> None:
        for close_menu in (lambda: user.press("Escape"), lambda: user.click_element(write_query("#open-subject"))):
            user.click("More", ".message")
            user.wait(write_query(".drop[open]"))
            close_menu()
            user.wait_until_gone(".drop[open]")
        user.click("More", ".message")
        user.click("Header and source")
        user.wait_for_text("Subject: Order", "dialog")
        user.click("Close", "dialog")
        user.click("Move to …", ".reader")
        user.wait_for_focus("dialog *")
        user.press("Escape")
        user.wait_for_focus("[title^='Move to']")

    def write_answer(self, user: WindowUser) -> None:
        user.click("Reply", ".reader")
        user.wait_for_focus(".composer .text")
        user.press(*"Take ", "Ctrl+b", *"two", "Ctrl+b", *" of ", "Ctrl+i", *"each", "Ctrl+i", *":\nchair")
        user.wait_for_text("two", ".composer .text b")
        user.click("List", ".composer")
        user.press(*"\ndesk")
        user.choose_file(".attach input", "order.txt", b"two")
        user.wait_for_text("order.txt", ".files")
        for target in (write_query(".composer h2"), write_control("Enlarge")):
            user.click_element(target)
            user.wait_for_focus(".composer, .composer *")
            user.press("e")  # Outside of the editor, this archives.

    def answer_within_quotation(self, user: WindowUser) -> None:
        user.click("Show the quoted text")
        user.click_element(write_query(".composer blockquote p"))
        user.run("window.inputs = 0, addEventListener('beforeinput', () => (window.inputs += 1))")
        user.press("End", "Enter")
        self.assertLessEqual(user.wait("window.inputs"), 2)
        user.press(*"Blue")

    def send_answer(self, user: WindowUser) -> None:
        user.click("More ways to send")
        user.click("Request a read receipt")
        user.click("Send", ".composer")
        user.wait_until_gone(".composer")
        [mail] = wait_until(lambda: self.relay.received, "the answer")
        answer: Any = message_from_bytes(mail.data, policy=policy.default)
        text, markup = (answer.get_body([kind]).get_content() for kind in ("plain", "html"))
        self.assertRegex(text, r"^Take\stwo\sof\seach:\s+\* chair\s+\* desk")
        self.assertRegex(text, r"> Which ones\?[>\s]*\nBlue\s[>\s]*> And when")
        self.assertRegex(markup, "<b>two</b>.*<i>each</i>")
        self.assertEqual([one.get_filename() for one in answer.iter_attachments()], ["order.txt"])
        self.assertIn(ANNA, answer["Disposition-Notification-To"])
        self.wait_for_count("INBOX", 1)

    def archive_by_button_and_by_dragging(self, user: WindowUser) -> None:
        user.click("Archive", ".reader")
        self.wait_for_count("Archive", 1)
        user.wait_for_text("moved to Archive", ".notice")
        user.click("Undo")
        user.wait_for_text("Order", ".rows")
        self.wait_for_count("INBOX", 1)
        folder = write_control("Archive", ".mailboxes")
        user.drag_element(write_query(".row a"), folder)
        self.wait_for_count("Archive", 1)
        # Chromium would offer to open a dragged link beside the page, and take the drop.
        self.assertNotIn("text/uri-list", user.run("window.draggedTypes"))

    def search_archived_mail(self, user: WindowUser) -> None:
        user.click("Filters for the search")
        user.click_element(write_query(".filters [name=from]"))
        user.press(*"bob")
        user.wait_for_text("Archive", ".row .found-in")

    def write_signature(self, user: WindowUser) -> None:
        user.click("Settings")
        user.click("Names and signatures")
        user.click_element(write_query(".signature-editor .text"))
        user.press(*"Yours ", "Ctrl+u", *"Anna")
        user.wait_for_text("Anna", ".signature-editor u")
        user.click("Save")
        user.wait_for_text("Saved.")

    def close_account(self, user: WindowUser, address: str) -> None:
        """Assert which account is open, close it, and wait until its row has the focus."""
        self.assertEqual(user.wait(f"{write_query('dialog[open] h2')}.innerText"), address)
        user.press("Escape")
        user.wait_for_focus(f"#accounts a[aria-label$='{address}']")

    def open_accounts(self, user: WindowUser) -> None:
        self.call_api("PUT", f"/administrators/{ANNA}", {"everything": True})
        for address in (BEN, ZOE):
            self.call_api("POST", "/accounts", {"email": address, "password": PASSWORD})
        user.sign_in(f"http://{HOST}:{self.admin_port}/dashboard")
        user.click(f"Change: {BEN}")
        self.close_account(user, BEN)
        user.click_element(write_query("#accounts .who b"))
        self.close_account(user, ANNA)
        for address in (BEN, ZOE):
            user.press("Tab", "Enter")
            self.close_account(user, address)

    def create_account(self, user: WindowUser) -> None:
        user.click("New account")
        user.click_element(write_query("dialog #email"))
        user.press(*EVE)
        user.click("Continue", "dialog")
        user.wait_until_gone("dialog #email")
        user.click("Continue", "dialog")
        user.click("Create the account", "dialog")
        user.click("Open the account", "dialog")
        user.wait_for_text(EVE, "#account-title")
        self.assertEqual(self.call_api("GET", f"/accounts/{EVE}")["email"], EVE)

    def use_narrow_window(self, user: WindowUser) -> None:
        user.resize_window(NARROW)
        user.click_element(write_query("#accounts .who b"))
        self.close_account(user, ANNA)
        user.click_element(write_query(".menu-button"))
        user.click("Domains")
        user.wait_for_text("Domains", "h1")
        user.click_element(write_query(".menu-button"))
        user.click("Accounts")

    async def check_journey(self, engine: BrowserEngine) -> None:
        """Take all steps in one window. Each fails unless the page and the server show its result."""
        await self.visit(
            engine,
            *(self.read_new_mail, self.use_menu_and_dialog),
            *(self.write_answer, self.answer_within_quotation, self.send_answer),
            *(self.archive_by_button_and_by_dragging, self.search_archived_mail, self.write_signature),
            *(self.open_accounts, self.use_narrow_window, self.create_account),
        )

    async def test_daily_work_succeeds_in_webkit(self) -> None:
        await self.check_journey(WEBKIT)

    async def test_daily_work_succeeds_in_webkit_with_the_focus_rule_of_safari(self) -> None:
        await self.check_journey(WEBKIT_WITH_SAFARI_FOCUS)

    async def test_daily_work_succeeds_in_firefox(self) -> None:
        await self.check_journey(FIREFOX)

    async def test_daily_work_succeeds_in_chromium(self) -> None:
        await self.check_journey(CHROMIUM)
