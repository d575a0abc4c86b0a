"""Sends an Email: checks its sender and recipients, and queues it for the relay."""

import json
import secrets
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from email.utils import format_datetime
from typing import Any, Final

import attrs
from twisted.logger import Logger

from sora.core import limits
from sora.core.addressing.address import CATCH_ALL, parse_recipient, write_envelope_address
from sora.core.errors import (
    AddressInvalid,
    CommitUnknown,
    Impossible,
    LimitReached,
    NoSuchMessage,
    SoraError,
    Temporary,
)
from sora.core.ids import EmailId, MailboxId, ThreadId
from sora.mail.address_directory import find_own_addresses
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_plan import EmailChange, MessageAction, MessageOperation, plan_operations
from sora.mail.emails.mailbox_view import EmailCopy
from sora.protocols.jmap.errors import MethodError, SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.submission_envelope import (
    SentHeader,
    SubmissionAddress,
    SubmissionEnvelope,
    check_recipients,
    read_envelope,
    read_sent_header,
)
from sora.servers.jmap.calls.blobs import read_body
from sora.servers.jmap.calls.context import PLANS_MAX, JmapContext
from sora.servers.jmap.email.email_patches import EmailPatchReader
from sora.storage.interfaces.identities import StoredIdentity
from sora.storage.interfaces.model import BodyRef, FetchWant
from sora.storage.interfaces.outbox import DsnOptions
from sora.storage.interfaces.submissions import (
    EmailFiling,
    FilingBasis,
    NewSubmission,
    QueuedSubmission,
    RecipientOutcome,
    StoredSubmission,
    SubmissionOrigin,
    SubmissionStatus,
    TeamCopy,
)

_log = Logger()
_REPETITION_SECONDS: Final = 300
"""For how long after a message has left an equal submission counts as a repetition."""


async def send_email(
    context: JmapContext, value: Mapping[str, Any], patch: Mapping[str, Any] | None, *, is_removed: bool
) -> StoredSubmission:
    """Queue the Email that an EmailSubmission object names. Raises `SetError`.

    In the same transaction the Email is changed by a `patch`, or removed from all mailboxes. If the Email cannot be
    changed, the message is sent nevertheless, and the caller repeats the change to report the error. If a team
    cannot get its copy, the returned envelope lacks that parameter.
    """
    if not context.services.has_relay:
        raise SetError("forbiddenToSend", "this server cannot send mail: its setting relay.type is empty")
    for _ in range(PLANS_MAX - 1):
        try:
            return await _plan_and_send(context, value, patch, is_removed=is_removed)
        except NoSuchMessage:
            await context.reload_view()
    return await _plan_and_send(context, value, patch, is_removed=is_removed)


async def _plan_and_send(
    context: JmapContext, value: Mapping[str, Any], patch: Mapping[str, Any] | None, *, is_removed: bool
) -> StoredSubmission:
    """Do the work of `send_email`. Raises `NoSuchMessage`, and sends nothing, if the view is outdated."""
    copies = await _find_email(context, value)
    identity = await find_identity(context, value)
    ref, header = await _read_header(context, copies[0])
    envelope = await _make_envelope(context, value, identity, header)
    _check_queued_head(context, header, len(envelope.recipients))
    now, sending = datetime.fromtimestamp(context.services.now(), UTC), context.services.sending
    delay = envelope.find_delay(now, default=min(sending.undo_delay, sending.max_delay))
    if delay > sending.max_delay:
        raise invalid_properties(
            f"the delay is too long: a message can be held back for at most {sending.max_delay:.0f} seconds", "envelope"
        )
    box, index = copies[0]
    email, thread = EmailId(box.columns.emails[index]), ThreadId(box.columns.threads[index])
    filing = await _plan_filing(context, email, copies, patch, is_removed=is_removed)
    if patch and filing is not None and not filing.mailboxes:
        await _check_not_repeated(context, email, envelope, now)
    envelope, team_copy = await _plan_team_copy(context, envelope, copies[0], now)
    submission = NewSubmission(
        account=context.account,
        identity=identity.id,
        email=email,
        thread=thread,
        envelope=json.dumps(envelope.to_json()),
        sender=envelope.mail_from.email,
        recipients=[
            (recipient.email, _parse_dsn_options(envelope.mail_from, recipient)) for recipient in envelope.recipients
        ],
        head=header.octets,
        skip=header.stored_size,
        body=ref.id,
        delay=delay,
        filing=filing or EmailFiling(),
        basis=_list_basis(await context.get_view(), copies, filing or EmailFiling()) if filing or team_copy else (),
        origin=await _find_origin(context, envelope),
        team_copy=team_copy,
        actor=context.user.actor,
    )
    submission, queued = await _submit(context, _list_variants(submission, envelope))
    context.forget_view()
    _log.info(
        "{address} sends message {id} to {count} recipients",
        event="mail-submitted",
        address=context.user.actor.address,
        id=queued.id,
        count=len(envelope.recipients),
    )
    return StoredSubmission(
        id=queued.id,
        identity=identity.id,
        email=email,
        thread=thread,
        envelope=submission.envelope,
        send_at=queued.send_at,
        status=SubmissionStatus.PENDING,
        recipients={recipient.email: (RecipientOutcome.QUEUED, None) for recipient in envelope.recipients},
    )


