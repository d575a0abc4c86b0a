"""The common part of POP3 server and POP3 proxy: commands for signing in (RFC 1939 7, 5034 4)."""

from abc import abstractmethod

from sora.net.client_connection import ClientConnection
from sora.protocols.pop3 import responses
from sora.protocols.pop3.commands import Event, Pop3LineMalformed, Pop3LineTooLong
from sora.protocols.pop3.responses import ok
from sora.protocols.sasl.steps import SaslError
from sora.protocols.wire import xclient


class Pop3ConnectionBase(ClientConnection[Event]):
    """A connection with the commands for signing in; `user_name` is the argument of USER."""

    __slots__ = ()

    user_name: bytes | None

    @abstractmethod
    async def start_session(self) -> None:
        """Start the session of the client that has just signed in."""

    def expect_response(self) -> None:
        """Prepare the framer for the client's response to a challenge."""

    async def handle_xclient(self, attributes: bytes) -> None:
        """Handle XCLIENT, by which a proxy names its client."""
        if not self.is_trusted_proxy:
            raise Pop3LineMalformed("XCLIENT is only allowed from trusted proxies")
        try:
            self.apply_xclient(attributes.decode("latin-1"))
        except xclient.XclientMalformed as error:
            raise Pop3LineMalformed(str(error)) from None
        if not self.leaving:
            self.send(ok("updated"))

    async def handle_user(self, name: bytes) -> None:
        """Handle USER."""
        self.refuse_cleartext()
        self.user_name = name.strip()
        # The answer is the same for unknown names, so that it does not reveal which accounts exist.
        self.send(ok("send PASS"))

    async def handle_pass(self, password: bytes) -> None:
        """Handle PASS."""
        self.refuse_cleartext()
        name, self.user_name = self.user_name, None
        if name is None:
            raise Pop3LineMalformed("send USER before PASS")
        try:
            text = name.decode()
        except UnicodeDecodeError:
            raise Pop3LineMalformed("the user name is not valid UTF-8") from None
        await self.sign_in(text, password, "USER")
        await self.start_session()

    async def handle_auth(self, mechanism: bytes | None = None, initial: bytes | None = None) -> None:
        """Handle AUTH."""
        if mechanism is None:
            # Older clients use AUTH without arguments to list the mechanisms.
            self.send(responses.format_lines("mechanisms follow", *self.mechanisms))
            return
        await self.authenticate(mechanism.decode("ascii", "replace").upper(), initial, self._send_challenge)
        await self.start_session()

    async def _send_challenge(self, challenge: bytes) -> bytes:
        self.send(b"+ %b\r\n" % challenge)
        self.expect_response()
        answer = await self.receive()
        if isinstance(answer, Pop3LineTooLong):
            raise SaslError("the response is too long")
        return answer
