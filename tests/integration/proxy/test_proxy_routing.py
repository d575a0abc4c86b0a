"""Tests of proxy routing: master logins, backend maintenance, HTTP lookups and SCRAM."""

import hashlib
import hmac
import json
from base64 import b64decode, b64encode
from typing import Any

import attrs
from twisted.internet import reactor
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET, Site

from sora.app import control_requests
from sora.app.single_process import SingleProcessServer
from sora.storage.interfaces.masters import NewMaster
from tests.integration.proxy.conversations import try_sign_in
from tests.integration.proxy.proxying import ProxyTests
from tests.integration.serving import ANNA, HOST, PASSWORD, PASSWORD_HASH, in_thread
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test

SCRAM = '[auth]\nscram = "offer"'


class MasterTests(ProxyTests):
    """A proxy that verifies logins in its own database and logs in to backends as a master user."""

    async def proxy_with_database(self, port: int) -> int:
        """Start it, and return its port."""
        sora, answers = await self.serve(
            f'[servers.imap_proxy]\naddr = "{HOST}:0"\nremote_addrs = ["{HOST}:{port}"]\n'
            f'master_sasl_username = "front"\nmaster_sasl_password = "{PASSWORD}"\n',
            state=self.state / "front",
        )
        self.assertIsNotNone(sora.roles.storage)
        return answers.ports["imap_proxy"]

    async def test_new_password_closes_a_proxied_connection_that_is_never_idle(self) -> None:
        answers = {b"AUTHENTICATE": b"TAG OK in\r\n", b"LOGIN": b"TAG OK in\r\n", b"NOOP": b"* 1 FETCH (BODY[] {9}\r\n"}
        backend, _ = self.start_scripted_server(b"* OK [CAPABILITY IMAP4rev1 SASL-IR AUTH=PLAIN] ready\r\n", answers)
        client = await in_thread(try_sign_in, await self.proxy_with_database(backend))
        self.addCleanup(client.close)
        self.assertIn(b"FETCH", await in_thread(client.ask, b"b NOOP"))
        await self.store.accounts.set_password(self.account, PASSWORD_HASH)
        self.assertEqual(await in_thread(client.rest), b"")

    async def test_proxy_verifies_the_password_and_then_uses_a_master_login_at_the_backend(self) -> None:
        await self.store.masters.add(NewMaster(name="front", hash=PASSWORD_HASH))
        backend = await self.backend()
        port = await self.proxy_with_database(backend.ports["imap"])
        good = await in_thread(try_sign_in, port)
        self.addCleanup(good.close)
        self.assertTrue(good.greeting.startswith(b"a OK"), good.greeting)
        served = [
            one.user for one in backend.sora.roles.servers.find_factories("imap") for one in one.connections if one.user
        ]  # type: ignore[union-attr]
        self.assertEqual([(one.address, one.master) for one in served], [(ANNA, "front")])
        wrong = await in_thread(try_sign_in, port, b"LOGIN anna@example.org wrong")
        self.addCleanup(wrong.close)
        self.assertTrue(wrong.greeting.startswith(b"a NO [AUTHENTICATIONFAILED]"), wrong.greeting)

    # Covers A8 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_proxy_refuses_a_password_that_is_restricted_to_pop3(self) -> None:
        await self.store.masters.add(NewMaster(name="front", hash=PASSWORD_HASH))
        self.sql("UPDATE secrets SET protocols = '{pop3}'")
        backend = await self.backend()
        client = await in_thread(try_sign_in, await self.proxy_with_database(backend.ports["imap"]))
        self.addCleanup(client.close)
        self.assertTrue(client.greeting.startswith(b"a NO [AUTHENTICATIONFAILED]"), client.greeting)

    @long_test
    async def test_proxy_answers_unavailable_if_it_cannot_log_in_to_the_backend_as_master_user(self) -> None:
        backend = await self.backend()
        client = await in_thread(try_sign_in, await self.proxy_with_database(backend.ports["imap"]))
        self.addCleanup(client.close)
        self.assertTrue(client.greeting.startswith(b"a NO [UNAVAILABLE]"), client.greeting)


