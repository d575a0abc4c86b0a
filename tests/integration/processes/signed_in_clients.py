"""An account with every way in, and clients that use each of them on every protocol that it opens."""

import base64
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from docs.generator.access import WayIn

from sora.transport.lean_transport import clear_tls_errors
from tests.integration.processes.operated_case import PASSWORD, OperatedNode
from tests.support.blocking_clients import BrokenPromise, JmapSocket, LineClient, expect, make_basic_header, request

_MAIL: Final = ("imap", "pop3", "managesieve")
PROTOCOLS: Final = {
    WayIn.PASSWORD: (*_MAIL, "jmap"),
    WayIn.SESSION: ("jmap",),
    WayIn.APP_PASSWORD: (*_MAIL, "jmap"),
    WayIn.TOKEN: (*_MAIL, "jmap"),
    WayIn.CERTIFICATE: _MAIL,
    WayIn.MASTER: (*_MAIL, "jmap"),
    WayIn.SHARE: ("imap",),
}
_ANSWERS: Final = {"imap": rb"a |\* BYE", "pop3": rb"\+OK|-ERR", "managesieve": rb"OK|NO|BYE"}
_GREETINGS: Final = {"imap": rb"\* OK", "pop3": rb"\+OK", "managesieve": rb"OK"}
_SIGN_INS: Final = {"imap": "a AUTHENTICATE {} {}", "pop3": "AUTH {} {}", "managesieve": 'AUTHENTICATE "{}" "{}"'}


class MailClient(LineClient):
    """A connection by IMAP, POP3 or ManageSieve, with TLS."""

    def __init__(self, port: int, protocol: str, context: ssl.SSLContext, mechanism: str, response: str) -> None:
        super().__init__(("127.0.0.1", port))
        self._protocol = protocol
        self.probe = "a NOOP" if protocol == "imap" else "NOOP"
        try:
            self._file.close()
            self._socket = context.wrap_socket(self._socket)
            self._file = self._socket.makefile("rb")
            self.read_until(_GREETINGS[protocol])
            self.send(_SIGN_INS[protocol].format(mechanism, base64.b64encode(response.encode()).decode() or "="))
            # A refused token gets a challenge with the reason.
            answer = self.read_until(_ANSWERS[protocol] + rb'|\+ |"ey|\{')[-1]
            expect(answer.startswith((b"a OK", b"+OK", b"OK")), f"refused: {answer!r}")
        except BaseException:
            self.close()
            raise

    def is_answered(self) -> bool:
        return self.ask(self.probe, _ANSWERS[self._protocol]).startswith(("a OK", "+OK", "OK"))


class SignedInAccount:
    """The open clients of one account on one node."""

    def __init__(
        self, node: OperatedNode, address: str, secrets: dict[WayIn, str], master: str, colleague: str
    ) -> None:
        """`secrets` has the app password, the token, and the file of the certificate."""
        self._node, self._master, self._colleague = node, master, colleague
        self.address = address
        self._secrets = {WayIn.PASSWORD: PASSWORD, WayIn.MASTER: PASSWORD, WayIn.SHARE: PASSWORD, **secrets}
        self._secrets[WayIn.SESSION] = self.open_session()
        self.clients = {(way, protocol): self._connect(way, protocol) for way in WayIn for protocol in PROTOCOLS[way]}

    def close(self) -> None:
        for client in self.clients.values():
            client.close()

    def open_session(self) -> str:
        """Sign in to the user API with the main password, and return the token."""
        body = {"email": self.address, "password": PASSWORD}
        status, answer, _ = request(("127.0.0.1", self._node.ports["web"]), "POST", "/user/v1/auth/login", {}, body)
        expect(status == 200, f"no session: {answer}")
        return str(answer["token"])

    def _connect(self, way: WayIn, protocol: str) -> MailClient | JmapSocket:
        name = {WayIn.MASTER: f"{self.address}*{self._master}", WayIn.SHARE: self._colleague}.get(way, self.address)
        secret = self._secrets[way]
        if protocol == "jmap":
            is_bearer = way in (WayIn.SESSION, WayIn.TOKEN)
            header = {"Authorization": f"Bearer {secret}"} if is_bearer else make_basic_header(name, secret)
            web = "127.0.0.1", self._node.ports["web"]
            expect(request(web, "GET", "/.well-known/jmap", header)[0] == 200, "refused")
            return JmapSocket(web, header)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        mechanism, response = "PLAIN", f"\0{name}\0{secret}"
        if way is WayIn.TOKEN:
            mechanism, response = "OAUTHBEARER", f"n,,\1auth=Bearer {secret}\1\1"
        elif way is WayIn.CERTIFICATE:
            context.load_cert_chain(secret)
            mechanism, response = "EXTERNAL", name
        client = MailClient(self._node.ports[protocol], protocol, context, mechanism, response)
        if way is WayIn.SHARE:
            client.probe = f'a STATUS "Other Users/{self._name_owner()}/INBOX" (MESSAGES)'
        return client

    def _name_owner(self) -> str:
        local, _, domain = self.address.partition("@")
        return local if self._colleague.endswith(f"@{domain}") else self.address

    def keep_alive(self) -> None:
        """Give a sign of life on the WebSockets, which nobody reads while the server waits for a pong."""
        for client in self.clients.values():
            if isinstance(client, JmapSocket):
                _succeeds(client.is_answered)

    def follow_rename(self, address: str, certificate: str) -> None:
        """Use another primary address from now on. A new sign-in needs a certificate with it."""
        self.address, self._secrets[WayIn.CERTIFICATE] = address, certificate
        for (way, _), client in self.clients.items():
            if way is WayIn.SHARE and isinstance(client, MailClient):
                client.probe = f'a STATUS "Other Users/{self._name_owner()}/INBOX" (MESSAGES)'

    def list_open_ways(self) -> set[tuple[WayIn, str]]:
        """Return the ways and protocols whose connections from before still have the access."""
        return {key for key, client in self.clients.items() if _succeeds(client.is_answered)}

    def list_accepted_ways(self) -> set[tuple[WayIn, str]]:
        """Return those by which a new connection gets it."""

        def try_new(way: WayIn, protocol: str) -> bool:
            client = self._connect(way, protocol)
            try:
                return client.is_answered()
            finally:
                client.close()

        return {key for key in self.clients if _succeeds(lambda key=key: try_new(*key))}


def _succeeds(check: Callable[..., Any]) -> bool:
    with suppress(OSError, BrokenPromise):
        return bool(check())
    clear_tls_errors()
    return False
