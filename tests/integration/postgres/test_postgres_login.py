"""Tests of logging in to an external PostgreSQL: passwords, server and client certificates, and host formats."""

import atexit
import datetime
import os
import struct
from functools import cache
from pathlib import Path
from typing import Any

import attrs
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from twisted.internet import endpoints, reactor
from twisted.internet.protocol import Factory, Protocol
from twisted.trial import unittest

from sora.core.errors import DatabaseUnavailable
from sora.storage.postgres.connection import trust
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.server_checks import examine_server
from sora.storage.postgres.connection.settings import DatabaseSettings
from tests.integration.database import Server
from tests.integration.postgres.tls_front import listen
from tests.support.needs import require
from tests.support.programs import free_ports

PASSWORD = 'it\'s a\\ 100% "strange" pass=wörd; ключ $1'
RULES = """
local all scram scram-sha-256
local all all trust
host all all 127.0.0.1/32 trust
host all all ::1/128 trust
"""


class Authority:
    """Certificates for the tests of this file, by one authority."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self.file, _ = self._write("ca", self._sign("ca", self._key, None), self._key)

    def issue(self, name: str) -> tuple[Path, Path]:
        """Write a certificate for a name, and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        return self._write(name, self._sign(name, key, name), key)

    def _sign(self, name: str, key: Any, host: str | None) -> x509.Certificate:
        now = datetime.datetime.now(datetime.UTC)
        subject, issuer = (x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, one)]) for one in (name, "ca"))
        builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer).public_key(key.public_key())
        builder = builder.serial_number(x509.random_serial_number()).not_valid_before(now - datetime.timedelta(days=1))
        builder = builder.not_valid_after(now + datetime.timedelta(days=1))
        builder = builder.add_extension(x509.BasicConstraints(ca=host is None, path_length=None), critical=True)
        if host is not None:
            builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
        return builder.sign(self._key, hashes.SHA256())

    def _write(self, name: str, certificate: x509.Certificate, key: Any) -> tuple[Path, Path]:
        files = self._folder / f"{name}.pem", self._folder / f"{name}.key"
        files[0].write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        files[1].touch(mode=0o600)
        files[1].write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
        )
        return files


@cache
def start_server_with_rules() -> Server:
    """Start a server on the loopback addresses and a socket, with `RULES`; once for all tests."""
    server = Server(listen_addresses="127.0.0.1,::1", port=str(free_ports(1)[0]))
    atexit.register(server.stop)
    server.execute("postgres", "CREATE ROLE scram LOGIN PASSWORD %s", (PASSWORD,))
    (server.directory / "data" / "pg_hba.conf").write_text(RULES)
    server.execute("postgres", "SELECT pg_reload_conf()")
    return server


