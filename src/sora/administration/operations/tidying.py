"""Operations that move or delete what a search finds in one mailbox, and undo such a run.

A run only does what the account's user could do: the store's own move and expunge, in batches. Its id is the session
of the tombstones that these leave, so they are its whole record, and it can be undone for as long as they exist.
"""

import re
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from itertools import batched
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.search import AccountReader, open_account, resolve_special_use
from sora.administration.parameters import ADDRESS, OneAccount
from sora.core.errors import Impossible, MailboxExists
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.names import SEPARATOR
from sora.core.mailbox.rights import combine_grants
from sora.mail.mailbox.duplicates import find_duplicates, plan_merge
from sora.mail.mailbox.mailbox_rules import validate_mailbox_name
from sora.mail.mailbox.recovery import MailRecovery
from sora.rest.operation import OperationList, OperationRequest, path, query
from sora.rest.problem import RequestProblem
from sora.rest.value_kinds import BOOLEAN, AuditRule, RequestValueKind, text
from sora.self_service.conditions import MessageConditions
from sora.self_service.mailboxes import NewMailboxFields, create_and_subscribe
from sora.self_service.opened_mailboxes import NAME, open_mailbox
from sora.self_service.search import find_uids
from sora.storage.interfaces.accounts import AccountRow, AccountStatus
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.model import RUN_PREFIX, Actor, FetchWant, FlagChange, MailboxByName, MailboxRow
from sora.storage.interfaces.recovery import ExpungedChoice

if TYPE_CHECKING:
    from twisted.internet.defer import DeferredLock

OPERATIONS = OperationList()

_AT_ONCE: Final = 1_000
"""Messages in one transaction, which locks their mailboxes."""
_SENDERS_SHOWN: Final = 10
_MAILBOX_HELP: Final = r"by its name or by its special use, such as \Trash."
_RUN_LOCKS: Final[WeakValueDictionary[str, DeferredLock]] = WeakValueDictionary()


