"""Automatic messages: which mail gets an answer (RFC 3834 2, RFC 5230 4.5 and 4.6), and the texts of all of them.

These are replies, notifications, refusals, receipts, and reports about mail that could not be sent (RFC 3464).
"""

import binascii
import re
import secrets
from collections.abc import Iterator, Sequence
from datetime import datetime
from email.utils import format_datetime
from typing import Final

import attrs

from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid
from sora.core.limits import ENVELOPE_FIELD_MAX, HEADER_SCAN_MAX
from sora.core.toolkit.value import value
from sora.mail.filtering.report_texts import REPORT_TEXTS, find_author_language
from sora.mail.filtering.script_facts import is_marked_as_spam
from sora.mime import compose, references
from sora.mime.addresses import parse_addresses
from sora.mime.compose import write_alternative_entity
from sora.mime.disposition import DispositionReport, write_disposition_notification
from sora.mime.text import html_to_lines
from sora.sieve import actions
from sora.sieve.actions import NotifyAction, VacationAction
from sora.sieve.message import ScriptMessage, decode_field_text, format_address, make_field, read_field_name
from sora.sieve.replies import Mailto
from sora.sieve.run import ScriptResult
from sora.storage.interfaces.outbox import NewOutgoing, OutgoingMessage, OutgoingReason
from sora.storage.interfaces.vacations import VacationRow

_UNATTENDED_LOCAL_PARTS: Final = re.compile(
    r"(?:mailer-daemon|postmaster|daemon|root|listserv|majordomo|mailman|no-?_?reply|do-?not-?reply|bounces?)(?:[+=_-]|\Z)"
    r"|owner-|.*-(?:request|owner|bounces?|relay|unsubscribe)\Z",
    re.I,
)
"""Local parts of addresses that no person reads."""
_RECIPIENTS: Final = ("to", "cc", "bcc", "resent-to", "resent-cc", "resent-bcc")
_BARE_ADDRESS: Final = re.compile(r'(?<![^\s<>,;:()])[^\s<>,;:"()@]{1,64}@[^\s<>,;:"()@]{1,255}')
_KEPT_RECIPIENTS_MAX: Final = 100
_ANSWERED_FIELDS: Final = (b"subject", b"message-id", b"in-reply-to", b"references")
"""The fields that an answer refers to."""
_KEPT_FIELD_MAX: Final = 16_384


def normalize_address(text: str) -> str:
    """Return an address in the form used for comparison, without its detail; an invalid one in lower case."""
    try:
        return str(addresses.parse_account_address(text))
    except AddressInvalid:
        return text.lower()


def is_automatic(message: ScriptMessage) -> bool:
    """Return whether the message is automatic, bulk or list mail, or asks for no automatic answer."""
    if is_submitted_automatically(message):
        return True
    if any(value.lower() in ("bulk", "junk", "list") for value in message.get_texts("precedence")):
        return True
    if any(name.startswith(b"list-") for name, _ in message.fields):
        return True
    suppressed = " ".join(message.get_texts("x-auto-response-suppress")).lower()
    return not {"all", "oof", "autoreply"}.isdisjoint(re.split(r"[,;\s]+", suppressed))


def is_submitted_automatically(message: ScriptMessage) -> bool:
    """Return whether the message declares itself automatic (RFC 3834 5)."""
    return any(
        value.partition(";")[0].strip().lower() not in ("", "no") for value in message.get_texts("auto-submitted")
    )


def may_be_answered(message: ScriptMessage, sender: str) -> bool:
    """Return whether an automatic answer may go to the envelope sender."""
    if not sender or _UNATTENDED_LOCAL_PARTS.match(sender.rpartition("@")[0]):
        return False
    return not is_automatic(message) and not is_marked_as_spam(message)