class MaintenanceTests(ProxyTests):
    """Two servers behind one proxy."""

    def send_request(self, sora: SingleProcessServer, command: str, **details: str) -> Any:
        """Send a proxy a control request, as `sora-admin backends` does."""
        assert sora.roles.servers is not None
        return control_requests.run_request(sora.roles.servers, {"errand": command, **details})

    async def served_by(self, sora: SingleProcessServer, port: int) -> str:
        """Return the backend that a new login gets."""
        again = await in_thread(try_sign_in, port)
        self.assertTrue(again.greeting.startswith(b"a OK"), again.greeting)
        (there,) = [row["backend"] for row in self.send_request(sora, "backends list") if row["connections"]]
        again.close()
        await self.wait_until_disconnected(sora)
        return str(there)

    @long_test
    async def test_proxy_keeps_users_off_a_backend_in_maintenance_even_after_a_restart(self) -> None:
        one, two = await self.backend(name="one"), await self.backend(name="two")
        ports = one.ports["imap"], two.ports["imap"]
        sora, port = await self.proxy("imap_proxy", *ports)
        client = await in_thread(try_sign_in, port)
        (home,) = [row["backend"] for row in self.send_request(sora, "backends list") if row["connections"]]
        self.assertEqual(self.send_request(sora, "backends maintenance", backend=home), 1)
        self.assertTrue((await in_thread(client.rest)).startswith(b"* BYE "))
        client.close()

        await self.wait_until_disconnected(sora)
        self.assertNotEqual(await self.served_by(sora, port), home)
        await sora.stopService()
        sora, port = await self.proxy("imap_proxy", *ports)
        self.assertNotEqual(await self.served_by(sora, port), home)
        self.send_request(sora, "backends undrain", backend=home)
        self.assertEqual(await self.served_by(sora, port), home)

    @long_test
    async def test_proxy_sends_a_user_to_the_pinned_backend_unless_that_backend_is_drained(self) -> None:
        one, two = await self.backend(name="one"), await self.backend(name="two")
        places = [f"{HOST}:{one.ports['imap']}", f"{HOST}:{two.ports['imap']}"]
        for place in places:
            sora, port = await self.proxy("imap_proxy", one.ports["imap"], two.ports["imap"])
            self.send_request(sora, "affinity set", user=ANNA, backend=place)
            self.assertEqual(await self.served_by(sora, port), place)
            await sora.stopService()
        sora, port = await self.proxy("imap_proxy", one.ports["imap"], two.ports["imap"])
        self.assertEqual(self.send_request(sora, "affinity list"), {ANNA: places[1]})
        self.send_request(sora, "backends drain", backend=places[1])
        self.assertEqual(await self.served_by(sora, port), places[0])
        self.send_request(sora, "affinity delete", user=ANNA)
        self.assertEqual(self.send_request(sora, "affinity list"), {})

    async def test_proxy_uses_new_backends_after_a_configuration_reload(self) -> None:
        backend = await self.backend()
        elsewhere, _ = self.start_scripted_server(b"* BYE no\r\n")
        sora, port = await self.proxy("imap_proxy", elsewhere)
        server = sora.configuration.servers["imap_proxy"]
        changed = attrs.evolve(server, remote_addrs=(f"{HOST}:{backend.ports['imap']}",))
        assert sora.roles.servers is not None
        sora.roles.servers.apply_configuration(attrs.evolve(sora.configuration, servers={"imap_proxy": changed}))
        client = await in_thread(try_sign_in, port)
        self.addCleanup(client.close)
        self.assertTrue(client.greeting.startswith(b"a OK"), client.greeting)
        self.assertEqual(len(self.send_request(sora, "backends list")), 1)

    async def test_draining_an_unknown_proxy_backend_fails_with_the_backend_name_in_the_error(self) -> None:
        backend = await self.backend()
        sora, _ = await self.proxy("imap_proxy", backend.ports["imap"])
        with self.assertRaisesRegex(ValueError, "no proxy on this node has the backend mail9"):
            self.send_request(sora, "backends drain", backend="mail9")


