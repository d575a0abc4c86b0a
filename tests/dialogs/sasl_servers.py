"""IMAP, POP3 and ManageSieve servers over one store, and a SASL client for each protocol."""

import re
from base64 import b64decode
from functools import partial
from typing import Any, Final

from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Factory
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from sora.auth.cache import VerifiedCache
from sora.auth.issuer_keys import IssuerKeys
from sora.auth.login import Authenticator
from sora.auth.plaintext_rule import permits_plaintext
from sora.auth.scram_keys import ProofVerifier
from sora.auth.sign_in_gate import SignInGate
from sora.auth.throttle import SignInThrottle
from sora.auth.tokens import RequiredClaims, SignedTokenVerifier
from sora.mail.filtering.compiled_scripts import ScriptPrograms, ScriptUseCases
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.mail.selected.maildrop import Maildrops
from sora.protocols.sasl.scram import DEFAULT_ITERATIONS
from sora.servers.managesieve import ManageSieveFactory, ManageSieveServices
from sora.servers.pop3 import Pop3Factory, Pop3Services
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import COST, MemoryDialogServer
from tests.unit.auth.issuer import AUDIENCE, ISSUER, Issuer

USER: Final = "jörg@example.org"
PASSWORD: Final = "pässword"
OTHER: Final = "other@example.org"
ALIAS: Final = "postmaster@example.org"
PEER: Final = IPv4Address("TCP", "192.0.2.1", 1)


class SecureTransport(StringTransport):
    """A transport that claims to use TLS."""

    def getPeerCertificate(self) -> None:  # noqa: N802
        """Return None: the client has sent no certificate."""


class Servers(MemoryDialogServer):
    """The servers, and an OAuth issuer whose tokens they accept."""

    def __init__(self) -> None:
        accounts = [Account(USER, PASSWORD, [ALIAS]), Account(OTHER, "x", [])]
        super().__init__(Dialog("sasl", accounts, {"defaults": "no"}, (), []))
        self.issuer = Issuer()

    def authenticators(self) -> Authenticator:
        """Return an authenticator for passwords, tokens and SCRAM."""
        keys = IssuerKeys(self.issuer, issuer=ISSUER, url=None, clock=self.clock.seconds)
        claims = RequiredClaims(issuer=ISSUER, audience=(AUDIENCE,), scope="mail")
        return Authenticator(
            self.store.accounts,
            self.clock,
            hashing=self.hashing(),
            bcrypt_cost=COST,
            cache=VerifiedCache(clock=self.clock.seconds),
            throttle=SignInThrottle(clock=self.clock.seconds),
            tokens=SignedTokenVerifier(keys, claims, ("RS256",)),
            proofs=ProofVerifier(self.store.accounts, iterations=DEFAULT_ITERATIONS),
        )

    def serve(self, protocol: str, authenticator: Authenticator) -> Factory:
        """Return a server of a protocol."""
        gate = SignInGate(authenticator, protocol, partial(permits_plaintext, insecure_auth=False, trusted_networks=()))
        connection_limits = self.connection_limits(protocol, 1_860.0, gate)
        if protocol == "imap":
            factory = self.imap()
            factory.services.connection_limits = connection_limits
            return factory
        if protocol == "pop3":
            drops = Maildrops(
                MailboxStateCache(self.store.mailboxes, self.store.feed), self.store.messages, self.reader
            )
            return Pop3Factory(Pop3Services(connection_limits, drops))
        scripts = ScriptUseCases(
            self.store.scripts,
            ScriptPrograms(self.store.scripts),
            self.store.audit_trail,
            max_script_size=5_000,
            max_scripts=2,
        )
        return ManageSieveFactory(ManageSieveServices(connection_limits, scripts))


