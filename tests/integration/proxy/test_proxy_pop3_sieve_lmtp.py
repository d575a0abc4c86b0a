"""Tests of the POP3, ManageSieve and LMTP proxies with real and misbehaving backends: P1, P2, P4, T1, T2."""

from base64 import b64encode

from tests.integration.proxy.conversations import POP3
from tests.integration.proxy.proxying import ProxyTests, ScriptedServer, hang_up
from tests.integration.serving import ANNA, PASSWORD, RunningServer, in_thread, message
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test

SIEVE = '[servers.managesieve]\naddr = "127.0.0.1:0"'
PLAIN = b64encode(f"\0{ANNA}\0{PASSWORD}".encode())


class Pop3ProxyTests(ProxyTests):
    """POP3."""

    # Covers P1 of docs/develop/test-cases.md.
    async def test_pop3_proxy_forwards_each_command_that_is_pipelined_after_the_login(self) -> None:
        backend = await self.backend(POP3)
        await in_thread(backend.deliver, message("one"))
        sora, port = await self.proxy("pop3_proxy", backend.ports["pop3"])

        def talk(said: bytes) -> list[bytes]:
            client = RawClient(port)
            client.say(said + b"STAT\r\nUIDL 1\r\nNOOP\r\nQUIT\r\n")
            client.socket.shutdown(1)
            return client.rest().splitlines()

        signing = (
            f"USER {ANNA}\r\nPASS {PASSWORD}\r\n".encode(),
            b"AUTH PLAIN %b\r\n" % PLAIN,
            b"AUTH PLAIN\r\n%b\r\n" % PLAIN,
        )
        for said in signing:
            lines = await in_thread(talk, said)
            self.assertEqual(len(lines), 6 if said != signing[1] else 5, lines)
            self.assertTrue(lines[-4].startswith(b"+OK 1 "), lines)
            self.assertTrue(lines[-3].startswith(b"+OK 1 "), lines)
        await self.wait_until_disconnected(sora)

    async def test_pop3_proxy_adds_the_stls_capability_and_hides_the_lang_and_xsignout_capabilities(self) -> None:
        backend = await self.backend(POP3)
        _, port = await self.proxy("pop3_proxy", backend.ports["pop3"], settings="tls_use_starttls = true")

        def capabilities(port: int) -> set[bytes]:
            client = RawClient(port)
            client.say(b"CAPA\r\n")
            return set(client.until(b"."))

        behind, shown = await in_thread(capabilities, backend.ports["pop3"]), await in_thread(capabilities, port)
        self.assertEqual((behind - shown, shown - behind), ({b"LANG\r\n", b"XSIGNOUT\r\n"}, {b"STLS\r\n"}))

    # Covers T1 of docs/develop/test-cases.md.
    async def test_pop3_proxy_does_not_execute_commands_pipelined_after_stls(self) -> None:
        backend = await self.backend(POP3)
        _, port = await self.proxy("pop3_proxy", backend.ports["pop3"], settings="tls_use_starttls = true")

        def talk() -> bytes:
            client = RawClient(port)
            client.say(b"STLS\r\nAUTH PLAIN %b\r\n" % PLAIN)
            return client.rest()

        answer = await in_thread(talk)
        self.assertEqual((answer[:5], answer.count(b"\r\n")), (b"-ERR ", 1), answer)

    # Covers P2 of docs/develop/test-cases.md.
    async def test_pop3_proxy_reports_a_temporary_failure_if_the_backend_dies(self) -> None:
        greeting, capabilities = b"+OK ready\r\n", b"+OK\r\nSASL PLAIN\r\n.\r\n"
        for answers, said in (
            ({b"AUTH": hang_up}, b"AUTH PLAIN %b\r\n" % PLAIN),
            ({b"AUTH": b"+OK in\r\n", b"STAT": hang_up}, b"AUTH PLAIN %b\r\nSTAT\r\n" % PLAIN),
        ):
            behind, _ = self.start_scripted_server(greeting, {b"CAPA": capabilities, **answers})
            sora, port = await self.proxy("pop3_proxy", behind)

            def talk(port: int = port, said: bytes = said) -> bytes:
                client = RawClient(port)
                client.say(said)
                if b"STAT" in said:
                    return client.rest()
                return client.line()

            answer = await in_thread(talk)
            self.assertIn(b"-ERR [SYS/TEMP] ", answer)
            del sora

    # Covers T2 of docs/develop/test-cases.md.
    async def test_pop3_proxy_sends_no_password_to_a_backend_that_refuses_stls(self) -> None:
        behind, heard = self.start_scripted_server(
            b"+OK ready\r\n", {b"STLS": b"-ERR what\r\n", b"CAPA": b"+OK\r\nUSER\r\n.\r\n"}
        )
        _, port = await self.proxy("pop3_proxy", behind, settings="remote_tls_use_starttls = true")
        answer = await in_thread(lambda: RawClient(port).ask(b"AUTH PLAIN " + PLAIN))
        self.assertTrue(answer.startswith(b"-ERR [SYS/TEMP]"), answer)
        self.assertEqual({line.split(b" ")[0] for line in heard}, {b"STLS"})


