"""Tests of the IMAP proxy with real and misbehaving backends: cases P1, P2, P4, T1, T2, A9, L1."""

import hashlib
import imaplib
import ssl
from base64 import b64encode
from typing import Any

from sora.core import limits
from tests.integration.proxy.conversations import GREETING, LOGIN, WELCOME, signed_in
from tests.integration.proxy.proxying import ProxyTests, ScriptedServer, hang_up
from tests.integration.serving import ANNA, HOST, PASSWORD, in_thread, message
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test
from tests.unit.net.authorities import LEAF, MIDDLE, ROOT


class ImapProxyTests(ProxyTests):
    """A node that runs only the proxy."""

    async def test_imap_proxy_without_a_database_lets_the_backend_check_the_password(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"])
        self.assertIsNone(sora.roles.storage)

        def talk() -> tuple[bytes, bytes, bytes, list[bytes]]:
            client = RawClient(port)
            wrong = client.ask(b"a LOGIN anna@example.org wrong")
            right = client.ask(b"b " + LOGIN)
            client.say(b"c SELECT INBOX\r\nd LOGOUT\r\n")
            return client.greeting, wrong, right, client.until(b"d ")

        greeting, wrong, right, rest = await in_thread(talk)
        self.assertIn(b" IMAP4rev2 ", greeting)
        self.assertNotIn(b"STARTTLS", greeting)
        self.assertIn(b"AUTH=PLAIN", greeting)
        self.assertTrue(wrong.startswith(b"a NO [AUTHENTICATIONFAILED]"), wrong)
        self.assertTrue(right.startswith(b"b OK [CAPABILITY ") and b" CONDSTORE " in right, right)
        self.assertTrue(rest[-1].startswith(b"d OK"), rest)
        await self.wait_until_disconnected(sora)

    # Covers P1 of docs/develop/test-cases.md.
    async def test_imap_proxy_keeps_the_order_of_commands_that_are_pipelined_after_login(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])

        def talk(said: bytes) -> list[bytes]:
            client = RawClient(port)
            client.say(said)
            # A client that half-closes after its commands still gets their responses.
            client.socket.shutdown(1)
            return client.rest().splitlines()

        plain = b64encode(f"\0{ANNA}\0{PASSWORD}".encode())
        rest = b"".join(b"%d NOOP\r\n" % number for number in range(200)) + b"x LOGOUT\r\n"
        for said in (
            b"a %b\r\n" % LOGIN,
            b"a AUTHENTICATE PLAIN %b\r\n" % plain,
            b"a AUTHENTICATE PLAIN\r\n%b\r\n" % plain,
        ):
            lines = await in_thread(talk, said + rest)
            tagged = [line.split(b" ")[0] for line in lines if line[:1] not in b"*+"]
            self.assertEqual(tagged, [b"a", *(b"%d" % number for number in range(200)), b"x"], lines[:5])

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_pauses_the_backend_for_a_slow_client_and_loses_no_data(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"])
        large = message("large", 20_000_000)
        await in_thread(backend.deliver, large)
        client = await in_thread(signed_in, port)
        self.addCleanup(client.close)
        await in_thread(client.say, b"b SELECT INBOX\r\nc FETCH 1 BODY.PEEK[]\r\n")
        assert sora.roles.servers is not None
        (passing,) = next(iter(sora.roles.servers.find_factories("imap_proxy"))).connections
        await self.until(lambda: passing.transport._size > 0)
        await self.pause(0.5)
        self.assertLess(passing.transport._size, 1_000_000)

        def read() -> bytes:
            client.until(b"b ")
            head = client.line()
            size = int(head[head.index(b"{") + 1 : head.index(b"}")])
            return hashlib.sha256(client._file.read(size)[-len(large) :]).digest()

        self.assertEqual(await in_thread(read), hashlib.sha256(large).digest())

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_stops_reading_from_the_client_while_the_backend_does_not_read(self) -> None:
        def stop_reading(server: ScriptedServer, tag: bytes) -> None:
            server.transport.write(tag + b" OK signed in\r\n")
            server.transport.pauseProducing()

        behind, _ = self.start_scripted_server(GREETING, {**WELCOME, b"LOGIN": stop_reading})
        sora, port = await self.proxy("imap_proxy", behind)
        client = await in_thread(signed_in, port)
        self.addCleanup(client.close)
        client.socket.setblocking(False)
        sent = 0
        for _ in range(200):
            try:
                sent += client.socket.send(bytes(1_000_000))
            except BlockingIOError:
                await self.pause(0.01)
        assert sora.roles.servers is not None
        (passing,) = next(iter(sora.roles.servers.find_factories("imap_proxy"))).connections
        self.assertLess(passing.link.transport._size, 1_000_000)
        self.assertLess(sent, 50_000_000)

    # Covers P2 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_answers_unavailable_if_the_backend_dies_during_login(self) -> None:
        dying, _ = self.start_scripted_server(GREETING, {**WELCOME, b"LOGIN": hang_up})
        sora, port = await self.proxy("imap_proxy", dying, settings='remote_balance = "turns"')
        answer = await in_thread(lambda: RawClient(port).ask(b"a " + LOGIN))
        self.assertTrue(answer.startswith(b"a NO [UNAVAILABLE]"), answer)
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", dying, backend.ports["imap"], settings='remote_balance = "turns"')
        answers = [await in_thread(lambda: RawClient(port).ask(b"a " + LOGIN)) for _ in range(4)]
        self.assertEqual(sum(one.startswith(b"a OK") for one in answers), 2, answers)
        await self.wait_until_disconnected(sora)

    # Covers P2 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_tries_the_next_backend_during_a_login_if_one_does_not_respond(self) -> None:
        backend = await self.backend()
        gone, _ = self.start_scripted_server(b"")
        sora, port = await self.proxy("imap_proxy", gone, backend.ports["imap"], settings="connect_timeout = '30s'")
        for _ in range(4):
            await in_thread(lambda: signed_in(port).close())
        assert sora.roles.servers is not None
        pool = next(iter(sora.roles.servers.find_factories("imap_proxy"))).services.pool
        self.assertEqual([one.is_unavailable for one in pool.backends], [True, False])

    # Covers P2 of docs/develop/test-cases.md.
    async def test_imap_proxy_sends_bye_between_responses_if_the_backend_dies(self) -> None:
        whole = b"* 1 EXISTS\r\n"
        part = b"* 1 FETCH (BODY[] {1000}\r\nSubject: half\r\n\r\nof it\r\n"
        for said, last in ((whole, b"* BYE [UNAVAILABLE] "), (part, b"")):

            def dies(server: ScriptedServer, _: bytes, said: bytes = said) -> None:
                server.transport.write(said)
                server.transport.loseConnection()

            behind, _ = self.start_scripted_server(GREETING, {**WELCOME, b"FETCH": dies})
            sora, port = await self.proxy("imap_proxy", behind)
            client = await in_thread(signed_in, port)
            await in_thread(client.say, b"b FETCH 1 BODY[]\r\n")
            rest = await in_thread(client.rest)
            client.close()
            self.assertTrue(rest.startswith(said), rest)
            self.assertEqual(rest[len(said) :][: len(last) or 99], last)
            await self.wait_until_disconnected(sora)

    # Covers U6 of docs/develop/test-cases.md.
    @long_test
    async def test_connection_counts_of_the_imap_proxy_return_to_zero_after_failed_logins(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"], settings="max_connections_per_user = 1")

        def provoke_failures() -> bytes:
            first = signed_in(port)
            many = RawClient(port).ask(b"a " + LOGIN)
            for said in (
                b"a LOGIN nobody wrong\r\n",
                b"a AUTHENTICATE PLAIN\r\n*\r\n",
                b"a AUTHENTICATE PLAIN ===\r\n",
                b"a",
            ):
                client = RawClient(port)
                client.say(said)
                client.close()
            first.close()
            return many

        self.assertTrue((await in_thread(provoke_failures)).startswith(b"a NO [LIMIT]"))
        await self.wait_until_disconnected(sora)

    # Covers A8 of docs/develop/test-cases.md.
    @long_test
    async def test_network_restriction_of_a_password_applies_to_the_real_client_behind_a_proxy(self) -> None:
        """A password that is restricted to a network or protocol is checked against the real client."""
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"])
        del sora
        self.sql("UPDATE secrets SET networks = '{127.0.0.2/32}'")

        def try_login(source: str) -> bytes:
            client = RawClient(port, source=source)
            answer = client.ask(b"a " + LOGIN)
            client.close()
            return answer

        self.assertTrue((await in_thread(try_login, "127.0.0.3")).startswith(b"a NO [AUTHENTICATIONFAILED]"))
        self.assertTrue((await in_thread(try_login, "127.0.0.2")).startswith(b"a OK"))

    # Covers L1 of docs/develop/test-cases.md.
    async def test_imap_proxy_disconnects_an_unauthenticated_client_that_sends_a_flood_of_data(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"])

        def flood(data: bytes) -> bytes:
            client = RawClient(port)
            try:
                for _ in range(200):
                    client.say(data)
            except OSError:
                return b"(reset)"
            return client.rest()

        for data in (b"x" * 65_536, b"a LOGIN {8000+}\r\n" + b"x" * 8_000, b"a NONSENSE\r\n"):
            self.assertTrue(await in_thread(flood, data))
        self.assertLess(limits.UNAUTHENTICATED_HELD_MAX, 100_000)
        await self.wait_until_disconnected(sora)

    # Covers T1 of docs/develop/test-cases.md.
    async def test_imap_proxy_does_not_execute_commands_pipelined_after_starttls(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"], settings="tls_use_starttls = true")

        def talk() -> bytes:
            client = RawClient(port)
            client.say(b"a STARTTLS\r\nb " + LOGIN + b"\r\n")
            return client.rest()

        answer = await in_thread(talk)
        self.assertNotIn(b"b ", answer)
        self.assertTrue(answer.startswith(b"a BAD"), answer)

    # Covers T1, T2 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_sends_no_password_to_a_backend_whose_starttls_fails(self) -> None:
        behind = {
            "offers none": {b"STARTTLS": b"TAG BAD what\r\n"},
            "says more": {b"STARTTLS": b"TAG OK begin\r\nC OK [CAPABILITY AUTH=PLAIN] injected\r\n"},
            "speaks none": {b"STARTTLS": b"TAG OK begin\r\n", b"": b"nonsense\r\n"},
        }
        for what, answers in behind.items():
            scripted, heard = self.start_scripted_server(GREETING, {**WELCOME, **answers})
            _, port = await self.proxy(
                "imap_proxy", scripted, settings="remote_tls_use_starttls = true\nconnect_timeout = '1s'"
            )
            answer = await in_thread(lambda port=port: RawClient(port).ask(b"a " + LOGIN))
            self.assertTrue(answer.startswith(b"a NO [UNAVAILABLE]"), (what, answer))
            self.assertFalse([line for line in heard if b"AUTHENTICATE" in line or b"LOGIN" in line], what)

    # Covers T2 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_verifies_the_certificate_of_the_backend(self) -> None:
        backend = await self.backend()
        certificate = self.state / "backend" / "tls" / "tls-cert.pem"
        good = f'remote_tls = true\nremote_tls_ca_file = "{certificate}"'
        for settings, outcome in ((good, b"a OK"), ("remote_tls = true", b"a NO [UNAVAILABLE]")):
            _, port = await self.proxy("imap_proxy", backend.ports["imaps"], settings=settings)
            answer = await in_thread(lambda port=port: RawClient(port).ask(b"a " + LOGIN))
            self.assertTrue(answer.startswith(outcome), answer)

    @long_test
    async def test_proxy_sends_client_certificate_to_a_backend_that_requires_it(self) -> None:
        root, shown, key = (self.state / name for name in ("root.pem", "proxy.pem", "proxy.key"))
        root.write_bytes(ROOT.pem)
        shown.write_bytes(LEAF.pem + MIDDLE.pem)
        key.write_bytes(LEAF.private())
        backend = await self.backend(
            f'[servers.strict]\ntype = "imap"\naddr = "{HOST}:0"\ntls = true\n',
            f'tls_verify = true\ntls_ca_file = "{root}"\n',
        )
        there = f'remote_tls = true\nremote_tls_ca_file = "{self.state}/backend/tls/tls-cert.pem"\n'
        own = f'remote_tls_cert_file = "{shown}"\nremote_tls_key_file = "{key}"\n'
        for settings, outcome in ((there + own, b"a OK"), (there, b"a NO [UNAVAILABLE]")):
            _, port = await self.proxy("imap_proxy", backend.ports["strict"], settings=settings)
            answer = await in_thread(lambda port=port: RawClient(port).ask(b"a " + LOGIN))
            self.assertTrue(answer.startswith(outcome), answer)

    @long_test
    async def test_imap_proxy_answers_unavailable_if_the_backend_sends_an_invalid_greeting(self) -> None:
        for greeting in (b"", b"+OK POP3 ready\r\n", b"220 smtp ESMTP\r\n", b"* BYE too many\r\n", b"x" * 100_000):
            scripted, heard = self.start_scripted_server(greeting)
            _, port = await self.proxy("imap_proxy", scripted, settings="connect_timeout = '1s'")
            answer = await in_thread(lambda port=port: RawClient(port).ask(b"a " + LOGIN))
            self.assertTrue(answer.startswith(b"a NO [UNAVAILABLE]"), (greeting[:20], answer))
            self.assertEqual(heard, [])

    async def test_imap_proxy_tells_the_backend_the_ip_address_of_the_client(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])
        client = await in_thread(lambda: signed_in(port, source="127.0.0.9"))
        self.assertEqual(
            [one.peer for one in backend.sora.roles.servers.imap[0].connections if one.user], ["127.0.0.9"]
        )
        client.close()

    @long_test
    async def test_imap_proxy_forwards_a_large_message_with_tls_on_both_sides(self) -> None:
        backend = await self.backend()
        large = message("large", 3_000_000)
        await in_thread(backend.deliver, large)
        certificate = self.state / "backend" / "tls" / "tls-cert.pem"
        behind = f'remote_tls = true\nremote_tls_ca_file = "{certificate}"'

        def talk(port: int) -> bytes:
            context = ssl.create_default_context(cafile=certificate)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            with imaplib.IMAP4_SSL(HOST, port, ssl_context=context, timeout=60) as client:
                client.login(ANNA, PASSWORD)
                client.select("INBOX", readonly=True)
                client.append("INBOX", None, None, large)
                found = client.fetch("1:*", "(BODY.PEEK[])")[1]
                return b"".join(part[1] for part in found if isinstance(part, tuple))

        _, port = await self.proxy("imap_proxy", backend.ports["imaps"], settings=f"tls = true\n{behind}")
        self.assertTrue((await in_thread(talk, port)).endswith(large))

    async def test_imap_proxy_still_answers_after_a_half_close(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])

        def talk() -> bytes:
            client = RawClient(port)
            client.say(b"a %b\r\nb NOOP\r\nc LOGOUT\r\n" % LOGIN)
            client.socket.shutdown(1)
            return client.rest()

        self.assertRegex(await in_thread(talk), rb"(?s)a OK.*b OK.*c OK")

    @long_test
    async def test_imap_proxy_sends_bye_to_its_clients_when_it_shuts_down(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"])
        client = await in_thread(signed_in, port)
        stopped: Any = sora.stopService()
        rest = await in_thread(client.rest)
        self.assertTrue(rest.startswith(b"* BYE "), rest)
        await stopped
