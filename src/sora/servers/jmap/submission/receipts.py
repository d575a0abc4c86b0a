"""Read receipts and other disposition notifications (RFC 9007)."""

# ruff: noqa: RUF009  the calls declare attrs fields

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

import attrs

from sora.core import limits
from sora.core.addressing.address import CATCH_ALL, write_envelope_address
from sora.core.errors import AddressInvalid, LimitReached, SoraError
from sora.mail.filtering.automatic_messages import RETURNED_MESSAGE_MAX, write_receipt, write_typed_address
from sora.mail.filtering.script_facts import make_remembered_key
from sora.mail.outgoing_gate import is_from_account
from sora.mime.disposition import (
    ACTION_MODES,
    DISPOSITION_TYPES,
    KNOWN_FIELDS,
    SENDING_MODES,
    DispositionReport,
    read_disposition_notification,
)
from sora.protocols.jmap.arguments import argument, read_id, read_ids, read_objects, read_patches, read_reference
from sora.protocols.jmap.errors import MethodError, SetError, invalid_properties
from sora.protocols.jmap.keywords import merge_keywords, write_keywords
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.requests import MethodCall
from sora.servers.jmap.calls.blobs import read_blob
from sora.servers.jmap.calls.context import MAIL, MDN, JmapContext, JmapMethod
from sora.servers.jmap.calls.error_mapping import make_set_error
from sora.servers.jmap.calls.objects import SetObjects, SetResult, check_count, check_create
from sora.servers.jmap.email.email_query import find_emails, parse_search
from sora.servers.jmap.email.email_set import run_email_set
from sora.servers.jmap.email.emails import read_messages
from sora.servers.jmap.submission.sending import find_identity, find_sender_addresses
from sora.sieve.message import ScriptMessage, list_field_addresses
from sora.storage.interfaces.identities import StoredIdentity
from sora.storage.interfaces.outbox import NewOutgoing, OutgoingReason, RememberedKey

SENT_KEYWORD: Final = "$mdnsent"
_REMEMBERED: Final = 30 * 86_400.0
"""Seconds within which no second receipt is sent for a message."""
_SETTABLE: Final = frozenset(
    (
        *("forEmailId", "subject", "textBody", "includeOriginalMessage", "reportingUA", "disposition"),
        *("finalRecipient", "extensionFields"),
    )
)
_TEXTS: Final = ("subject", "textBody", "reportingUA", "finalRecipient")
_EXTENSION: Final = re.compile(r"[A-Za-z][A-Za-z0-9-]{0,99}\Z", re.ASCII)
_IS_NOTIFICATION: Final = re.compile(r'report-type\s*+=\s*+"?(global-)?disposition-notification', re.IGNORECASE)
_HAS_REQUIRED_OPTION: Final = re.compile(r"=\s*+required\s*+,", re.IGNORECASE)
_FIELDS_SIZE_MAX: Final = 32_768
"""Characters of the subject and the fields of one receipt, which the worker encodes."""
_ASKERS_MAX: Final = 10
"""Addresses that a message can ask to notify."""


@attrs.frozen
class SendReceipts:
    """The arguments of MDN/send."""

    account_id: str = argument(read_id)
    identity_id: str = argument(read_reference)
    send: dict[str, dict[str, Any]] = argument(read_objects)
    on_success_update_email: dict[str, dict[str, Any]] = argument(read_patches, attrs.Factory(dict))


async def send_receipts(context: JmapContext, command: SendReceipts) -> list[MethodCall]:
    """Answer MDN/send, and the Email/set that marks the messages."""
    if MAIL not in context.using:
        raise MethodError("unknownMethod", "MDN/send also needs urn:ietf:params:jmap:mail in 'using'")
    check_create(context, command.send)
    identity, before = await find_identity(context, {"identityId": command.identity_id}), await context.get_view()
    result, patches = SetResult(context.progress), dict[str, dict[str, Any]]()
    async for creation_id, value in context.budget.iterate(command.send.items()):
        patch = command.on_success_update_email.get(f"#{creation_id}", {})
        try:
            if not _sets_keyword(patch):
                raise invalid_properties(
                    f"onSuccessUpdateEmail must set the keyword {SENT_KEYWORD}", "onSuccessUpdateEmail"
                )
            result.created[creation_id] = await _send_receipt(context, identity, value)
        except SetError as error:
            result.not_created[creation_id] = error
        except SoraError as error:
            result.not_created[creation_id] = make_set_error(error)
        else:
            patches[context.resolve_ids([value["forEmailId"]])[0]] = patch
    answer = result.to_json(context, None, "")
    sent = {"accountId": context.account_id, "sent": answer["created"], "notSent": answer["notCreated"]}
    responses = [MethodCall("MDN/send", sent, "")]
    if patches:
        update = SetObjects(account_id=command.account_id, update=patches)
        responses.append(MethodCall("Email/set", await run_email_set(context, update, before), ""))
    return responses