class ManageSieveProxyTests(ProxyTests):
    """ManageSieve."""

    # Covers P1 of docs/develop/test-cases.md.
    async def test_managesieve_proxy_forwards_commands_pipelined_after_login_in_order(self) -> None:
        backend = await self.backend(SIEVE)
        sora, port = await self.proxy("managesieve_proxy", backend.ports["managesieve"])

        def talk() -> list[bytes]:
            client = RawClient(port)
            client.until(b"OK")
            script = b'PUTSCRIPT "one" {7+}\r\nkeep;\r\n\r\n'
            client.say(b'AUTHENTICATE "PLAIN" "%b"\r\n' % PLAIN + script + b"LISTSCRIPTS\r\nLOGOUT\r\n")
            return client.rest().splitlines()

        lines = await in_thread(talk)
        self.assertEqual([line[:5] for line in lines], [b'OK "s', b'OK "s', b'"one"', b"OK", b'OK "g'], lines)
        await self.wait_until_disconnected(sora)

    @long_test
    async def test_managesieve_proxy_answers_trylater_if_the_backend_hangs(self) -> None:
        backend = await self.backend(SIEVE)
        _, port = await self.proxy("managesieve_proxy", backend.ports["managesieve"])
        wrong = b64encode(f"\0{ANNA}\0wrong".encode())

        def talk(port: int) -> bytes:
            client = RawClient(port)
            client.until(b"OK")
            return client.ask(b'AUTHENTICATE "PLAIN" "%b"' % wrong)

        self.assertTrue((await in_thread(talk, port)).startswith(b'NO "'))
        gone, _ = self.start_scripted_server(b"", {})
        _, port = await self.proxy("managesieve_proxy", gone, settings='connect_timeout = "1s"')
        self.assertTrue((await in_thread(talk, port)).startswith(b"NO (TRYLATER) "))


