"""Writes the fields that a delivery puts in front of a message. Searches know only those in `TRACE_FIELDS`."""

import itertools
import re
import secrets
from collections.abc import Callable
from datetime import datetime
from email.utils import format_datetime
from functools import lru_cache, partial
from typing import Final, NamedTuple

from sora.mail.filing_decision import (
    DeliveryEnvelope,
    DeliveryTarget,
)

TRACE_VALUE_MAX: Final = 900
"""Octets of an address in the trace header, whose lines have at most 998 (RFC 5322 2.1.1)."""
_STORED_TRACE: Final = re.compile(
    rb"Return-Path: <(.*)>\r?\nDelivered-To: (.*?)\r?\n(?:X-Original-To: (.*?)\r?\n)?"
    rb"(Received: from .*\n\tby \S+ with (?:LMTP|UTF8LMTP|HTTP).*\n(?:\t.*\n)*)"
)
_STORED_TRACE_MAX: Final = 8_192
_RETURN_PATH: Final = re.compile(rb"Return-Path: <([^<>]*)>")
_RECEIVED_FOR: Final = re.compile(rb"\tfor <([^<>]+)>")


class ReceivedFieldWriter:
    """Writes the Received field that RFC 5321 4.4 requires of the last hop."""

    def __init__(self, hostname: str, now: Callable[[], datetime]) -> None:
        self._hostname = hostname
        self._now = now
        # The id identifies a delivery in logs and trace headers. It must be unique, not secret.
        self._process_token = secrets.token_hex(6)
        self._delivery_numbers = itertools.count(1)
        self._last_date: tuple[datetime, str] | None = None

    def begin_field(self, envelope: DeliveryEnvelope) -> str:
        """Return the field up to the delivery's id, which is the same for all recipients."""
        host = f"{_clean_header_value(envelope.host)} " if envelope.host else ""
        peer = f" ({host}{_format_address_literal(envelope.peer)})" if envelope.peer else ""
        return (
            f"Received: from {_clean_header_value(envelope.lhlo)}{peer}\r\n"
            f"\tby {_clean_header_value(self._hostname)} with {envelope.protocol} id {self._process_token}"
        )

    def complete_field(self, beginning: str, target: DeliveryTarget, date: str) -> bytes:
        """Return the whole field for a recipient."""
        id = next(self._delivery_numbers)
        written = _clean_header_value(target.original_recipient or target.envelope_recipient)
        return f"{beginning}{id:x}\r\n\tfor <{written}>; {date}\r\n".encode("utf-8", "replace")

    def format_date(self) -> str:
        """Return the current date for a header field; it is formatted once a second."""
        now = self._now().replace(microsecond=0)
        if self._last_date is None or self._last_date[0] != now:
            self._last_date = now, format_datetime(now)
        return self._last_date[1]


def write_trace_header(envelope: DeliveryEnvelope, target: DeliveryTarget, received: bytes) -> tuple[bytes, str]:
    """Return a recipient's trace header, and its Delivered-To line, by which the store recognises a retry."""
    delivered_to = f"Delivered-To: {_clean_header_value(target.full_address)}"
    fields = f"Return-Path: <{_clean_header_value(envelope.sender)}>\r\n{delivered_to}\r\n"
    if target.original_recipient is not None:
        fields += f"X-Original-To: {_clean_header_value(target.original_recipient)}\r\n"
    return fields.encode("utf-8", "replace") + received, delivered_to


class StoredTrace(NamedTuple):
    """What the trace header of a stored message says about its delivery."""

    sender: str
    envelope_recipient: str
    original_recipient: str | None
    received: bytes


def split_trace_header(raw: bytes) -> tuple[StoredTrace | None, bytes]:
    """Return the trace header of a stored message, or None if it has none, and the message as it had arrived."""
    match = _STORED_TRACE.match(raw, 0, _STORED_TRACE_MAX)
    if match is None:
        return None, raw
    sender, recipient, original, received = match.groups()
    if original is None and (written := _RECEIVED_FOR.search(received)):
        recipient = written[1]
    decode = partial(bytes.decode, errors="replace")
    trace = StoredTrace(decode(sender), decode(recipient), None if original is None else decode(original), received)
    return trace, raw[match.end() :]


def read_envelope(trace: bytes) -> tuple[str, str]:
    """Return the sender in a trace header, and the recipient as the sender wrote it."""
    matches = _RETURN_PATH.match(trace), _RECEIVED_FOR.search(trace)
    sender, recipient = ("" if match is None else match[1].decode(errors="replace") for match in matches)
    return sender, recipient


def _format_address_literal(peer: str) -> str:
    """Write an IP address as an address literal (RFC 5321 4.1.3)."""
    return f"[IPv6:{_clean_header_value(peer)}]" if ":" in peer else f"[{_clean_header_value(peer)}]"


@lru_cache(512)
def _clean_header_value(text: str) -> str:
    """Remove control characters and angle brackets from a header value, and shorten it."""
    if not text.isprintable() or "<" in text or ">" in text:
        text = "".join(character for character in text if character.isprintable() and character not in "<>")
    if len(text) * 4 > TRACE_VALUE_MAX:
        text = text.encode("utf-8", "replace")[:TRACE_VALUE_MAX].decode("utf-8", "ignore")
    return text
