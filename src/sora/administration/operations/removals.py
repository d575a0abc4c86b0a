"""Operations that remove a message from all accounts, and undo that."""

import secrets
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.administration.cells import list_visible_services
from sora.administration.operations.trace import TraceConditions, make_delivery_query
from sora.administration.parameters import ADDRESS, page_size
from sora.administration.traced_copies import CellCopies, TracedCopy, find_copies, is_locked_against
from sora.core import flags
from sora.core.address import format_names
from sora.core.errors import Impossible, SoraError
from sora.mail.emails.sliced_work import iterate_slices
from sora.mail.mailbox.recovery import MailRecovery
from sora.rest.operation import OperationList, body, path
from sora.rest.problem import RequestProblem
from sora.rest.value_kinds import AuditRule, RequestValueKind, text
from sora.storage.interfaces.audit_trail import AuditEvent
from sora.storage.interfaces.recovery import ExpungedChoice
from sora.storage.interfaces.removals import Arrival, RemovalRow, RemovedMail

OPERATIONS = OperationList()

COPIES_MAX: Final = 100_000
"""Copies that one call removes."""
_REMOVED_AT_ONCE: Final = 50
"""Copies in one transaction, which locks their mailboxes."""
_RESTORED_AT_ONCE: Final = 4
"""Accounts that get their copies back at the same time: as many as a worker usually has connections."""
_LISTED_AT_ONCE: Final = 1_000
_REMOVAL_ID: Final = text(1, 100, examples=["5f1c09ab37d2"], audit=AuditRule.VALUE)


@attrs.frozen
class MessageCopy:
    """A copy of a message in a mailbox."""

    id: str
    """Copies of one message in one account can have the same id."""
    email: str
    mailbox: str
    arrived_at: datetime
    is_read: bool
    is_answered: bool


@attrs.frozen
class CopyGroup:
    """The copies with one envelope sender, From and subject."""

    sender: str
    author: str
    subject: str
    first_arrived_at: datetime
    copies: tuple[MessageCopy, ...]
    without_copy: tuple[str, ...]
    """The recipients whose copy was not found: for example, they have deleted it, or fetched it by POP3."""


@attrs.frozen
class PassedMessage:
    """A message that has left the server by a forward or a filter, and cannot be removed."""

    email: str
    sender: str
    author: str
    to: tuple[str, ...]


@attrs.frozen
class MessageCopies:
    """The copies that a removal could take."""

    groups: tuple[CopyGroup, ...]
    passed_on: tuple[PassedMessage, ...]
    traced_since: datetime | None
    """How far back the trace reaches. Earlier messages are not found."""


async def _find_in_cells(caller: AdministrationCaller, command: TraceConditions) -> list[CellCopies]:
    if not (command.sender or command.message_id or command.queue_id):
        raise RequestProblem(HTTPStatus.UNPROCESSABLE_ENTITY, "give at least one of sender, message_id and queue_id")
    if not caller.services.delivery_retention:
        raise Impossible("messages are found by the delivery trace, which is off: cleanup.delivery_retention is 0")
    sought, missing = await make_delivery_query(caller, command)
    if missing is not None:
        raise missing
    cells = [caller.services] if command.recipient else await list_visible_services(caller)
    found = [await find_copies(caller, services, sought) for services in cells]
    has_absent_account = any(one.body is not None and not one.is_here for cell in found for one in cell.arrivals)
    if has_absent_account and caller.services.cells is not None:
        caller.notices.add("copies are not found in accounts that have moved to another cell since the delivery")
    if locked := [address for cell in found for address in cell.locked_accounts]:
        caller.notices.add(f"accounts that the operator has locked keep their copies: {format_names(locked)}")
    return found


@attrs.define
class _GrowingGroup:
    first_arrived_at: datetime
    recipients: set[str] = attrs.Factory(set)
    served: set[str] = attrs.Factory(set)
    copies: list[MessageCopy] = attrs.Factory(list)


def _make_group_key(arrival: Arrival) -> tuple[str, str, str]:
    return arrival.sender, arrival.author, arrival.subject or ""


