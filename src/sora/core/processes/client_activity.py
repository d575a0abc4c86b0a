"""What a client has done, as its worker records it and as the HTTP API shows it."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import attrs


# Between processes it travels as a list, because a message between nodes is small. So add fields only at the end.
@attrs.frozen
class ListedTally:
    """The counts and times of a client's commands since its sign-in."""

    recent_seconds: float
    """The time of the commands that have ended in the last minute."""
    recent_commands: int
    seconds: float
    """The time of all commands, without IDLE. It includes waiting for the stores and for a slow client."""
    commands: int
    refusals: int
    bodies: int
    """How often the client has got the body of a message, or a part of it."""
    received: int
    """Bytes from the client."""
    sent: int
    last_refusal: str
    """The command, its status and its response code."""
    client: str
    """The name that the client has given."""
    tls: str
    """The version; `at proxy` if a proxy or web server has that, and empty without TLS."""


@attrs.frozen
class ClientCommand:
    """A command of a client, or a method call."""

    at: datetime
    """When it ended."""
    protocol: str
    session: str
    peer: str
    command: str
    subject: str
    """Its mailbox, messages and flags, for people to read."""
    status: str
    """With the response code."""
    seconds: float
    is_last: bool
    """Whether a limit is reached, so that further commands are left out for up to a minute."""
    client: str
    """The name that the client had given by then."""

    def to_line(self, number: int) -> dict[str, Any]:
        """Return the form in which the command travels between processes."""
        return attrs.asdict(self) | {"at": self.at.timestamp(), "number": number}

    @classmethod
    def from_line(cls, line: Mapping[str, Any]) -> ClientCommand:
        """Return the command of a line. One from the previous release lacks `client`."""
        fields = {name: line.get(name, "") for name in attrs.fields_dict(cls)}
        return cls(**fields | {"at": datetime.fromtimestamp(line["at"], UTC)})
