"""The client's side of a proxied session: signs the client in, here or at the backend, and then connects both."""

from abc import abstractmethod
from base64 import b64encode
from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Any, Final

import attrs
from twisted.internet.interfaces import IHalfCloseableProtocol
from zope.interface import implementer

from sora.auth.login import SignedIn
from sora.auth.sign_in_reception import SignInRefused, bar_sign_in
from sora.core import limits
from sora.core.errors import AuthenticationFailed, Impossible, SignInBarred
from sora.core.network.origin import UNKNOWN_ORIGIN, ForwardedOrigin
from sora.net.client_connection import SIGNED_OUT_TEXT, ClientConnection
from sora.net.connection_limits import CloseReason, ConnectionLimits
from sora.protocols.sasl.exchange import (
    LINE_MAX,
    PASSWORD_MECHANISMS,
    PROOF_MECHANISMS,
    TOKEN_LINE_MAX,
    TOKEN_MECHANISMS,
    MechanismTable,
    SaslExchange,
)
from sora.protocols.sasl.scram import ScramMechanism
from sora.protocols.sasl.steps import PasswordEvidence, SaslChallenge, SaslLookup, TokenEvidence
from sora.servers.proxy.backend_connection import (
    NO_BACKEND_TEXT,
    BackendConnection,
    BackendDeclined,
    BackendUnavailable,
    ChallengeSender,
    ForwardedCredentials,
    NoBackendAvailable,
    make_password_credentials,
)
from sora.servers.proxy.pool import BackendPool

QUIET_TIME: Final = 1.0
"""Seconds of silence after which an answer counts as complete, so that a closing message may follow."""
BUSY_TIME: Final = 10.0
"""Seconds after a backend has accepted a sign-in in which the timeout of another one shows only a long queue."""
HOPS_MAX: Final = 5
"""Maximum number of proxies in a row; more are taken for a loop."""
HALF_CLOSED_TIME_MAX: Final = 60.0
"""Seconds of silence until a client that has closed its sending side is disconnected: by then it has its answers."""
_RELAYED_MECHANISMS: Final[MechanismTable] = {"SCRAM-SHA-256": PROOF_MECHANISMS["SCRAM-SHA-256"], **TOKEN_MECHANISMS}
"""Mechanisms that are offered if the backends offer them; passwords are always accepted."""

LOGOUT_LINE_MAX: Final = 64
"""Maximum length of a command that may be the client's last one."""


@attrs.frozen(kw_only=True)
class BackendMaster:
    """The master with whose password the proxy opens accounts at the backends."""

    name: str
    password: bytes = attrs.field(repr=False)


@attrs.define(kw_only=True)
class ProxyServices[D]:
    """The services for the connections of one proxy; `D` is the exchange with its backends."""

    connection_limits: ConnectionLimits
    pool: BackendPool
    dialogue: D
    wait_for_capabilities: Callable[[], Awaitable[None]]
    """Waits until a backend has reported its capabilities, or none answers."""
    master: BackendMaster | None = None
    """Signs in at the backends after we have verified the user; None: the backends verify the users' own passwords."""
    greeting: str = "ready"


@lru_cache
def _find_relayed_mechanisms(offered: frozenset[str]) -> MechanismTable:
    return PASSWORD_MECHANISMS | {name: kind for name, kind in _RELAYED_MECHANISMS.items() if name in offered}


