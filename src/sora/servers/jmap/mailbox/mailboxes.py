"""The methods of mailboxes (RFC 8621 2)."""

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final
from weakref import WeakKeyDictionary

import attrs

from sora.core.language.text import fold_letters
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.core.mailbox.rights import OWN_MARKS, format_rights
from sora.core.toolkit.sliced_work import Pause
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.mailbox_view import MailboxView
from sora.protocols.jmap.arguments import argument, read_boolean, read_string
from sora.protocols.jmap.filters import FilterProgram, SortComparator, evaluate_filter, parse_filter, parse_sort
from sora.protocols.jmap.mailbox_rights import MAY_SHARE, show_rights
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.protocols.jmap.states import KnownMailbox, write_mailbox_state
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import (
    CONDITION_STEPS,
    GetObjects,
    QueryObjects,
    answer_get,
    answer_query,
    choose_properties,
)
from sora.servers.jmap.mailbox.mailbox_sharing import SHARE_DETAILS, SHARE_WITH, find_shared_rights, show_share_details
from sora.storage.interfaces.grants import MailboxShare
from sora.storage.interfaces.model import MailboxRow

PROPERTIES: Final = (
    *("id", "name", "parentId", "role", "sortOrder", "totalEmails", "unreadEmails", "totalThreads", "unreadThreads"),
    *("myRights", "isSubscribed"),
)
COUNTS: Final = ("totalEmails", "unreadEmails", "totalThreads", "unreadThreads")
_SORT_ORDERS: Final = {"inbox": 1, "drafts": 2, "sent": 3, "archive": 4, "junk": 5, "trash": 6}
_SORT_ORDER: Final = 10
_MAILBOX_STEPS: Final = 100
"""Steps of work for showing one mailbox."""
_HASHED_PER_TURN: Final = 500
"""Mailboxes and entries of their access control lists that are hashed between two pauses."""
_known_mailboxes: Final[WeakKeyDictionary[AccountView, Mapping[int, KnownMailbox]]] = WeakKeyDictionary()
_FILTERED: Final = frozenset(("name", "parentId", "role", "isSubscribed"))


def get_role(row: MailboxRow) -> str | None:
    """Return the role of a mailbox; None if it has none."""
    if row.name == INBOX:
        return "inbox"
    return None if row.special_use is None else row.special_use.removeprefix("\\").lower()


def find_sort_order(row: MailboxRow) -> int:
    """Return the position that the owner has given a mailbox, or else that of its role."""
    return _SORT_ORDERS.get(get_role(row) or "", _SORT_ORDER) if row.sort_order is None else row.sort_order


def find_mailbox(view: AccountView, name: str) -> MailboxView | None:
    """Return the mailbox with a full name."""
    return view.by_name.get(name)


def split_name(view: AccountView, row: MailboxRow) -> tuple[MailboxView | None, str]:
    """Return the mailbox above a mailbox, and its own name there."""
    above, _, name = row.name.rpartition(SEPARATOR)
    parent = find_mailbox(view, above) if above else None
    return parent, row.name if parent is None else name


def list_properties(context: JmapContext) -> tuple[str, ...]:
    """Return the properties of mailboxes that a client knows."""
    return (*PROPERTIES, SHARE_WITH) if context.shows_sharing else PROPERTIES


def _show_rights(row: MailboxRow, *, with_sharing: bool) -> dict[str, bool]:
    rights_object = show_rights(row.rights, with_sharing=with_sharing)
    if row.name == INBOX:
        # Renaming INBOX would move its messages (RFC 3501 6.3.5).
        rights_object |= {"mayRename": False, "mayDelete": False}
    return rights_object


