"""Mailbox/set (RFC 8621 2.5).

Each object is checked first, and then changed in one transaction by `MailboxEditor`. The order of the objects in
the call does not matter if the result of the whole call is valid (RFC 8620 5.3).

Reading the account after each object would take quadratic time. So the view stays until an object names a mailbox that
an earlier one may have changed. The results of the objects are taken from the next view.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, Final

import attrs

from sora.core.errors import Impossible, MailboxExists, MailboxHasChildren, NoSuchMailbox, SoraError, SpecialUseTaken
from sora.core.ids import MailboxId
from sora.core.mailbox.names import SEPARATOR
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_editor import MailboxEditor, MailboxLocation, MailboxSettings, MailboxUpdate, ShareChange
from sora.mail.emails.mailbox_view import MailboxView
from sora.mail.mailbox.mailbox_rules import SPECIAL_USES
from sora.mail.mailbox.sharing import DENIED_TEXT
from sora.protocols.jmap.arguments import argument, read_boolean
from sora.protocols.jmap.errors import MethodError, SetError, invalid_properties
from sora.protocols.jmap.mailbox_rights import MAY_SHARE
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.patches import apply_patch
from sora.protocols.jmap.states import write_mailbox_state
from sora.servers.jmap.calls.context import MAIL, PLANS_MAX, JmapContext, JmapMethod
from sora.servers.jmap.calls.error_mapping import make_set_error
from sora.servers.jmap.calls.objects import SetObjects, SetResult, check_set
from sora.servers.jmap.mailbox.copied_shares import COPY_SHARES, EqualShares, find_equal_shares, plan_copies
from sora.servers.jmap.mailbox.mailbox_sharing import SHARE_WITH, plan_shares
from sora.servers.jmap.mailbox.mailboxes import (
    get_role,
    list_properties,
    make_known_mailboxes,
    show_counted_mailbox,
    show_mailbox,
)

_SETTABLE: Final = ("name", "parentId", "role", "isSubscribed", "sortOrder")
_SORT_ORDER_MAX: Final = 2**31 - 1
_CONFLICTS: Final = (MailboxExists, SpecialUseTaken, MailboxHasChildren, Impossible)
"""Errors that another change of the same call may remove."""
_ROUNDS_MAX: Final = 4
"""How often the changes of one call are tried."""


@attrs.frozen
class SetMailboxes(SetObjects):
    """The arguments of Mailbox/set."""

    on_destroy_remove_emails: bool = argument(read_boolean, False)


@attrs.frozen(eq=False)
class _PendingChange:
    """The creation, update or destruction of one mailbox."""

    id: str
    run: Callable[[], Awaitable[None]]
    failures: dict[str, SetError]
    """Where its error is recorded."""


@attrs.frozen
class _CheckedPatch:
    """A patch that may be applied to a mailbox."""

    mailbox: MailboxId
    update: MailboxUpdate
    expected: Mapping[str, Any]
    """The mailbox's properties as the client expects them afterwards."""


class _ChangedNames:
    """The full names of the mailboxes that were changed since a view was read. Those below them change with them."""

    def __init__(self) -> None:
        self._names: set[str] = set()
        self._above: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self._names)

    def add(self, name: str) -> None:
        self._names.add(name)
        self._above.update(_list_levels(name))

    def covers(self, name: str, *, with_below: bool) -> bool:
        """Tell whether a mailbox may have changed; `with_below`: or one below it."""
        return (with_below and name in self._above) or not self._names.isdisjoint(_list_levels(name))


