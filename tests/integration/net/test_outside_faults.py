"""Each client of an outside server against each fault: a fault costs its timeout, and then the next server is asked.

`OutsideFaults` has the faults, and each of its subclasses is one client with its server.
"""

import ssl
import tempfile
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

from twisted.internet import reactor
from twisted.internet.ssl import PrivateCertificate
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from sora import aio
from sora.auth.oauth_client import IssuerDocuments
from sora.config.directory import DirectorySection, LdapSection, SqlDirectorySection
from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.core.errors import DatabaseUnavailable, DirectoryUnavailable, IssuerUnavailable, ObjectStoreUnavailable
from sora.core.network.tls_context import make_client_context
from sora.directory.sql_driver import SqlDirectoryConnection
from sora.relay import smtp, webhook_client
from sora.storage.interfaces.carrier import CarrierUnreachable, OutgoingLetter
from sora.storage.interfaces.webhooks import WebhookEvent
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.s3.client import S3ObjectStore
from sora.transport import tls_client
from tests.integration import database
from tests.integration.clients.postfix import Postfix
from tests.integration.net.faulty_hosts import BOTH, FIRST, SECOND, FaultyHosts
from tests.integration.proxy.proxying import ProxyTests
from tests.integration.s3 import fake_s3
from tests.integration.servers import ldap_server
from tests.integration.servers.issuer_server import IssuerServer
from tests.integration.serving import ANNA, PASSWORD
from tests.support.async_clients import NoAnswer, open_imap
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.webhook_sink import WebhookSink
from tests.unit.net.authorities import ROOT, Authority

TIMEOUT = 2.0
CERTIFICATE = Authority("outside.test", ROOT, hosts=[FIRST, SECOND, BOTH])
Request = Callable[[], Awaitable[object]]


@long_test
class OutsideFaults:
    """The faults. A request raises `unavailable` if no server has answered it."""

    unavailable: type[Exception]
    pair = (FIRST, SECOND)
    """The names by which the client's settings give it both hosts."""
    chooses_address = True
    """Whether the client goes on to a name's next address if the first one accepts connections, but does not work."""

    async def start_server(self) -> int | str:
        """Start the real server, and return its port or socket."""
        raise NotImplementedError

    async def make_client(self, *names: str) -> Request:
        """Return a function that sends one request to these hosts, at `self.port`."""
        raise NotImplementedError

    async def start_hosts(self: Any) -> FaultyHosts:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.ca_file, self.certificate_file = self.folder / "ca.pem", self.folder / "server.pem"
        self.ca_file.write_bytes(ROOT.pem)
        self.certificate_file.write_bytes(CERTIFICATE.private() + CERTIFICATE.pem)
        # An aborted connection ends in the next turn of the reactor.
        self.addCleanup(aio.sleep, reactor, 0)
        self.hosts = self.enterContext(FaultyHosts(await self.start_server(), self.folder))
        self.port = self.hosts.port
        return self.hosts

    async def assert_served(self: Any, *names: str) -> None:
        self.assertTrue(await (await self.make_client(*names))())

    async def assert_unavailable(self: Any, *names: str) -> None:
        request = await self.make_client(*names)
        with self.assertRaises(self.unavailable):
            await request()

    async def test_only_server_is_frozen(self) -> None:
        (await self.start_hosts()).freeze_first()
        await self.assert_unavailable(FIRST)

    async def test_first_server_is_frozen(self) -> None:
        (await self.start_hosts()).freeze_first()
        await self.assert_served(*self.pair)

    async def test_first_address_refuses(self) -> None:
        await self.start_hosts()
        await self.assert_served(BOTH)

    async def test_first_address_is_dead(self) -> None:
        (await self.start_hosts()).unplug_first()
        await self.assert_served(BOTH)

    async def test_server_is_behind_haproxy_which_restarts(self: Any) -> None:
        hosts, request = await self.start_hosts(), None
        for _ in range(2):
            with hosts.run_haproxy_at_first():
                request = request or await self.make_client(FIRST)
                self.assertTrue(await request())

    async def test_first_server_is_haproxy_without_a_backend(self) -> None:
        with (await self.start_hosts()).run_haproxy_at_first(has_server=False):
            await self.assert_served(*self.pair)


