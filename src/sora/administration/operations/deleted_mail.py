"""Operations that list, restore and purge deleted messages and mailboxes."""

# ruff: noqa: RUF009  the calls declare attrs fields

from datetime import UTC, datetime, timedelta

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import ADDRESS, PAGE_SIZE_DEFAULT, OneAccount
from sora.core.errors import NoSuchMailbox
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name
from sora.mail.mailbox.recovery import MailRecovery
from sora.rest.operation import OperationList, RequiredMembers, body, path, query
from sora.rest.value_kinds import DATE_TIME, integer
from sora.self_service.mailboxes import MAILBOX_NAME
from sora.self_service.recovery import (
    ChooseDeleted,
    ChooseDeletedMailbox,
    DeletedMailboxes,
    DeletedMessages,
    FindDeleted,
    RestoredMessageCount,
    RestoredTree,
    read_deleted_mailboxes,
    read_deleted_messages,
    restore_deleted_mailbox,
    restore_deleted_messages,
)
from sora.storage.interfaces.node_settings import find_longest_period
from sora.storage.interfaces.recovery import DeletedSum, ExpungedChoice

OPERATIONS = OperationList()

LISTED_MAX = 100_000
"""Messages that one call lists. Pages follow by the time of deletion, which a whole mailbox may share."""
_AFTER_1970 = datetime(1971, 1, 1, tzinfo=UTC)


def _make_recovery(caller: AdministrationCaller) -> MailRecovery:
    return MailRecovery(caller.services.store)


def _hide_unstored_mail(caller: AdministrationCaller, since: datetime | None = None) -> datetime | None:
    """Return the earliest deletion that the caller sees.

    Mail that only a hold has stored counts as deleted in 1970. It must not reveal the hold to a domain's administrator.
    """
    return since if caller.key.domain is None else max(since or _AFTER_1970, _AFTER_1970)


@attrs.frozen
class ListDeleted(FindDeleted):
    email: str = path(ADDRESS, "Any address of the account.")
    at: datetime | None = query(
        DATE_TIME, "Only messages that the mailbox had at this time, including moved ones.", None
    )
    limit: int = query(integer(1, LISTED_MAX), "The maximum number of messages.", PAGE_SIZE_DEFAULT)


@OPERATIONS.add("GET", "/accounts/{email}/messages/deleted", reads_mail=True)
async def list_deleted_messages(caller: AdministrationCaller, command: ListDeleted) -> DeletedMessages:
    """List deleted messages. Use `until` for the next page."""
    row = await caller.find_account(command.email)
    since = _hide_unstored_mail(caller, command.since)
    choice = ExpungedChoice(mailbox=command.mailbox, since=since, until=command.until, at=command.at)
    return await read_deleted_messages(_make_recovery(caller), row.id, choice, limit=command.limit)


@attrs.frozen
class RestoreMessages(ChooseDeleted):
    email: str = path(ADDRESS, "Any address of the account.")
    at: datetime | None = body(
        DATE_TIME, "Only messages that their mailbox had at this time, including moved ones.", None
    )
    AMONG = (RequiredMembers(("ids", "mailbox", "since", "until", "at"), at_least_one=True),)


@OPERATIONS.add(
    "POST", "/accounts/{email}/messages/restore", body_max=1_048_576, also_recorded_as=("messages restore",)
)
async def restore_messages(caller: AdministrationCaller, command: RestoreMessages) -> RestoredMessageCount:
    """Restore deleted messages. The call can be repeated."""
    row = await caller.find_account(command.email)
    choice = ExpungedChoice(
        ids=command.ids or None,
        mailbox=command.mailbox,
        since=_hide_unstored_mail(caller, command.since),
        until=command.until,
        at=command.at,
    )
    return await restore_deleted_messages(
        _make_recovery(caller), row.id, choice, into=command.into, dry_run=command.dry_run
    )


@OPERATIONS.add("GET", "/accounts/{email}/deleted-mailboxes")
async def list_deleted_mailboxes(caller: AdministrationCaller, command: OneAccount) -> DeletedMailboxes:
    """List deleted mailboxes."""
    row = await caller.find_account(command.email)
    return await read_deleted_mailboxes(_make_recovery(caller), row.id, since=_hide_unstored_mail(caller))


@attrs.frozen
class RestoreMailbox(ChooseDeletedMailbox):
    email: str = path(ADDRESS, "Any address of the account.")


@OPERATIONS.add(
    "POST", "/accounts/{email}/deleted-mailboxes/restore", also_recorded_as=("mailboxes restore", "mailbox restore")
)
async def restore_mailbox(caller: AdministrationCaller, command: RestoreMailbox) -> RestoredTree:
    """Restore a deleted mailbox with its messages and subfolders."""
    row = await caller.find_account(command.email)
    return await restore_deleted_mailbox(
        _make_recovery(caller), row.id, command.mailbox, into=command.into, since=_hide_unstored_mail(caller)
    )


@attrs.frozen
class DeletedUsage:
    """The deleted mail of an account that is within the grace period. It does not count for the quota."""

    size: int
    mailboxes: tuple[DeletedSum, ...]
    """The largest first."""


@OPERATIONS.add("GET", "/accounts/{email}/deleted-usage")
async def get_deleted_usage(caller: AdministrationCaller, command: OneAccount) -> DeletedUsage:
    """Show how much deleted mail an account has, and from which mailboxes."""
    sums = await caller.services.store.recoveries.sum_deleted((await caller.find_account(command.email)).id)
    return DeletedUsage(sum(one.size for one in sums), tuple(sums))


@attrs.frozen
class PurgeMessages(OneAccount):
    mailbox: str = body(MAILBOX_NAME, "The mailbox from which they were deleted, as it is or was last called.")
    until: datetime | None = body(DATE_TIME, "Spare what was deleted after this time, such as `last_deleted_at`.", None)


@attrs.frozen
class PurgedMessages:
    """The messages whose grace period has ended."""

    messages: int
    size: int
    free_at: datetime
    """About when their space is free, unless other messages have the same bodies. Backups keep them."""
    packs_free_at: datetime
    """The same for small messages that share a pack with others."""


@OPERATIONS.add("POST", "/accounts/{email}/messages/purge", in_domain=False, also_recorded_as=("messages purge",))
async def purge_messages(caller: AdministrationCaller, command: PurgeMessages) -> PurgedMessages:
    """End the grace period of what was deleted or removed from one mailbox. It is refused under a legal hold."""
    row, services = await caller.find_account(command.email), caller.services
    name, cleanup = normalize_mailbox_name(command.mailbox), services.cleanup
    nodes = await services.store.node_settings.list_nodes()
    messages, size = await services.store.recoveries.end_grace_period(row.id, name, command.until)
    if not messages:
        raise NoSuchMailbox(f"{row.address} has no deleted mail from a mailbox {name}")
    detail = f"messages={messages} bytes={size}"
    caller.further_records.append(
        lambda call: attrs.evolve(call, action="purge of messages", detail=detail, operations=[])
    )
    generation = find_longest_period(nodes, "cleanup.generation", cleanup.generation)
    # One round of the collector marks a body, and another one deletes it.
    free_at = caller.current_time + timedelta(seconds=generation + 2 * cleanup.wake_interval)
    pack_delay = timedelta(seconds=cleanup.repack_after + cleanup.grace_period + generation)
    return PurgedMessages(messages, size, free_at, free_at + pack_delay)