class _MailboxSetter:
    """Carries out one Mailbox/set."""

    def __init__(self, context: JmapContext, command: SetMailboxes) -> None:
        self._context = context
        self._command = command
        self._result = SetResult(context.progress)
        self._touched: set[str] = set()
        self._changed = _ChangedNames()
        self._equal_shares = EqualShares()
        self._unreported: list[Callable[[AccountView], Awaitable[None]]] = []
        """These complete the results of the objects that were changed since the view was read."""
        self._settable = frozenset(_SETTABLE + (SHARE_WITH,) * context.shows_sharing)
        self._properties = frozenset(list_properties(context)) | ({MAY_SHARE} if context.shows_sharing else set())

    async def run(self) -> dict[str, Any]:
        """Return the response."""
        context, command, result = self._context, self._command, self._result
        before = await context.get_view()
        former_mailboxes = await make_known_mailboxes(before, context.budget.pause)
        former_state = write_mailbox_state(former_mailboxes)
        if command.if_in_state not in (None, former_state):
            raise MethodError("stateMismatch", "the mailboxes have changed since the state in ifInState")
        pending = [
            _PendingChange(id, partial(self._create, id, value), result.not_created)
            for id, value in _sort_by_parents(command.create)
        ]
        names = {write_id(ObjectKind.MAILBOX, id): box.row.name for id, box in before.mailboxes.items()}
        boxes = {write_id(ObjectKind.MAILBOX, id): id for id in before.mailboxes}
        patches = {boxes[id]: patch for id, patch in command.update.items() if id in boxes}
        self._equal_shares = await find_equal_shares(context, before, patches)
        depths = {write_id(ObjectKind.MAILBOX, id): depth for id, depth in self._equal_shares.depths.items()}
        # Level by level, so that the view is read again only once for each.
        for id in sorted(command.update, key=lambda id: (depths.get(id, 0), names.get(id, "").count(SEPARATOR))):
            pending.append(_PendingChange(id, partial(self._update, [id]), result.not_updated))
        # Mailboxes below others are deleted first.
        for id in sorted(dict.fromkeys(command.destroy), key=lambda id: names.get(id, ""), reverse=True):
            pending.append(_PendingChange(id, partial(self._destroy, id), result.not_destroyed))
        pending = await self._run_in_rounds(pending)
        blocked = [change.id for change in pending if change.failures is result.not_updated]
        if len(blocked) > 1 and await self._update_together(blocked):
            await self._run_in_rounds([change for change in pending if change.failures is not result.not_updated])
        after = await self._read_view_again()
        present = await make_known_mailboxes(after, context.budget.pause)
        changed = {id for id in former_mailboxes.keys() | present.keys() if former_mailboxes.get(id) != present.get(id)}
        others = {write_id(ObjectKind.MAILBOX, id) for id in changed} - self._touched
        return self._result.to_json(context, None if others else former_state, write_mailbox_state(present))

    async def _run_in_rounds(self, pending: list[_PendingChange]) -> list[_PendingChange]:
        """Make changes, and repeat those that others may have made possible. Return those that are still blocked."""
        for _ in range(_ROUNDS_MAX):
            blocked = [change async for change in self._context.budget.iterate(pending) if await self._try(change)]
            if len(blocked) == len(pending):
                break
            pending = blocked
            if pending:
                await self._read_view_again()
        return pending

    async def _try(self, change: _PendingChange) -> bool:
        """Make a change completely, or record its error. Return whether another change may remove the error."""
        change.failures.pop(change.id, None)
        try:
            await self._repeat_outdated(change.run)
        except SetError as error:
            change.failures[change.id] = error
            # The mailbox or its parent may be one whose creation is blocked.
            names_mailbox = error.type == "notFound" or error.details.get("properties") == ["parentId"]
            return names_mailbox and bool(self._result.not_created)
        except SoraError as error:
            change.failures[change.id] = make_set_error(error)
            return isinstance(error, _CONFLICTS)
        return False

    async def _repeat_outdated(self, change: Callable[[], Awaitable[None]]) -> None:
        """Make a change, and repeat it with a newer view if another client has renamed or deleted its mailboxes."""
        for _ in range(PLANS_MAX - 1):
            try:
                return await change()
            except NoSuchMailbox:
                await self._report_changes(await self._context.reload_view())
        await change()

    async def _update_together(self, ids: Sequence[str]) -> bool:
        """Make updates that wait for each other's names or roles, all or none. Return whether they were made."""
        try:
            await self._update(ids)
        except (SetError, SoraError) as error:
            if isinstance(error, SoraError) and error.temporary:
                raise
            return False
        for id in ids:
            del self._result.not_updated[id]
        return True

    def _make_editor(self, view: AccountView) -> MailboxEditor:
        return MailboxEditor(self._context.services.store, view, self._context.user.actor)

    async def _read_view_again(self) -> AccountView:
        self._context.forget_view()
        return await self._report_changes(await self._context.get_view())

    async def _report_changes(self, view: AccountView) -> AccountView:
        """Complete the results from a view that has all changes so far, and return it."""
        unreported, self._unreported, self._changed = self._unreported, [], _ChangedNames()
        async for report in self._context.budget.iterate(unreported):
            await report(view)
        return view

    async def _get_view_for(self, ids: Iterable[Any], *, with_below: bool = False) -> AccountView:
        """Return a view that shows the earlier changes of some mailboxes; `with_below`: and of those below them."""
        view = await self._context.get_view()
        for id in ids if self._changed else ():
            try:
                is_outdated = self._changed.covers(self._find_mailbox(view, id).row.name, with_below=with_below)
            except SetError:
                is_outdated = isinstance(id, str) and self._context.resolve_ids([id])[0] in self._touched
            if is_outdated:
                return await self._read_view_again()
        return view

    async def _create(self, creation_id: str, value: Mapping[str, Any]) -> None:
        for name in value:
            if name not in self._settable:
                raise invalid_properties(f"{name[:100]} cannot be set", name[:100])
        view = await self._get_view_for([value.get("parentId")])
        location = self._read_location(view, value.get("name"), value.get("parentId"))
        special_use, sort_order = _read_role(value.get("role")), _read_sort_order(value.get("sortOrder"))
        settings = MailboxSettings(
            special_use=special_use,
            sort_order=None if view.is_shared else sort_order,
            is_subscribed=_read_boolean(value, "isSubscribed", default=True),
            share_changes=await self._plan_first_shares(view, location.parent, value.get(SHARE_WITH)),
        )
        new_id = await self._make_editor(view).create_mailbox(location, settings)
        self._context.progress.record_change()
        id = self._context.created_ids[creation_id] = write_id(ObjectKind.MAILBOX, new_id)
        self._result.created[creation_id] = {"id": id}
        self._touched.add(id)
        self._changed.add(_join_name(view, location))
        self._unreported.append(partial(self._report_creation, creation_id, new_id))

    async def _report_creation(self, creation_id: str, mailbox: MailboxId, view: AccountView) -> None:
        # The user may have removed their own rights.
        if (box := view.mailboxes.get(mailbox)) is not None:
            shown = await show_counted_mailbox(self._context, view, box, self._properties)
            value = self._command.create[creation_id]
            self._result.created[creation_id] = {
                name: member for name, member in shown.items() if name not in value or value[name] != member
            }

    async def _plan_first_shares(self, view: AccountView, parent: MailboxId | None, shares: Any) -> list[ShareChange]:
        """Return the changes of the rights that a new mailbox inherits from its parent. Raises `SetError`."""
        may_share = not view.is_shared or (parent is not None and "a" in view.mailboxes[parent].row.rights)
        if await plan_shares(self._context, (), shares) and not may_share:
            raise SetError("forbidden", DENIED_TEXT)
        inherited = () if parent is None else view.shares.get(parent, ())
        return await plan_shares(self._context, inherited, shares) if shares else []

    def _read_location(self, view: AccountView, name: Any, parent_id: Any) -> MailboxLocation:
        """Return the location that the properties `name` and `parentId` give. Raises `SetError`."""
        if not isinstance(name, str) or not name or SEPARATOR in name:
            raise invalid_properties(
                f"name must be a string that is not empty and does not contain {SEPARATOR}", "name"
            )
        try:
            return MailboxLocation(None if parent_id is None else self._find_mailbox(view, parent_id).row.id, name)
        except SetError:
            raise invalid_properties("the parent mailbox does not exist", "parentId") from None

    def _find_mailbox(self, view: AccountView, id: Any) -> MailboxView:
        number = parse_id(ObjectKind.MAILBOX, self._context.resolve_id(id)) if isinstance(id, str) else None
        box = None if number is None else view.mailboxes.get(MailboxId(number))
        if box is None:
            raise SetError("notFound", "there is no such mailbox")
        return box

    async def _update(self, ids: Sequence[str]) -> None:
        """Apply the patches of some mailboxes, all or none."""
        context = self._context
        await self._get_view_for([self._command.update[id].get("parentId") for id in ids])
        boxes = filter(None, (parse_id(ObjectKind.MAILBOX, id) for id in ids))
        origins = {one for box in boxes for one in self._equal_shares.origins.get(MailboxId(box), {}).values()}
        await self._get_view_for([write_id(ObjectKind.MAILBOX, origin) for origin in origins])
        view = await self._get_view_for(ids, with_below=True)
        patches = {id: await self._check_patch(view, id) async for id in context.budget.iterate(ids)}
        await self._make_editor(view).update_mailboxes({patch.mailbox: patch.update for patch in patches.values()})
        context.progress.record_change()
        async for id, patch in context.budget.iterate(patches.items()):
            self._result.updated[id] = None
            self._touched.add(write_id(ObjectKind.MAILBOX, patch.mailbox))
            self._changed.add(view.mailboxes[patch.mailbox].row.name)
            if patch.update.location is not None:
                self._changed.add(_join_name(view, patch.update.location))
            self._unreported.append(partial(self._report_update, id, patch))

    async def _report_update(self, id: str, patch: _CheckedPatch, view: AccountView) -> None:
        # The user may have removed their own rights.
        if (box := view.mailboxes.get(patch.mailbox)) is not None:
            after = show_mailbox(view, box, self._settable)
            surprises = {name: value for name, value in after.items() if value != patch.expected[name]}
            self._result.updated[id] = surprises or None
            self._touched.update(write_id(ObjectKind.MAILBOX, below) for below in view.list_below(box.row.name))

    async def _check_patch(self, view: AccountView, id: str) -> _CheckedPatch:
        """Return the update that the call asks for one mailbox. Raises `SetError`."""
        context, box = self._context, self._find_mailbox(view, id)
        present = await show_counted_mailbox(self._context, view, box, self._properties)
        # A patch can add the first account to share with.
        shares = present.get(SHARE_WITH) or {}
        patch = dict(self._command.update[id])
        copied = patch.pop(COPY_SHARES, None) if context.shows_sharing else None
        target = apply_patch({**present, SHARE_WITH: shares} if context.shows_sharing else present, patch)
        for name, value in target.items():
            if name not in self._settable and present.get(name) != value:
                raise invalid_properties(f"{name[:100]} cannot be changed", name[:100])
        if isinstance(target["parentId"], str):
            [target["parentId"]] = context.resolve_ids([target["parentId"]])
        location = None
        if (target["name"], target["parentId"]) != (present["name"], present["parentId"]):
            location = self._read_location(view, target["name"], target["parentId"])
        sort_order, is_subscribed = _read_sort_order(target["sortOrder"]), _read_boolean(target, "isSubscribed")
        # The order of shared mailboxes is their owner's; the response tells the caller that it stays.
        if sort_order == present["sortOrder"] or view.is_shared:
            sort_order = box.row.sort_order
        share_changes: Sequence[ShareChange] = ()
        replaced = {id for id in shares if f"{SHARE_WITH}/{id}" in patch}
        if replaced or (target.get(SHARE_WITH) or {}) != shares:
            if "a" not in box.row.rights:
                raise SetError("forbidden", DENIED_TEXT)
            entries = view.shares.get(box.row.id, ())
            share_changes = await plan_shares(context, entries, target[SHARE_WITH], replaced=replaced)
            share_changes = self._equal_shares.mark_copies(view, box.row.id, share_changes)
        if copied is not None:
            if share_changes:
                raise invalid_properties(f"a patch cannot have both {COPY_SHARES} and {SHARE_WITH}", COPY_SHARES)
            name = box.row.name if location is None else _join_name(view, location)
            share_changes = plan_copies(view, box.row.id, name, copied)
        keeps_role = target["role"] == present["role"]
        special_use = box.row.special_use if keeps_role else _read_new_role(view, box, target["role"])
        if location is not None and get_role(box.row) == "inbox":
            raise invalid_properties("the inbox cannot be renamed", "name")
        settings = MailboxSettings(
            special_use=special_use, sort_order=sort_order, is_subscribed=is_subscribed, share_changes=share_changes
        )
        expected = {**target, SHARE_WITH: target.get(SHARE_WITH) or None}
        return _CheckedPatch(box.row.id, MailboxUpdate(settings, location), expected)

    async def _destroy(self, id: str) -> None:
        view = await self._get_view_for([id])
        box = self._find_mailbox(view, id)
        await self._make_editor(view).delete_mailbox(box.row.id, with_messages=self._command.on_destroy_remove_emails)
        self._changed.add(box.row.name)
        self._touched.add(write_id(ObjectKind.MAILBOX, box.row.id))
        self._result.destroyed.append(id)