def _make_id_kind(pattern: str, example: str) -> RequestValueKind:
    def check(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise ValueError(f"is not an id such as {example}")
        return value

    return text(1, 30, check=check, pattern=f"^{pattern}$", audit=AuditRule.VALUE, examples=[example])


_RUN_ID: Final = _make_id_kind(f"{RUN_PREFIX}[0-9a-f]{{12}}", "run-5f1c09ab37d2")
_PREVIEW_ID: Final = _make_id_kind(r"[0-9]{1,18}\.[0-9]{1,10}", "12.345")


def make_run_id() -> str:
    """Return the id for a new run."""
    return RUN_PREFIX + secrets.token_hex(6)


@attrs.frozen
class ChooseMessages(MessageConditions):
    email: str = path(ADDRESS, "Any address of the account.")
    mailbox: str = query(NAME, f"The mailbox, {_MAILBOX_HELP}", audit=AuditRule.VALUE)


@attrs.frozen
class PreviewRun(ChooseMessages):
    into: str | None = query(NAME, "The target of a move. Without it, the messages would be deleted.", None)
    duplicates: bool = query(BOOLEAN, "As for the deletion.", False)


@attrs.frozen
class StartRun(ChooseMessages):
    preview: str | None = query(_PREVIEW_ID, "The `id` of a preview: messages that came after it stay.", None)
    run: str | None = query(_RUN_ID, "The id for this run, so that it can be undone even if its answer is lost.", None)


@attrs.frozen
class MoveChosen(StartRun):
    into: str = query(NAME, f"The target, {_MAILBOX_HELP} A missing name is created.", audit=AuditRule.VALUE)


@attrs.frozen
class DeleteChosen(StartRun):
    duplicates: bool = query(
        BOOLEAN,
        r"Of messages with the same bytes, delete all except the oldest without \Deleted, and nothing else.",
        False,
    )


@attrs.frozen
class SenderCount:
    """An address in From, and the number of its messages."""

    email: str
    messages: int


@attrs.frozen
class RunPreview:
    """The messages that a move or a deletion would take."""

    id: str
    run: str
    """An unused id for the run."""
    mailbox: str
    into: str | None
    messages: int
    size: int
    first_arrived_at: datetime | None
    last_arrived_at: datetime | None
    senders: tuple[SenderCount, ...]
    """The ten most frequent ones."""
    gaining_readers: tuple[str, ...]
    """The people and groups with whom only the target is shared."""
    losing_readers: tuple[str, ...]


@attrs.frozen
class FinishedRun:
    """What a move, a deletion or their undoing has done."""

    run: str
    messages: int


@attrs.frozen
class _Selection:
    """The messages that meet the conditions of a call."""

    owner: AccountReader
    mailbox: MailboxRow
    uids: list[int]


async def _find_owner(caller: AdministrationCaller, address: str) -> AccountRow:
    account = await caller.find_account(address)
    if account.address.startswith(DOMAIN_OWNER_NAME):
        raise Impossible("public folders belong to all their readers, and cannot be tidied: use a mail program")
    if account.status is AccountStatus.DELETED:
        raise Impossible(f"{account.address} is deleted: restore the account first")
    return account


@asynccontextmanager
async def _select_messages(
    caller: AdministrationCaller, command: ChooseMessages, preview: str | None = None
) -> AsyncIterator[_Selection]:
    async with open_account(caller, (await _find_owner(caller, command.email)).id) as owner:
        async with open_mailbox(owner, await resolve_special_use(owner, command.mailbox)) as opened:
            row = opened.mailbox.row
            shown_id, uid_next = (row.id, row.uid_next) if preview is None else map(int, preview.split("."))
            if shown_id != row.id:
                raise Impossible(f"{row.name} is not the mailbox of that preview: look again")
            uids = [uid for uid in await find_uids(owner, opened.mailbox, command) if uid < uid_next]
        yield _Selection(owner, row, uids)


async def _name_target(caller: AdministrationCaller, selection: _Selection, into: str) -> str:
    name = validate_mailbox_name(await resolve_special_use(selection.owner, into))
    if caller.services.load_use_cases().namespaced_store.sharing.is_foreign(name):
        raise Impossible(f"{name} is a name for shared or deleted mail: name a mailbox of the account itself")
    if name == selection.mailbox.name:
        raise Impossible(f"the messages are in {name} already")
    return name


async def _list_readers(caller: AdministrationCaller, owner: AccountReader, name: str | None) -> set[str]:
    """Return those with whom a mailbox is shared. A missing one would get the rights of the nearest one above it."""
    ids = {row.name: row.id for row in (await caller.services.mailboxes.list_mailboxes(owner.account)).mailboxes}
    while name and name not in ids:
        name = name.rpartition(SEPARATOR)[0]
    entries = await caller.services.store.grants.read_acl_entries(ids[name]) if name else []
    grants = {
        one.identifier: [other.grant for other in entries if other.identifier == one.identifier] for one in entries
    }
    return {identifier for identifier, own in grants.items() if "r" in combine_grants(own)}


async def _find_groups(selection: _Selection) -> list[list[int]]:
    services = selection.owner.services
    return await find_duplicates(services.messages, services.reader, selection.mailbox.id, selection.uids)


def _batch_groups(groups: Sequence[list[int]]) -> Iterator[list[list[int]]]:
    batch, count = list[list[int]](), 0
    for group in groups:
        batch.append(group)
        if (count := count + len(group)) >= _AT_ONCE or group is groups[-1]:
            yield batch
            batch, count = [], 0


@OPERATIONS.add(
    "GET", "/accounts/{email}/messages/preview", reads_mail=True, also_recorded_as=("messages move", "messages delete")
)
async def preview_run(caller: AdministrationCaller, command: PreviewRun) -> RunPreview:
    """Show what a move or a deletion would take from a mailbox, and who would gain or lose it."""
    from sora.mime.envelope import find_author

    if command.duplicates and command.into is not None:
        raise Impossible("duplicates can only be deleted, and not moved")
    async with _select_messages(caller, command) as selection:
        owner, row, uids = selection.owner, selection.mailbox, selection.uids
        into = None if command.into is None else await _name_target(caller, selection, command.into)
        if command.duplicates:
            uids = sorted(uid for group in await _find_groups(selection) for uid in group[1:])
        senders, size, times = Counter[str](), 0, list[int]()
        want = FetchWant.ENVELOPE | FetchWant.SIZE | FetchWant.INTERNAL_DATE
        async for page in owner.services.reader.read_columns(row.id, uids, want):
            senders.update(find_author(envelope).lower() for envelope in page.envelopes)
            size += sum(page.sizes)
            times += page.internal_dates
        # Readers keep one of each group of duplicates.
        before = set() if command.duplicates else await _list_readers(caller, owner, row.name)
        after = await _list_readers(caller, owner, into)
    return RunPreview(
        id=f"{row.id}.{row.uid_next}",
        run=make_run_id(),
        mailbox=row.name,
        into=into,
        messages=senders.total(),
        size=size,
        first_arrived_at=datetime.fromtimestamp(min(times), UTC) if times else None,
        last_arrived_at=datetime.fromtimestamp(max(times), UTC) if times else None,
        senders=tuple(SenderCount(*pair) for pair in senders.most_common(_SENDERS_SHOWN)),
        gaining_readers=tuple(sorted(after - before)),
        losing_readers=tuple(sorted(before - after)),
    )


class _Progress:
    """Counts the messages of a run for its audit record, which it also gets if it fails halfway."""

    def __init__(self, caller: AdministrationCaller, run: str, session: str = "") -> None:
        self._outcome, self._run, self._count = caller.outcome, run, 0
        self.actor: Actor = attrs.evolve(caller.actor, session=session or run)
        self.add(0)

    def add(self, count: int) -> None:
        self._count += count
        self._outcome.update(run=self._run, messages=self._count)

    def finish(self) -> FinishedRun:
        return FinishedRun(self._run, self._count)


def _lock_run(run: str) -> DeferredLock:
    """Return the lock by which an undo waits for its run, which goes on when its command is interrupted."""
    from twisted.internet.defer import DeferredLock

    return _RUN_LOCKS.setdefault(run, DeferredLock())


def _refuse_body(request: OperationRequest) -> OperationRequest:
    """Raise `RequestProblem` for a body. Conditions there would be ignored, and the run would take all messages."""
    if request.body.strip() not in (b"", b"{}"):
        raise RequestProblem(HTTPStatus.UNPROCESSABLE_ENTITY, "this call has no body: give the conditions in the query")
    return request


@OPERATIONS.add(
    "POST", "/accounts/{email}/messages/move", also_recorded_as=("messages move",), convert_request=_refuse_body
)
async def move_chosen_messages(caller: AdministrationCaller, command: MoveChosen) -> FinishedRun:
    """Move the messages of a mailbox that meet some conditions. If it is interrupted, it can be repeated."""
    async with _lock_run(run := command.run or make_run_id()):
        async with _select_messages(caller, command, command.preview) as selection:
            account, into = selection.owner.account, await _name_target(caller, selection, command.into)
        progress, services = _Progress(caller, run), caller.services
        if selection.uids:
            with suppress(MailboxExists):
                await create_and_subscribe(services.mailboxes, account, NewMailboxFields(name=into))
        for uids in batched(selection.uids, _AT_ONCE, strict=False):
            moved = await services.store.messages.move(
                selection.mailbox.id, uids, MailboxByName(account, into), progress.actor
            )
            progress.add(len(moved.source_uids))
    return progress.finish()


@OPERATIONS.add(
    "POST", "/accounts/{email}/messages/delete", also_recorded_as=("messages delete",), convert_request=_refuse_body
)
async def delete_chosen_messages(caller: AdministrationCaller, command: DeleteChosen) -> FinishedRun:
    """Delete the messages of a mailbox that meet some conditions, as its user would. It can be repeated."""
    messages, run = caller.services.store.messages, command.run or make_run_id()
    async with _lock_run(run), _select_messages(caller, command, command.preview) as selection:
        progress, mailbox = _Progress(caller, run), selection.mailbox.id

        async def remove(uids: Sequence[int]) -> None:
            for batch in batched(uids, _AT_ONCE, strict=False):
                progress.add(len((await messages.remove(mailbox, batch, progress.actor))[1]))

        if not command.duplicates:
            await remove(selection.uids)
            return progress.finish()
        for groups in _batch_groups(await _find_groups(selection)):
            # A change without flags reads the present ones. The user may have deleted a message since the search.
            uids = tuple(sorted(uid for group in groups for uid in group))
            [present] = await messages.store_flags(mailbox, [FlagChange(uids, FlagChangeMode.ADD, 0, ())])
            gains, surplus = plan_merge(groups, present.columns)
            if gains:
                await messages.store_flags(mailbox, gains)
            await remove(surplus)
    return progress.finish()


@attrs.frozen
class UndoRun(OneAccount):
    run: str = path(_RUN_ID, "The id of the run.")


@OPERATIONS.add("POST", "/accounts/{email}/runs/{run}/undo", also_recorded_as=("messages undo",))
async def undo_run(caller: AdministrationCaller, command: UndoRun) -> FinishedRun:
    """Undo a move or a deletion within the grace period, whatever the quota. What has changed since then stays."""
    account, store = (await _find_owner(caller, command.email)).id, caller.services.store
    # With the run's own id, a second call would take these moves for those of the run.
    progress, recovery = _Progress(caller, command.run, f"{command.run}-undone"), MailRecovery(store)
    since = caller.current_time - timedelta(seconds=caller.services.cleanup.grace_period)
    async with _lock_run(command.run):
        for moved in await store.recoveries.list_moved_messages(account, command.run, since):
            home, _, _ = await recovery.find_former_place(account, moved.source, moved.source_name)
            for uids in batched(moved.uids, _AT_ONCE, strict=False):
                progress.add(len((await store.messages.move(moved.target, uids, home.id, progress.actor)).source_uids))
        async for part in recovery.restore(account, ExpungedChoice(removal=command.run, since=since)):
            progress.add(part.messages)
    return progress.finish()