def _sets_keyword(patch: Mapping[str, Any]) -> bool:
    keywords = patch.get("keywords")
    is_among = isinstance(keywords, dict) and keywords.get(SENT_KEYWORD) is True
    return is_among or patch.get(f"keywords/{SENT_KEYWORD}") is True


async def _send_receipt(context: JmapContext, identity: StoredIdentity, value: Mapping[str, Any]) -> dict[str, Any]:
    """Queue one notification, and return the properties that the client has not set. Raises `SetError`."""
    if not context.services.has_relay:
        raise SetError("forbidden", "this server cannot send mail: its setting relay.type is empty")
    _check_receipt(value)
    email, raw = await _read_email(context, value.get("forEmailId"))
    message = ScriptMessage(raw)
    ids, askers = message.get_texts("message-id"), _read_askers(message)
    recipient = (value.get("finalRecipient") or "").rpartition(";")[2].strip() or identity.address
    if recipient not in await find_sender_addresses(context, [recipient]):
        raise SetError("forbiddenFrom", f"{recipient[:300]} is not an address of this account")
    disposition = value["disposition"]
    report = DispositionReport(
        action_mode=disposition["actionMode"],
        sending_mode=disposition["sendingMode"],
        type=disposition["type"],
        final_recipient=write_typed_address(recipient),
        original_recipient=next(iter(message.get_texts("original-recipient")), None),
        original_message_id=ids[0] if ids else None,
        reporting_agent=value.get("reportingUA"),
        extensions=value.get("extensionFields") or {},
    )
    returned = b""
    if value.get("includeOriginalMessage"):
        is_small = len(raw) <= RETURNED_MESSAGE_MAX
        kind, returned_content = (
            (b"message/rfc822", raw) if is_small else (b"text/rfc822-headers", raw[: message.body_start])
        )
        returned = b"Content-Type: %b\r\n\r\n%b" % (kind, returned_content)
    # An asterisk stands for other addresses, and is no address itself.
    author = recipient if identity.address.startswith(f"{CATCH_ALL}@") else identity.address
    name = re.sub(r'(["\\])', r"\\\1", identity.settings.name)
    written = write_receipt(
        message,
        report,
        sender=f'"{name}" <{author}>' if name else author,
        to=", ".join(askers),
        subject=value.get("subject"),
        text=value.get("textBody"),
        returned=returned,
        now=datetime.fromtimestamp(context.services.now(), UTC),
        host=identity.address.rpartition("@")[2],
    )
    if not await is_from_account(context.services.accounts, context.account, written):
        raise SetError("forbiddenFrom", f"{author[:300]} is not an address of this account")
    await _queue_receipt(context, email, askers, written)
    return {
        name: member for name, member in _show_report(report).items() if member is not None and value.get(name) is None
    }


def _read_askers(message: ScriptMessage) -> list[str]:
    """Return the valid addresses that a message asks to notify, as SMTP writes them (RFC 8098 2). Raises `SetError`."""
    if any(map(_IS_NOTIFICATION.search, message.get_texts("content-type"))):
        raise SetError("notFound", "the message is a notification itself, so no receipt is sent for it")
    if any(map(_HAS_REQUIRED_OPTION.search, message.get_texts("disposition-notification-options"))):
        raise SetError("notFound", "the sender requires notification options that this server does not support")
    # A client shows the user only the last field of a name (RFC 8621 4.1.3), so the others have no consent.
    [*_, field] = b"", *message.get_raw_values("disposition-notification-to")
    askers = []
    for address in list_field_addresses(field)[:_ASKERS_MAX]:
        with suppress(AddressInvalid):
            askers.append(write_envelope_address(address))
    if not askers:
        raise SetError("notFound", "the sender of the message has not asked for a notification")
    return list(dict.fromkeys(askers))


async def _queue_receipt(context: JmapContext, email: int, askers: list[str], written: bytes) -> None:
    """Queue a notification for those who have not had one about an Email. Raises `SetError`."""
    if len(written) * len(askers) > limits.QUEUED_HEADS_MAX:
        raise SetError(
            "tooLarge", f"the receipts for this message would have more than {limits.QUEUED_HEADS_MAX} bytes together"
        )
    context.budget.storing.spend(len(written) * len(askers))
    receipts = [
        NewOutgoing(
            account=context.account,
            reason=OutgoingReason.SUBMISSION,
            # A receipt has no envelope sender, so that it is never answered (RFC 8098 3).
            sender="",
            recipient=asker,
            head=written,
            once=RememberedKey(context.account, make_remembered_key("mdn", str(email), asker), _REMEMBERED),
        )
        for asker in askers
    ]
    services = context.services
    try:
        await services.submissions.submit_receipts(context.account, receipts, hourly_max=services.sending.rate_limit)
    except LimitReached as error:
        raise SetError("rateLimit", str(error)) from None


