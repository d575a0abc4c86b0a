"""IMAP and LMTP clients on the reactor. They raise `NoAnswer` when a connection ends or a server does not answer."""

import re
from typing import Any, Final

import attrs
from twisted.internet.endpoints import TCP4ClientEndpoint
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from sora import aio

HOST: Final = "127.0.0.1"
ANSWER_TIMEOUT: Final = 30.0
_LITERAL = re.compile(rb"\{(\d+)\}\Z")
_EXISTS = re.compile(rb"\* (\d+) EXISTS\Z")
_FETCH = re.compile(rb"\* (\d+) FETCH \([^\r]*?\bUID (\d+)")
_EXPUNGE = re.compile(rb"\* (\d+) EXPUNGE\Z")


class NoAnswer(Exception):
    """Raised when a connection fails, ends or times out before the expected answer."""


@attrs.frozen
class ImapAnswer:
    """The tagged answer to a command: OK, NO or BAD, its text, and the untagged responses before it."""

    status: str
    text: bytes
    untagged: list[bytes]

    @property
    def ok(self) -> bool:
        """Whether the status is OK."""
        return self.status == "OK"


class _LineClient(Protocol):
    """Divides what the server sends into responses, of which a caller can wait for one at a time."""

    def __init__(self, reactor: Any) -> None:
        self.reactor = reactor
        self.is_closed = False
        self.transport: Any = None
        self._buffer = b""
        self._expected: aio.SharedResult[Any] | None = None

    def _take_response(self) -> bytes | None:
        """Remove the first response from the buffer and return it with its literals, without its CRLF."""
        start = 0
        while (end := self._buffer.find(b"\r\n", start)) >= 0:
            literal = _LITERAL.search(self._buffer, start, end)
            if literal is None:
                response, self._buffer = self._buffer[:end], self._buffer[end + 2 :]
                return response
            start = end + 2 + int(literal[1])
            if len(self._buffer) < start:
                break
        return None

    def dataReceived(self, data: bytes) -> None:
        self._buffer += data
        while (response := self._take_response()) is not None:
            self.handle_response(response)

    def handle_response(self, response: bytes) -> None:
        """Handle one response."""
        raise NotImplementedError

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.is_closed = True
        if self._expected is not None:
            expected, self._expected = self._expected, None
            expected.fail(Failure(NoAnswer("the connection ended")))  # type: ignore[no-untyped-call]

    def close(self) -> None:
        """Abort the connection."""
        if self.transport is not None and not self.is_closed:
            self.transport.abortConnection()

    async def _wait_for_result(self) -> Any:
        """Return the next argument of `_pass_result`. Raises `NoAnswer`."""
        if self.is_closed:
            raise NoAnswer("the connection has ended")
        expected: aio.SharedResult[Any] = aio.SharedResult()
        self._expected = expected
        try:
            return await aio.timeout(
                expected.wait(), ANSWER_TIMEOUT, self.reactor, lambda: NoAnswer("no answer in time")
            )
        except NoAnswer:
            self.close()
            raise

    def _pass_result(self, result: Any) -> None:
        if self._expected is not None:
            expected, self._expected = self._expected, None
            expected.fire(result)

    def _write(self, data: bytes) -> None:
        if self.is_closed or self.transport is None:
            raise NoAnswer("the connection has ended")
        self.transport.write(data)