def show_mailbox(view: AccountView, box: MailboxView, property_names: frozenset[str]) -> dict[str, Any]:
    """Return a mailbox as an object, without its counts."""
    row = box.row
    parent, name = split_name(view, row)
    role = get_role(row)
    mailbox_object: dict[str, Any] = {
        "id": write_id(ObjectKind.MAILBOX, row.id),
        "name": name,
        "parentId": None if parent is None else write_id(ObjectKind.MAILBOX, parent.row.id),
        "role": role,
        "sortOrder": find_sort_order(row),
        "myRights": _show_rights(row, with_sharing=MAY_SHARE in property_names),
        "isSubscribed": row.subscribed,
    }
    if SHARE_WITH in property_names:
        shares = find_shared_rights(view.shares.get(row.id, ()))
        mailbox_object[SHARE_WITH] = {
            id: show_rights(rights, with_sharing=True) for id, rights in shares.items()
        } or None
    if SHARE_DETAILS in property_names:
        mailbox_object[SHARE_DETAILS] = show_share_details(view.shares.get(row.id, ())) or None
    return {property: value for property, value in mailbox_object.items() if property in property_names}


async def show_counted_mailbox(
    context: JmapContext, view: AccountView, box: MailboxView, property_names: frozenset[str]
) -> dict[str, Any]:
    """Return a mailbox as an object, with the counts that are among the properties."""
    mailbox_object = show_mailbox(view, box, property_names)
    if context.user.is_master and "myRights" in mailbox_object:
        mailbox_object["myRights"] |= {"mayRename": False, "mayDelete": False}
    if property_names.intersection(COUNTS):
        # They depend only on the flags of messages in this mailbox, so they change only with it.
        counts = zip(COUNTS, attrs.astuple(await box.count(context.budget.pause)), strict=True)
        mailbox_object |= {name: count for name, count in counts if name in property_names}
    return mailbox_object


def _hash_properties(row: MailboxRow, shares: Sequence[MailboxShare]) -> int:
    """Return a number that changes with the properties that are not counts."""
    shared_rights = {id: format_rights(rights) for id, rights in find_shared_rights(shares).items()}
    details = [(one.origin, OWN_MARKS in one.grant.rights) for one in shares]
    optional = [
        *([shared_rights, details] if shared_rights else []),
        *([] if row.sort_order is None else [row.sort_order]),
    ]
    text = json.dumps([row.name, row.special_use, row.subscribed, format_rights(row.rights), *optional])
    return int.from_bytes(hashlib.blake2s(text.encode(), digest_size=5).digest())


async def order_mailboxes(
    context: JmapContext, view: AccountView, sort: Sequence[SortComparator], *, as_tree: bool
) -> list[MailboxView]:
    """Return all mailboxes in order; as a tree each one comes before those below it, and siblings are compared."""
    boxes = sorted(view.mailboxes.values(), key=lambda box: box.row.name)
    for comparator in reversed(sort):
        keys = {
            box: _find_sort_key(view, box, comparator) async for box in context.budget.iterate(boxes, CONDITION_STEPS)
        }
        boxes.sort(key=keys.__getitem__, reverse=not comparator.is_ascending)
    if as_tree:
        position = {box: number for number, box in enumerate(boxes)}
        paths = {
            box: [position[level] for level in _list_levels(view, box)]
            async for box in context.budget.iterate(boxes, _MAILBOX_STEPS)
        }
        boxes.sort(key=paths.__getitem__)
    return boxes


def _list_levels(view: AccountView, box: MailboxView) -> list[MailboxView]:
    """Return the mailboxes above a mailbox, from the top, and then the mailbox itself."""
    names = accumulate(box.row.name.split(SEPARATOR), lambda above, level: above + SEPARATOR + level)
    return [view.by_name[name] for name in names if name in view.by_name]


def _find_sort_key(view: AccountView, box: MailboxView, comparator: SortComparator) -> Any:
    if comparator.property == "sortOrder":
        return find_sort_order(box.row)
    parent, name = split_name(view, box.row)
    return comparator.collate(name if comparator.property == "name" else "" if parent is None else parent.row.name)