def shorten_header(raw: bytes, own_addresses: Sequence[str]) -> bytes:
    """Return a short header that leads to the same automatic answer as a message's long one.

    Of the recipients it has the first ones, beginning with those in the domains of some addresses.
    """
    message = ScriptMessage(raw[:HEADER_SCAN_MAX])
    own = {normalize_address(address.rstrip("> ").rpartition("<")[2]) for address in own_addresses}
    domains = {address.rpartition("@")[2] for address in own}
    values = b",".join(value for name, value in message.fields if name.decode("latin-1") in _RECIPIENTS)
    named = dict.fromkeys(map(normalize_address, _BARE_ADDRESS.findall(values.decode("utf-8", "replace"))))
    nearest = sorted(named, key=lambda address: (address not in own, address.rpartition("@")[2] not in domains))
    lines = [f"To: {', '.join(nearest[:_KEPT_RECIPIENTS_MAX])}\r\n".encode()]
    lines += [b"Precedence: bulk\r\n"] * (is_automatic(message) or is_marked_as_spam(message))
    kept = {read_field_name(field): field for field in reversed(message.split_header())}
    lines += [kept[name] for name in _ANSWERED_FIELDS if 0 < len(kept.get(name, b"")) <= _KEPT_FIELD_MAX]
    return b"".join(lines) + b"\r\n"


def list_named_recipients(message: ScriptMessage) -> list[str]:
    """Return the addresses that the message names as its recipients (RFC 5230 4.5), each once."""
    return list(dict.fromkeys(address for name in _RECIPIENTS for address in message.get_addresses(name)))


DAY: Final = 86_400
DEFAULT_REPLY: Final = "I am away and will read your message when I am back."
"""The text of a reply for which the owner has written none."""
_JUNK: Final = "\\junk"


def add_vacation_reply(result: ScriptResult, vacation: VacationRow | None) -> ScriptResult:
    """Add the answer of an absent owner to what scripts have decided.

    No answer is sent for messages that a script refuses, discards or files as spam, or answers itself.
    """
    if vacation is None or is_filed_as_spam(result):
        return result
    if any(isinstance(action, actions.VacationAction | actions.RejectAction) for action in result.actions):
        return result
    if all(isinstance(action, actions.DiscardAction | actions.NotifyAction) for action in result.actions):
        return result
    text = vacation.text or html_to_lines(vacation.html) or DEFAULT_REPLY
    answer = actions.VacationAction(
        script="(vacation)",
        reason=write_alternative_entity(text, vacation.html).decode("ascii") if vacation.html else text,
        mime=bool(vacation.html),
        seconds=vacation.days * DAY,
        subject=" ".join(vacation.subject.split()) or None,
        handle="\0".join(("form", vacation.subject, vacation.text, *filter(None, (vacation.html,)))),
    )
    return attrs.evolve(result, actions=(*result.actions, answer))


def is_filed_as_spam(result: ScriptResult) -> bool:
    """Return whether scripts file a message into a mailbox for spam."""
    mailboxes = [action.mailbox for action in result.actions if isinstance(action, actions.FileAction)]
    return any(
        (action.special_use or "").lower() == _JUNK or action.name.lower() in ("junk", "spam") for action in mailboxes
    )


_SUBJECT_MAX: Final = 500
_REFERENCES_MAX: Final = 20
_ID_MAX: Final = 250
"""Longest Message-ID in octets that an answer refers to; longer ones do not occur in practice."""
_FORBIDDEN: Final = frozenset(
    (
        "from",
        "sender",
        "to",
        "cc",
        "bcc",
        "date",
        "message-id",
        "received",
        "return-path",
        "auto-submitted",
        "mime-version",
        "subject",
        "body",
    )
)
"""Fields of a `mailto` URI that are not copied into a notification (RFC 5436 2.7, RFC 6068 4)."""
_IMPORTANCE: Final = {1: "high", 2: "normal", 3: "low"}


def _get_first_value(message: ScriptMessage, name: str) -> str:
    return next(iter(message.get_texts(name)), "")


