"""Clients of JMAP's event source and WebSocket."""

import json
from typing import Any

from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure
from wsproto.connection import CLIENT, Connection
from wsproto.events import Event, TextMessage

from sora.servers.jmap.push.websocket import PIECE_SIZE
from tests.unit.servers.admin_api.api_case import parse_responses, request
from tests.unit.servers.jmap.jmap_case import JmapTestCase, basic


class Listener:
    """A client that listens."""

    def __init__(
        self, test: JmapTestCase, query: str = "types=*&closeafter=no&ping=0", last: str = "", authorization: str = ""
    ) -> None:
        self.protocol, self.transport = test.connect()
        headers = {"Authorization": authorization or basic(), **({"Last-Event-ID": last} if last else {})}
        self.protocol.dataReceived(request("GET", f"/jmap/events?{query}", key=None, headers=headers))
        head, _, body = bytes(self.transport.value()).partition(b"\r\n\r\n")
        self.status = int(head.split()[1])
        self.last = ""
        self.transport.clear()
        self.transport.write(body)

    def read(self) -> list[tuple[str, Any]]:
        """Return the names and the data of the events since the last time."""
        octets, text = self.transport.value(), b""
        self.transport.clear()
        while octets:
            size, _, octets = octets.partition(b"\r\n")
            text += octets[: int(size, 16)]
            octets = octets[int(size, 16) + 2 :]
        events = []
        for block in text.decode().split("\n\n"):
            fields = dict(line.split(": ", 1) for line in block.split("\n") if ": " in line)
            self.last = fields.get("id", self.last)
            if "data" in fields:
                events.append((fields["event"], json.loads(fields["data"])))
        return events

    @property
    def is_open(self) -> bool:
        return not self.transport.disconnecting

    def leave(self) -> None:
        self.protocol.connectionLost(Failure(ConnectionDone()))


HANDSHAKE = {
    "Host": "mail.example.org",
    "Connection": "keep-alive, Upgrade",
    "Upgrade": "WebSocket",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Protocol": "jmap",
}


class WebSocketClient:
    """A client with an open connection."""

    def __init__(
        self, test: JmapTestCase, *, query: str = "", authorization: str | None = None, **headers: str | None
    ) -> None:
        self.protocol, self.transport = test.connect()
        given = {**HANDSHAKE, **({} if query else {"Authorization": authorization or basic()})}
        given |= {name.replace("_", "-"): value for name, value in headers.items()}
        sent = {name: value for name, value in given.items() if value is not None}
        self.protocol.dataReceived(request("GET", f"/jmap/ws{query}", key=None, headers=sent))
        head, _, body = bytes(self.transport.value()).partition(b"\r\n\r\n")
        [self.answer] = parse_responses(head + b"\r\n\r\n")
        self.status, self.headers = self.answer.status, self.answer.headers
        self.transport.clear()
        self.transport.write(body)
        self.connection = Connection(CLIENT)
        self.clock = test.clock
        test.addCleanup(self.leave)

    def send(self, *events: Event) -> None:
        octets = b"".join(bytes(self.connection.send(event)) for event in events)
        # A real transport reads nothing after it was closed.
        if not self.transport.disconnecting:
            self.protocol.dataReceived(octets)
        self.clock.pump([0] * (len(octets) // PIECE_SIZE))

    def send_json(self, type: str, **members: Any) -> None:
        self.send(TextMessage(json.dumps({"@type": type, **members})))

    def events(self) -> list[Event]:
        octets = bytes(self.transport.value())
        self.transport.clear()
        self.connection.receive_data(octets)
        return list(self.connection.events())

    def read(self) -> list[Any]:
        """Return the messages since the last time."""
        return [json.loads(event.data) for event in self.events() if isinstance(event, TextMessage)]

    def leave(self) -> None:
        if self.protocol.transport is not None:
            self.protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
            self.protocol.transport = None
