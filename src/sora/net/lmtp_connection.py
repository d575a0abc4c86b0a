"""The common part of LMTP server and LMTP proxy: greeting, STARTTLS, XCLIENT and pipelined RCPT commands."""

from abc import abstractmethod
from typing import Final

from sora.core.network.origin import ForwardedOrigin
from sora.net.client_connection import ClientConnection
from sora.net.connection_limits import CloseReason
from sora.protocols.lmtp.commands import format_close_reason, reply
from sora.protocols.lmtp.core import BeginTls, LmtpCore, ReadXclient, ResolveRecipient, SendReply
from sora.protocols.lmtp.framer import Event, LmtpLine
from sora.protocols.wire import xclient

_PIPELINED_STARTTLS: Final = reply(501, "5.5.1", "data was sent after STARTTLS without waiting for its answer")


class LmtpConnectionBase[T](ClientConnection[Event]):
    """A connection with an LMTP core; `T` is the class of accepted recipients."""

    __slots__ = ("_core",)

    _core: LmtpCore[T]

    @abstractmethod
    def _make_core(self) -> LmtpCore[T]:
        """Return a new core for the present state of the connection."""

    def format_close_reason(self, why: CloseReason) -> bytes:
        return format_close_reason(why.name, why.value)

    async def greet(self) -> None:
        # Whether the connection uses TLS is known only now.
        self._core = self._make_core()
        self.send(self._core.make_greeting(self.connection_limits.get_readiness_note()))

    def send_step(self, step: SendReply) -> None:
        """Send a reply of the core, and close afterwards if the core asks for it."""
        self.send(step.data)
        self.leaving = self.leaving or step.close

    def restart_session(self, step: BeginTls | ReadXclient) -> None:
        """Start TLS and reset the session (RFC 3207 4.2), or take the client's address from a proxy."""
        if isinstance(step, ReadXclient):
            self._handle_xclient(step)
        elif self.detect_starttls_injection(self._core.held_octets):
            self.send(_PIPELINED_STARTTLS)
        else:
            self.send(step.data)
            self.begin_tls()
            self._core = self._make_core()

    def _handle_xclient(self, step: ReadXclient) -> None:
        """Reset the session for another client (Postfix' XCLIENT_README)."""
        before = self.origin or ForwardedOrigin()
        try:
            self.apply_xclient(step.attributes)
        except xclient.XclientMalformed as error:
            self.send(reply(501, "5.5.4", str(error)))
            return
        if self.origin is not None and self.origin.login != before.login:
            self.log.info(
                "the proxy's client has signed in there as {login}", event="proxy-client", login=self.origin.login
            )
        if not self.leaving:
            self.send(self._core.restart())

    async def collect_recipients(self, first: ResolveRecipient) -> list[SendReply | ResolveRecipient]:
        """Return this recipient and the core's steps for the RCPT commands that already wait behind it."""
        steps: list[SendReply | ResolveRecipient] = [first]
        while (event := self.peek_event()) is not None and isinstance(event, LmtpLine) and _is_rcpt(event):
            step = self._core.handle_event(await self.receive())
            if not isinstance(step, SendReply | ResolveRecipient):
                raise TypeError("a RCPT line is something else")
            steps.append(step)
            if isinstance(step, SendReply) and step.close:
                break
        return steps

    def process_early_input(self, event: Event) -> None:
        """Process input that was sent before the answer to DATA."""
        if (
            isinstance(event, LmtpLine)
            and event.text[:4].upper() == b"DATA"
            and self._core.held_octets
            and not self.leaving
        ):
            # The framer has paused at DATA. An empty input makes it go on with what it holds.
            self.dataReceived(b"")


def _is_rcpt(line: LmtpLine) -> bool:
    return line.text[:5].upper() == b"RCPT "
