"""The IMAP proxy: handles commands until the sign-in, and forwards everything afterwards (RFC 3501 6.1, 6.2)."""

import re
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache
from typing import Any, Final

import attrs

from sora import __version__
from sora.core.errors import SoraError
from sora.core.network.origin import ForwardedOrigin
from sora.core.toolkit.value import value
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import CloseReason
from sora.observe import metrics
from sora.protocols.imap import codes, commands, framer, responses, states
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError
from sora.protocols.sasl.steps import SaslError
from sora.protocols.wire import client_hello, xclient
from sora.servers.proxy.backend_connection import (
    AnswerBoundaries,
    BackendConnection,
    BackendDeclined,
    ChallengeSender,
    ForwardedCredentials,
)
from sora.servers.proxy.imap_dialogue import ClientIdFields, ImapDialogue
from sora.servers.proxy.proxy_connection import ProxyConnection, ProxyServices

_BYE: Final = responses.bye("logging out")
SERVER_IDENTITY: Final = (("name", "sora"), ("version", __version__))
_OWN_CAPABILITIES: Final = re.compile(
    rb"AUTH=|STARTTLS\Z|LOGINDISABLED\Z|SASL-IR\Z|LITERAL[+-]\Z|ID\Z|LOGIN-REFERRALS\Z", re.I
)
"""Capabilities of the proxy itself, whatever its backends offer; a referral would bypass the proxy."""
_PLAIN_LOGIN: Final = re.compile(
    rb"([^\x00-\x20\x7f-\xff(){%*\"\\+]{1,64}) LOGIN"
    rb' ("?)([!#$&\'+-\[\]^-z|}~]{1,255})\2 ("?)([!#$&\'+-\[\]^-z|}~]{1,255})\4\r\n',
    re.I,
)
_LOGOUT_LINE: Final = re.compile(rb"([^\x00-\x20\x7f-\xff(){%*\"\\+]+) LOGOUT\r\n\Z", re.I)
_SESSION_TAG: Final = re.compile(r"[0-9A-Za-z._-]+\Z")
"""The name of a session that can be a tag."""
_BYE_LINE: Final = re.compile(rb"(?:\A|\n)\* BYE ", re.I)


@attrs.define(kw_only=True)
class ImapProxyServices(ProxyServices[ImapDialogue]):
    """The services for the connections of one IMAP proxy."""

    hidden_capabilities: frozenset[bytes] = frozenset()
    """Capabilities, in capitals, that are hidden before the sign-in."""
    cached_greeting: tuple[tuple[object, ...], bytes] = ((), b"")
    """The latest greeting, and the data from which it was made."""


@value
class PlainLogin:
    """A LOGIN command in its most common form: alone, and without literals or escapes."""

    tag: bytes
    user: str
    password: bytes


Event = framer.Event | PlainLogin


class ImapProxyRefusal(Exception):
    """A command is refused with BAD."""