def _write_named_address(field: str, name: str, address: str) -> bytes:
    if name:
        return compose.write_group_field(field, [(None, [(name, address)])])
    return compose.write_address_field(field, address)


def _write_common_fields(
    *,
    sender: str,
    to: str,
    subject: str,
    submitted: str,
    now: datetime,
    host: str,
    to_name: str = "",
    sender_name: str = "",
) -> list[bytes]:
    """Return the header fields that all automatic messages have."""
    return [
        compose.write_text_field("Auto-Submitted", submitted),
        _write_named_address("From", sender_name, sender),
        _write_named_address("To", to_name, to),
        compose.write_text_field("Subject", " ".join(subject[: 2 * _SUBJECT_MAX].split())[:_SUBJECT_MAX]),
        compose.write_text_field("Date", format_datetime(now)),
        compose.write_text_field("Message-ID", f"<{secrets.token_hex(16)}@{host}>"),
        b"MIME-Version: 1.0\r\n",
    ]


def _write_thread_fields(message: ScriptMessage) -> Iterator[bytes]:
    """Yield the fields that put an answer into the thread of the original message (RFC 5322 3.6.4)."""
    ids = list(_read_message_ids(message, "message-id"))[:1]
    if not ids:
        return
    before = list(_read_message_ids(message, "references")) or list(_read_message_ids(message, "in-reply-to"))[:1]
    yield compose.write_text_field("In-Reply-To", ids[0])
    yield compose.write_text_field("References", " ".join([*before[-_REFERENCES_MAX:], *ids]))


def _read_message_ids(message: ScriptMessage, name: str) -> Iterator[str]:
    """Yield the message ids of a field that are valid in another message."""
    for field in message.get_raw_values(name)[:1]:
        for id in references.parse_message_ids(field):
            if id.isascii() and id.isprintable() and " " not in id and len(id) <= _ID_MAX:
                yield f"<{id}>"


def _find_author_name(message: ScriptMessage, address: str) -> str:
    """Return the name that From or Sender gives an address; empty if they have none."""
    for field in (*message.get_raw_values("from")[:1], *message.get_raw_values("sender")[:1]):
        for author in parse_addresses(field[:ENVELOPE_FIELD_MAX])[:1]:
            if author[0] and format_address(author).lower() == address.lower():
                return " ".join(decode_field_text(author[0]).split())[:_SUBJECT_MAX]
    return ""


def write_vacation_reply(
    action: VacationAction,
    message: ScriptMessage,
    *,
    sender: str,
    to: str,
    now: datetime,
    host: str,
    sender_name: str = "",
) -> bytes:
    """Write an automatic answer (RFC 5230 5)."""
    about = _get_first_value(message, "subject")
    subject = action.subject or (f"Auto: {about}" if about else "Automated reply")
    fields = _write_common_fields(
        sender=sender,
        to=to,
        subject=subject,
        submitted="auto-replied (vacation)",
        now=now,
        host=host,
        to_name=_find_author_name(message, to),
        sender_name=" ".join(sender_name.split())[:_SUBJECT_MAX],
    )
    fields.append(b"X-Auto-Response-Suppress: All\r\n")
    fields += _write_thread_fields(message)
    if not action.mime:
        return b"".join(fields) + compose.write_text_entity(action.reason)
    # The user's MIME entity has header fields of its own.
    written = action.reason.replace("\r\n", "\n").replace("\n", "\r\n").encode("utf-8", "replace")
    entity = ScriptMessage(compose.encode_long_lines(written.replace(b"\0", b"")))
    fields += [
        _encode_field(piece) for piece in entity.split_header() if read_field_name(piece).startswith(b"content-")
    ]
    return b"".join(fields) + b"\r\n" + entity.raw[entity.body_start :]


