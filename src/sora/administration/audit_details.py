"""The words of audit records, such as `status=suspended password`, and the other names of their actions."""

import re
import sys
from collections.abc import Iterable, Mapping
from datetime import datetime
from enum import Enum
from typing import Any, Final
from urllib.parse import unquote

import attrs

from sora.rest.operation import Operation, find_values, read_values
from sora.rest.value_kinds import AuditRule

REFUSED_LIST_MAX: Final = 20
"""Members of a list that are recorded for a refused call. The number of the others follows, as `+7`."""
_URL_CREDENTIALS: Final = re.compile(r"\A([\w+.-]{1,20}://)\S*@")
_SEPARATOR: Final = re.compile("[ ,=%]")


def require_audit_rules(operations: Iterable[Operation[Any]]) -> None:
    """Raise `TypeError` if a recorded operation has free text and does not say whether it may be recorded."""
    commands = [operation.command for operation in operations if operation.changes and operation.audited]
    while commands:
        command = commands.pop()
        for name, (parameter, _) in find_values(command).items():
            if parameter.kind.audit is None:
                raise TypeError(f"{command.__name__}.{name} is free text: add audit=AuditRule.VALUE or NAME_ONLY")
            commands += filter(None, [parameter.kind.members])


def describe_values(command: type, values: Mapping[str, Any], *, is_refused: bool) -> str:
    """Return the words for those values of a command that differ from their defaults."""
    listed_max = REFUSED_LIST_MAX if is_refused else sys.maxsize
    words = []
    for name, (parameter, default) in find_values(command).items():
        if name not in values or values[name] == default:
            continue
        if parameter.kind.audit is AuditRule.VALUE:
            words.append(f"{name}={format_recorded_value(values[name], listed_max)}")
        elif parameter.kind.audit is AuditRule.VALUE_ONLY:
            words.append(format_recorded_value(values[name], listed_max).replace(",", ", "))
        else:
            words.append(name)
    return " ".join(words)


def select_recorded_values(command: type, values: Mapping[str, Any], *, is_refused: bool) -> dict[str, Any]:
    """Do as `describe_values`, but return JSON values by name. Those that must not be recorded are None."""
    listed_max = REFUSED_LIST_MAX if is_refused else sys.maxsize
    return {
        name: None if parameter.kind.audit in (None, AuditRule.NAME_ONLY) else _convert_value(values[name], listed_max)
        for name, (parameter, default) in find_values(command).items()
        if name in values and values[name] != default
    }


def _convert_value(value: Any, listed_max: int) -> Any:
    if isinstance(value, tuple | list):
        others = [f"+{len(value) - listed_max}"] if len(value) > listed_max else []
        return [*(_convert_value(member, listed_max) for member in value[:listed_max]), *others]
    if value is None or isinstance(value, int):
        return value
    if attrs.has(type(value)):
        return select_recorded_values(type(value), read_values(value), is_refused=False)
    return remove_url_credentials(value) if isinstance(value, str) else unquote(_format_member(value))


def format_recorded_value(value: Any, listed_max: int = sys.maxsize) -> str:
    """Return a value without spaces. Commas separate the members of a list, and colons the fields of an object."""
    if isinstance(value, tuple | list):
        others = [f"+{len(value) - listed_max}"] if len(value) > listed_max else []
        return ",".join([*map(_format_member, value[:listed_max]), *others])
    return _format_member(value)


def _format_member(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return str(value)
    if isinstance(value, tuple):
        return ":".join([_format_member(part).replace(":", "%3A") for part in value])
    if isinstance(value, frozenset):
        from sora.core.mailbox.rights import format_rights

        return format_rights(value)
    if isinstance(value, datetime):
        return value.isoformat(timespec="seconds")
    if attrs.has(type(value)):
        members, declared = read_values(value), find_values(value.__class__).items()
        recorded = [(members[name], default) for name, (one, default) in declared if one.kind.audit is AuditRule.VALUE]
        # A flag that is off by default stands there only if it is on.
        return _format_member(tuple(part for part, default in recorded if not (part is False and default is False)))
    text = "" if value is None else str(value.value if isinstance(value, Enum) else value)
    return _SEPARATOR.sub(lambda match: f"%{ord(match[0]):02X}", remove_url_credentials(text))


def remove_url_credentials(text: str) -> str:
    """Return a text without the user name and the password that it has if it is a URL."""
    return _URL_CREDENTIALS.sub(r"\1", text)


def list_recorded_names(operation: Operation[Any]) -> list[tuple[str, str]]:
    """Return the actions of the records that stand for an operation, each with a parameter that it needs, or ""."""
    return [name.partition(": ")[::2] for name in (operation.action, *operation.also_recorded_as)]


def find_same_actions(operations: Iterable[Operation[Any]], action: str) -> list[tuple[str, str]]:
    """Return all ways to do the action with this whole name, as `list_recorded_names` does."""
    same: set[tuple[str, str]] = set()
    partly_same: set[tuple[str, str]] = set()
    for operation in operations:
        names = list_recorded_names(operation)
        if (action, "") in names:
            same.update(names)
        elif any(action == name for name, _ in names):
            partly_same.add((operation.action, ""))
    return sorted(same or partly_same)