class ImapProxyConnection(ProxyConnection[Event]):
    """One client's connection."""

    __slots__ = ("_answer", "_boundaries", "_can_unauthenticate", "_fields", "_framer", "_login_line")

    services: ImapProxyServices
    wants_client_hello = True
    """The backends may have filters by the client's TLS fingerprint."""

    def __init__(self, services: ImapProxyServices) -> None:
        super().__init__(services)
        self._framer: framer.ImapFramer | None = None
        self._login_line = b""
        """The LOGIN command that is being checked, if it was parsed without the framer."""
        self._fields: ClientIdFields = ()
        """The fields of the client's ID command."""
        self._answer: tuple[list[bytes], bytes] = ([], b"")
        """The backend's answer to the sign-in: the untagged lines, and the tagged one without its tag."""
        self._boundaries = AnswerBoundaries()
        self._can_unauthenticate = False
        """Whether the backend supports UNAUTHENTICATE, so that the connection can serve another client."""

    # ------------------------------------------------------------ input before the sign-in

    @property
    def login_framer(self) -> framer.ImapFramer:
        """The framer for the client's input until the sign-in, created when it is needed."""
        if self._framer is None:
            self._framer = framer.ImapFramer()
            if self._login_line:
                self._framer.feed(self._login_line)
        return self._framer

    def feed(self, data: bytes) -> list[Event]:
        if self._framer is None and not self._login_line:
            plain_login = _PLAIN_LOGIN.fullmatch(data)
            if plain_login is not None:
                self._login_line = data
                return [PlainLogin(plain_login[1], plain_login[3].decode("ascii"), plain_login[5])]
        return [*self.login_framer.feed(data)]

    def read_client_hello(self, data: bytes) -> bool:
        """Parse the first octets of TLS, empty if the transport gives up; return True if no more are needed."""
        try:
            hello = client_hello.parse(data)
        except ValueError:
            return True
        if hello is not None:
            self.client = ForwardedOrigin(ja4=hello.ja4)
        return hello is not None or not data

    def format_close_reason(self, why: CloseReason) -> bytes:
        return codes.format_close_reason(why.name, why.value)

    async def greet(self) -> None:
        services = self.services
        offered = services.pool.capabilities
        if offered is None:
            await services.wait_for_capabilities()
        if services.master is not None:
            self.send(responses.greeting(self.capability_line, services.greeting))
            return
        conditions = services.pool.capabilities, self.is_plaintext_allowed, self.is_starttls_offered
        if services.cached_greeting[0] != conditions:
            services.cached_greeting = conditions, responses.greeting(self.capability_line, services.greeting)
        self.send(services.cached_greeting[1])

    @property
    def capability_line(self) -> bytes:
        """The capabilities before the sign-in: those of the backends, with our own sign-in mechanisms."""
        return _format_capabilities(
            self.services.pool.capabilities,
            tuple(self.mechanisms),
            self.services.hidden_capabilities,
            starttls=self.is_starttls_offered,
        )

    # ------------------------------------------------------------ commands

    async def handle_event(self, event: Event) -> None:
        match event:
            case PlainLogin():
                await self._handle_command(event)
                self._login_line = b""
                if self._framer is not None:
                    self._queue_events(self._framer.resume())
            case framer.ImapCommandLine():
                await self._handle_command(event)
                if event.name in framer.WAITS_AFTER and not self._joined:
                    self._queue_events(self.login_framer.resume())
            case framer.LiteralOffered():
                self.send(responses.continuation())
                self._queue_events(self.login_framer.accept_literal())
            case framer.ImapCommandRefused():
                self.send(codes.format_refusal(event, stores_messages=False))
                self.count_error()
            case framer.ImapLineMalformed():
                self.send(responses.bad(event.tag, event.reason))
                self.count_error()
            case framer.ImapStreamLost():
                self.send(responses.bye(event.reason))
                self.leaving = True
            case framer.ImapRawLine():
                self._queue_events(self.login_framer.resume())

    def _queue_events(self, events: Sequence[Event]) -> None:
        for event in events:
            self.push_event(event)

    async def _handle_command(self, event: framer.ImapCommandLine | PlainLogin) -> None:
        tag = event.tag
        try:
            if isinstance(event, PlainLogin):
                _LOGIN_COUNTER.inc()
                await self.sign_in(event.user, event.password, "LOGIN")
                await self._start_session(tag)
                return
            run = _HANDLERS.get(event.name)
            if run is None:
                raise ImapProxyRefusal("sign in first")
            _COMMAND_COUNTERS[event.name].inc()
            await run(self, tag, ArgumentCursor(event.parts))
        except (ImapProxyRefusal, SaslError, ImapSyntaxError) as error:
            self.send(responses.bad(tag, str(error)))
            self.count_error()
        except BackendDeclined as error:
            self.send(b"%b %b\r\n" % (tag, error.answer))
        except SoraError as error:
            self.send(codes.format_error(tag, error))
            self.count_error()

    async def handle_capability(self, tag: bytes, cursor: ArgumentCursor) -> None:
        cursor.finish()
        self.send(responses.capability(self.capability_line) + responses.ok(tag, "CAPABILITY completed"))

    async def handle_noop(self, tag: bytes, cursor: ArgumentCursor) -> None:
        cursor.finish()
        self.send(responses.ok(tag, "completed"))

    async def handle_logout(self, tag: bytes, cursor: ArgumentCursor) -> None:
        cursor.finish()
        self.send(format_logout_answer(tag))
        self.leaving = True

    async def handle_id(self, tag: bytes, cursor: ArgumentCursor) -> None:
        """Handle ID, whose fields are forwarded to the backend."""
        self._fields = commands.IdCommand.parse(cursor).fields or ()
        cursor.finish()
        try:
            origin = xclient.parse_id_fields(self._fields, self.origin or ForwardedOrigin())
        except xclient.XclientMalformed as error:
            self.log.warn("the client data from a proxy is invalid: {error}", event="proxy-unclear", error=error)
        else:
            if self.is_trusted_proxy and origin != (self.origin or ForwardedOrigin()):
                self.set_client_origin(origin)
            elif origin.hops is not None:
                # A false value does no harm, and the count detects a proxy that forwards to itself.
                self.origin = attrs.evolve(self.origin or ForwardedOrigin(), hops=origin.hops)
        self.send(responses.identification(SERVER_IDENTITY) + responses.ok(tag, "ID completed"))

    async def handle_starttls(self, tag: bytes, cursor: ArgumentCursor) -> None:
        cursor.finish()
        if not self.is_starttls_offered:
            raise ImapProxyRefusal("STARTTLS is not offered here")
        if self.detect_starttls_injection(self.login_framer.octets_ahead):
            raise ImapProxyRefusal("data was sent after STARTTLS without waiting for its answer")
        self.send(responses.ok(tag, "begin TLS now"))
        self._framer, self._fields = None, ()
        self.begin_tls()

    async def handle_login(self, tag: bytes, cursor: ArgumentCursor) -> None:
        command = commands.LoginCommand.parse(cursor)
        cursor.finish()
        await self.sign_in(command.user, command.password.encode(), "LOGIN")
        await self._start_session(tag)

    async def handle_authenticate(self, tag: bytes, cursor: ArgumentCursor) -> None:
        command = commands.AuthenticateCommand.parse(cursor)
        cursor.finish()
        await self.authenticate(command.mechanism, command.initial, self._send_challenge)
        await self._start_session(tag)

    async def _send_challenge(self, challenge: bytes) -> bytes:
        """Send a challenge, and return the client's answer, which may be `*`."""
        self.send(responses.challenge(challenge))
        self._queue_events(self.login_framer.expect_line())
        event = await self.receive()
        while not isinstance(event, framer.ImapRawLine | framer.ImapCommandRefused | framer.ImapStreamLost):
            event = await self.receive()
        if not isinstance(event, framer.ImapRawLine):
            raise SaslError("the response is too long")
        return event.data

    # ------------------------------------------------------------ the backend

    async def sign_in_to_backend(
        self, link: BackendConnection, credentials: ForwardedCredentials, ask: ChallengeSender
    ) -> bool:
        answer = await self.services.dialogue.send_credentials(link, credentials, ask, self.client, self._fields)
        if answer is None:
            return False
        self._answer = answer
        return True

    async def _start_session(self, tag: bytes) -> None:
        """Send the backend's answer to the client, and start to forward."""
        untagged, tagged = self._answer
        self.send(b"".join([line + b"\r\n" for line in untagged]) + b"%b %b\r\n" % (tag, tagged))
        ahead = b"" if self._framer is None else self._framer.take_remaining()
        self._framer, self._answer = None, ([], b"")
        self._can_unauthenticate = b" UNAUTHENTICATE" in tagged
        self.join_backend(ahead)

    def handle_sign_out(self, link: BackendConnection, data: bytes) -> bool:
        if self.asked or self.is_slow or not self._can_unauthenticate or (last := _LOGOUT_LINE.match(data)) is None:
            return False
        session = self.client.session
        if not (_SESSION_TAG.match(session) and self._is_last_answered() and self.services.pool.can_reuse(link)):
            return False
        # The client does not know this tag, so it can neither sign out at the backend nor fake the answer.
        tag = session.encode()
        self.leave_backend(link, format_logout_answer(last[1]), tag + b" UNAUTHENTICATE\r\n", tag + b" OK")
        return True

    def _is_last_answered(self) -> bool:
        """Whether the backend seems to have answered the client's last command."""
        if self.last is None:
            return self.is_between_answers
        tail, tag = self._boundaries.tail, self.last.partition(b" ")[0]
        start = tail.rfind(b"\n", 0, -1) + 1
        return (
            bool(start and tag)
            and self.is_between_answers
            and tail.startswith((tag + b" OK", tag + b" NO", tag + b" BAD"), start)
        )

    def track_answer(self, data: bytes) -> None:
        self._boundaries.track(data)

    @property
    def is_between_answers(self) -> bool:
        return self._boundaries.is_between_lines

    def format_backend_lost(self) -> bytes:
        if not self.is_between_answers or _BYE_LINE.search(self._boundaries.tail):
            return b""
        return responses.bye("your mail cannot be reached for the moment, please reconnect", code=b"UNAVAILABLE")