class ServerListFaults(OutsideFaults):
    """The faults for a client whose settings can name several servers."""

    async def test_first_address_is_frozen(self) -> None:
        (await self.start_hosts()).freeze_first()
        await (self.assert_served if self.chooses_address else self.assert_unavailable)(BOTH)


class PostgresTests(ServerListFaults, unittest.TestCase):
    unavailable = DatabaseUnavailable
    is_writable = True

    async def start_server(self) -> str:
        return f"{database.server().directory}/.s.PGSQL.{database.server().port}"

    async def make_client(self, *names: str) -> Request:
        settings = DatabaseSettings(
            hosts=names, port=self.port, name="postgres", writable=self.is_writable, connect_timeout=TIMEOUT
        )

        async def request() -> object:
            connection = await ConnectionOpener(settings, reactor).start()
            try:
                return await connection.query("SELECT 1")
            finally:
                connection.close()

        return request


class PostgresReadEndpointTests(PostgresTests):
    is_writable = False


class S3Tests(OutsideFaults, unittest.TestCase):
    unavailable = ObjectStoreUnavailable
    pair = (BOTH,)
    scheme = "https"

    async def start_server(self) -> int:
        tls = PrivateCertificate.loadPEM(self.certificate_file.read_bytes()).options()
        server = fake_s3.Server(reactor, tls=tls if self.scheme == "https" else None)
        self.addCleanup(server.stop)
        return urlsplit(server.endpoint).port

    async def make_client(self, name: str) -> Request:
        section = S3Section(
            endpoint=f"{self.scheme}://{name}:{self.port}",
            bucket="mail",
            path_style=True,
            region=fake_s3.REGION,
            access_key=fake_s3.ACCESS,
            secret_key=Secret(fake_s3.SECRET),
            ca_file=self.ca_file,
            timeout=TIMEOUT,
            connect_timeout=TIMEOUT,
            attempts_max=1 if name == FIRST else 2,
        )
        store = S3ObjectStore(section, reactor)
        self.addCleanup(store.close)

        async def request() -> bool:
            await store.put("key", bytes(100_000))
            return await store.get("key") == bytes(100_000)

        return request


class S3WithoutTlsTests(S3Tests):
    scheme = "http"


class RelayTests(ServerListFaults, unittest.TestCase):
    unavailable = CarrierUnreachable

    async def start_server(self) -> int:
        tls = f"smtpd_tls_security_level = encrypt\nsmtpd_tls_chain_files = {self.certificate_file}\n"
        postfix = Postfix(self.folder, 0, main=f"{tls}relay_transport = discard\n")
        self.addCleanup(postfix.stop)
        postfix.start()
        return postfix.port

    async def make_client(self, *names: str) -> Request:
        if names == (FIRST,):
            # With an alternative, the first host must not get these five minutes.
            self.patch(smtp, "GREETING_TIMEOUT", TIMEOUT)
        servers = tuple(smtp.SmtpServer(name, self.port) for name in names)
        settings = smtp.SmtpSettings(servers=servers, hostname="example.org", ca_file=ROOT.pem, connect_timeout=TIMEOUT)
        carrier = smtp.SmtpCarrier(settings, reactor)

        async def request() -> bool:
            try:
                accepted = await carrier.send(OutgoingLetter("a@example.org", "b@example.org", b"Subject: x\r\n\r\n"))
            finally:
                await carrier.close()
            return "queued" in str(accepted)

        return request


class DirectoryFaults(ServerListFaults):
    """The drivers block, and their libraries look names up themselves."""

    unavailable = DirectoryUnavailable
    section = DirectorySection(domains=("example.org",), timeout=TIMEOUT)

    def make_connection(self, *names: str) -> Any:
        raise NotImplementedError

    async def make_client(self: Any, *names: str) -> Request:
        require("mount", "root")
        connection = self.make_connection(*names)
        self.addCleanup(connection.close)
        return lambda: deferToThread(
            self.hosts.call_with_hosts_file, lambda: connection.find_by_addresses(["nobody@example.org"]) == []
        )

    async def test_first_server_freezes_while_it_is_in_use(self: Any) -> None:
        hosts = await self.start_hosts()
        hosts.forward_first()
        request = await self.make_client(FIRST, SECOND)
        self.assertTrue(await request())
        hosts.freeze_first()
        self.assertTrue(await request())