def read_mailbox_condition(name: str, value: Any) -> Callable[[dict[str, Any]], bool]:
    """Return a function that tells whether a mailbox meets a filter's condition. Raises `KeyError`, `ValueError`."""
    if name == "name":
        needle = fold_letters(read_string(value))
        return lambda shown: needle in fold_letters(shown["name"])
    if name in ("hasAnyRole", "isSubscribed"):
        flag = read_boolean(value)
        property = "role" if name == "hasAnyRole" else name
        return lambda shown: bool(shown[property]) is flag
    if name in ("parentId", "role"):
        expected = None if value is None else read_string(value)
        return lambda shown: shown[name] == expected
    raise KeyError(name)


async def filter_mailboxes(
    context: JmapContext, view: AccountView, boxes: Sequence[MailboxView], program: FilterProgram, *, as_tree: bool
) -> list[str]:
    """Return the ids of the mailboxes that match a filter; as a tree only if all above them match as well."""
    matching = {
        box
        async for box in context.budget.iterate(boxes, _MAILBOX_STEPS + CONDITION_STEPS * len(program))
        if evaluate_filter(program, show_mailbox(view, box, _FILTERED))
    }
    return [
        write_id(ObjectKind.MAILBOX, box.row.id)
        async for box in context.budget.iterate(boxes)
        if matching.issuperset(_list_levels(view, box) if as_tree else [box])
    ]


async def make_known_mailboxes(view: AccountView, pause: Pause) -> Mapping[int, KnownMailbox]:
    """Return what a client that has read all mailboxes knows of them."""
    if view not in _known_mailboxes:
        mailbox_states, count = {}, 0
        for id, box in view.mailboxes.items():
            shares = view.shares.get(id, ())
            mailbox_states[int(id)] = KnownMailbox(box.position, _hash_properties(box.row, shares))
            count += 1 + len(shares)
            if count >= _HASHED_PER_TURN:
                count = 0
                await pause()
        _known_mailboxes[view] = mailbox_states
    return _known_mailboxes[view]


@attrs.frozen
class QueryMailboxes(QueryObjects):
    """The arguments of Mailbox/query."""

    sort_as_tree: bool = argument(read_boolean, False)
    filter_as_tree: bool = argument(read_boolean, False)


async def find_mailboxes(context: JmapContext, view: AccountView, command: Any) -> list[str]:
    """Return the ids of the mailboxes that a query finds, in order. Raises `MethodError`."""
    program = parse_filter(command.filter, read_mailbox_condition)
    sort = parse_sort(command.sort, ("sortOrder", "name", "parentId"))
    boxes = await order_mailboxes(context, view, sort, as_tree=command.sort_as_tree)
    return await filter_mailboxes(context, view, boxes, program, as_tree=command.filter_as_tree)


async def query_mailboxes(context: JmapContext, command: QueryMailboxes) -> dict[str, Any]:
    """Answer Mailbox/query."""
    view = await context.get_view()
    ids = await find_mailboxes(context, view, command)
    known = await make_known_mailboxes(view, context.budget.pause)
    return await answer_query(context, command, ids, write_mailbox_state(known))


async def get_mailboxes(context: JmapContext, command: GetObjects) -> dict[str, Any]:
    """Answer Mailbox/get."""
    on_request = (SHARE_DETAILS,) if context.shows_sharing and command.properties is not None else ()
    property_names = choose_properties(command.properties, (*list_properties(context), *on_request))
    if context.shows_sharing:
        property_names |= {MAY_SHARE}
    view = await context.get_view()
    by_id = {write_id(ObjectKind.MAILBOX, id): box for id, box in view.mailboxes.items()}
    ids = list(by_id) if command.ids is None else context.resolve_ids(command.ids)
    await context.budget.spend_work(len(ids))
    existing_ids = context.budget.iterate([id for id in ids if id in by_id], _MAILBOX_STEPS)
    objects = {id: await show_counted_mailbox(context, view, by_id[id], property_names) async for id in existing_ids}
    known = await make_known_mailboxes(view, context.budget.pause)
    return answer_get(context, write_mailbox_state(known), ids, objects)


METHODS: Final = (
    JmapMethod(name="Mailbox/get", capability=MAIL, command=GetObjects, handler=get_mailboxes),
    JmapMethod(name="Mailbox/query", capability=MAIL, command=QueryMailboxes, handler=query_mailboxes),
)