def format_logout_answer(tag: bytes) -> bytes:
    """Return the answer to LOGOUT."""
    return b"%b%b OK LOGOUT completed\r\n" % (_BYE, tag)


@lru_cache
def _format_capabilities(
    offered: tuple[bytes, ...] | None, mechanisms: tuple[str, ...], hidden: frozenset[bytes], *, starttls: bool
) -> bytes:
    own = states.list_before_login(mechanisms, starttls=starttls)
    if offered is not None:
        own = (
            *(capability for capability in offered if not _OWN_CAPABILITIES.match(capability)),
            *(capability for capability in own if _OWN_CAPABILITIES.match(capability)),
        )
    return states.format_capabilities(own, hidden=hidden)


_HANDLERS: Final[dict[bytes, Callable[..., Awaitable[None]]]] = {
    b"CAPABILITY": ImapProxyConnection.handle_capability,
    b"NOOP": ImapProxyConnection.handle_noop,
    b"LOGOUT": ImapProxyConnection.handle_logout,
    b"ID": ImapProxyConnection.handle_id,
    b"STARTTLS": ImapProxyConnection.handle_starttls,
    b"LOGIN": ImapProxyConnection.handle_login,
    b"AUTHENTICATE": ImapProxyConnection.handle_authenticate,
}
_COMMAND_COUNTERS: Final[dict[bytes, Any]] = {
    name: metrics.IMAP_COMMANDS.labels(name.decode().lower()) for name in _HANDLERS
}
_LOGIN_COUNTER: Final = _COMMAND_COUNTERS[b"LOGIN"]


class ImapProxyFactory(ClientConnectionFactory[ImapProxyConnection]):
    """The connections of one IMAP proxy."""

    protocol = ImapProxyConnection
