"""Says what a method call was about and how it ended, for the tally and the log: only ids, keywords and error types."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final

from sora.core.mailbox.flags import is_keyword
from sora.observe.command_log import format_subject
from sora.protocols.jmap.object_ids import ObjectKind, parse_id
from sora.protocols.jmap.requests import MethodCall

_OBJECTS_MAX: Final = 100


def find_call_error(response: MethodCall) -> str:
    """Return the type of a response's error, or that of the first object that a change has refused; else empty."""
    if response.name == "error":
        return str(response.arguments["type"])
    # The response of Core/echo is the client's own text.
    for name in ("notCreated", "notUpdated", "notDestroyed") if response.name != "Core/echo" else ():
        if refused := response.arguments.get(name):
            return str(next(iter(refused.values()))["type"])
    return ""


def describe_call(call: MethodCall, response: MethodCall) -> str:
    """Return the subject of a call of Email or Mailbox. A call that has failed as a whole may be unparsable."""
    if response.name == "error" or not call.name.startswith(("Email/", "Mailbox/")):
        return ""
    given, answered = call.arguments, response.arguments
    updates = given.get("update") or {}
    patches = [updates[id] for id in islice(answered.get("updated") or (), _OBJECTS_MAX) if id in updates]
    listed = [one.get("id") for one in (answered.get("list") or ())[:_OBJECTS_MAX]]
    return format_subject(
        mailbox=_select_ids([(given.get("filter") or {}).get("inMailbox")]),
        ids=_select_ids([*listed, *islice(updates, _OBJECTS_MAX)]),
        destroyed=_select_ids(answered.get("destroyed") or ()),
        flags=(sign + name for sign, name in _list_changes(patches, "keywords") if is_keyword(name)),
        mailboxes=(sign + id for sign, id in _list_changes(patches, "mailboxIds") if _is_own_id(id)),
    )


def _is_own_id(value: object) -> bool:
    return isinstance(value, str) and any(parse_id(kind, value) for kind in (ObjectKind.EMAIL, ObjectKind.MAILBOX))


def _select_ids(values: Iterable[Any]) -> Iterator[str]:
    return filter(_is_own_id, values)


def _list_changes(patches: Iterable[Mapping[str, Any]], property: str) -> list[tuple[str, str]]:
    """Return the members that accepted patches add (+), remove (-) and set (=) in a property."""
    changes = []
    for patch in patches:
        for path, value in islice(patch.items(), _OBJECTS_MAX):
            if path == property:
                changes += [("=", name) for name in islice(value or ["none"], _OBJECTS_MAX)]
            elif path.startswith(f"{property}/"):
                changes.append(("+" if value else "-", path.partition("/")[2]))
    return list(dict.fromkeys(changes))
