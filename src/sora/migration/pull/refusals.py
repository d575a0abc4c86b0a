"""Recognises the answers with which services refuse a session, and the notices that stand in for messages."""

import re
from enum import Enum
from typing import Final


class RefusalKind(Enum):
    """A refusal's cause. The value matches response codes (RFC 5530), and texts of Google, Microsoft and Yahoo."""

    EXHAUSTED = r"\[OVERQUOTA\]|bandwidth limit"
    """The day's allowance is used up. Further attempts can prolong the lock."""
    THROTTLED = r"\bthrottl|backoff time|rate limit|too many (?:simultaneous|connections|requests|commands)"
    EXPIRED = r"token ?expired|session (?:invalidated|expired)|but not connected|\[(?:EXPIRED|AUTHENTICATIONFAILED)\]"
    """The session needs a new sign-in."""
    BUSY = r"\[(?:UNAVAILABLE|INUSE|LIMIT)\]|server (?:unavailable|busy)|try again later"
    """Waiting may help. Services also say this of a single damaged message or mailbox."""


_ASKED_PAUSE: Final = re.compile(
    r"(?:backoff time|retry.after|(?:try again|retry) (?:in|after)|wait):? (\d{1,12}) ?(ms|mil|s|min|h)", re.IGNORECASE
)
_UNIT_SECONDS: Final = {"ms": 0.001, "mil": 0.001, "s": 1.0, "min": 60.0, "h": 3_600.0}
_NOTICE_HEADER_MAX: Final = 4_096
_NOTICE_FIELDS: Final = (rb'(?im)^From: "?Microsoft Exchange', rb"(?im)^Subject: .{0,200}IMAP4")


def classify_refusal(text: str) -> RefusalKind | None:
    """Return what the text of a NO, BAD or BYE means; None if it says nothing about the session."""
    if find_asked_pause(text) is not None:
        return RefusalKind.THROTTLED
    return next((kind for kind in RefusalKind if re.search(kind.value, text, re.IGNORECASE)), None)


def find_asked_pause(text: str) -> float | None:
    """Return the seconds that a refusal asks the client to wait, if it names them."""
    match = _ASKED_PAUSE.search(text)
    return None if match is None else int(match[1]) * _UNIT_SECONDS[match[2].lower()]


def is_exchange_notice(raw: bytes) -> bool:
    """Tell whether a message is the notice that Exchange makes up for an item that it cannot send by IMAP."""
    header = raw[:_NOTICE_HEADER_MAX].partition(b"\r\n\r\n")[0]
    return b"Received:" not in header and all(re.search(field, header) for field in _NOTICE_FIELDS)