def _list_variants(submission: NewSubmission, envelope: SubmissionEnvelope) -> list[NewSubmission]:
    """Return a submission, and its forms without the team's copy, without the filing, and without both."""
    variants = [submission]
    if submission.team_copy is not None:
        without_copy = json.dumps(envelope.drop_copy_target().to_json())
        variants.append(attrs.evolve(submission, team_copy=None, envelope=without_copy))
    if submission.filing != EmailFiling():
        variants += [attrs.evolve(variant, filing=EmailFiling()) for variant in variants]
    return variants


async def _submit(context: JmapContext, variants: Sequence[NewSubmission]) -> tuple[NewSubmission, QueuedSubmission]:
    """Queue the first variant of a submission that the store accepts, and return it. Raises `SetError`."""
    services, (submission, *others) = context.services, variants
    try:
        queued = await services.submissions.submit(submission, hourly_max=services.sending.rate_limit)
    except Temporary, CommitUnknown, NoSuchMessage:
        raise
    except SoraError as error:
        if others:
            return await _submit(context, others)
        if isinstance(error, LimitReached):
            raise SetError("rateLimit", str(error)) from None
        if isinstance(error, Impossible):
            raise SetError("forbiddenToSend", str(error)) from None
        raise
    await services.changer.record_transfers(queued.transfers, context.user.address)
    return submission, queued


# ------------------------------------------------------------ what is sent


async def _find_email(context: JmapContext, value: Mapping[str, Any]) -> list[EmailCopy]:
    [id] = context.resolve_ids([str(value.get("emailId"))])
    number = parse_id(ObjectKind.EMAIL, id)
    copies = [] if number is None else (await context.get_view_containing(ObjectKind.EMAIL, [id])).find_email(number)
    if not copies:
        raise invalid_properties("there is no such Email", "emailId")
    return copies


async def _find_origin(context: JmapContext, envelope: SubmissionEnvelope) -> SubmissionOrigin | None:
    """Return the Email that a message answers or forwards. Losing access to it does not stop the message."""
    if (named := envelope.find_origin()) is None:
        return None
    keyword, account_id, email_id = named
    try:
        owner = await context.enter_account(account_id)
    except MethodError:
        return None
    email = EmailId(parse_id(ObjectKind.EMAIL, email_id) or 0)
    for copy in (await owner.get_view()).find_email(email):
        return SubmissionOrigin(keyword, owner.account, email, copy.mailbox.row.id, copy.uid)
    return SubmissionOrigin(keyword, owner.account, email)


async def _plan_team_copy(
    context: JmapContext, envelope: SubmissionEnvelope, original: EmailCopy, now: datetime
) -> tuple[SubmissionEnvelope, TeamCopy | None]:
    """Return the envelope, and the copy that it asks for. Without the right for that, it loses its parameter."""
    if (named := envelope.find_copy_target()) is None:
        return envelope, None
    try:
        team = await context.enter_account(named[0])
    except MethodError:
        return envelope.drop_copy_target(), None
    view = await team.get_view()
    target = view.mailboxes.get(MailboxId(parse_id(ObjectKind.MAILBOX, named[1]) or 0))
    if team.account == context.account or target is None or "i" not in target.row.rights:
        return envelope.drop_copy_target(), None
    if view.find_email(original.mailbox.columns.emails[original.position]):
        # Canceling must not remove what an earlier sending has left there.
        return envelope, None
    team.forget_view()
    return envelope, TeamCopy(
        source=original.mailbox.row.id,
        uid=original.uid,
        target=target.row.id,
        is_seen="s" in target.row.rights,
        is_scheduled=envelope.find_delay(now, default=0) > 0,
    )