def _encode_field(piece: bytes) -> bytes:
    """Return a header field of a user's entity, encoded if it is not ASCII (RFC 5230 5)."""
    if piece.isascii():
        return piece
    name, _, value = piece.partition(b":")
    return make_field(name.decode("ascii", "ignore"), decode_field_text(value))


def write_notification(
    action: NotifyAction, target: Mailto, message: ScriptMessage, *, author: str, owner: str, now: datetime, host: str
) -> bytes:
    """Write a notification (RFC 5436 2.7); `owner` is the address of the script's account."""
    uri_headers = dict(target.headers)
    fields = _write_common_fields(
        sender=author,
        to=", ".join(target.to),
        subject=action.message or uri_headers.get("subject") or _get_first_value(message, "subject") or "New mail",
        submitted=f'auto-notified; owner-email="{owner}"',
        now=now,
        host=host,
    )
    if target.cc:
        fields.append(compose.write_address_field("Cc", ", ".join(target.cc)))
    fields.append(compose.write_text_field("Importance", _IMPORTANCE[action.importance]))
    for name, content in target.headers:
        is_name = name.isascii() and name.replace("-", "").isalnum()
        if is_name and name not in _FORBIDDEN and not name.startswith(("content-", "resent-")):
            fields.append(compose.write_text_field(name.title(), content))
    text = uri_headers.get("body") or "\n".join(
        f"{name.title()}: {value}" for name in ("from", "subject") for value in message.get_texts(name)[:1]
    )
    return b"".join(fields) + compose.write_text_entity(text + "\n")


def write_rejection(reason: str, message: ScriptMessage, *, sender: str, to: str, now: datetime, host: str) -> bytes:
    """Write a failure MDN: a recipient's filter refused the message (RFC 5429 2.2.1, RFC 8098 3)."""
    fields = _write_common_fields(
        sender=sender,
        to=to,
        subject=f"Rejected: {_get_first_value(message, 'subject')}",
        submitted="auto-replied (rejected)",
        now=now,
        host=host,
    )
    original_id = next(_read_message_ids(message, "message-id"), None)
    report = DispositionReport(
        action_mode="automatic-action",
        sending_mode="mdn-sent-automatically",
        type="deleted",
        final_recipient=write_typed_address(sender),
        original_message_id=original_id,
        reporting_agent=f"{host}; sora",
    )
    text = f"Your message to {sender} was refused by its recipient, who says:\n\n{reason}\n"
    returned = b"Content-Type: text/rfc822-headers\r\n\r\n" + b"".join(message.split_header())
    return write_disposition_notification([*fields, *_write_thread_fields(message)], text, report, returned)


def write_typed_address(address: str) -> str:
    """Return an address with its type, as reports have it (RFC 8098 3.2.4, RFC 6533 3)."""
    return f"{'rfc822' if address.isascii() else 'utf-8'};{address}"


def write_receipt(
    message: ScriptMessage,
    report: DispositionReport,
    *,
    sender: str,
    to: str,
    subject: str | None,
    text: str | None,
    returned: bytes,
    now: datetime,
    host: str,
) -> bytes:
    """Write the notification that a user sends about a message, such as a read receipt (RFC 8098)."""
    about = _get_first_value(message, "subject")
    fields = _write_common_fields(
        sender=sender,
        to=to,
        subject=subject or f"{report.type.capitalize()}: {about}",
        submitted="no" if report.sending_mode == "mdn-sent-manually" else "auto-replied",
        now=now,
        host=host,
    )
    readable_text = text or f"The message \u201c{about}\u201d was {report.type}. This does not mean that it was read.\n"
    return write_disposition_notification([*fields, *_write_thread_fields(message)], readable_text, report, returned)


RETURNED_MESSAGE_MAX: Final = 262_144
"""Octets up to which a report may include the whole message. For larger ones it has only the header."""
_UNREPORTED_REASONS: Final = frozenset(
    (OutgoingReason.VACATION, OutgoingReason.NOTIFICATION, OutgoingReason.REJECTION, OutgoingReason.REPORT)
)
"""The server's own messages, whose failures are not reported (RFC 3834 3.3)."""


