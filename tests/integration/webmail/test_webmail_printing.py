"""The webmail on paper."""

import base64
import re

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import REPLY, FolderTests
from tests.integration.webmail.sample_mail import HTML, ONE, make_message
from tests.integration.webmail.webmail_user import WebmailUser
from tests.support.long import long_test

RECEIPT = '<div style="height: 1300px">Boots</div>Total'
"""Longer than a page. With its heading it fits on two."""


def count_printed_pages(user: WebmailUser) -> int:
    return len(re.findall(rb"/Type /Page\b", base64.b64decode(user.browser.ask("Page.printToPDF")["data"])))


class PrintingTests(FolderTests):
    @long_test
    async def test_long_html_mail_begins_on_the_first_page_below_its_addresses_and_year(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Receipt", RECEIPT, more="Content-Type: text/html\r\n"))
            user.sign_in()
            user.open_message("Receipt")
            user.wait("document.querySelector('iframe.mail').offsetHeight > 1300")
            self.assertEqual(count_printed_pages(user), 2)
            user.browser.ask("Emulation.setEmulatedMedia", media="print")
            self.assertRegex(user.browser.run("document.querySelector('.message').innerText"), f"(?s){ANNA}.*2023")

        await self.visit(visit)

    @long_test
    async def test_menu_of_a_message_prints_only_that_message(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Order", more=ONE), make_message("Order", RECEIPT, more=HTML + REPLY))
            user.sign_in()
            user.open_message("Order")
            user.wait("document.querySelector('iframe.mail').offsetHeight > 1300")
            # A headless browser has no print dialog.
            user.browser.run("void (window.print = () => (window.isDialogOpen = true))")
            user.browser.run("document.querySelector('.message summary').click()")
            user.click("Print")
            user.wait("window.isDialogOpen")
            self.assertEqual(count_printed_pages(user), 1)
            user.wait("document.querySelector('iframe.mail').offsetHeight > 1300")
            self.assertGreater(count_printed_pages(user), 1)

        await self.visit(visit)