@implementer(IHalfCloseableProtocol)
class ProxyConnection[E](ClientConnection[E]):
    """One client's connection."""

    __slots__ = ("_forwarded_at", "_is_half_closed", "_joined", "asked", "client", "last", "link", "services")

    def __init__(self, services: ProxyServices[Any]) -> None:
        super().__init__(services.connection_limits)
        self.services = services
        self.client = UNKNOWN_ORIGIN
        """The client's data for the backend, complete from the sign-in on."""
        self.link: BackendConnection | None = None
        """The connection to the backend after the sign-in."""
        self._joined = False
        """Whether all input is forwarded."""
        self._forwarded_at = 0.0
        """When data was last forwarded."""
        self._is_half_closed = False
        """Whether the client has closed its sending side."""
        self.asked = False
        """Whether the client has sent something to which the backend has not answered."""
        self.last: bytes | None = None
        """The start of the client's latest line, empty if several came together; None: it has sent none."""

    # ------------------------------------------------------------ what a protocol supplies

    @abstractmethod
    async def sign_in_to_backend(
        self, link: BackendConnection, credentials: ForwardedCredentials, ask: ChallengeSender
    ) -> bool:
        """Sign in to a backend, and keep its answer for the client; returns whether the password was right.

        Raises `BackendUnavailable`, `BackendDeclined`.
        """

    @abstractmethod
    def track_answer(self, data: bytes) -> None:
        """Follow the backend's output as far as needed to recognise the end of an answer."""

    @property
    @abstractmethod
    def is_between_answers(self) -> bool:
        """Whether no answer of the backend seems to be in progress."""

    def handle_sign_out(self, link: BackendConnection, data: bytes) -> bool:
        """End the session if the client sends its last command, and keep the connection to the backend.

        False: the command must be forwarded, because the backend does not support that, or it is not the last one.
        """
        return False

    def format_session_close(self, why: CloseReason) -> bytes:
        """Return a closing message for a signed-in client, to be sent between two answers."""
        return self.format_close_reason(why)

    @abstractmethod
    def format_backend_lost(self) -> bytes:
        """Return the message that the backend is gone; empty if it has said so, or if none is possible now."""

    # ------------------------------------------------------------ signing in

    @property
    def mechanisms(self) -> MechanismTable:
        if self.services.master is not None:
            return super().mechanisms
        if not self.is_plaintext_allowed:
            return {}
        return _find_relayed_mechanisms(self.services.pool.mechanisms)

    async def sign_in(self, name: str, password: bytes, mechanism: str, *, acting_for: str = "") -> SignedIn:
        if self.services.master is None:
            return await self._forward_credentials(
                make_password_credentials(name, password, acting_for=acting_for), mechanism, self._cancel_challenge
            )
        return await self._sign_in_as_master(
            self.services.master, await super().sign_in(name, password, mechanism, acting_for=acting_for)
        )

    async def authenticate(self, mechanism: str, initial: bytes | None, ask: ChallengeSender) -> SignedIn:
        if self.services.master is not None:
            return await self._sign_in_as_master(
                self.services.master, await super().authenticate(mechanism, initial, ask)
            )
        self.refuse_cleartext()
        kind = self.mechanisms.get(mechanism)
        if kind is None:
            raise Impossible("this authentication mechanism is not supported")
        make = ScramMechanism if mechanism in PROOF_MECHANISMS else kind
        exchange = SaslExchange(make(), line_max=TOKEN_LINE_MAX if mechanism in TOKEN_MECHANISMS else LINE_MAX)
        step, first = exchange.start(initial), initial or b""
        while isinstance(step, SaslChallenge):
            first = await ask(b64encode(step.data))
            step = exchange.respond(first)
        match step:
            case PasswordEvidence():
                acting_for = step.authorization if step.acts_for_another else ""
                credentials = make_password_credentials(step.authentication, step.password, acting_for=acting_for)
            case TokenEvidence(authentication=name) | SaslLookup(name=name):
                credentials = ForwardedCredentials(mechanism, name, client_response=first)
            case _:
                raise Impossible("this authentication mechanism is not supported")
        return await self._forward_credentials(credentials, mechanism, ask)

    async def _cancel_challenge(self, challenge: bytes) -> bytes:
        """Cancel the challenge of a backend that asks for more than a password."""
        return b"*"

    async def _forward_credentials(
        self, credentials: ForwardedCredentials, mechanism: str, ask: ChallengeSender
    ) -> SignedIn:
        """Sign in with the client's own credentials, which the backend verifies."""
        self.refuse_cleartext()
        links: list[BackendConnection] = []

        async def verify(user: str) -> SignInRefused | None:
            try:
                link, is_welcome = await self._reach_account(user, credentials, ask)
            except SignInBarred as notice:
                return bar_sign_in(notice)
            except AuthenticationFailed:
                return SignInRefused("the lookup refuses")
            if is_welcome:
                links.append(link)
                return None
            return SignInRefused(f"{link.backend} refuses")

        self._is_verifying = True
        try:
            user = await self._count_sign_in(
                self.gate.admit_from_backend(
                    credentials.name,
                    credentials.password or credentials.initial_response,
                    verify,
                    mechanism=mechanism,
                    peer=self.peer,
                    acting_for=credentials.acting_for,
                )
            )
        except BaseException:
            for link in links:
                link.close()
            raise
        finally:
            self._is_verifying = False
        self.link = links[0]
        return self._record_sign_in(user, mechanism)

    async def _sign_in_as_master(self, master: BackendMaster, user: SignedIn) -> SignedIn:
        """Open the account of a user whom we have verified, with the master's password."""
        credentials = make_password_credentials(master.name, master.password, acting_for=user.address)
        try:
            link, is_welcome = await self._reach_account(user.address, credentials, self._cancel_challenge)
            if not is_welcome:
                self.log.error(
                    "{backend} refuses master_sasl_username", event="backend-refuses-master", backend=str(link.backend)
                )
                raise NoBackendAvailable(NO_BACKEND_TEXT)
            if self.ending is CloseReason.ENDED:
                # The sign-in was ended meanwhile, and the backend knows only the master.
                link.close()
                raise NoBackendAvailable(NO_BACKEND_TEXT)
        except BaseException:
            self.tally.is_relayed = True
            self.sign_out("no backend has opened the account")
            raise
        self.link = link
        return user

    async def _reach_account(
        self, user: str, credentials: ForwardedCredentials, ask: ChallengeSender
    ) -> tuple[BackendConnection, bool]:
        """Sign in to a user's backend, following moves and faults; also returns whether the password was right."""
        pool, began_at = self.services.pool, self.wheel.now()
        while True:
            self.pause_reading()
            cell = await pool.find_cell(user) if pool.has_cells else None
            link = await self._connect_backend(user)
            try:
                return link, await self._present_credentials(link, credentials, ask)
            except BackendUnavailable as error:
                is_busy = error.proven and self.wheel.now() - link.backend.signed_in_at < BUSY_TIME
                if not is_busy:
                    pool.record_failure(link.backend, error)
                if credentials.password is None or not link.has_better_backend:
                    raise NoBackendAvailable(NO_BACKEND_TEXT) from None
            except BackendDeclined as declined:
                is_outranked = pool.record_refusal(link.backend, user, declined.answer) and link.has_better_backend
                # Only a password can be presented again without the client.
                if credentials.password is None or not (is_outranked or await pool.should_retry(user, cell, began_at)):
                    raise

    def _connect_backend(self, user: str) -> Awaitable[BackendConnection]:
        # A client that closes its side after its commands must still get the answers.
        self.pause_reading()
        self.client = self.make_client_origin()
        return self.services.pool.connect_user(user, self.client)

    async def _present_credentials(
        self, link: BackendConnection, credentials: ForwardedCredentials, ask: ChallengeSender
    ) -> bool:
        """Sign in to a backend; the connection is closed if that fails."""
        link.set_timeout(limits.BACKEND_SIGN_IN_TIME_MAX)
        welcome = False
        try:
            welcome = await self.sign_in_to_backend(link, credentials, ask)
            if welcome:
                link.backend.refusals = 0
                link.backend.signed_in_at = self.wheel.now()
        finally:
            if not welcome:
                link.close()
        return welcome

    def make_client_origin(self) -> ForwardedOrigin:
        """Return the client's data for the backend. Raises `NoBackendAvailable` if proxies forward to each other."""
        origin = self.origin or UNKNOWN_ORIGIN
        hops = HOPS_MAX if origin.hops is None else origin.hops
        if hops <= 0:
            self.log.error("the proxies forward to each other: check their remote_addrs", event="proxies-in-a-circle")
            raise NoBackendAvailable(NO_BACKEND_TEXT)
        port = origin.port if origin.address else getattr(self.transport.getPeer(), "port", 0)
        return ForwardedOrigin(
            address=self.peer,
            port=port,
            tls=self.is_private,
            session=self.name,
            hops=hops - 1,
            ja4=origin.ja4 or self.client.ja4,
            authority=origin.authority,
        )

    # ------------------------------------------------------------ forwarding

    def join_backend(self, ahead: bytes) -> None:
        """Forward between client and backend until one closes; `ahead` is input after the client's last command."""
        link = self.link
        if link is None:
            raise RuntimeError("nobody has signed in")
        self.tally.is_relayed = True
        self.flush()
        self._forwarded_at = self.wheel.now()
        self.start_idle_timeout()
        self._joined = True
        if self._stopping:
            self.set_timeout(QUIET_TIME)
        if self.is_slow:
            link.transport.pauseProducing()
        link.start_forwarding(self)
        if ahead and not self._is_moving:
            self.asked, self.last = True, b""
            link.send(ahead)
        self._resume_reading()
        # The backend's answer was the last one.
        self.leaving = True

    def finish_conversation(self) -> None:
        if not self._joined:
            super().finish_conversation()

    @property
    def _is_moving(self) -> bool:
        """Whether the account is moving to another backend: further input would be lost, and is repeated there."""
        return self._stopping and self.ending is CloseReason.MOVED

    def forward_data(self, data: bytes) -> None:
        """Forward data of the backend to the client."""
        self._forwarded_at = self.wheel.now()
        self.asked = False
        self.sent += len(data)
        self.track_answer(data)
        self.transport.write(data)

    def dataReceived(self, data: bytes) -> None:
        if not self._joined:
            super().dataReceived(data)
        elif self._is_moving:
            return
        elif self.link is not None and not self.closing:
            if len(data) < LOGOUT_LINE_MAX and self.handle_sign_out(self.link, data):
                self.received += len(data)
                return
            self._forwarded_at = self.wheel.now()
            self.asked = True
            self.last = data[:LOGOUT_LINE_MAX] if data.find(b"\n") == len(data) - 1 else b""
            self.received += len(data)
            self.link.transport.write(data)

    def leave_backend(
        self, link: BackendConnection, answer: bytes, command: bytes = b"", confirmed: bytes = b""
    ) -> None:
        """Send the last answer, close, and keep the connection to the backend for another client.

        `command` signs the user out there, which a line that begins with `confirmed` confirms.
        """
        self.link, self.end_reason = None, SIGNED_OUT_TEXT
        self.send(answer)
        self.close()
        link.sign_out_user(command, confirmed)
        self.services.pool.keep_connection(link)

    def handle_backend_lost(self) -> None:
        """Handle that the backend has closed the connection."""
        if not (self.lost or self.closing):
            self.end_reason = "the backend has closed the connection"
            self.transport.write(self.format_backend_lost())
            self.close()

    def pauseProducing(self) -> None:
        super().pauseProducing()
        if self._joined and self.link is not None:
            self.link.transport.pauseProducing()

    def resumeProducing(self) -> None:
        super().resumeProducing()
        if self._joined and self.link is not None:
            self.link.transport.resumeProducing()

    def readConnectionLost(self) -> None:
        """Handle that the client has closed its sending side: the backend is told, and may still answer."""
        if not self._joined or self.link is None:
            self.transport.loseConnection()
        else:
            self._is_half_closed = True
            self.link.transport.loseWriteConnection()
            self.set_timeout(HALF_CLOSED_TIME_MAX)

    def writeConnectionLost(self) -> None:
        """Do nothing: we have closed our sending side ourselves."""

    # ------------------------------------------------------------ endings

    @property
    def is_idle(self) -> bool:
        if self._joined:
            return self.is_between_answers and self.wheel.now() - self._forwarded_at >= QUIET_TIME
        return super().is_idle

    def stop(self) -> None:
        super().stop()
        if self._joined and not (self.lost or self.closing):
            self.set_timeout(QUIET_TIME)

    def close_for_administrator(self) -> None:
        super().close_for_administrator()
        if self._joined and not (self.lost or self.closing):
            # A client that keeps sending commands is never idle.
            if self.is_between_answers:
                self.send(self.format_session_close(self.ending))
            self.close()

    def handle_timeout(self) -> None:
        if not self._joined:
            super().handle_timeout()
            return
        now = self.wheel.now()
        idle = HALF_CLOSED_TIME_MAX if self._is_half_closed else self.connection_limits.idle_timeout
        if self._stopping or now >= min(self.ends_at, self._valid_until):
            if not self.is_idle:
                self.set_timeout(QUIET_TIME)
                return
            reason = self.ending if self._stopping else self.timeout_reason
        elif now - self._forwarded_at < idle:
            self.set_timeout(min(self._forwarded_at + idle, self.ends_at, self._valid_until) - now)
            return
        else:
            reason = CloseReason.IDLE
        if not self._stopping:
            self.count_timeout()
        self.end_reason = reason.value
        if self.is_between_answers:
            self.send(self.format_session_close(reason))
        self.close()

    def handle_disconnect(self) -> None:
        if self.link is not None:
            self.link.close()
            self.link = None
        super().handle_disconnect()
