"""IMAP's THREADID follows when threads are joined."""

import imaplib

from tests.integration.serving import ANNA, HOST, PASSWORD, TIMEOUT, ServiceTests, in_thread
from tests.support.long import long_test


class ThreadIdTests(ServiceTests):
    @long_test
    async def test_fetch_returns_the_new_thread_id_of_a_message_that_was_fetched_before(self) -> None:
        _, server = await self.serve("")

        def fetch_twice() -> list[object]:
            with imaplib.IMAP4(HOST, server.ports["imap"], timeout=TIMEOUT) as client:
                client.login(ANNA, PASSWORD)
                client.append("INBOX", "", "", b"Subject: Plan\r\n\r\nText\r\n")
                client.select()
                before = client.fetch("1", "(THREADID)")[1]
                self.sql("UPDATE messages SET thread_id = 7")
                return [before, client.fetch("1", "(THREADID)")[1]]

        self.assertNotEqual(*await in_thread(fetch_twice))
