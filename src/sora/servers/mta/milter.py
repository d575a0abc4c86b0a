"""The server by which Postfix lets users' mail pass the outgoing gate, and learns which mail to sign."""

import re
from typing import Final

import attrs

from sora.core import limits
from sora.core.errors import CommitUnknown, LimitReached, SoraError
from sora.mail.delivery.admission_tracer import AdmissionTracer, SubmittedMessage
from sora.mail.outgoing_gate import SIGNING_FIELD, OutgoingGate
from sora.mail.passed_on import RoutedRecipient
from sora.mime.originators import Originators, OriginatorsInvalid, is_originator_field, parse_originator_fields
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import ConnectionLimits
from sora.protocols.mta.milter import (
    CONTINUE,
    Event,
    MilterField,
    MilterFramer,
    MilterOffer,
    MilterQueueId,
    MilterRecipient,
    MilterSender,
    MilterStep,
    format_field_addition,
    format_field_change,
    format_smtp_reply,
)
from sora.servers.mta.lookups import QuestionProtocol
from sora.storage.interfaces.accounts import RecipientRow

_AMBIGUOUS_OCTET: Final = re.compile(rb"\0|\r(?!\n)")
"""Rspamd begins a new field after a bare CR. Only recent versions of Postfix replace it, and only by default."""
_LINE_MAX: Final = 998
"""Postfix breaks longer lines when it sends them, and so after they were signed (`smtp_line_length_limit`)."""
_FOLDED_LINE_MAX: Final = 900
_LONG_LINE: Final = re.compile(rb"(?m)^.{%d,}" % _FOLDED_LINE_MAX)
_FOLDABLE_FIELDS: Final = ("references", "in-reply-to", "to", "cc", "reply-to", "subject", "list-unsubscribe")
"""The signed fields that mail programs write in one line of any length."""


def _has_overlong_line(field: MilterField) -> bool:
    return any(
        len(line[0]) + (0 if line.start() else len(field.name) + len(": ")) > _LINE_MAX
        for line in _LONG_LINE.finditer(field.value)
    )


def _fold_line(found: re.Match[bytes]) -> bytes:
    """Return a line in several: broken at a space, else after an item of a list, else between two characters."""
    line, start, parts = found[0], 0, []
    while len(line) - start > _FOLDED_LINE_MAX:
        first, end = start + _FOLDED_LINE_MAX // 2, start + _FOLDED_LINE_MAX
        places = (line.rfind(b" ", first, end), line.rfind(b",", first, end) + 1, line.rfind(b">", first, end) + 1)
        boundary = next((at for at in range(end, end - 4, -1) if line[at] & 0xC0 != 0x80), end)
        end = next((at for at in places if at > 0), boundary)
        parts.append(line[start:end])
        start = end
    first_part, *others = *parts, line[start:]
    return b"\n ".join([first_part, *(part.removeprefix(b" ") for part in others)])


@attrs.frozen
class MilterServices:
    """The services that the connections of one server share."""

    connection_limits: ConnectionLimits
    gate: OutgoingGate
    max_recipients: int
    """Recipients of one message of a user."""
    tracer: AdmissionTracer | None = None


@attrs.define
class _ShownMessage:
    """The data that the gate needs of the message that the mail server is showing."""

    sender: MilterSender
    recipients: int = 0
    last_recipient: str = ""
    user_recipients: list[RoutedRecipient] = attrs.Factory(list)
    """All recipients, if a user has signed in."""
    message_id: bytes = b""
    queue_id: str = ""
    fields: list[tuple[str, bytes]] = attrs.Factory(list)
    """The originator fields, up to the first one beyond their limit."""
    fields_size: int = 0
    signing_fields: int = 0
    ticket: bytes = b""
    """The value of the first signing field."""
    header_size: int = 0
    long_fields: dict[str, bytes] = attrs.Factory(dict)
    """The value of the first field with each foldable name; empty if it needs no folding."""
    is_ambiguous: bool = False
    """Whether other programs may find further fields within a field."""
    hides_signing_field: bool = False
    """Whether one of those may be a signing field, which cannot be removed."""

    def add_field(self, field: MilterField) -> None:
        """Keep a field if the gate needs it."""
        self.header_size += len(field.name) + len(field.value) + len(": \r\n")
        if _AMBIGUOUS_OCTET.search(field.value):
            self.is_ambiguous = True
            self.hides_signing_field |= SIGNING_FIELD.lower().encode() in field.value.lower()
        if field.name in _FOLDABLE_FIELDS and self.header_size <= limits.SENT_HEADER_MAX:
            self.long_fields.setdefault(field.name, field.value if _has_overlong_line(field) else b"")
        if field.name == "message-id":
            self.message_id = self.message_id or field.value
        if field.name == SIGNING_FIELD.lower():
            self.ticket = self.ticket if self.signing_fields else field.value
            self.signing_fields += 1
        elif is_originator_field(field.name) and self.fields_size <= limits.ORIGINATOR_FIELDS_MAX:
            self.fields.append((field.name, field.value))
            self.fields_size += len(field.value) + 1

    def parse_originators(self) -> Originators:
        """Return who the message is from. Raises `OriginatorsInvalid`."""
        if self.is_ambiguous:
            raise OriginatorsInvalid("the header has a NUL, or a CR without an LF")
        if self.header_size > limits.SENT_HEADER_MAX:
            raise OriginatorsInvalid(f"the header has more than {limits.SENT_HEADER_MAX} bytes")
        return parse_originator_fields(self.fields)