async def _read_header(context: JmapContext, copy: EmailCopy) -> tuple[BodyRef, SentHeader]:
    """Return the body reference and the header of a message. Raises `SetError`, `NoSuchMessage`."""
    services = context.services
    want = FetchWant.HEADER | FetchWant.BODY_REF
    for row in await services.messages.fetch(copy.mailbox.row.id, [copy.uid], want):
        if row.ref is None:
            continue
        if row.ref.size > context.services.limits.max_size_upload:
            size_max = context.services.limits.max_size_upload
            raise SetError(
                "tooLarge", f"the message has {row.ref.size} bytes, but the limit is {size_max}", maxSize=size_max
            )
        block = row.header
        if block is None:
            # Only long headers are not stored by themselves.
            raw = await read_body(context, row.ref)
            block = raw[: raw.find(b"\r\n\r\n") + 4] if b"\r\n\r\n" in raw else raw
        now = datetime.fromtimestamp(services.now(), UTC)
        return row.ref, await services.run_parsing(read_sent_header, block, format_datetime(now), secrets.token_hex(16))
    raise NoSuchMessage("the Email was deleted or moved meanwhile")


def _check_queued_head(context: JmapContext, header: SentHeader, recipients: int) -> None:
    """Raise `SetError` if the queue would have to store too much of a header, which it does for each recipient."""
    size_max = min(limits.QUEUED_HEAD_MAX, limits.QUEUED_HEADS_MAX // recipients)
    if len(header.octets) > size_max:
        text = f"for {recipients} recipients, the header may have at most {size_max} bytes before its Bcc field"
        raise SetError("invalidEmail", text, properties=["bcc"])
    context.budget.storing.spend(len(header.octets) * recipients)


async def _plan_filing(
    context: JmapContext,
    email: EmailId,
    copies: Sequence[EmailCopy],
    patch: Mapping[str, Any] | None,
    *,
    is_removed: bool,
) -> EmailFiling | None:
    """Return the changes of the Email when it is sent; None without a valid patch. A wrong one is reported later."""
    if is_removed:
        change = EmailChange(email, mailboxes=frozenset())
    elif patch is None:
        return None
    else:
        try:
            view, id = await context.get_view(), write_id(ObjectKind.EMAIL, email)
            change = await EmailPatchReader(context).read_patch(view, id, patch)
        except SetError:
            return None
    return _make_filing(plan_operations(copies, change))


def _make_filing(operations: Iterable[MessageOperation]) -> EmailFiling:
    """Return operations as the argument of the store, which carries them out in the transaction that sends."""
    flags, copies, moves, removals = [], [], [], []
    for action, _, mailbox, uid, target, edit in operations:
        if edit is not None:
            flags.append((mailbox, [edit.make_change((uid,))]))
        elif target is None:
            removals.append((mailbox, uid))
        elif action is MessageAction.COPY:
            copies.append((mailbox, uid, target))
        else:
            moves.append((mailbox, uid, target))
    return EmailFiling(flags=flags or (), copies=copies or (), moves=moves or (), removals=removals or ())


def _list_basis(view: AccountView, copies: Sequence[EmailCopy], filing: EmailFiling) -> list[FilingBasis]:
    """Return what a filing assumes of the mailboxes that have or get the Email."""
    basis = []
    for id in sorted({*filing.mailboxes, *(copy.mailbox.row.id for copy in copies)}):
        position, uids = view.mailboxes[id].position, [copy.uid for copy in copies if copy.mailbox.row.id == id]
        basis.append(FilingBasis(id, uids, position.modseq, position.last_uid))
    return basis


async def _check_not_repeated(
    context: JmapContext, email: EmailId, envelope: SubmissionEnvelope, now: datetime
) -> None:
    """Raise `SetError` if an Email that is filed already has just been sent to the same recipients."""
    recipients = {recipient.email for recipient in envelope.recipients}
    for earlier in await context.services.submissions.list_submissions(context.account):
        if (
            earlier.email == email
            and earlier.status is not SubmissionStatus.CANCELED
            and (now - earlier.send_at).total_seconds() < _REPETITION_SECONDS
            and earlier.recipients.keys() == recipients
            and all(outcome is not RecipientOutcome.FAILED for outcome, _ in earlier.recipients.values())
        ):
            id = write_id(ObjectKind.SUBMISSION, earlier.id)
            raise SetError("alreadyExists", "the Email has just been sent to these recipients", existingId=id)


# ------------------------------------------------------------ from whom, and to whom


async def find_identity(context: JmapContext, value: Mapping[str, Any]) -> StoredIdentity:
    """Return the identity that the property `identityId` names. Raises `SetError`."""
    [id] = context.resolve_ids([str(value.get("identityId"))])
    for identity in await context.list_identities():
        if identity.id == id:
            return identity
    raise invalid_properties("there is no such identity", "identityId")


async def _make_envelope(
    context: JmapContext, value: Mapping[str, Any], identity: StoredIdentity, header: SentHeader
) -> SubmissionEnvelope:
    """Return the envelope that a client gives, or that follows from the header. Raises `SetError`."""
    originators = header.originators
    if value.get("envelope") is None:
        if header.unreadable:
            text = f"{header.unreadable[0]} is not an address"
            raise SetError("invalidRecipients", text, invalidRecipients=list(header.unreadable))
        sender = originators.sender if _covers_address(identity, originators.sender) else identity.address
        recipients = tuple(map(SubmissionAddress, header.recipients))
        envelope = SubmissionEnvelope(SubmissionAddress(sender), recipients)
    else:
        envelope = read_envelope(value["envelope"])
    mail_from = envelope.mail_from
    own = await find_sender_addresses(context, {*originators.addresses, mail_from.email})
    if foreign := originators.addresses - own:
        raise SetError("forbiddenFrom", f"{min(foreign)[:300]} is not an address of this account")
    if not mail_from.email:
        raise SetError("forbiddenMailFrom", "mailFrom is empty: it must be an address of this account")
    try:
        if mail_from.email not in own:
            raise AddressInvalid("it is not an address of this account")
        sender = write_envelope_address(mail_from.email)
    except AddressInvalid as error:
        raise SetError("forbiddenMailFrom", f"{mail_from.email[:300]} cannot be the sender: {error}") from None
    recipients = check_recipients(envelope.recipients, context.services.sending.max_recipients)
    return SubmissionEnvelope(SubmissionAddress(sender, mail_from.parameters), recipients)


async def find_sender_addresses(context: JmapContext, addresses: Iterable[str]) -> set[str]:
    """Return the addresses that the account may send from. A master may use only the account's own ones."""
    named = {identity.address for identity in await context.list_identities() if identity.is_own_address}
    own, others = set[str](), set[str]()
    for address in addresses:
        # An asterisk stands for other addresses, and is no address itself.
        if not address.startswith(f"{CATCH_ALL}@"):
            (own if _find_name(address) in named else others).add(address)
    accounts, with_delegated = context.services.accounts, not context.user.is_master
    return own | await find_own_addresses(accounts, context.account, others, with_delegated=with_delegated)


def _find_name(address: str) -> str:
    """Return the name that an account with this address has; empty if no account can have it."""
    try:
        return str(parse_recipient(address))
    except AddressInvalid:
        return ""


def _covers_address(identity: StoredIdentity, address: str) -> bool:
    """Tell whether an identity is for an address: its own, or any in the domain after an asterisk."""
    local, _, domain = identity.address.rpartition("@")
    name = _find_name(address)
    return name == _find_name(identity.address) or (local == CATCH_ALL and name.endswith(f"@{domain}"))


def _parse_dsn_options(sender: SubmissionAddress, recipient: SubmissionAddress) -> DsnOptions:
    """Return which reports are wanted about a recipient."""
    return DsnOptions(
        notify=recipient.parameters.get("NOTIFY"),
        orcpt=recipient.parameters.get("ORCPT"),
        ret=sender.parameters.get("RET"),
        envid=sender.parameters.get("ENVID"),
    )
