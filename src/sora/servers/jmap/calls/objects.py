"""Arguments and responses that the methods of all types share (RFC 8620 5)."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from sora.core.mailbox.version import ID_MAX, KnownRange
from sora.mail.emails.account_changes import list_differences
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID
from sora.protocols.jmap.arguments import (
    argument,
    read_boolean,
    read_id,
    read_ids,
    read_integer,
    read_names,
    read_objects,
    read_patches,
    read_string,
    read_unsigned,
)
from sora.protocols.jmap.errors import MethodError, SetError, invalid_arguments
from sora.protocols.jmap.filters import ConditionReader, evaluate_filter, parse_filter, parse_sort
from sora.protocols.jmap.object_ids import ObjectKind, write_ids
from sora.protocols.jmap.states import read_email_state, write_email_state
from sora.servers.jmap.calls.context import CallProgress, JmapContext

CONDITION_STEPS: Final = 10
"""Steps of work for one condition or comparator and one object that is not a message."""


@attrs.frozen
class GetObjects:
    """The arguments of /get."""

    account_id: str = argument(read_id)
    ids: tuple[str, ...] | None = argument(read_ids, None)
    """None: all objects of the type."""
    properties: tuple[str, ...] | None = argument(read_names, None)


def read_as_given(value: Any) -> Any:
    """Accept any value, which is parsed later."""
    return value


@attrs.frozen
class QueryObjects:
    """The arguments of /query."""

    account_id: str = argument(read_id)
    filter: Any = argument(read_as_given, None)
    sort: Any = argument(read_as_given, None)
    position: int = argument(read_integer, 0)
    anchor: str | None = argument(read_id, None)
    anchor_offset: int = argument(read_integer, 0)
    limit: int | None = argument(read_unsigned, None)
    calculate_total: bool = argument(read_boolean, False)


async def answer_query(context: JmapContext, command: QueryObjects, ids: Sequence[str], state: str) -> dict[str, Any]:
    """Return the response of /query with the part of the results that is asked for. Raises `MethodError`."""
    position = command.position
    if command.anchor is not None:
        if command.anchor not in ids:
            raise MethodError("anchorNotFound", "the anchor is not among the results")
        position = max(0, ids.index(command.anchor) + command.anchor_offset)
    elif position < 0:
        position = max(0, len(ids) + position)
    end = len(ids) if command.limit is None else position + command.limit
    answer = {
        "accountId": context.account_id,
        "queryState": state,
        "canCalculateChanges": True,
        "position": position,
        "ids": [id async for batch in context.budget.iterate_batches(ids[position:end]) for id in batch],
    }
    return answer | ({"total": len(ids)} if command.calculate_total else {})


SortKey = Callable[[Mapping[str, Any]], Any]
"""Returns the sort key of an object; that of `name` is then compared by the collation."""


async def find_objects(
    context: JmapContext,
    filter: Any,
    sort: Any,
    objects: Iterable[Mapping[str, Any]],
    read_condition: ConditionReader,
    sort_keys: Mapping[str, SortKey],
) -> list[str]:
    """Return the ids of the objects that a query finds, in order, for a type with few objects. Raises `MethodError`.

    `read_condition` returns a function that tells whether an object matches.
    """
    program = parse_filter(filter, read_condition)
    matches = [
        object
        async for object in context.budget.iterate(objects, CONDITION_STEPS * len(program))
        if evaluate_filter(program, object)
    ]
    matches.sort(key=lambda object: str(object["id"]))
    for comparator in reversed(parse_sort(sort, tuple(sort_keys))):
        await context.budget.spend_work(CONDITION_STEPS * len(matches))
        keys = {object["id"]: sort_keys[comparator.property](object) for object in matches}
        if comparator.property == "name":
            keys = {id: comparator.collate(name) for id, name in keys.items()}
        matches.sort(key=lambda object: keys[object["id"]], reverse=not comparator.is_ascending)
    return [object["id"] for object in matches]


@attrs.frozen
class SetObjects:
    """The arguments of /set."""

    account_id: str = argument(read_id)
    if_in_state: str | None = argument(read_string, None)
    create: dict[str, dict[str, Any]] = argument(read_objects, attrs.Factory(dict))
    update: dict[str, dict[str, Any]] = argument(read_patches, attrs.Factory(dict))
    destroy: tuple[str, ...] = argument(read_ids, ())


@attrs.define
class SetResult:
    """The results of a /set call, by ids and creation ids."""

    _progress: CallProgress
    created: dict[str, dict[str, Any]] = attrs.field(factory=dict)
    updated: dict[str, dict[str, Any] | None] = attrs.field(factory=dict)
    destroyed: list[str] = attrs.field(factory=list)
    not_created: dict[str, SetError] = attrs.field(factory=dict)
    not_updated: dict[str, SetError] = attrs.field(factory=dict)
    not_destroyed: dict[str, SetError] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self._progress.watch_changes(lambda: bool(self.created or self.updated or self.destroyed))

    def to_json(self, context: JmapContext, old_state: str | None, new_state: str) -> dict[str, Any]:
        """Return the response of /set."""

        def show_errors(errors: dict[str, SetError]) -> dict[str, Any] | None:
            return {id: error.to_json() for id, error in errors.items()} or None

        return {
            "accountId": context.account_id,
            "oldState": old_state,
            "newState": new_state,
            "created": self.created or None,
            "updated": dict(zip(context.resolve_ids(list(self.updated)), self.updated.values(), strict=True)) or None,
            "destroyed": context.resolve_ids(self.destroyed) or None,
            "notCreated": show_errors(self.not_created),
            "notUpdated": show_errors(self.not_updated),
            "notDestroyed": show_errors(self.not_destroyed),
        }


def check_set(context: JmapContext, command: SetObjects) -> None:
    """Raise `MethodError` if a /set changes too many objects."""
    if len(command.create) + len(command.update) + len(command.destroy) > context.services.limits.max_objects_in_set:
        raise MethodError(
            "requestTooLarge",
            f"the call has more than {context.services.limits.max_objects_in_set} objects (maxObjectsInSet)",
        )


def check_create(context: JmapContext, objects: Mapping[str, Any]) -> None:
    """Raise `MethodError` if an import or a copy makes too many objects."""
    if len(objects) > context.services.limits.max_objects_in_set:
        raise MethodError(
            "requestTooLarge",
            f"the call has more than {context.services.limits.max_objects_in_set} objects (maxObjectsInSet)",
        )


def check_state(view: AccountView, state: str | None) -> None:
    """Raise `MethodError` if a client expects another state of Emails than the present one."""
    if state is None:
        return
    client_state = read_email_state(state, view.state_key)
    if client_state is None or any(part.positions != view.positions for part in client_state):
        raise MethodError("stateMismatch", "the account has changed since the given state")


async def find_old_state(
    context: JmapContext, before: AccountView, after: AccountView, own_changes: Collection[str]
) -> str | None:
    """Return the `oldState` of a call that changed the Emails `own_changes`; None if other Emails changed too.

    Otherwise a client that continues from the new state would miss the changes of other clients.
    """
    changed = await list_differences(before, after, context.budget.pause)
    is_only_own = len(changed) <= len(own_changes) and set(write_ids(ObjectKind.EMAIL, changed)) <= set(own_changes)
    return write_state(before) if is_only_own else None


def write_state(view: AccountView) -> str:
    """Return the state of the types Email and Thread."""
    return write_email_state([KnownRange(ID_MAX, view.positions)], view.state_key)


def choose_properties(names: Sequence[str] | None, known_names: Sequence[str]) -> frozenset[str]:
    """Return the properties to show; the id always is. Raises `MethodError` for unknown ones."""
    existing = frozenset(known_names)
    if names is None:
        return existing
    unknown = [name for name in names if name not in existing]
    if unknown:
        raise invalid_arguments(f"unknown property {unknown[0][:100]}", ["properties"])
    return frozenset((*names, "id"))


def check_count(context: JmapContext, ids: Collection[str]) -> None:
    """Raise `MethodError` if a /get asks for too many objects."""
    if len(ids) > context.services.limits.max_objects_in_get:
        raise MethodError(
            "requestTooLarge",
            f"the call has more than {context.services.limits.max_objects_in_get} ids (maxObjectsInGet)",
        )


async def list_all_ids(context: JmapContext, kind: ObjectKind) -> list[str]:
    """Return the ids of all Emails or threads, for a /get without ids. Raises `MethodError` if they are too many."""
    numbers: set[int] = set()
    for box in (await context.get_view()).mailboxes.values():
        await context.budget.spend_work(len(box.version.uids))
        numbers.update(box.select_visible(box.columns.emails if kind is ObjectKind.EMAIL else box.columns.threads))
        numbers.discard(MISSING_ID)
        if len(numbers) > context.services.limits.max_objects_in_get:
            raise MethodError("requestTooLarge", "there are too many objects to return all: name their ids")
    return write_ids(kind, sorted(numbers))


def answer_get(
    context: JmapContext, state: str, ids: Sequence[str], objects_by_id: Mapping[str, dict[str, Any]]
) -> dict[str, Any]:
    """Return the response of /get."""
    return {
        "accountId": context.account_id,
        "state": state,
        "list": list(objects_by_id.values()),
        "notFound": [id for id in ids if id not in objects_by_id],
    }
