"""ManageSieve connections on a transport: signing in, each command, limits, stopping."""

from base64 import b64encode
from functools import partial
from ipaddress import ip_network

from twisted.internet.address import IPv4Address
from twisted.internet.defer import fail
from twisted.internet.error import ConnectionLost
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.auth.cache import VerifiedCache
from sora.auth.login import Authenticator
from sora.auth.plaintext_rule import permits_plaintext
from sora.auth.sign_in_gate import SignInGate
from sora.auth.throttle import SignInThrottle
from sora.core.errors import DatabaseUnavailable
from sora.mail.filtering.compiled_scripts import ScriptPrograms, ScriptUseCases
from sora.net.connection_limits import ConnectionLimits
from sora.net.timer_wheel import TimerWheel
from sora.protocols.sasl import passwords
from sora.servers.managesieve import ManageSieveFactory, ManageSieveProtocol, ManageSieveServices
from sora.storage.interfaces.model import NewMailbox
from tests.support.blocking_store import BlockingStore
from tests.unit.auth.login_case import COST, FakeHashing

USER, PASSWORD = "user@example.org", "geheim"
PLAIN = b64encode(f"\0{USER}\0{PASSWORD}".encode())
SIGN_IN = b'AUTHENTICATE "PLAIN" "%b"\r\n' % PLAIN


PROXIES = [ip_network("198.51.100.0/24")]


class SecureTransport(StringTransport):
    """A transport that is in TLS."""

    def getPeerCertificate(self) -> None:  # noqa: N802
        """Return no client certificate."""


class ManageSieveCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        store = self.store = BlockingStore(self.clock)
        hashed = passwords.hash_password(PASSWORD, cost=COST)
        self.successResultOf(store.accounts.create(USER, hashed, [NewMailbox("INBOX")]))
        gate = SignInGate(
            Authenticator(
                store.accounts,
                self.clock,
                hashing=FakeHashing(),
                throttle=SignInThrottle(clock=self.clock.seconds),
                bcrypt_cost=COST,
                cache=VerifiedCache(clock=self.clock.seconds),
            ),
            "managesieve",
            partial(permits_plaintext, insecure_auth=False, trusted_networks=()),
            max_connections_per_user=2,
        )
        self.services = ManageSieveServices(
            connection_limits=ConnectionLimits(
                protocol="managesieve",
                wheel=TimerWheel(self.clock),
                idle_timeout=1_860.0,
                gate=gate,
                max_connections=4,
                trusted_networks=PROXIES,
            ),
            scripts=ScriptUseCases(
                store.scripts, ScriptPrograms(store.scripts), store.audit_trail, max_script_size=5_000, max_scripts=2
            ),
        )
        self.factory = ManageSieveFactory(self.services)
        self.protocol, self.transport = self.connect()

    def connect(
        self, *, secure: bool = True, address: str = "192.0.2.1"
    ) -> tuple[ManageSieveProtocol, StringTransport]:
        peer = IPv4Address("TCP", address, 1)
        protocol = self.factory.buildProtocol(peer)
        transport = (SecureTransport if secure else StringTransport)(peerAddress=peer)
        protocol.makeConnection(transport)
        if secure:
            protocol.handshakeCompleted()
        self.addCleanup(lambda: protocol.lost or self.lose(protocol))
        return protocol, transport

    def lose(self, protocol: ManageSieveProtocol) -> None:
        protocol.connectionLost(Failure(ConnectionLost()))

    def talk(self, data: bytes) -> str:
        """Send octets and return the server's response."""
        self.transport.clear()
        self.protocol.dataReceived(data)
        return self.transport.value().decode()


class ProxyTests(ManageSieveCase):
    def test_managesieve_offers_and_accepts_xclient_only_for_trusted_proxies(self) -> None:
        self.assertNotIn("XCLIENT", self.transport.value().decode())
        self.assertEqual(
            self.talk(b"XCLIENT ADDR=192.0.2.9\r\n"), 'NO "XCLIENT is only allowed from trusted proxies"\r\n'
        )
        self.protocol, self.transport = self.connect(address="198.51.100.1")
        self.assertIn(b'"XCLIENT"\r\n', self.transport.value())
        self.assertEqual(self.talk(b"XCLIENT ADDR=here\r\n"), 'NO "ADDR must be an IP address"\r\n')
        said = b"XCLIENT ADDR=192.0.2.9 PORT=4190 SESSION=abc TTL=4\r\n"
        self.assertEqual(self.talk(said + SIGN_IN), 'OK "updated"\r\nOK "signed in"\r\n')
        self.assertEqual((self.protocol.peer, self.protocol.name), ("192.0.2.9", "abc"))
        self.assertEqual(self.talk(said), 'NO "XCLIENT is only allowed from trusted proxies"\r\n')
        # Otherwise the client could name another address and guess passwords from there.
        self.assertTrue(self.talk(b"UNAUTHENTICATE\r\n").startswith("NO "))


