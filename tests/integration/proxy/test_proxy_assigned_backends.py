"""Tests of accounts that are assigned to one backend, and of moving them to another."""

from sora.app.single_process import SingleProcessServer
from tests.integration.proxy.proxying import ProxyTests, ScriptedServer
from tests.integration.serving import ANNA, HOST, PASSWORD, in_thread
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test

LMTP = {b"LHLO": b"250 behind\r\n", b"MAIL": b"250 OK\r\n", b"DATA": b"354 go\r\n", b".": b"250 kept\r\n"}


def signed_in(port: int) -> RawClient:
    """Return a client that has tried to sign in; `greeting` is the answer."""
    client = RawClient(port)
    client.greeting = client.ask(f'a LOGIN {ANNA} "{PASSWORD}"'.encode())
    return client


class AssignedBackendTests(ProxyTests):
    """Proxies that have a database, with two servers behind."""

    async def start_proxy_with_database(self, type: str, *ports: int) -> tuple[SingleProcessServer, int]:
        """Start a node that has only a proxy; returns it and its port."""
        addresses = ", ".join(f'"{HOST}:{port}"' for port in ports)
        database = self.text(state=self.state / "front").partition("[database]")[2]
        text = f"""
[process]
hostname = "localhost"
shutdown_timeout = "5s"
[embedded]
state = "{self.state}/front"
[servers.{type}]
addr = "{HOST}:0"
remote_addrs = [{addresses}]
[database]{database}
"""
        sora, answers = await self.start(text)
        return sora, answers.ports[type]

    @long_test
    async def test_proxy_connects_a_user_to_the_backend_that_the_account_is_assigned_to(self) -> None:
        backends = [await self.backend(name="one"), await self.backend(name="two")]
        ports = [one.ports["imap"] for one in backends]
        sora, port = await self.start_proxy_with_database("imap_proxy", *ports)
        # A proxy needs no object store.
        self.assertEqual(sora.roles.jobs.mail_jobs, [])  # type: ignore[union-attr]

        async def serving() -> list[bool]:
            return [
                any(
                    one.user
                    for factory in there.sora.roles.servers.find_factories("imap")
                    for one in factory.connections
                )
                for there in backends
            ]  # type: ignore[union-attr]

        for number in (0, 1, 0):
            await self.store.accounts.set_backend(self.account, f"{HOST}:{ports[number]}")
            # Proxies learn of the change with a delay.
            known = sora.roles.servers.services.login_account_cache.find_login_account  # type: ignore[union-attr]
            while (await known(ANNA)).backend != f"{HOST}:{ports[number]}":
                await self.pause(0.01)
            client = await in_thread(signed_in, port)
            self.addCleanup(client.close)
            self.assertTrue(client.greeting.startswith(b"a OK"), client.greeting)
            self.assertEqual(await serving(), [number == 0, number == 1])
            await self.store.accounts.set_backend(self.account, "")
            self.assertEqual(
                await in_thread(client.rest), b"* BYE your mail is on another server now, please reconnect\r\n"
            )
            await self.wait_until_disconnected(sora)

    @long_test
    async def test_proxy_answers_unavailable_if_the_account_is_assigned_to_an_unknown_backend(self) -> None:
        backend = await self.backend()
        await self.store.accounts.set_backend(self.account, "mail9")
        _, port = await self.start_proxy_with_database("imap_proxy", backend.ports["imap"])
        client = await in_thread(signed_in, port)
        self.addCleanup(client.close)
        self.assertTrue(client.greeting.startswith(b"a NO [UNAVAILABLE]"), client.greeting)

    @long_test
    async def test_proxy_holds_a_login_until_the_account_move_ends(self) -> None:
        backends = [await self.backend(name="one"), await self.backend(name="two")]
        ports = [f"{HOST}:{one.ports['imap']}" for one in backends]
        await self.store.accounts.set_backend(self.account, ports[0])
        sora, port = await self.start_proxy_with_database("imap_proxy", *(one.ports["imap"] for one in backends))
        before = await in_thread(signed_in, port)
        self.addCleanup(before.close)
        await self.store.accounts.pause(self.account, 30)
        self.assertTrue((await in_thread(before.rest)).startswith(b"* BYE "))
        waiting = in_thread(signed_in, port)
        await self.until(
            lambda: any(not one.user for one in sora.roles.servers.find_factories("imap_proxy").__next__().connections)
        )  # type: ignore[union-attr]
        self.assertFalse(waiting.called)
        self.assertTrue(await self.store.accounts.move_to_backend(self.account, ports[1], is_served_here=True))
        client = await waiting
        self.addCleanup(client.close)
        self.assertTrue(client.greeting.startswith(b"a OK"), client.greeting)
        # The proxy's probes of a backend do not sign in.
        factories = [next(there.sora.roles.servers.find_factories("imap")) for there in backends]
        self.assertEqual([sum(bool(one.user) for one in factory.connections) for factory in factories], [0, 1])

    @long_test
    async def test_lmtp_proxy_answers_451_if_the_account_moves_mid_delivery(self) -> None:
        one, heard = self.start_scripted_server(b"220 one\r\n", LMTP | {b"RCPT": b"250 OK\r\n"})
        await self.store.accounts.set_backend(self.account, f"{HOST}:{one}")
        sora, port = await self.start_proxy_with_database("lmtp_proxy", one)

        def begin() -> RawClient:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            client.until(b"250 ")
            client.say(b"MAIL FROM:<>\r\nRCPT TO:<anna@example.org>\r\nDATA\r\n")
            client.until(b"354")
            client.say(b"Subject: x\r\n\r\n")
            return client

        client = await in_thread(begin)
        self.addCleanup(client.close)
        await self.store.accounts.pause(self.account, 30)
        residents = sora.roles.servers.assigned_accounts  # type: ignore[union-attr]
        await self.until(lambda: all(one.has_moved for here in residents.routes.values() for one in here))  # type: ignore[union-attr]
        self.assertTrue((await in_thread(client.ask, b".")).startswith(b"451 4.4.2 "))
        self.assertNotIn(b".", heard)
        await self.store.accounts.pause(self.account, 0)
        self.assertEqual(await in_thread(client.ask, b"MAIL FROM:<>"), b"250 2.1.0 OK\r\n")
        self.assertTrue((await in_thread(client.ask, b"RCPT TO:<anna@example.org>")).startswith(b"250 "))

    @long_test
    async def test_lmtp_proxy_routes_aliases_and_subaddresses_to_the_backend_of_their_account(self) -> None:
        def accept_message(server: ScriptedServer, _: bytes) -> None:
            server.transport.write(b"250 OK\r\n")

        one, heard = self.start_scripted_server(b"220 one\r\n", LMTP | {b"RCPT": accept_message})
        two, others = self.start_scripted_server(b"220 two\r\n", LMTP | {b"RCPT": accept_message})
        bob = await self.store.accounts.create("bob@example.org", None, [], aliases=["b@example.org"])
        await self.store.accounts.set_backend(self.account, f"{HOST}:{one}")
        await self.store.accounts.set_backend(bob, f"{HOST}:{two}")
        _, port = await self.start_proxy_with_database("lmtp_proxy", one, two)

        def deliver() -> list[bytes]:
            client = RawClient(port)
            client.say(b"LHLO mx\r\n")
            client.until(b"250 ")
            client.say(b"MAIL FROM:<>\r\nRCPT TO:<Anna+x@example.org>\r\nRCPT TO:<b@example.org>\r\nDATA\r\n")
            client.until(b"354")
            client.say(b"Subject: x\r\n\r\n.\r\nQUIT\r\n")
            return client.until(b"221")

        self.assertEqual((await in_thread(deliver))[:2], [b"250 kept\r\n"] * 2)
        named = [[line for line in lines if line.startswith(b"RCPT")] for lines in (heard, others)]
        self.assertEqual(named, [[b"RCPT TO:<Anna+x@example.org>"], [b"RCPT TO:<b@example.org>"]])
