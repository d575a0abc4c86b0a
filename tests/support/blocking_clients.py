"""Blocking clients for sora's protocols."""

import base64
import contextlib
import http.client
import json
import re
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any

from wsproto import ConnectionType, WSConnection, events

from tests.support.async_clients import ImapAnswer

TIMEOUT = 60.0
_LITERAL = re.compile(rb"\{(\d+)\}\r\n\Z")
_USING = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:mail", "urn:ietf:params:jmap:submission"]


class BrokenPromise(AssertionError):
    """The system differs from the model. The text before the first colon names the kind of the difference."""


def expect(condition: object, problem: str) -> None:
    """Raise `BrokenPromise` unless a condition holds."""
    if not condition:
        raise BrokenPromise(problem)


def eventually[T](check: Callable[[], T], seconds: float = 30.0) -> T:
    """Repeat a check until it passes, for what other processes or background jobs bring about."""
    deadline, pause = time.monotonic() + seconds, 0.03
    while True:
        try:
            return check()
        except BrokenPromise, OSError:
            if time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(pause * 1.5, 1.0)


class LineClient:
    """A connection for LMTP, IMAP, POP3 or ManageSieve."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._socket = socket.create_connection(address, TIMEOUT)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._file = self._socket.makefile("rb")

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def send(self, line: str | bytes) -> None:
        self._socket.sendall((line.encode() if isinstance(line, str) else line) + b"\r\n")

    def read_line(self) -> bytes:
        if not (line := self._file.readline()):
            raise ConnectionError("the server has closed the connection")
        return line

    def read_until(self, last: bytes) -> list[bytes]:
        """Return the lines up to the first one that matches a pattern."""
        lines = [self.read_line()]
        while not re.match(last, lines[-1]):
            lines.append(self.read_line())
        return lines

    def ask(self, line: str | bytes, last: bytes = b"") -> str:
        """Send a line, and return the last line of the answer."""
        self.send(line)
        return self.read_until(last)[-1].decode().strip()


def send_by_lmtp(
    address: tuple[str, int], sender: str, recipient: str, message: bytes, meanwhile: Callable[[], None] | None = None
) -> str:
    """Deliver a message, and return the last reply. `meanwhile` is called before the answer to the data is read."""
    return send_to_recipients(address, sender, [recipient], message, meanwhile)[0]


def send_to_recipients(
    address: tuple[str, int],
    sender: str,
    recipients: Sequence[str],
    message: bytes,
    meanwhile: Callable[[], None] | None = None,
) -> list[str]:
    """Do as `send_by_lmtp` in one transaction, and return the last reply for each recipient."""
    last = rb"\d+ "
    with contextlib.closing(LineClient(address)) as client:
        client.read_until(last)
        for line in ("LHLO mx.example.net", f"MAIL FROM:<{sender}>"):
            if (reply := client.ask(line, last))[0] in "45":
                return [reply] * len(recipients)
        replies = [client.ask(f"RCPT TO:<{recipient}>", last) for recipient in recipients]
        if all(one[0] in "45" for one in replies):
            return replies
        if (reply := client.ask("DATA", last))[0] in "45":
            return [one if one[0] in "45" else reply for one in replies]
        client.send(message.replace(b"\r\n.", b"\r\n..") + b".")
        if meanwhile is not None:
            meanwhile()
        return [one if one[0] in "45" else client.read_until(last)[-1].decode().strip() for one in replies]


class BlockingImapClient(LineClient):
    """An IMAP connection."""

    def ask_imap(self, command: str, literal: bytes | None = None) -> ImapAnswer:
        """Send a command, with a literal at its end if one is given."""
        self.send(f"a {command}".encode() + (b"" if literal is None else b" {%d+}\r\n%b" % (len(literal), literal)))
        untagged = []
        while not (line := self.read_line()).startswith(b"a "):
            while size := _LITERAL.search(line[-20:]):
                line += self._file.read(int(size[1])) + self.read_line()
            untagged.append(line[:-2])
        status, _, text = line[2:-2].partition(b" ")
        return ImapAnswer(status.decode(), text, untagged)

    def run(self, command: str, literal: bytes | None = None) -> list[bytes]:
        """Send a command that must succeed, and return its untagged responses."""
        answer = self.ask_imap(command, literal)
        expect(answer.ok, f"IMAP refuses a command: {command}: {answer.text.decode()}")
        return answer.untagged

    def search(self, criteria: str) -> list[int]:
        """Return the UIDs that match in the selected mailbox."""
        lines = [line for line in self.run(f"UID SEARCH {criteria}") if line.startswith(b"* SEARCH")]
        return [int(uid) for uid in lines[0].partition(b"(")[0].split()[2:]]


def request(
    address: tuple[str, int], method: str, path: str, headers: dict[str, str], body: Any = None
) -> tuple[int, Any, Any]:
    """Return status, content and header of the answer to a request with JSON, a script or a message."""
    kind = "application/json"
    if isinstance(body, bytes):
        kind = "application/sieve" if body.startswith(b"require") else "message/rfc822"
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=TIMEOUT)) as connection:
        connection.request(method, path, data, {"Content-Type": kind, **headers})
        answer = connection.getresponse()
        content = answer.read()
    is_json = content and "json" in answer.headers.get("Content-Type", "")
    return answer.status, json.loads(content) if is_json else content, answer.headers


def make_basic_header(name: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()}


class BlockingJmapClient:
    """JMAP for the own account of a user."""

    def __init__(self, address: tuple[str, int], headers: dict[str, str]) -> None:
        self._address, self._headers = address, headers
        self.account = self.fetch("GET", "/.well-known/jmap")["primaryAccounts"][_USING[1]]

    def fetch(self, method: str, path: str, body: Any = None) -> Any:
        status, content, _ = request(self._address, method, path, self._headers, body)
        expect(status < 300, f"JMAP refuses a request: {path}: {status} {content}")
        return content

    def call(self, method: str, **arguments: Any) -> Any:
        """Return the arguments of the response. The only permitted error is cannotCalculateChanges."""
        calls = [[method, {"accountId": self.account, **arguments}, "a"]]
        name, answer, _ = self.fetch("POST", "/jmap/api", {"using": _USING, "methodCalls": calls})["methodResponses"][0]
        has_failed = name == "error" and answer["type"] != "cannotCalculateChanges"
        has_failed = has_failed or any(answer.get(f"not{word}") for word in ("Created", "Updated", "Destroyed"))
        expect(not has_failed, f"JMAP refuses a call: {method} {arguments}: {answer}")
        return answer

    def may_send_from(self, address: str) -> bool:
        """Ask the outgoing gate about an address, by making an identity that is destroyed at once."""
        arguments = {"accountId": self.account, "create": {"probe": {"email": address}}, "destroy": ["#probe"]}
        body = {"using": _USING, "methodCalls": [["Identity/set", arguments, "a"]]}
        return bool(self.fetch("POST", "/jmap/api", body)["methodResponses"][0][1].get("destroyed"))

    def list_mailboxes(self) -> dict[str, Any]:
        """Return the mailboxes by their paths."""
        by_id = {mailbox["id"]: mailbox for mailbox in self.call("Mailbox/get")["list"]}

        def make_path(mailbox: Any) -> str:
            name = "INBOX" if mailbox["role"] == "inbox" else mailbox["name"]
            return f"{make_path(by_id[mailbox['parentId']])}/{name}" if mailbox["parentId"] else name

        return {make_path(mailbox): mailbox for mailbox in by_id.values()}


class JmapSocket:
    """JMAP over a WebSocket."""

    def __init__(self, address: tuple[str, int], headers: dict[str, str]) -> None:
        self._socket, self._protocol = socket.create_connection(address, TIMEOUT), WSConnection(ConnectionType.CLIENT)
        fields = [(name.encode(), value.encode()) for name, value in headers.items()]
        opening = events.Request("localhost", "/jmap/ws", extra_headers=fields, subprotocols=["jmap"])
        expect(isinstance(self._exchange(opening), events.AcceptConnection), "a right password is refused: WebSocket")

    def _exchange(self, event: events.Event) -> events.Event | None:
        self._socket.sendall(self._protocol.send(event))
        while data := self._socket.recv(65_536):
            self._protocol.receive_data(data)
            for answer in self._protocol.events():
                if not isinstance(answer, events.Ping):
                    return answer
        return None

    def is_answered(self) -> bool:
        """Tell whether the server still answers requests."""
        if self._protocol.state.name != "OPEN":
            return False
        echo = {"@type": "Request", "using": _USING, "methodCalls": [["Core/echo", {"is": "answered"}, "a"]]}
        answer = self._exchange(events.TextMessage(json.dumps(echo)))
        return isinstance(answer, events.TextMessage) and '"answered"' in answer.data

    def close(self) -> None:
        self._socket.close()


class RawClient:
    """A blocking client that sends and reads raw bytes."""

    def __init__(self, port: int, *, source: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT, (source, 0))
        self._file = self.socket.makefile("rb")
        self.greeting = self.line()

    def say(self, data: bytes) -> None:
        """Send octets."""
        self.socket.sendall(data)

    def line(self) -> bytes:
        """Return the next line, empty at the end."""
        return self._file.readline()

    def ask(self, data: bytes) -> bytes:
        """Send a line and return the next one."""
        self.say(data + b"\r\n")
        return self.line()

    def until(self, start: bytes) -> list[bytes]:
        """Return the lines up to and including the first that begins with `start`, or until the connection ends."""
        lines = []
        while line := self.line():
            lines.append(line)
            if line.startswith(start):
                break
        return lines

    def rest(self) -> bytes:
        """Return all that comes until the other side ends."""
        try:
            return self._file.read()
        except ConnectionResetError:
            return b"(reset)"

    def close(self) -> None:
        """Hang up."""
        self._file.close()
        self.socket.close()