@value
class DeliveryFailure:
    """Why a message could not be sent."""

    text: str
    status: str
    """The status code (RFC 3463)."""
    host: str = ""


def is_failure_report_wanted(mail: OutgoingMessage) -> bool:
    """Return whether the sender wants a report of a failure."""
    notify = (mail.dsn_options.notify or "FAILURE").upper()
    return bool(mail.sender) and mail.reason not in _UNREPORTED_REASONS and "FAILURE" in notify.split(",")


def is_delay_report_wanted(mail: OutgoingMessage) -> bool:
    """Return whether the sender wants a report of a delay."""
    notify = (mail.dsn_options.notify or "DELAY").upper()
    return bool(mail.sender) and mail.reason not in _UNREPORTED_REASONS and "DELAY" in notify.split(",")


def write_report(
    mail: OutgoingMessage, content: bytes, trouble: DeliveryFailure, *, host: str, now: datetime, is_final: bool = True
) -> NewOutgoing:
    """Return a report about a message for its envelope sender; `is_final`: the message is not tried again.

    Except for a returned body the report is ASCII, so that it needs no extension on its way (RFC 6533 4.5).
    """
    mail, trouble = _hide_forward_target(mail, trouble)
    boundary = f"report-{secrets.token_hex(16)}"
    message = ScriptMessage(content[:RETURNED_MESSAGE_MAX])
    # The reader of a report about a forward need not be the author.
    language = find_author_language(message) if mail.reason is OutgoingReason.SUBMISSION else "en"
    words = REPORT_TEXTS[language]
    subject = " ".join(_get_first_value(message, "subject")[:_SUBJECT_MAX].replace("\0", " ").split())
    title = words.failed_subject if is_final else words.delayed_subject
    about = (
        compose.write_text_field("Subject", f"{title}: {subject}" if subject else title),
        *_write_thread_fields(message),
    )
    head = (
        f"From: Mail Delivery System <postmaster@{host}>",
        f"To: <{mail.sender}>",
        b"".join(about).decode().removesuffix("\r\n"),
        f"Date: {format_datetime(now)}",
        f"Message-ID: <{secrets.token_hex(16)}@{host}>",
        "Auto-Submitted: auto-replied",
        "MIME-Version: 1.0",
        f"Content-Language: {language}",
        f'Content-Type: multipart/report; report-type=delivery-status; boundary="{boundary}"',
        "",
    )
    text = (
        words.greeting.format(host=host),
        "",
        (words.failed if is_final else words.delayed).format(recipient=mail.recipient),
        "",
        f"    {words.translate_reason(trouble.text)}",
        "",
        *((words.subject.format(subject=subject), "") if subject else ()),
    )
    parts = (
        _write_part("text/plain; charset=utf-8", _join_lines(text)),
        _write_part(
            "message/delivery-status",
            _join_lines(_write_status_fields(mail, trouble, host, "failed" if is_final else "delayed")),
        ),
        _write_returned_part(mail, content),
    )
    mark = b"\r\n--" + boundary.encode()
    body = b"".join(mark + b"\r\n" + part for part in parts) + mark + b"--\r\n"
    return NewOutgoing(
        account=mail.account,
        reason=OutgoingReason.REPORT,
        sender="",
        recipient=mail.sender,
        head=_join_lines(head) + body,
    )


