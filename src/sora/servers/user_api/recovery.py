"""Operations that restore deleted messages and mailboxes within the grace period."""

import attrs

from sora.rest.operation import NoParameters, OperationList, RequiredMembers, query
from sora.rest.value_kinds import integer
from sora.self_service.caller import SignedInCaller
from sora.self_service.recovery import (
    ChooseDeleted,
    ChooseDeletedMailbox,
    DeletedMailboxes,
    DeletedMessages,
    FindDeleted,
    RestoredMessageCount,
    RestoredTree,
    limit_to_grace_period,
    read_deleted_mailboxes,
    read_deleted_messages,
    restore_deleted_mailbox,
    restore_deleted_messages,
)
from sora.self_service.search import PAGE_SIZE_MAX
from sora.storage.interfaces.recovery import ExpungedChoice

OPERATIONS = OperationList()


@attrs.frozen
class ListOwnDeleted(FindDeleted):
    limit: int = query(integer(1, PAGE_SIZE_MAX), "The maximum number of messages.", 100)


@OPERATIONS.add("GET", "/deleted/messages")
async def list_deleted_messages(user: SignedInCaller, command: ListOwnDeleted) -> DeletedMessages:
    """List deleted messages. Use `until` for the next page."""
    choice = ExpungedChoice(
        mailbox=command.mailbox, since=limit_to_grace_period(user, command.since), until=command.until
    )
    return await read_deleted_messages(user.services.recovery, user.account, choice, limit=command.limit)


@attrs.frozen
class RestoreOwnMessages(ChooseDeleted):
    AMONG = (RequiredMembers(("ids", "mailbox", "since", "until"), at_least_one=True),)


@OPERATIONS.add("POST", "/deleted/messages/restore", body_max=1_048_576)
async def restore_messages(user: SignedInCaller, command: RestoreOwnMessages) -> RestoredMessageCount:
    """Restore deleted messages. The call can be repeated."""
    choice = ExpungedChoice(
        ids=command.ids or None,
        mailbox=command.mailbox,
        since=limit_to_grace_period(user, command.since),
        until=command.until,
    )
    return await restore_deleted_messages(
        user.services.recovery, user.account, choice, into=command.into, dry_run=command.dry_run
    )


@OPERATIONS.add("GET", "/deleted/mailboxes")
async def list_deleted_mailboxes(user: SignedInCaller, command: NoParameters) -> DeletedMailboxes:
    """List deleted mailboxes."""
    return await read_deleted_mailboxes(user.services.recovery, user.account, since=limit_to_grace_period(user))


@OPERATIONS.add("POST", "/deleted/mailboxes/restore")
async def restore_mailbox(user: SignedInCaller, command: ChooseDeletedMailbox) -> RestoredTree:
    """Restore a deleted mailbox with its messages and subfolders."""
    return await restore_deleted_mailbox(
        user.services.recovery, user.account, command.mailbox, into=command.into, since=limit_to_grace_period(user)
    )