def _check_receipt(value: Mapping[str, Any]) -> None:
    """Raise `SetError` unless the properties of an MDN object have the right types."""
    unknown = sorted(value.keys() - _SETTABLE)
    if unknown:
        raise invalid_properties(f"{unknown[0][:100]} cannot be set", *unknown[:20])
    for name in _TEXTS:
        if not isinstance(value.get(name), str | None):
            raise invalid_properties(f"{name} is not a string", name)
    if not isinstance(value.get("includeOriginalMessage"), bool | None):
        raise invalid_properties("includeOriginalMessage must be true or false", "includeOriginalMessage")
    modes = {"actionMode": ACTION_MODES, "sendingMode": SENDING_MODES, "type": DISPOSITION_TYPES}
    disposition = value.get("disposition")
    if not isinstance(disposition, dict) or any(
        disposition.get(name) not in allowed_values for name, allowed_values in modes.items()
    ):
        raise invalid_properties("disposition has no valid actionMode, sendingMode and type", "disposition")
    extensions = value.get("extensionFields") or {}
    if not isinstance(extensions, dict) or not all(
        _EXTENSION.match(name) and name.lower() not in KNOWN_FIELDS and isinstance(text, str)
        for name, text in extensions.items()
    ):
        raise invalid_properties("extensionFields is not a map from names to texts", "extensionFields")
    fields = [*(value.get(name) or "" for name in _TEXTS if name != "textBody"), *extensions, *extensions.values()]
    if sum(map(len, fields)) > _FIELDS_SIZE_MAX:
        raise SetError("tooLarge", f"the fields of the receipt have more than {_FIELDS_SIZE_MAX} characters")


async def _read_email(context: JmapContext, id: Any) -> tuple[int, bytes]:
    """Return the number and the octets of the Email that a notification is about. Raises `SetError`."""
    number = parse_id(ObjectKind.EMAIL, context.resolve_id(id)) if isinstance(id, str) else None
    copies = [] if number is None else (await context.get_view()).find_email(number)
    if number is None or not copies:
        raise SetError("notFound", "there is no such Email")
    if SENT_KEYWORD in merge_keywords(write_keywords(copy.flags, copy.keywords) for copy in copies):
        raise SetError("mdnAlreadySent", f"the Email has the keyword {SENT_KEYWORD} already")
    async for _, raw in read_messages(context, copies[0].mailbox.row.id, [copies[0].uid]):
        return number, raw
    raise SetError("notFound", "there is no such Email")


def _show_report(report: DispositionReport) -> dict[str, Any]:
    """Return the properties of an MDN object that are in the notification's report."""
    return {
        "reportingUA": report.reporting_agent,
        "disposition": {"actionMode": report.action_mode, "sendingMode": report.sending_mode, "type": report.type},
        "mdnGateway": report.gateway,
        "originalRecipient": report.original_recipient,
        "finalRecipient": report.final_recipient,
        "originalMessageId": report.original_message_id,
        "error": list(report.errors) or None,
        "extensionFields": dict(report.extensions) or None,
    }


@attrs.frozen
class ParseReceipts:
    """The arguments of MDN/parse."""

    account_id: str = argument(read_id)
    blob_ids: tuple[str, ...] = argument(read_ids)


async def parse_receipts(context: JmapContext, command: ParseReceipts) -> dict[str, Any]:
    """Answer MDN/parse."""
    ids = context.resolve_ids(command.blob_ids)
    check_count(context, ids)
    parsed, not_parsable, not_found = dict[str, Any](), list[str](), list[str]()
    for id in ids:
        raw = await read_blob(context, id)
        if raw is None:
            not_found.append(id)
            continue
        mdn = await context.show_content(show_notification, raw)
        if mdn is None:
            not_parsable.append(id)
        else:
            parsed[id] = {"forEmailId": await _find_original(context, mdn["originalMessageId"]), **mdn}
    return {
        "accountId": context.account_id,
        "parsed": parsed or None,
        "notParsable": not_parsable or None,
        "notFound": not_found or None,
    }


def show_notification(raw: bytes) -> dict[str, Any] | None:
    """Return a message as an MDN object without `forEmailId`; None if it is no notification."""
    notification = read_disposition_notification(raw)
    if notification is None:
        return None
    report, text = notification
    subject = next(iter(ScriptMessage(raw).get_texts("subject")), None)
    return {"subject": subject, "textBody": text, "includeOriginalMessage": False, **_show_report(report)}


async def _find_original(context: JmapContext, message_id: str | None) -> str | None:
    """Return the Email with a Message-ID, if there is exactly one."""
    if not message_id:
        return None
    view = await context.get_view()
    search = parse_search({"header": ["Message-ID", message_id]}, None, collapses_threads=False)
    email_ids, _ = await find_emails(context, view, search)
    return write_id(ObjectKind.EMAIL, email_ids[0]) if len(email_ids) == 1 else None


METHODS: Final = (
    JmapMethod(name="MDN/send", capability=MDN, command=SendReceipts, handler=send_receipts),
    JmapMethod(name="MDN/parse", capability=MDN, command=ParseReceipts, handler=parse_receipts),
)