class SigningInTests(ManageSieveCase):
    def test_managesieve_greeting_lists_sasl_mechanisms_and_sieve_extensions(self) -> None:
        greeting = self.transport.value().decode()
        self.assertIn('"SASL" "PLAIN LOGIN"\r\n', greeting)
        self.assertRegex(greeting, '"SIEVE" "[^"]*fileinto [^"]*"\r\n')
        self.assertTrue(greeting.endswith('OK "sora ready"\r\n'))

    def test_managesieve_accepts_sasl_plain_with_and_without_an_initial_response(self) -> None:
        self.assertEqual(self.talk(b'AUTHENTICATE "PLAIN"\r\n'), '""\r\n')
        self.assertEqual(self.talk(b'"%b"\r\n' % PLAIN), 'OK "signed in"\r\n')
        self.assertEqual(self.talk(SIGN_IN), 'NO "you have signed in already"\r\n')
        self.assertIn(f'"OWNER" "{USER}"\r\n', self.talk(b"CAPABILITY\r\n"))
        self.assertEqual(self.talk(b"UNAUTHENTICATE\r\n"), 'OK "signed out"\r\n')
        self.assertEqual(self.talk(SIGN_IN), 'OK "signed in"\r\n')

    def test_managesieve_prompts_for_the_name_and_then_the_password_in_sasl_login(self) -> None:
        self.assertEqual(self.talk(b'AUTHENTICATE "LOGIN"\r\n'), '"VXNlcm5hbWU6"\r\n')
        self.assertEqual(self.talk(b'"%b"\r\n' % b64encode(USER.encode())), '"UGFzc3dvcmQ6"\r\n')
        self.assertEqual(self.talk(b'"%b"\r\n' % b64encode(PASSWORD.encode())), 'OK "signed in"\r\n')

    def test_managesieve_refuses_a_cancelled_sasl_exchange_and_a_wrong_password(self) -> None:
        self.talk(b'AUTHENTICATE "PLAIN"\r\n')
        self.assertRegex(self.talk(b'"*"\r\n'), '^NO "')
        wrong = b64encode(f"\0{USER}\0no".encode())
        self.assertRegex(self.talk(b'AUTHENTICATE "PLAIN" "%b"\r\n' % wrong), '^NO "')
        self.assertRegex(self.talk(b"LISTSCRIPTS\r\n"), '^NO "sign in first"')

    def test_managesieve_authenticate_without_tls_gets_encrypt_needed(self) -> None:
        self.protocol, self.transport = self.connect(secure=False)
        self.assertIn('"SASL" ""\r\n', self.transport.value().decode())
        self.assertEqual(
            self.talk(SIGN_IN), 'NO (ENCRYPT-NEEDED) "signing in requires an encrypted connection (TLS)"\r\n'
        )

    def test_managesieve_login_gets_trylater_during_a_database_outage(self) -> None:
        login = self.store.accounts.find_login_account
        self.patch(
            self.store.accounts, "find_login_account", lambda _: fail(DatabaseUnavailable("the database is away"))
        )
        self.assertEqual(self.talk(SIGN_IN), 'NO (TRYLATER) "the database is away"\r\n')
        self.patch(self.store.accounts, "find_login_account", login)
        self.assertEqual(self.talk(SIGN_IN), 'OK "signed in"\r\n')

    def test_managesieve_limits_the_connections_per_account(self) -> None:
        self.talk(SIGN_IN)
        for wanted in ("OK", "NO (TRYLATER)"):
            self.protocol, self.transport = self.connect()
            self.assertTrue(self.talk(SIGN_IN).startswith(wanted))
        self.lose(self.protocol)
        self.protocol, self.transport = self.connect()
        self.assertTrue(self.talk(SIGN_IN).startswith("NO (TRYLATER)"))

    def test_managesieve_connection_over_the_limit_gets_bye_trylater(self) -> None:
        connections = [self.connect() for _ in range(4)]
        self.assertEqual(connections[-1][1].value(), b'BYE (TRYLATER) "too many connections"\r\n')
        self.assertTrue(connections[-1][1].disconnecting)


