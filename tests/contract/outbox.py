"""Messages for the outgoing queue."""

from typing import Any

from sora.storage.interfaces.outbox import NewOutgoing, OutgoingReason


def outgoing(recipient: str = "b@example.net", **around: Any) -> NewOutgoing:
    """Return a message to queue."""
    given = {
        "account": None,
        "reason": OutgoingReason.REDIRECT,
        "sender": "a@example.org",
        "head": b"Subject: x\r\n\r\n\0\xff",
    }
    return NewOutgoing(recipient=recipient, **{**given, **around})
