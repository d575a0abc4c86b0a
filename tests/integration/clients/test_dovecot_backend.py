"""Tests of all four proxies with Dovecot as the backend, as during a migration."""

import imaplib
import poplib
import smtplib
from base64 import b64encode
from typing import Any

from tests.integration.clients.dovecot_server import PASSWORD, SERVICES, start
from tests.integration.proxy.proxying import ProxyTests
from tests.integration.serving import ANNA, HOST, TIMEOUT, in_thread
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test
from tests.support.programs import free_ports


@long_test
class DovecotTests(ProxyTests):
    """One Dovecot, and a proxy for each protocol."""

    def dovecot(self) -> dict[str, int]:
        """Start Dovecot, and return its ports."""
        ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        start(self, self.state / "dovecot", ports)
        return ports

    async def test_proxy_works_with_a_dovecot_backend_for_every_protocol(self) -> None:
        ports: dict[str, int] = await in_thread(self.dovecot)
        fronts = {name: (await self.proxy(f"{name}_proxy", port))[1] for name, port in ports.items()}

        def talk() -> list[Any]:
            with smtplib.LMTP(HOST, fronts["lmtp"]) as lmtp:
                refused = lmtp.sendmail("bob@example.net", [ANNA], b"Subject: x\r\n\r\n.dot\r\n")
            with imaplib.IMAP4(HOST, fronts["imap"], timeout=TIMEOUT) as imap:
                imap.login(ANNA, PASSWORD)
                seen = imap.select("INBOX")[1]
            pop3 = poplib.POP3(HOST, fronts["pop3"], timeout=TIMEOUT)
            pop3.user(ANNA)
            pop3.pass_(PASSWORD)
            last = pop3.retr(1)[1][-1]
            pop3.quit()
            sieve = RawClient(fronts["managesieve"], source="127.0.0.9")
            sieve.until(b"OK")
            said = sieve.ask(b'AUTHENTICATE "PLAIN" "%b"' % b64encode(f"\0{ANNA}\0{PASSWORD}".encode()))
            sieve.close()
            return [refused, seen, last, said[:2]]

        self.assertEqual(await in_thread(talk), [{}, [b"1"], b".dot", b"OK"])
        log = self.state / "dovecot" / "log"
        await self.until(lambda: f"user=<{ANNA}>, method=PLAIN, rip=127.0.0.9" in log.read_text())
