"""A client of the user API's event stream."""

import json
from typing import Any

from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from tests.unit.servers.admin_api.api_case import request
from tests.unit.servers.user_api.user_api_case import UserApiTestCase

Event = tuple[str, str, Any]


class EventStreamClient:
    """A browser with an open event stream."""

    def __init__(self, test: UserApiTestCase, last: str | None = None, **given: Any) -> None:
        self.test = test
        headers = None if last is None else {"Last-Event-ID": last}
        self.protocol, self.transport = test.connect()
        self.protocol.dataReceived(request("GET", "/user/v1/events", key=test.token, headers=headers))
        head, _, self.rest = bytes(self.transport.value()).partition(b"\r\n\r\n")
        self.head = head.decode()
        self.transport.clear()
        self.last = last or ""

    def read_events(self) -> list[Event]:
        """Return the names and data of the events since the last call."""
        octets, self.rest = self.rest + self.transport.value(), b""
        self.transport.clear()
        text = b""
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

    def leave(self) -> None:
        self.protocol.connectionLost(Failure(ConnectionDone()))