class LdapTests(DirectoryFaults, unittest.TestCase):
    chooses_address = False
    scheme = "ldaps"

    async def start_server(self) -> int:
        slapd = ldap_server.get_slapd()
        return urlsplit(slapd.tls_url if self.scheme == "ldaps" else slapd.url).port

    def make_connection(self, *names: str) -> Any:
        from sora.directory.ldap_driver import LdapConnection

        settings = LdapSection(base=ldap_server.SUFFIX, ca_file=ldap_server.get_slapd().certificate)
        return LdapConnection(self.section, settings, [f"{self.scheme}://{name}:{self.port}" for name in names])

    async def test_first_server_freezes_only_after_the_trial_handshake(self) -> None:
        (await self.start_hosts()).freeze_first()
        self.patch(type(self.make_connection()), "_try_handshake", lambda *_: None)
        await self.assert_served(FIRST, SECOND)


class LdapStartTlsTests(LdapTests):
    scheme = "ldap"


class SqlDirectoryTests(DirectoryFaults, unittest.TestCase):
    start_server = PostgresTests.start_server

    def make_connection(self, *names: str) -> Any:
        query = "SELECT 1 AS id, 'ann@example.org' AS address, '{}' AS aliases, '' AS password_hash"
        settings = SqlDirectorySection(
            hosts=names, port=self.port, name="postgres", user="sora", tls=False, query=query
        )
        return SqlDirectoryConnection(self.section, settings)


class IssuerTests(OutsideFaults, unittest.TestCase):
    unavailable = IssuerUnavailable
    pair = (BOTH,)

    async def start_server(self) -> int:
        return self.enterContext(IssuerServer(self.certificate_file))._server.server_port

    async def make_client(self, name: str) -> Request:
        documents = IssuerDocuments(reactor, time_max=TIMEOUT * (2 if name == BOTH else 1), ca=ROOT.pem)
        return lambda: documents.fetch_document(f"https://{name}:{self.port}/realm/.well-known/openid-configuration")


class WebhookTests(OutsideFaults, unittest.TestCase):
    unavailable = TimeoutError
    pair = (BOTH,)

    async def start_server(self) -> int:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate_file)
        self.sink = self.enterContext(WebhookSink(tls=context))
        return self.sink.server_address[1]

    async def make_client(self, name: str) -> Request:
        self.patch(webhook_client, "REQUEST_TIMEOUT", TIMEOUT * (2 if name == BOTH else 1))
        self.patch(tls_client, "_make_system_context", lambda: make_client_context(ca_file=ROOT.pem))
        client = webhook_client.WebhookClient(reactor)
        self.addCleanup(lambda: aio.start(client.close()))
        receiver = SimpleNamespace(url=f"https://{name}:{self.port}/", secrets=())

        async def request() -> bool:
            self.sink.requests.clear()
            failure = await client.post_event(receiver, WebhookEvent("1", "account.changed", datetime.now(UTC), {}))
            if failure is not None and failure.text.startswith("no answer in"):
                raise TimeoutError
            return failure is None and len(self.sink.requests) == 1

        return request


class BackendTests(ServerListFaults, ProxyTests):
    unavailable = NoAnswer

    async def start_server(self) -> int:
        return (await self.backend()).ports["imap"]

    async def make_client(self, *names: str) -> Request:
        _, proxy = await self.start(f"""
[embedded]
state = "{self.state}/proxy"
[servers.imap_proxy]
addr = "127.0.0.1:0"
remote_addrs = {[f"{name}:{self.port}" for name in names]}
remote_balance = "turns"
connect_timeout = "{TIMEOUT * (2 if BOTH in names else 1):.0f}s"
""")

        async def request() -> bool:
            (await open_imap(reactor, proxy.ports["imap_proxy"], ANNA, PASSWORD)).close()
            return True

        return request