def _list_levels(name: str) -> Iterable[str]:
    """Return the full names of the mailboxes above a mailbox, and its own."""
    return accumulate(name.split(SEPARATOR), lambda above, level: above + SEPARATOR + level)


def _join_name(view: AccountView, location: MailboxLocation) -> str:
    parent = location.parent
    return location.name if parent is None else view.mailboxes[parent].row.name + SEPARATOR + location.name


def _sort_by_parents(create: Mapping[str, dict[str, Any]]) -> list[tuple[str, dict[str, Any]]]:
    """Return the mailboxes to create, each after its parent."""
    ordered: dict[str, dict[str, Any]] = {}
    waiting = dict(create)
    while waiting:
        ready = [id for id, value in waiting.items() if str(value.get("parentId")).removeprefix("#") not in waiting]
        # The remaining ones refer to each other in a circle, and are refused like unknown parents.
        for id in ready or list(waiting):
            ordered[id] = waiting.pop(id)
    return list(ordered.items())


def _read_new_role(view: AccountView, box: MailboxView, role: Any) -> str | None:
    """Return the special use for a mailbox that changes its role. Raises `SetError`."""
    if "inbox" in (role, get_role(box.row)):
        raise invalid_properties("the role inbox cannot be removed, or given to another mailbox", "role")
    if view.is_shared:
        raise SetError("forbidden", "only the owner of a mailbox can give it a role")
    return _read_role(role)