class ImapClientSession(_LineClient):
    """An IMAP connection that records what the server tells about the selected mailbox."""

    def __init__(self, reactor: Any) -> None:
        super().__init__(reactor)
        self.uids: list[int | None] = []
        """The UID of each message number in the selected mailbox. None: the server has not told it."""
        self.contradictions: list[str] = []
        """Responses that contradict earlier ones."""
        self.got_bye = False
        self.mailbox = ""
        self._tag = 0
        self._untagged: list[bytes] = []

    def handle_response(self, response: bytes) -> None:
        if response.startswith(b"* "):
            self._untagged.append(response)
            if match := _EXISTS.match(response):
                self._handle_exists(int(match[1]))
            elif match := _EXPUNGE.match(response):
                self._handle_expunge(int(match[1]))
            elif match := _FETCH.match(response):
                self._handle_uid(int(match[1]), int(match[2]))
            elif response.startswith(b"* BYE"):
                self.got_bye = True
            elif self._tag == 0:
                self._pass_result(response)
        elif response.startswith(b"+"):
            self._pass_result(None)
        elif response.startswith(b"t%d " % self._tag):
            status, _, text = response.partition(b" ")[2].partition(b" ")
            untagged, self._untagged = self._untagged, []
            self._pass_result(ImapAnswer(status.decode(), text, untagged))

    def _handle_exists(self, count: int) -> None:
        if count < len(self.uids):
            self.contradictions.append(f"{count} EXISTS after {len(self.uids)}")
        self.uids = self.uids[:count] + [None] * (count - len(self.uids))

    def _handle_expunge(self, number: int) -> None:
        if 1 <= number <= len(self.uids):
            del self.uids[number - 1]
        else:
            self.contradictions.append(f"{number} EXPUNGE with {len(self.uids)} messages")

    def _handle_uid(self, number: int, uid: int) -> None:
        if not 1 <= number <= len(self.uids):
            self.contradictions.append(f"{number} FETCH with {len(self.uids)} messages")
        elif self.uids[number - 1] not in (None, uid):
            self.contradictions.append(f"message {number} has UID {uid}, before {self.uids[number - 1]}")
        else:
            self.uids[number - 1] = uid

    async def command(self, text: str, literal: bytes | None = None) -> ImapAnswer:
        """Send a command, with a literal at its end if one is given, and return the answer. Raises `NoAnswer`."""
        self._tag += 1
        self._untagged = []
        line = b"t%d %b" % (self._tag, text.encode())
        self._write(line + (b"" if literal is None else b" {%d+}\r\n%b" % (len(literal), literal)) + b"\r\n")
        answer: ImapAnswer = await self._wait_for_result()
        return answer

    async def wait_for_greeting(self) -> None:
        """Wait for the server's greeting. Raises `NoAnswer`."""
        if not self._untagged:
            await self._wait_for_result()


class LmtpClientSession(_LineClient):
    """An LMTP connection."""

    def __init__(self, reactor: Any) -> None:
        super().__init__(reactor)
        self._codes: list[int] = []

    def handle_response(self, response: bytes) -> None:
        if response[3:4] != b"-":
            self._codes.append(int(response[:3]))
            self._pass_result(None)

    async def read_reply(self) -> int:
        """Return the code of the next reply. Raises `NoAnswer`."""
        while not self._codes:
            await self._wait_for_result()
        return self._codes.pop(0)

    async def command(self, line: bytes) -> int:
        """Send a line and return the code of the reply. Raises `NoAnswer`."""
        self._write(line + b"\r\n")
        return await self.read_reply()

    async def deliver(self, recipients: list[str], message: bytes, codes: dict[str, int]) -> None:
        """Deliver a message. `codes` gets the last code for each recipient as it arrives, also before `NoAnswer`."""
        accepted = []
        if await self.command(b"MAIL FROM:<bob@example.net>") // 100 != 2:
            raise NoAnswer("MAIL was refused")
        for recipient in recipients:
            code = await self.command(b"RCPT TO:<%b>" % recipient.encode())
            if code == 250:
                accepted.append(recipient)
            else:
                codes[recipient] = code
        if not accepted:
            await self.command(b"RSET")
            return
        if await self.command(b"DATA") != 354:
            raise NoAnswer("DATA was refused")
        self._write(message.replace(b"\r\n.", b"\r\n..") + b".\r\n")
        for recipient in accepted:
            codes[recipient] = await self.read_reply()


async def open_imap(reactor: Any, port: int, user: str, password: str) -> ImapClientSession:
    """Return an IMAP session that has signed in. Raises `NoAnswer`, also if LOGIN is refused."""
    session = ImapClientSession(reactor)
    await _connect(reactor, port, session)
    await session.wait_for_greeting()
    answer = await session.command(f'LOGIN {user} "{password}"')
    if not answer.ok:
        session.close()
        raise NoAnswer(f"LOGIN was refused: {answer.text.decode()}")
    return session


async def open_lmtp(reactor: Any, port: int) -> LmtpClientSession:
    """Return an LMTP session after LHLO. Raises `NoAnswer`."""
    session = LmtpClientSession(reactor)
    await _connect(reactor, port, session)
    if await session.read_reply() != 220 or await session.command(b"LHLO client.example") != 250:
        session.close()
        raise NoAnswer("the LMTP server refuses clients")
    return session


async def _connect(reactor: Any, port: int, client: _LineClient) -> None:
    try:
        await TCP4ClientEndpoint(reactor, HOST, port).connect(Factory.forProtocol(lambda: client))
    except Exception as error:  # noqa: BLE001  for any reason, there is no connection
        raise NoAnswer(f"cannot connect: {error}") from None
