"""Operations that change the flags of messages, and that move, copy, delete and store messages."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, Final

import attrs

from sora.core import limits
from sora.core.errors import NoSuchMessage, NotPermitted
from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.names import SEPARATOR
from sora.core.mailbox.rights import get_settable_flags
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name
from sora.mail.mailbox.sharing import DENIED_TEXT
from sora.mail.storing.append import NewMail
from sora.rest.operation import OperationList, body, path, query, raw_body
from sora.rest.problem import InvalidValue, make_value_problem
from sora.rest.value_kinds import BOOLEAN, DATE_TIME, list_of, text
from sora.self_service.caller import SignedInCaller
from sora.self_service.mailboxes import MAILBOX_HELP
from sora.self_service.opened_mailboxes import (
    ID,
    IDS,
    MISSING_MESSAGE_TEXT,
    NAME,
    MessageId,
    NamedOpenMailbox,
    open_mailbox_of,
    open_mailboxes_of,
)
from sora.self_service.summaries import Summary, read_summaries
from sora.servers.user_api.messages import OneOwnMessage
from sora.storage.interfaces.model import FlagChange, MailboxByName
from sora.storage.interfaces.recovery import format_expunged_id

OPERATIONS = OperationList()

IDS_BODY_MAX: Final = 1_048_576
"""Bytes of a request that names the maximum number of messages."""
TRASH: Final = "\\Trash"


_FLAG: Final = r"^(\\(Seen|Answered|Flagged|Deleted|Draft)|[!#$&'+,./0-9:;<=>?@A-Z\[^_`a-z|}~-]+)$"


def _check_flag(value: str) -> str:
    flags.split_flags([value])
    return value


FLAGS: Final = list_of(
    text(1, flags.KEYWORD_LENGTH_MAX, check=_check_flag, pattern=_FLAG, examples=["\\Seen", "$Forwarded"]),
    limits.KEYWORDS_PER_MESSAGE_MAX,
)


@attrs.frozen
class ChangedMessageCount:
    """The number of changed messages, without those that no longer exist."""

    messages: int


@attrs.frozen
class SetFlags:
    ids: tuple[MessageId, ...] = body(IDS, "The messages.")
    add_flags: tuple[str, ...] = body(FLAGS, "Flags and keywords to add.", ())
    remove_flags: tuple[str, ...] = body(FLAGS, "Flags and keywords to remove.", ())


@OPERATIONS.add("POST", "/messages/flags", body_max=IDS_BODY_MAX)
async def set_flags(user: SignedInCaller, command: SetFlags) -> ChangedMessageCount:
    """Change the flags of messages."""
    count = 0
    async for opened, uids in open_mailboxes_of(user, command.ids):
        await _change_flags(user, opened, uids, command.add_flags, command.remove_flags)
        count += len(uids)
    return ChangedMessageCount(count)


@attrs.frozen
class SetFlagsOfOne(OneOwnMessage):
    add_flags: tuple[str, ...] = body(FLAGS, "Flags and keywords to add.", ())
    remove_flags: tuple[str, ...] = body(FLAGS, "Flags and keywords to remove.", ())


@OPERATIONS.add("PATCH", "/messages/{id}")
async def update_message(user: SignedInCaller, command: SetFlagsOfOne) -> Summary:
    """Change the flags of a message."""
    async with open_mailbox_of(user, command.id) as opened:
        await _change_flags(user, opened, [command.id.uid], command.add_flags, command.remove_flags)
        summaries = await read_summaries(user, opened, [command.id.uid])
    if not summaries:
        raise NoSuchMessage(MISSING_MESSAGE_TEXT)
    return summaries[0]


async def _change_flags(
    user: SignedInCaller, opened: NamedOpenMailbox, uids: Sequence[int], added: Sequence[str], removed: Sequence[str]
) -> None:
    """Change flags in one step. Raises `NotPermitted` without the right to change one of them."""
    changes = []
    for change, names in ((FlagChangeMode.ADD, added), (FlagChangeMode.REMOVE, removed)):
        bits, keywords = flags.split_flags(names)
        if bits & ~get_settable_flags(opened.mailbox.rights) or (keywords and "w" not in opened.mailbox.rights):
            raise NotPermitted(DENIED_TEXT)
        if names:
            changes.append(FlagChange(tuple(uids), change, bits, keywords))
    if changes:
        await user.services.changer.store(opened.mailbox, changes, user.address)


@attrs.frozen
class Transfer:
    ids: tuple[MessageId, ...] = body(IDS, "The messages.")
    mailbox: str = body(NAME, "The target mailbox.")


@attrs.frozen
class TransferredMessageIds:
    """A message, and its new id in the target; null without the right to read there."""

    id: str
    new_id: str | None


@attrs.frozen
class Transfers:
    """The messages that existed."""

    messages: tuple[TransferredMessageIds, ...]


@OPERATIONS.add("POST", "/messages/move", body_max=IDS_BODY_MAX)
async def move_messages(user: SignedInCaller, command: Transfer) -> Transfers:
    """Move messages to another mailbox."""
    return await _transfer_messages(user, command.ids, command.mailbox, moves=True)


@OPERATIONS.add("POST", "/messages/copy", body_max=IDS_BODY_MAX)
async def copy_messages(user: SignedInCaller, command: Transfer) -> Transfers:
    """Copy messages to another mailbox."""
    return await _transfer_messages(user, command.ids, command.mailbox, moves=False)


async def _transfer_messages(user: SignedInCaller, ids: Sequence[MessageId], mailbox: str, *, moves: bool) -> Transfers:
    transferred_messages: list[TransferredMessageIds] = []
    async for opened, uids in open_mailboxes_of(user, ids):
        transferred_messages += await _transfer_from_mailbox(user, opened, uids, mailbox, moves=moves)
    return Transfers(tuple(transferred_messages))


async def _transfer_from_mailbox(
    user: SignedInCaller, opened: NamedOpenMailbox, uids: Sequence[int], mailbox: str, *, moves: bool
) -> list[TransferredMessageIds]:
    target, changer = MailboxByName(user.account, normalize_mailbox_name(mailbox)), user.services.changer
    if moves:
        opened.require_rights("t", "e")
        copied = await changer.move(opened.mailbox, uids, target, user.actor)
    else:
        copied = await changer.copy(opened.mailbox, uids, target, user.address)
    return [
        TransferredMessageIds(
            opened.make_message_id(before), None if copied.hides_uids else format_expunged_id(copied.mailbox, now)
        )
        for before, now in zip(copied.source_uids, copied.target_uids, strict=True)
    ]


@attrs.frozen
class DeleteMessages:
    ids: tuple[MessageId, ...] = body(IDS, "The messages.")
    permanently: bool = body(BOOLEAN, "Delete the messages instead of moving them to Trash.", False)


@OPERATIONS.add("POST", "/messages/delete", body_max=IDS_BODY_MAX)
async def delete_messages(user: SignedInCaller, command: DeleteMessages) -> ChangedMessageCount:
    """Move messages to Trash. Messages in Trash, or with `permanently`, are deleted."""
    count = 0
    async for opened, uids in open_mailboxes_of(user, command.ids):
        await _delete_from_mailbox(user, opened, uids, permanently=command.permanently)
        count += len(uids)
    return ChangedMessageCount(count)


@attrs.frozen
class DeleteMessage(OneOwnMessage):
    permanently: bool = query(BOOLEAN, "Delete the message instead of moving it to Trash.", False)


@OPERATIONS.add("DELETE", "/messages/{id}")
async def delete_message(user: SignedInCaller, command: DeleteMessage) -> None:
    """Delete a message, as `POST /messages/delete` does."""
    async with open_mailbox_of(user, command.id) as opened:
        await _delete_from_mailbox(user, opened, [command.id.uid], permanently=command.permanently)


async def _delete_from_mailbox(
    user: SignedInCaller, opened: NamedOpenMailbox, uids: Sequence[int], *, permanently: bool
) -> None:
    """Move messages to Trash. Messages in Trash or in shared mailboxes are deleted."""
    opened.require_rights("t", "e")
    trash = None if permanently else await _find_trash(user, opened)
    if trash is not None:
        await _transfer_from_mailbox(user, opened, uids, trash, moves=True)
        return
    mailbox = opened.mailbox
    with mailbox.hold_for_write():
        modseq, expunged_uids = await user.services.messages.remove(mailbox.row.id, uids, user.actor)
        await mailbox.absorb_expunged(modseq, expunged_uids)


async def _find_trash(user: SignedInCaller, opened: NamedOpenMailbox) -> str | None:
    """Return the name of Trash, which is created if necessary; None if `opened` is in Trash or shared by others."""
    if opened.is_foreign:
        return None
    mailboxes = user.services.mailboxes
    listing = await mailboxes.list_mailboxes(user.account)
    trash_names = [row.name for row in listing.mailboxes if row.special_use == TRASH]
    trash_names += [row.name for row in listing.mailboxes if row.name.lower() == "trash"]
    if not trash_names:
        trash_names.append((await mailboxes.create(user.account, "Trash", special_use=TRASH)).name)
        await mailboxes.subscribe(user.account, trash_names[0])
    return None if (opened.name + SEPARATOR).startswith(trash_names[0] + SEPARATOR) else trash_names[0]


def _normalize_line_ends(value: bytes) -> bytes:
    """Return a message in which each line ends with CRLF."""
    return value.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n")


@attrs.frozen
class Upload:
    mailbox: str = path(NAME, MAILBOX_HELP)
    flags: tuple[str, ...] = query(FLAGS, "The flags and keywords of the message.", ())
    internal_date: datetime | None = query(DATE_TIME, "The time of arrival; by default now.", None)
    replaces: MessageId | None = query(
        ID, "A message to remove in the same step, such as the former version of a draft.", None
    )
    message: bytes = raw_body("message/rfc822", "The message (RFC 5322).", min_size=1)


@attrs.frozen
class StoredMessageId:
    """A stored message; without an id if the user may not read the mailbox."""

    id: str | None
    uid: int | None
    size: int


@OPERATIONS.add("POST", "/mailboxes/{mailbox}/messages", status=HTTPStatus.CREATED, body_max=None)
async def upload_message(user: SignedInCaller, command: Upload) -> StoredMessageId:
    """Store a message unchanged, such as a draft or a sent message."""
    raw = await user.services.run_parsing(_normalize_line_ends, command.message)
    if not raw:
        raise make_value_problem(HTTPStatus.UNPROCESSABLE_ENTITY, InvalidValue("message", "is empty"))
    services, name = user.services, normalize_mailbox_name(command.mailbox)
    bits, keywords = flags.split_flags(command.flags)
    mail = NewMail(raw, flags=bits, keywords=keywords, internal_date=command.internal_date)
    target = MailboxByName(user.account, name)
    owner: Any = {"account": user.account, "address": user.address}
    if command.replaces is None:
        [inserted] = await services.appender.append_all(target, [mail], **owner)
    else:
        async with open_mailbox_of(user, command.replaces) as opened:
            opened.require_rights("t", "e")
            mailbox, uid = opened.mailbox, command.replaces.uid
            with mailbox.hold_for_write():
                inserted = await services.appender.replace(mailbox.row.id, uid, target, mail, user.actor, **owner)
                await services.changer.refresh_after_change(mailbox)
    await services.changer.record_append([inserted], user.address)
    services.wake_uploader()
    services.quota_watch.record_arrival(user.account, inserted.quota_fill)
    if inserted.hides_uids:
        return StoredMessageId(None, None, len(raw))
    row = await services.mailboxes.find(user.account, name)
    return StoredMessageId(format_expunged_id(row.id, inserted.uid), inserted.uid, len(raw))