def _describe_copy(traced: TracedCopy) -> MessageCopy:
    copy = traced.copy
    marks = bool(copy.flags & flags.SEEN), bool(copy.flags & flags.ANSWERED)
    return MessageCopy(traced.id, copy.address, copy.mailbox_name, traced.arrival.at, *marks)


async def _group_copies(caller: AdministrationCaller, cells: Sequence[CellCopies]) -> tuple[CopyGroup, ...]:
    """Return the groups in the order of their arrival."""
    groups: dict[tuple[str, str, str], _GrowingGroup] = {}
    for cell in cells:
        for arrival in cell.arrivals:
            if arrival.subject is not None:
                group = groups.get(key := _make_group_key(arrival)) or groups.setdefault(key, _GrowingGroup(arrival.at))
                group.first_arrived_at = min(group.first_arrived_at, arrival.at)
                group.recipients.add(arrival.address)
        async for batch in iterate_slices(cell.copies, caller.services.pause, _LISTED_AT_ONCE):
            for traced in batch:
                group = groups[_make_group_key(traced.arrival)]
                group.copies.append(_describe_copy(traced))
                group.served.add(traced.arrival.address)
    return tuple(
        CopyGroup(
            *key,
            group.first_arrived_at,
            tuple(sorted(group.copies, key=lambda copy: (copy.email, copy.mailbox))),
            tuple(sorted(group.recipients - group.served)),
        )
        for key, group in sorted(groups.items(), key=lambda entry: entry[1].first_arrived_at)
    )


@OPERATIONS.add("GET", "/messages/copies", reads_mail=True, also_recorded_as=("messages remove",))
async def preview_removal(caller: AdministrationCaller, command: TraceConditions) -> MessageCopies:
    """List the copies of traced messages, grouped by envelope sender, From and subject, and say who has read them.

    It needs a sender, a Message-ID or a queue ID.
    """
    cells = await _find_in_cells(caller, command)
    passed_on = {
        PassedMessage(one.address, one.sender, one.author, tuple(one.passed_to)): None
        for cell in cells
        for one in reversed(cell.arrivals)
        if one.passed_to
    }
    starts = [start for cell in cells if (start := await cell.services.store.removals.find_trace_start())]
    return MessageCopies(await _group_copies(caller, cells), tuple(passed_on), max(starts, default=None))


def _parse_copy_ids(value: Any) -> frozenset[str]:
    # A `list_of` texts would keep the worker busy for too long.
    if not isinstance(value, list) or not 0 < len(value) <= COPIES_MAX or {*map(type, value)} != {str}:
        raise ValueError(f"must be a list of 1 to {COPIES_MAX} ids of copies")
    return frozenset(value)


_ID_SCHEMA: Final = {"type": "array", "items": {"type": "string"}, "minItems": 1, "maxItems": COPIES_MAX}


@attrs.frozen
class RemoveCopies(TraceConditions):
    copies: frozenset[str] = body(
        RequestValueKind(_ID_SCHEMA, _parse_copy_ids),
        "The ids from the preview with the same conditions.",
        audit=AuditRule.NAME_ONLY,
    )


@attrs.frozen
class FinishedRemoval:
    """What a removal has done."""

    id: str | None
    """It undoes the removal; null if nothing was removed."""
    copies: int
    accounts: int
    missed: int
    """The ids whose copies were not removed, because they are gone or have just moved. A new preview shows the rest."""


@OPERATIONS.add("POST", "/messages/remove", body_max=4_194_304, also_recorded_as=("messages remove",))
async def remove_messages(caller: AdministrationCaller, command: RemoveCopies) -> FinishedRemoval:
    """Remove copies of the preview. Their users cannot restore them, and a legal hold keeps them."""
    actor = attrs.evolve(caller.actor, session=secrets.token_hex(6))
    missed, accounts, count = set(command.copies), set[str](), 0
    for cell in await _find_in_cells(caller, command):
        chosen = {one.copy: one.id for one in cell.copies if one.id in command.copies}
        copies, removed = list(chosen), []
        for start in range(0, len(copies), _REMOVED_AT_ONCE):
            removed += await cell.services.store.removals.remove_copies(copies[start : start + _REMOVED_AT_ONCE], actor)
        missed -= {chosen[copy] for copy in removed} - {chosen[copy] for copy in chosen.keys() - removed}
        accounts.update(copy.address for copy in removed)
        count += len(removed)
    if count:
        detail = f"id={actor.session} copies={count} accounts={len(accounts)}"
        caller.further_records.append(partial(_make_record, "removal", detail, None))
    return FinishedRemoval(actor.session if count else None, count, len(accounts), len(missed))