def _read_role(value: Any) -> str | None:
    if value is None:
        return None
    use = next((use for use in SPECIAL_USES if use[1:].lower() == value), None)
    if use is None:
        raise invalid_properties(f"a mailbox cannot have the role {str(value)[:100]}", "role")
    return use


def _read_sort_order(value: Any) -> int | None:
    if value is not None and (type(value) is not int or not 0 <= value <= _SORT_ORDER_MAX):
        raise invalid_properties(f"sortOrder is not a number from 0 to {_SORT_ORDER_MAX}", "sortOrder")
    return value


def _read_boolean(value: Mapping[str, Any], name: str, *, default: bool = False) -> bool:
    if not isinstance(value.get(name, default), bool):
        raise invalid_properties(f"{name} must be true or false", name)
    return bool(value.get(name, default))


async def set_mailboxes(context: JmapContext, command: SetMailboxes) -> dict[str, Any]:
    """Answer Mailbox/set."""
    check_set(context, command)
    if context.user.is_master and (
        command.update or command.destroy or any(value.get(SHARE_WITH) for value in command.create.values())
    ):
        # Shares and filters depend on the names and roles of mailboxes.
        raise MethodError("forbidden", "a master may create mailboxes, but not share, change or delete them")
    try:
        return await _MailboxSetter(context, command).run()
    except BaseException:
        # The request's next call must see what this one has changed before it failed.
        context.forget_view()
        raise


METHODS: Final = (JmapMethod(name="Mailbox/set", capability=MAIL, command=SetMailboxes, handler=set_mailboxes),)