class LoginTests(unittest.TestCase):
    """One server with rules, and TLS in front of it."""

    def setUp(self) -> None:
        self.server = start_server_with_rules()
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.authority = Authority(self.folder)
        self.patch(os, "environ", os.environ.copy())
        for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
            os.environ.pop(name, None)
        os.environ["HOME"] = str(self.folder)

    async def start_tls_front(self, *, asks: bool = False, **changed: Any) -> DatabaseSettings:
        """Start TLS for `localhost`, which may ask for certificates; returns how to reach the server through it."""
        socket = self.server.directory / f".s.PGSQL.{self.server.port}"
        clients = self.authority.file if asks else None
        listening = await listen(socket, *self.authority.issue("localhost"), clients=clients)
        self.addCleanup(listening.stopListening)
        port = listening.getHost().port
        return self.settings(hosts=("localhost",), port=port, sslmode="verify-full", **changed)

    def settings(self, **changed: Any) -> DatabaseSettings:
        return self.server.settings("postgres", **{"socket_dir": None, **changed})

    async def assert_connects(self, settings: DatabaseSettings) -> None:
        """Connect, check the user, and disconnect."""
        connection = await ConnectionOpener(settings, reactor).open()
        self.assertEqual(await connection.query("SELECT current_user"), [(settings.user,)])
        connection.close()

    async def read_connect_error(self, settings: DatabaseSettings) -> str:
        """Return why the server was not reached."""
        with self.assertRaises(DatabaseUnavailable) as caught:
            await self.assert_connects(settings)
        return str(caught.exception)

    async def test_database_client_trusts_the_ca_certificates_of_the_system_by_default(self) -> None:
        settings = await self.start_tls_front()
        self.patch(trust, "BUNDLES", (str(self.authority.file),))
        await self.assert_connects(settings)
        self.assertIn(
            "does not match host name", await self.read_connect_error(attrs.evolve(settings, hosts=("127.0.0.1",)))
        )
        self.patch(trust, "BUNDLES", (str(self.authority.issue("other")[0]),))
        self.assertIn("certificate verify failed", await self.read_connect_error(settings))

    async def test_postgresql_client_prefers_the_ca_file_from_the_environment_to_the_system_bundle(self) -> None:
        settings = await self.start_tls_front()
        self.patch(trust, "BUNDLES", (str(self.authority.issue("other")[0]),))
        os.environ["SSL_CERT_FILE"] = str(self.authority.file)
        self.addCleanup(os.unsetenv, "SSL_CERT_FILE")
        os.putenv("SSL_CERT_FILE", str(self.authority.file))
        await self.assert_connects(settings)

    async def test_unreadable_home_directory_does_not_prevent_connecting_to_postgresql(self) -> None:
        settings = await self.start_tls_front(ca_file=str(self.authority.file))
        # A symlink loop, which libpq cannot read even as root.
        (self.folder / ".postgresql").symlink_to(".postgresql")
        await self.assert_connects(settings)

    async def test_database_password_may_have_special_characters_and_is_not_shown_in_errors(self) -> None:
        roots = str(self.authority.file)
        settings = await self.start_tls_front(user="scram", password=PASSWORD, ca_file=roots)
        await self.assert_connects(settings)
        reason = await self.read_connect_error(attrs.evolve(settings, password=f"hush{PASSWORD}"))
        self.assertIn("password authentication failed", reason)
        self.assertNotIn("hush", reason)

    async def test_database_client_sends_its_certificate_if_postgresql_requires_one(self) -> None:
        settings = await self.start_tls_front(asks=True, ca_file=str(self.authority.file))
        certificate, key = self.authority.issue("sora")
        await self.assert_connects(attrs.evolve(settings, cert_file=str(certificate), key_file=str(key)))
        self.assertIn("certificate required", await self.read_connect_error(settings))

    async def test_database_host_may_be_an_ipv4_address_an_ipv6_address_or_a_socket_directory(self) -> None:
        require("IPv6")
        for host in ("127.0.0.1", "::1", str(self.server.directory)):
            examined = await examine_server(self.settings(hosts=(host,), sslmode="prefer"), reactor, unsafe=True)
            self.assertGreater(examined.free_connections, 0)

    async def test_database_connection_error_lists_each_host_with_the_reason_why_it_failed(self) -> None:
        hosts = ("/nowhere", "::1", "127.0.0.1")
        reason = await self.read_connect_error(self.settings(user="nobody", hosts=hosts))
        port = self.settings().port
        places = [f"/nowhere/.s.PGSQL.{port}", f"[::1]:{port}", f"127.0.0.1:{port}"]
        reasons = reason.removeprefix("cannot connect to PostgreSQL at ").split("; ")
        self.assertEqual([one.split(": ")[0] for one in reasons], places)
        self.assertIn('role "nobody" does not exist', reason)

    async def test_database_client_reports_a_postgresql_error_message_that_is_encoded_in_latin1(self) -> None:
        text = "SFATAL\0C28P01\0MPasswort-Authentifizierung für Benutzer »sora« fehlgeschlagen\0\0".encode("latin-1")

        class Refusing(Protocol):
            def dataReceived(self, data: bytes) -> None:
                self.transport.write(b"E" + struct.pack("!i", len(text) + 4) + text)
                self.transport.loseConnection()

        factory = Factory.forProtocol(Refusing)
        factory.noisy = False
        listening = await endpoints.TCP4ServerEndpoint(reactor, 0, interface="127.0.0.1").listen(factory)
        self.addCleanup(listening.stopListening)
        settings = self.settings(hosts=("127.0.0.1",), port=listening.getHost().port, sslmode="disable")
        self.assertIn("Passwort-Authentifizierung f\ufffdr Benutzer", await self.read_connect_error(settings))