def _make_record(action: str, detail: str, owner: RemovedMail | None, call: AuditEvent) -> AuditEvent:
    record = attrs.evolve(call, action=action, detail=detail, operations=[])
    if owner is None:
        return record
    return attrs.evolve(record, email=owner.address, account=owner.account, domain=owner.address.rpartition("@")[2])


@attrs.frozen
class Removals:
    """Removals that can still be undone, the latest first."""

    removals: tuple[RemovalRow, ...]


@attrs.frozen
class ListRemovals:
    limit: int = page_size()


@OPERATIONS.add("GET", "/removals", reads_mail=True, is_routed=False)
async def list_removals(caller: AdministrationCaller, command: ListRemovals) -> Removals:
    """List the removals that can still be undone, each with a subject."""
    rows: dict[str, RemovalRow] = {}
    for services in await list_visible_services(caller):
        store = services.store.removals
        for row in await store.list_removals(
            caller.visible_domains or None, caller.closed_accounts, limit=command.limit
        ):
            rows[row.id] = attrs.evolve(row, copies=row.copies + (rows[row.id].copies if row.id in rows else 0))
    return Removals(tuple(sorted(rows.values(), key=lambda row: row.at, reverse=True)[: command.limit]))


@attrs.frozen
class UndoRemoval:
    id: str = path(_REMOVAL_ID, "The id of the removal.")
    email: str | None = body(ADDRESS, "Only the copies of this account.", None)


@attrs.frozen
class UnrestoredAccount:
    """An account whose copies stay removed."""

    email: str
    reason: str


@attrs.frozen
class UndoneRemoval:
    """What has come back."""

    copies: int
    accounts: int
    failures: tuple[UnrestoredAccount, ...]
    """The call can be repeated for these."""


async def _list_removed_mail(
    caller: AdministrationCaller, command: UndoRemoval
) -> list[tuple[ApiServices, RemovedMail]]:
    only = None if command.email is None else (await caller.find_account(command.email)).id
    return [
        (services, owner)
        for services in (await list_visible_services(caller) if only is None else [caller.services])
        for owner in await services.store.removals.list_removed_mail(command.id)
        if only in (None, owner.account) and caller.may_open(owner.account, owner.address)
    ]


@OPERATIONS.add("POST", "/removals/{id}/undo", also_recorded_as=("messages undo-removal",))
async def undo_removal(caller: AdministrationCaller, command: UndoRemoval) -> UndoneRemoval:
    """Put the copies of a removal back into their mailboxes, for one account or for all."""
    from sora.aio import run_for_each

    if not (owners := await _list_removed_mail(caller, command)):
        whose = f" of {command.email}" if command.email else ""
        raise RequestProblem(HTTPStatus.NOT_FOUND, f"no removal with this id has copies{whose} that can be restored")
    counts, failures = [], []

    async def restore_copies(found: tuple[ApiServices, RemovedMail]) -> None:
        services, owner = found
        if is_locked_against(caller, owner):
            failures.append(UnrestoredAccount(owner.address, "the operator has locked the account"))
            return
        count = 0
        try:
            async for part in MailRecovery(services.store).restore(owner.account, ExpungedChoice(removal=command.id)):
                count += part.messages
        except SoraError as error:
            failures.append(UnrestoredAccount(owner.address, str(error)))
        if count:
            counts.append(count)
            if command.email is None:
                detail = f"id={command.id} copies={count}"
                caller.further_records.append(partial(_make_record, "restore messages", detail, owner))

    await run_for_each(owners, restore_copies, concurrency=_RESTORED_AT_ONCE)
    return UndoneRemoval(sum(counts), len(counts), tuple(sorted(failures, key=lambda failure: failure.email)))