def _hide_forward_target(mail: OutgoingMessage, trouble: DeliveryFailure) -> tuple[OutgoingMessage, DeliveryFailure]:
    """Put the address to which the sender wrote in place of a forward's target, which is private."""
    if mail.reason is not OutgoingReason.REDIRECT or not (mail.member_copy or mail.dsn_options.orcpt):
        return mail, trouble
    original = (
        mail.member_copy.original_recipient if mail.member_copy else (mail.dsn_options.orcpt or "")[len("rfc822;") :]
    )
    text = re.sub(re.escape(mail.recipient), "a target of the forward", trouble.text, flags=re.IGNORECASE)
    # Programs read the reply code at the beginning of Diagnostic-Code (RFC 3464 2.3.6).
    text += " (a target of this forward does not take the message)"
    return attrs.evolve(mail, recipient=original), DeliveryFailure(text, trouble.status)


def _write_status_fields(mail: OutgoingMessage, trouble: DeliveryFailure, host: str, action: str) -> list[str]:
    """Return the fields of the message/delivery-status part, in ASCII (RFC 3464 2.1)."""
    fields = [f"Reporting-MTA: dns; {_escape_text(host)}", f"Arrival-Date: {format_datetime(mail.created_at)}"]
    if mail.dsn_options.envid:
        fields.insert(0, f"Original-Envelope-Id: {_escape_text(mail.dsn_options.envid)}")
    fields.append("")
    if mail.dsn_options.orcpt:
        kind, _, address = mail.dsn_options.orcpt.partition(";")
        fields.append(f"Original-Recipient: {_escape_text(kind)}; {_escape_text(address)}")
    fields += [
        f"Final-Recipient: {_write_typed_address(mail.recipient)}",
        f"Action: {action}",
        f"Status: {trouble.status}",
    ]
    if trouble.host:
        # An HTTP service's address is not a name of type `dns`.
        fields.append(f"Remote-MTA: {'x-http' if '://' in trouble.host else 'dns'}; {_escape_text(trouble.host)}")
    return [*fields, f"Diagnostic-Code: smtp; {_escape_text(' '.join(trouble.text.split())[:900])[:900]}", ""]


def _write_typed_address(address: str) -> str:
    """Return an address with its type: `rfc822`, or `utf-8` with escapes if it is not ASCII (RFC 6533 3)."""
    if address.isascii():
        return f"rfc822; {address}"
    return "utf-8; " + "".join(
        _escape_character(character) if character in " +=\\" else _escape_text(character) for character in address
    )


def _escape_text(text: str) -> str:
    return "".join(character if character.isascii() else _escape_character(character) for character in text)


def _escape_character(character: str) -> str:
    return f"\\x{{{ord(character):02X}}}"


def _write_returned_part(mail: OutgoingMessage, content: bytes) -> bytes:
    """Return the part with the original message or its header (RFC 3462 2, RFC 6533 4.2 and 4.3)."""
    returns_full_message = (mail.dsn_options.ret or "HDRS").upper() == "FULL" and len(content) <= RETURNED_MESSAGE_MAX
    header = content.partition(b"\r\n\r\n")[0] + b"\r\n\r\n"
    try:
        is_global = bool(header.decode()) and not header.isascii()
    except UnicodeDecodeError:
        is_global = False
    if returns_full_message:
        return (
            _write_part("message/global", content)
            if is_global
            else _write_part("message/rfc822", content, encodes=False)
        )
    return _write_part("message/global-headers" if is_global else "text/rfc822-headers", header)


def _write_part(kind: str, content: bytes, *, encodes: bool = True) -> bytes:
    """Return a MIME part. If it is not ASCII, it is encoded as quoted-printable unless its type forbids that."""
    if content.isascii():
        return _join_lines((f"Content-Type: {kind}", "", "")) + content
    if encodes:
        content = binascii.b2a_qp(content.replace(b"\r\n", b"\n"), istext=True).replace(b"\n", b"\r\n")
    encoding = "quoted-printable" if encodes else "8bit"
    return _join_lines((f"Content-Type: {kind}", f"Content-Transfer-Encoding: {encoding}", "", "")) + content


def _join_lines(lines: Sequence[str]) -> bytes:
    return "\r\n".join(lines).encode("utf-8", "replace")
