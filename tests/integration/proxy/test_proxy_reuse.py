"""A proxy keeps the connection of a client that has signed out for the next client, but no data of the first one."""

from functools import partial

from sora.app.single_process import SingleProcessServer
from sora.servers.proxy.pool import BackendPool
from tests.integration.proxy.conversations import GREETING, POP3, WELCOME, signed_in
from tests.integration.proxy.proxying import ProxyTests, ScriptedServer
from tests.integration.serving import ANNA, PASSWORD, in_thread, message
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test


def answer_logout(server: ScriptedServer, tag: bytes) -> None:
    """Answer LOGOUT."""
    server.transport.write(b"* BYE from the server\r\n%b OK done\r\n" % tag)
    server.transport.loseConnection()


REUSABLE_BACKEND = {
    **WELCOME,
    b"LOGIN": b"TAG OK [CAPABILITY IMAP4rev1 UNAUTHENTICATE] signed in\r\n",
    b"NOOP": b"TAG OK done\r\n",
    b"LOGOUT": answer_logout,
}
UNAUTHENTICATE_OK = b"TAG OK forgotten\r\n"


def run_session(port: int, *said: bytes) -> list[bytes]:
    """Log in, send the commands one by one, log out, and return the response to LOGOUT."""
    client = signed_in(port)
    for one in said:
        client.ask(one)
    client.say(b"z LOGOUT\r\n")
    answer = client.rest().splitlines()
    client.close()
    return answer


def _welcome(served: list[ScriptedServer], server: ScriptedServer, tag: bytes) -> None:
    served.append(server)
    server.transport.write(tag + b" OK [CAPABILITY IMAP4rev1 UNAUTHENTICATE] signed in\r\n")


class ReuseTests(ProxyTests):
    def pool(self, sora: SingleProcessServer) -> BackendPool:
        """Return the servers behind the proxy of a node."""
        assert sora.roles.servers is not None
        pool: BackendPool = next(iter(sora.roles.servers.find_factories("imap_proxy"))).services.pool
        return pool

    async def test_proxy_tells_the_backend_the_new_client_ip_when_it_reuses_a_connection(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])

        def visit(source: str) -> RawClient:
            return signed_in(port, source=source)

        served = set()
        for number in range(3):
            client = await in_thread(visit, f"127.0.0.{number + 5}")
            (there,) = [one for one in backend.sora.roles.servers.imap[0].connections if one.user]
            self.assertEqual(there.peer, f"127.0.0.{number + 5}")
            served.add(there)
            self.assertTrue((await in_thread(client.ask, b"b SELECT INBOX")).startswith(b"*"))
            await in_thread(client.until, b"b OK")
            await in_thread(client.say, b"c LOGOUT\r\n")
            self.assertEqual((await in_thread(client.rest)).splitlines()[1], b"c OK LOGOUT completed")
            client.close()
            await self.until(lambda: there.user is None)  # noqa: B023  awaited at once
        self.assertEqual(len(served), 1)

    async def test_imap_proxy_passes_logout_to_the_backend_only_if_a_command_is_still_unanswered(self) -> None:
        behind, heard = self.start_scripted_server(
            GREETING, {**REUSABLE_BACKEND, b"UNAUTHENTICATE": UNAUTHENTICATE_OK, b"STATUS": b"* STATUS x\r\n"}
        )
        _, port = await self.proxy("imap_proxy", behind)
        for said in ((), (b"b NOOP",), (b"b NOOP", b"c NOOP")):
            self.assertIn(b"* BYE logging out", await in_thread(run_session, port, *said))
        self.assertNotIn(b"z LOGOUT", heard)
        for said in ((b"b STATUS x",), (b"a NOOP\r\nb STATUS x",), (b"a NOOP\r\nb APPEND x {10+}",)):
            answer = await in_thread(run_session, port, *said)
            self.assertIn(b"* BYE from the server", answer, said)
        self.assertEqual(heard.count(b"z LOGOUT"), 3)

    async def test_proxy_reuses_a_backend_connection_only_after_a_successful_unauthenticate(self) -> None:
        for answer, expected in (
            (b"", 2),
            (b"TAG BAD what\r\n", 2),
            (b"TAG OK forgotten\r\n* BYE\r\n", 2),
            (UNAUTHENTICATE_OK, 1),
        ):
            served: list[ScriptedServer] = []
            behind, _ = self.start_scripted_server(
                GREETING, {**REUSABLE_BACKEND, b"LOGIN": partial(_welcome, served), b"UNAUTHENTICATE": answer}
            )
            sora, port = await self.proxy("imap_proxy", behind)
            await in_thread(run_session, port)
            (left,) = [link for spares in self.pool(sora)._spares.values() for link in spares._waiting]
            await self.until(lambda: left._input or not left.is_signing_out or not answer)  # noqa: B023  awaited at once
            client = await in_thread(signed_in, port)
            client.close()
            self.assertEqual(len(set(served)), expected, answer)

    @long_test
    async def test_client_cannot_spoof_its_ip_address_through_the_imap_proxy(self) -> None:
        backend = await self.backend()
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])
        client = await in_thread(signed_in, port)
        self.addCleanup(client.close)
        self.assertTrue((await in_thread(client.ask, b"b UNAUTHENTICATE")).startswith(b"b NO "))
        await in_thread(client.ask, b'c ID ("x-originating-ip" "192.0.2.9")')
        self.assertEqual([served.peer for served in backend.sora.roles.servers.imap[0].connections], ["127.0.0.1"])

    @long_test
    async def test_closed_proxy_session_no_longer_counts_towards_the_connection_limit_of_the_user(self) -> None:
        backend = await self.backend()
        sora, port = await self.proxy("imap_proxy", backend.ports["imap"], settings="max_connections_per_user = 1")
        for _ in range(3):
            self.assertIn(b"z OK LOGOUT completed", await in_thread(run_session, port))
            await self.wait_until_disconnected(sora)
        wrong = await in_thread(lambda: RawClient(port).ask(b"a LOGIN anna@example.org wrong"))
        self.assertTrue(wrong.startswith(b"a NO [AUTHENTICATIONFAILED]"), wrong)
        await self.wait_until_disconnected(sora)

    @long_test
    async def test_pop3_proxy_commits_deletions_at_quit_and_still_reuses_the_backend_connection(self) -> None:
        backend = await self.backend(POP3)
        for text in ("one", "two", "three"):
            await in_thread(backend.deliver, message(text))
        sora, port = await self.proxy("pop3_proxy", backend.ports["pop3"])

        def visit(source: str) -> list[bytes]:
            client = RawClient(port, source=source)
            said = (f"USER {ANNA}".encode(), f"PASS {PASSWORD}".encode(), b"DELE 1", b"QUIT")
            return [*map(client.ask, said), client.rest()]

        served = set()
        for left in (3, 2, 1):
            answers = await in_thread(visit, f"127.0.0.{left + 5}")
            self.assertEqual(answers[1], b"+OK %d messages\r\n" % left)
            self.assertEqual(answers[3:], [b"+OK 1 deleted, goodbye\r\n", b""])
            (there,) = next(iter(backend.sora.roles.servers.find_factories("pop3"))).connections
            self.assertEqual((there.user, there.peer), (None, f"127.0.0.{left + 5}"))
            served.add(there)
        self.assertEqual(len(served), 1)
        await self.wait_until_disconnected(sora)
