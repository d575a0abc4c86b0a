"""The webmail on paper."""

import base64
import re

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import FolderTests
from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import WebmailUser
from tests.support.long import long_test

RECEIPT = '<div style="height: 1300px">Boots</div>Total'
"""Longer than a page. With its heading it fits on two."""


class PrintingTests(FolderTests):
    @long_test
    async def test_long_html_mail_begins_on_the_first_page_below_its_addresses_and_year(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Receipt", RECEIPT, more="Content-Type: text/html\r\n"))
            user.sign_in()
            user.open_message("Receipt")
            user.wait("document.querySelector('iframe.mail').offsetHeight > 1300")
            document = base64.b64decode(user.browser.ask("Page.printToPDF")["data"])
            self.assertEqual(len(re.findall(rb"/Type /Page\b", document)), 2)
            user.browser.ask("Emulation.setEmulatedMedia", media="print")
            self.assertRegex(user.browser.run("document.querySelector('.message').innerText"), f"(?s){ANNA}.*2023")

        await self.visit(visit)