class LmtpProxyTests(ProxyTests):
    """LMTP."""

    async def test_lmtp_proxy_routes_each_recipient_to_its_backend_and_replies_in_rcpt_order(self) -> None:
        heard: list[list[bytes]] = []
        ports = []
        for number in range(3):

            def data(server: ScriptedServer, _: bytes, number: int = number) -> None:
                server.transport.write(b"354 go\r\n")

            def end(server: ScriptedServer, _: bytes, number: int = number) -> None:
                taken = sum(line.startswith(b"RCPT") for line in heard[number])
                server.transport.write(b"".join(b"250 2.0.0 by %d of %d\r\n" % (number, taken) for _ in range(taken)))

            answers = {
                b"LHLO": b"250-behind\r\n250-PIPELINING\r\n250 SMTPUTF8\r\n",
                b"MAIL": b"250 OK\r\n",
                b"RCPT": b"250 OK\r\n",
                b"DATA": data,
                b".": end,
            }
            port, lines = self.start_scripted_server(b"220 behind\r\n", answers)
            ports.append(port)
            heard.append(lines)
        _, port = await self.proxy("lmtp_proxy", *ports)
        users = [f"user{number}@example.org" for number in range(20)]

        def deliver() -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            client.until(b"250 ")
            client.say(b"MAIL FROM:<b@example.net>\r\n" + b"".join(b"RCPT TO:<%b>\r\n" % one.encode() for one in users))
            client.say(b"DATA\r\n")
            client.until(b"354")
            client.say(b"Subject: x\r\n\r\n..dot\r\n.\r\nQUIT\r\n")
            return client.until(b"221")

        answers = await in_thread(deliver)
        self.assertEqual(len(answers), 21)
        homes = [next(n for n in range(3) if any(user.encode() in line for line in heard[n])) for user in users]
        self.assertEqual([int(answer.split()[3]) for answer in answers[:20]], homes)
        self.assertEqual(set(homes), {0, 1, 2})
        for lines in heard:
            self.assertIn(b"..dot", lines)

    async def test_lmtp_proxy_forwards_successive_messages_unchanged(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("lmtp_proxy", backend.ports["lmtp"])
        front = RunningServer(sora)
        front.ports["lmtp"] = port
        sent = [message("one"), message("large", 5_000_000), b"From: bob@example.net\r\n\r\n.\r\n..\r\n.x\r\n"]

        def deliver() -> list[dict[str, tuple[int, bytes]]]:
            return [front.deliver(one, ANNA, "nobody@example.org") for one in sent]

        refused = await in_thread(deliver)
        self.assertEqual(
            [{who: code for who, (code, _) in one.items()} for one in refused], [{"nobody@example.org": 550}] * 3
        )
        self.assertEqual(await in_thread(backend.inbox), sent)

    async def test_lmtp_proxy_handles_several_transactions_on_one_connection(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("lmtp_proxy", backend.ports["lmtp"])

        def talk() -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            client.until(b"250 ")
            said = b"MAIL FROM:<>\r\nRCPT TO:<nobody@example.org>\r\nRSET\r\nMAIL FROM:<>\r\nRCPT TO:<%b>\r\nDATA\r\n"
            client.say(said % ANNA.encode())
            answers = client.until(b"354")
            client.say(b"Subject: x\r\n\r\nx\r\n.\r\nMAIL FROM:<>\r\nRCPT TO:<%b>\r\nQUIT\r\n" % ANNA.encode())
            return answers + client.until(b"221")

        codes = [line[:3] for line in await in_thread(talk)]
        self.assertEqual(codes, [b"250", b"550", b"250", b"250", b"250", b"354", b"250", b"250", b"250", b"221"])

    # Covers P2 of docs/develop/test-cases.md.
    async def test_lmtp_proxy_answers_451_if_the_backend_dies_during_data(self) -> None:
        answers = {b"LHLO": b"250 behind\r\n", b"MAIL": b"250 OK\r\n", b"RCPT": b"250 OK\r\n", b"DATA": b"354 go\r\n"}
        dying, _ = self.start_scripted_server(b"220 behind\r\n", {**answers, b"SUBJECT:": hang_up})
        _, port = await self.proxy("lmtp_proxy", dying)

        def talk() -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\nMAIL FROM:<>\r\nRCPT TO:<%b>\r\nDATA\r\n" % ANNA.encode())
            client.until(b"354")
            client.say(b"SUBJECT: x\r\n\r\nx\r\n.\r\nQUIT\r\n")
            return client.until(b"221")

        dying_answers = await in_thread(talk)
        self.assertTrue(dying_answers[0].startswith(b"451 4.4.2 "), dying_answers)

    @long_test
    async def test_lmtp_proxy_forwards_bdat_chunks_unchanged(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("lmtp_proxy", backend.ports["lmtp"])
        message = b"From: bob@example.net\r\n\r\n.\n\r.\r\nno end"

        def talk() -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            offered = client.until(b"250 ")
            self.assertLessEqual({b"250-CHUNKING\r\n", b"250-BINARYMIME\r\n"}, set(offered))
            client.say(b"MAIL FROM:<> BODY=BINARYMIME\r\nRCPT TO:<%b>\r\nBDAT 9\r\n" % ANNA.encode())
            client.say(message[:9] + b"BDAT %d LAST\r\n" % len(message[9:]) + message[9:] + b"QUIT\r\n")
            return client.until(b"221")

        self.assertEqual([line[:3] for line in await in_thread(talk)], [b"250"] * 4 + [b"221"])
        self.assertEqual(await in_thread(backend.inbox), [message])

    async def test_lmtp_proxy_forwards_dsn_parameters_only_if_all_backends_support_dsn(self) -> None:
        taking = {b"MAIL": b"250 OK\r\n", b"RCPT": b"250 OK\r\n", b"DATA": b"354 go\r\n", b".": b"250 OK\r\n"}
        able, heard = self.start_scripted_server(b"220 behind\r\n", {b"LHLO": b"250-behind\r\n250 DSN\r\n", **taking})
        unable, _ = self.start_scripted_server(b"220 behind\r\n", {b"LHLO": b"250 behind\r\n", **taking})
        said = [
            b"MAIL FROM:<b@example.net> RET=HDRS ENVID=q+2B1",
            b"RCPT TO:<%b> NOTIFY=SUCCESS,FAILURE ORCPT=rfc822;a@b.c" % ANNA.encode(),
        ]

        def talk(port: int) -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            client.until(b"250 ")
            client.say(b"\r\n".join([*said, b"DATA\r\n"]))
            answers = [client.line() for _ in range(3)]
            client.say(b"x\r\n.\r\nQUIT\r\n")
            client.until(b"221")
            return [answer[:3] for answer in answers]

        _, port = await self.proxy("lmtp_proxy", able)
        self.assertEqual(await in_thread(talk, port), [b"250", b"250", b"354"])
        self.assertLessEqual(set(said), set(heard))
        sora, port = await self.proxy("lmtp_proxy", able, unable)
        assert sora.roles.servers is not None
        await self.until(
            lambda: all(one.capabilities is not None for one in sora.roles.servers.pools["lmtp_proxy"].backends)  # type: ignore[union-attr]
        )
        self.assertEqual((await in_thread(talk, port))[0], b"555")

    @long_test
    async def test_lmtp_proxy_delivers_nothing_if_the_client_disconnects_during_data(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("lmtp_proxy", backend.ports["lmtp"])

        def leave() -> None:
            client = RawClient(port)
            client.say(b"LHLO mx\r\nMAIL FROM:<>\r\nRCPT TO:<%b>\r\nDATA\r\n" % ANNA.encode())
            client.until(b"354")
            client.say(b"Subject: half\r\n\r\nof it\r\n")
            client.close()

        await in_thread(leave)
        await self.wait_until_disconnected(sora)
        await in_thread(backend.deliver, message("whole"))
        self.assertEqual(await in_thread(backend.inbox), [message("whole")])