class ScriptTests(ManageSieveCase):
    def setUp(self) -> None:
        super().setUp()
        self.talk(SIGN_IN)

    def test_managesieve_supports_every_step_from_uploading_a_script_to_deleting_it(self) -> None:
        self.assertEqual(self.talk(b'HAVESPACE "my rules" 5000\r\n'), 'OK "there is room for the script"\r\n')
        self.assertEqual(self.talk(b'PUTSCRIPT "my rules" {7+}\r\nkeep;\r\n\r\n'), 'OK "stored"\r\n')
        self.assertEqual(self.talk(b'SETACTIVE "my rules"\r\n'), 'OK "done"\r\n')
        self.assertEqual(self.talk(b'RENAMESCRIPT "my rules" "r\xc3\xbcles"\r\n'), 'OK "renamed"\r\n')
        self.assertEqual(self.talk(b"LISTSCRIPTS\r\n"), '"rüles" ACTIVE\r\nOK\r\n')
        self.assertEqual(self.talk('GETSCRIPT "rüles"\r\n'.encode()), "{7}\r\nkeep;\r\n\r\nOK\r\n")
        self.assertRegex(self.talk('DELETESCRIPT "rüles"\r\n'.encode()), r"^NO \(ACTIVE\) ")
        self.assertEqual(self.talk(b'SETACTIVE ""\r\n'), 'OK "done"\r\n')
        self.assertEqual(self.talk('DELETESCRIPT "rüles"\r\n'.encode()), 'OK "deleted"\r\n')

    def test_managesieve_refuses_an_invalid_script_and_gives_the_line_number(self) -> None:
        self.assertRegex(self.talk(b'PUTSCRIPT "a" "fileinto;"\r\n'), '^NO "line 1, column 1: fileinto')
        self.assertRegex(self.talk(b'CHECKSCRIPT "if"\r\n'), '^NO "line 1')
        self.assertEqual(self.talk(b"LISTSCRIPTS\r\n"), "OK\r\n")

    def test_failed_managesieve_commands_get_response_codes_such_as_nonexistent(self) -> None:
        for name in (b"a", b"b"):
            self.talk(b'PUTSCRIPT "%b" "keep;"\r\n' % name)
        for command, code in (
            (b'PUTSCRIPT "c" "keep;"', "QUOTA/MAXSCRIPTS"),
            (b'HAVESPACE "c" 10', "QUOTA/MAXSCRIPTS"),
            (b'HAVESPACE "a" 5001', "QUOTA/MAXSIZE"),
            (b'GETSCRIPT "x"', "NONEXISTENT"),
            (b'SETACTIVE "x"', "NONEXISTENT"),
            (b'RENAMESCRIPT "a" "b"', "ALREADYEXISTS"),
        ):
            self.assertTrue(self.talk(command + b"\r\n").startswith(f"NO ({code}) "), command)
        self.assertRegex(self.talk(b'PUTSCRIPT "\xff" "keep;"\r\n'), '^NO "the script\'s name is not valid UTF-8"')
        self.assertRegex(self.talk(b'PUTSCRIPT "" "keep;"\r\n'), '^NO "the script\'s name is empty"')

    def test_managesieve_echoes_the_tag_of_noop_and_disconnects_after_logout(self) -> None:
        self.assertEqual(self.talk(b'NOOP "x"\r\n'), 'OK (TAG "x") "done"\r\n')
        self.assertEqual(self.talk(b"LOGOUT\r\n"), 'OK "goodbye"\r\n')
        self.assertTrue(self.transport.disconnecting)

    def test_managesieve_sends_bye_after_too_many_unknown_commands(self) -> None:
        said = self.talk(b"EHLO\r\n" * 100)
        self.assertIn('NO "unknown command EHLO"\r\n', said)
        self.assertTrue(said.endswith('BYE "too many errors"\r\n'))

    def test_managesieve_sends_bye_at_server_shutdown(self) -> None:
        stopped = self.factory.drain()
        self.assertTrue(
            self.transport.value().endswith(b'BYE (TRYLATER) "the server is stopping, please reconnect"\r\n')
        )
        self.assertNoResult(stopped)
        self.lose(self.protocol)
        self.successResultOf(stopped)

    def test_managesieve_closes_an_idle_connection_with_bye(self) -> None:
        self.transport.clear()
        for _ in range(40):
            self.clock.advance(60)
        self.assertEqual(self.transport.value(), b'BYE "idle for too long"\r\n')