class MilterProtocol(QuestionProtocol[Event]):
    """One connection, which lasts as long as the SMTP session. If it ends, Postfix defers the message."""

    def __init__(self, services: MilterServices) -> None:
        super().__init__(services.connection_limits)
        self._services = services
        self._framer = MilterFramer()
        self._message: _ShownMessage | None = None

    def feed(self, data: bytes) -> list[Event]:
        return self._framer.feed(data)

    def make_temporary_answer(self, reason: str) -> bytes:
        return b""

    @property
    def is_idle(self) -> bool:
        return super().is_idle and self._message is None

    async def handle_event(self, event: Event) -> None:
        message = self._message
        match event:
            case MilterOffer(answer):
                self.send(answer)
            case MilterSender():
                self._message = _ShownMessage(event)
                self.send(CONTINUE)
            case MilterRecipient() if message is not None:
                self.send(self._add_recipient(message, event))
            case MilterField() if message is not None:
                message.add_field(event)
                if event.needs_answer:
                    self.send(CONTINUE)
            case MilterQueueId(text) if message is not None:
                message.queue_id = text
            case MilterStep.END_OF_MESSAGE if message is not None:
                self.pause_reading()
                self.send(await self._answer_message(message))
                self._message = None
            case MilterStep.ABORT:
                self._message = None
            case MilterStep.OTHER:
                self.send(CONTINUE)
            case _:
                self.leaving = True

    def _add_recipient(self, message: _ShownMessage, recipient: MilterRecipient) -> bytes:
        if message.sender.login and message.recipients >= self._services.max_recipients:
            return format_smtp_reply(
                f"452 4.5.3 too many recipients: the limit is {self._services.max_recipients} for one message"
            )
        message.recipients += 1
        message.last_recipient = recipient.address
        if message.sender.login:
            routed = RoutedRecipient(recipient.address, recipient.resolved_address, recipient.transport)
            message.user_recipients.append(routed)
        return CONTINUE

    async def _answer_message(self, message: _ShownMessage) -> bytes:
        """Refuse a message, or replace its signing fields: only the gate may ask for a signature."""
        if message.signing_fields > limits.MILTER_SIGNING_FIELDS_MAX:
            return format_smtp_reply(f"550 5.6.0 the message has too many {SIGNING_FIELD} fields")
        if message.hides_signing_field:
            return format_smtp_reply(f"550 5.6.0 another field of the header hides a {SIGNING_FIELD} field")
        try:
            admitted = await self._admit_message(message)
        except SoraError as error:
            if error.temporary or isinstance(error, CommitUnknown):
                return format_smtp_reply(f"451 4.3.0 {error}")
            self.log.info(
                "a message of {address} may not leave: {why}",
                event="sending-refused",
                address=message.sender.login,
                why=error,
            )
            return format_smtp_reply(f"{'451 4.7.1' if isinstance(error, LimitReached) else '550 5.7.1'} {error}")
        changes = [format_field_change(SIGNING_FIELD, number, b"") for number in range(message.signing_fields, 0, -1)]
        if admitted is not None:
            domain, originators = admitted
            for field in originators.rewritten:
                changes.append(format_field_change(field.name.title(), field.number, field.value.replace(b"\r", b"")))
            for name, value in message.long_fields.items():
                if value:
                    changes.append(format_field_change(name.title(), 1, _LONG_LINE.sub(_fold_line, value)))
            if domain is not None:
                changes.append(format_field_addition(SIGNING_FIELD, domain))
        return b"".join(changes) + CONTINUE

    async def _admit_message(self, message: _ShownMessage) -> tuple[str | None, Originators] | None:
        """Return the domain to sign a message for, if any, and its originators; None for mail of strangers.

        Raises the errors of `OutgoingGate`.
        """
        if message.sender.login:
            return await self._admit_user_message(message)
        if not message.ticket or message.recipients != 1:
            return None
        try:
            originators = message.parse_originators()
        except OriginatorsInvalid:
            return None
        domain = await self._services.gate.redeem_ticket(message.ticket, originators, message.last_recipient)
        return None if domain is None else (domain, originators)

    async def _admit_user_message(self, message: _ShownMessage) -> tuple[str | None, Originators]:
        """Do as `_admit_message` for a user who has signed in, and record the outcome in the trace."""
        gate, sender, author = self._services.gate, message.sender.address, ""
        user = await gate.find_submitter(message.sender.login)
        try:
            originators = message.parse_originators()
            author = originators.authors[0]
            domain = await gate.admit_submitted(user, sender, originators, message.user_recipients, message.message_id)
        except SoraError as error:
            self._record_submission(message, user, author, error)
            raise
        self._record_submission(message, user, author, None)
        return domain, originators

    def _record_submission(
        self, message: _ShownMessage, user: RecipientRow, author: str, error: SoraError | None
    ) -> None:
        if self._services.tracer is not None:
            submitted = SubmittedMessage(
                user=user,
                sender=message.sender.address,
                author=author,
                recipients=[recipient.address for recipient in message.user_recipients],
                message_id=message.message_id,
                queue_id=message.queue_id,
            )
            self._services.tracer.record_submission(submitted, error)


class MilterFactory(ClientConnectionFactory[MilterProtocol]):
    """The connections of one milter."""

    protocol = MilterProtocol