class SaslClient:
    """A SASL client of one protocol. `said` is the server's last response."""

    begin: str
    """The command before the name of the mechanism."""
    good: str
    """The pattern of a successful response."""
    bad: str
    """The pattern of a permanent refusal."""
    later: str
    """The pattern of a temporary refusal."""
    challenge: str
    """The pattern of a challenge; the group is its base64."""
    ended: str
    """The pattern of the response to a session whose token has expired."""

    def __init__(self, factory: Factory, *, secure: bool = True, piece: int = 1 << 20) -> None:
        """Connect, and send in pieces of so many octets."""
        self._piece = piece
        self.protocol: Any = factory.buildProtocol(PEER)
        self.transport = (SecureTransport if secure else StringTransport)(peerAddress=PEER)
        self.protocol.makeConnection(self.transport)
        if secure:
            self.protocol.handshakeCompleted()
        self.greeting = self.said = self.transport.value().decode()

    def talk(self, data: bytes) -> str:
        """Send octets and return the response."""
        self.transport.clear()
        for at in range(0, len(data), self._piece):
            self.protocol.dataReceived(data[at : at + self._piece])
        return self.read_response()

    def read_response(self) -> str:
        """Return the response so far to the last octets that were sent."""
        self.said = self.transport.value().decode()
        return self.said

    def start(self, mechanism: str, initial: bytes | None = None) -> str:
        """Begin an exchange, perhaps with a response in base64."""
        return self.talk(
            self.begin.encode() + mechanism.encode() + (b"" if initial is None else b" " + initial) + b"\r\n"
        )

    def answer(self, line: bytes) -> str:
        """Answer a challenge with a line that is base64, or should be."""
        return self.talk(line + b"\r\n")

    def read_challenge(self) -> bytes:
        """Return the challenge that was made."""
        match = re.fullmatch(self.challenge, self.said)
        if match is None:
            raise AssertionError(f"this is no challenge: {self.said!r}")
        return b64decode(match[1])

    def offered(self) -> set[str]:
        """Return the mechanisms that the server offers."""
        raise NotImplementedError

    def close(self) -> None:
        """Hang up."""
        if not self.protocol.lost:
            self.protocol.connectionLost(Failure(ConnectionDone()))


class ImapClient(SaslClient):
    """IMAP (RFC 3501 6.2.2, RFC 4959)."""

    begin, good, bad, later = "a AUTHENTICATE ", r"a OK .*\r\n", r"a (NO|BAD) .*\r\n", r"a NO \[UNAVAILABLE\] .*\r\n"
    challenge, ended = r"\+ (.*)\r\n", r"\* BYE .*\r\n"

    def offered(self) -> set[str]:
        return set(re.findall(r"AUTH=(\S+)", self.talk(b"c CAPABILITY\r\n")))


class Pop3Client(SaslClient):
    """POP3 (RFC 5034)."""

    begin, good, bad, later = "AUTH ", r"\+OK .*\r\n", r"-ERR (?!\[SYS).*\r\n", r"-ERR \[SYS/TEMP\] .*\r\n"
    challenge, ended = r"\+ (.*)\r\n", r"-ERR \[AUTH\] .*\r\n"

    def offered(self) -> set[str]:
        found = re.search(r"^SASL (.*)\r$", self.talk(b"CAPA\r\n"), re.M)
        return set(found[1].split()) if found else set()


class ManageSieveClient(SaslClient):
    """ManageSieve (RFC 5804 2.1): answers are strings."""

    good, bad, later = r"OK .*\r\n", r"NO (?!\(TRY).*\r\n", r"NO \(TRYLATER\) .*\r\n"
    challenge, ended = r'"(.*)"\r\n', r"BYE .*\r\n"

    def start(self, mechanism: str, initial: bytes | None = None) -> str:
        more = b"" if initial is None else b" {%d+}\r\n%b" % (len(initial), initial)
        return self.talk(b'AUTHENTICATE "%b"%b\r\n' % (mechanism.encode(), more))

    def answer(self, line: bytes) -> str:
        return self.talk(b"{%d+}\r\n%b\r\n" % (len(line), line))

    def offered(self) -> set[str]:
        found = re.search(r'^"SASL" "(.*)"\r$', self.talk(b"CAPABILITY\r\n"), re.M)
        return set(found[1].split()) if found else set()


CLIENTS: Final = {"imap": ImapClient, "pop3": Pop3Client, "managesieve": ManageSieveClient}