class LookupService(Resource):
    """An HTTP service that maps users to backends."""

    isLeaf = True  # noqa: N815  Twisted's name

    def __init__(self) -> None:
        super().__init__()
        self.answer: tuple[int, bytes] = (200, b"{}")
        self.asked: list[tuple[bytes, str | None]] = []

    def render_GET(self, request: Any) -> Any:  # noqa: N802  Twisted's name
        self.asked.append((request.uri, request.getHeader("authorization")))
        code, text = self.answer
        if not code:
            return NOT_DONE_YET
        request.setResponseCode(code)
        if code == 302:
            request.setHeader("Location", "/elsewhere")
        return text


class LookupTests(ProxyTests):
    """A proxy that asks an HTTP service."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.homes = LookupService()
        port: Any = reactor.listenTCP(0, Site(self.homes), interface=HOST)  # type: ignore[attr-defined]
        self.addCleanup(port.stopListening)
        self.settings_of_lookup = (
            f'remote_lookup = {{ url = "http://{HOST}:{port.getHost().port}/home?user=$email&ip=$ip", '
            'auth_token = "token", timeout = "30s", negative_ttl = "0s" }'
        )

    @long_test
    async def test_proxy_finds_the_backend_of_a_user_by_http_lookup(self) -> None:
        backend = await self.backend()
        elsewhere, heard = self.start_scripted_server(b"* OK [CAPABILITY IMAP4rev1] ready\r\n", {})
        _, port = await self.proxy("imap_proxy", elsewhere, settings=self.settings_of_lookup)
        self.homes.answer = 200, json.dumps({"server": f"{HOST}:{backend.ports['imap']}"}).encode()
        for _ in range(2):
            client = await in_thread(try_sign_in, port, f'LOGIN Anna+x@Example.org "{PASSWORD}"'.encode())
            self.assertTrue(client.greeting.startswith(b"a OK"), client.greeting)
            client.close()
        # One request, with the normalized, URL-encoded address and the token.
        self.assertEqual(self.homes.asked, [(b"/home?user=anna%40example.org&ip=127.0.0.1", "Bearer token")])
        _, port = await self.proxy("imap_proxy", backend.ports["imap"], settings=self.settings_of_lookup)
        for answer in ((404, b"nobody"), (200, b'{"server": null}')):
            self.homes.answer = answer
            client = await in_thread(try_sign_in, port)
            self.assertTrue(client.greeting.startswith(b"a OK"), client.greeting)
            client.close()
        self.assertFalse([line for line in heard if b"LOGIN" in line])

    async def test_proxy_routes_a_user_to_the_backend_pool_that_the_http_lookup_returns(self) -> None:
        backend = await self.backend()
        elsewhere, heard = self.start_scripted_server(
            b"* OK [CAPABILITY IMAP4rev1] ready\r\n", {b"LOGIN": b"A NO wrong\r\n"}
        )
        pools = f'''
[[pool]]
name = "old"
backends = ["{HOST}:{backend.ports["imap"]}"]
[[pool]]
name = "usual"
default = true
backends = ["{HOST}:{elsewhere}"]
remote_use_proxy_protocol = true
'''
        _, port = await self.proxy("imap_proxy", settings=self.settings_of_lookup + pools)
        for answer, outcome in (
            (b"{}", b"a NO [AUTHENTICATIONFAILED]"),
            (b'{"pool": "new"}', b"a NO [UNAVAILABLE]"),
            (b'{"pool": "old", "server": "127.0.0.1"}', b"a NO [UNAVAILABLE]"),
            (b'{"pool": "old"}', b"a OK"),
        ):
            self.homes.answer = 200, answer
            client = await in_thread(try_sign_in, port)
            self.assertTrue(client.greeting.startswith(outcome), (answer, client.greeting))
            client.close()
        self.assertEqual(len([line for line in heard if b"LOGIN" in line]), 1)
        self.assertTrue(any(line.startswith(b"QUIT\n") for line in heard), "without a PROXY header")

    @long_test
    async def test_proxy_contacts_no_backend_if_the_routing_lookup_fails(self) -> None:
        behind, heard = self.start_scripted_server(b"* OK [CAPABILITY IMAP4rev1 SASL-IR AUTH=PLAIN] ready\r\n", {})
        _, port = await self.proxy("imap_proxy", behind, settings=self.settings_of_lookup)
        for answer in (
            (0, b""),
            (302, b""),
            (500, b"{}"),
            (200, b"<html>"),
            (200, b'{"server": "198.51.100.7:143"}'),
            (200, b'{"server": "127.0.0.1:99999"}'),
            (200, b'{"server": ["127.0.0.1"]}'),
        ):
            self.homes.answer = answer
            client = await in_thread(try_sign_in, port)
            self.assertTrue(client.greeting.startswith(b"a NO [UNAVAILABLE]"), (answer, client.greeting))
            client.close()
        self.homes.answer = 403, b""
        client = await in_thread(try_sign_in, port)
        self.assertTrue(client.greeting.startswith(b"a NO [AUTHENTICATIONFAILED]"), client.greeting)
        client.close()
        self.assertEqual(heard, [])


class ScramTests(ProxyTests):
    """SCRAM authentication through the proxy to the backend (RFC 5802)."""

    def prove(self, port: int, password: str) -> bytes:
        """Sign in by SCRAM-SHA-256, and return the last answer."""

        def mac(key: bytes, text: bytes) -> bytes:
            return hmac.digest(key, text, "sha256")

        client = RawClient(port)
        first = f"n={ANNA},r=abcdefgh".encode()
        challenge = b64decode(client.ask(b"a AUTHENTICATE SCRAM-SHA-256 " + b64encode(b"n,," + first))[2:])
        nonce, salt, rounds = (part[2:] for part in challenge.split(b","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), b64decode(salt), int(rounds))
        bare = b"c=biws,r=" + nonce
        key = mac(salted, b"Client Key")
        signed = mac(hashlib.sha256(key).digest(), b",".join((first, challenge, bare)))
        proof = bytes(one ^ other for one, other in zip(key, signed, strict=True))
        answer = client.ask(b64encode(bare + b",p=" + b64encode(proof)))
        if answer.startswith(b"+ "):
            answer = client.ask(b"")
        client.close()
        return answer

    @long_test
    async def test_proxy_passes_a_scram_exchange_through_to_the_backend(self) -> None:
        sora, backend = await self.start(
            self.text('[server]\ntrusted_networks = ["127.0.0.1"]\n').replace("[auth]", SCRAM)
        )
        _, port = await self.proxy("imap_proxy", backend.ports["imap"])
        # The SCRAM verifier is stored at the first login with a plain password.
        (await in_thread(try_sign_in, backend.ports["imap"])).close()
        await self.until(lambda: self.sql("SELECT count(scram) FROM secrets") == [(1,)])
        # The backend hears of that a moment after the commit, and only then drops the account from its cache.
        assert sora.roles.servers is not None
        cache = sora.roles.servers.services.login_account_cache
        await self.until(lambda: (cached := cache.find_cached(ANNA)) is None or cached.credentials[0].scram is not None)
        self.assertRegex(await in_thread(self.prove, port, PASSWORD), rb"^a OK")
        self.assertRegex(await in_thread(self.prove, port, "wrong"), rb"^a NO \[AUTHENTICATIONFAILED\]")
