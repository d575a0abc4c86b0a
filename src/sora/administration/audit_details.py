"""Describes what a call changes, for the audit log: `: status=suspended password`."""

import sys
from enum import Enum
from typing import Any, Final

import attrs

from sora.administration.operations.administrators import SetAdministrator
from sora.administration.operations.profile_changes import OwnShareChange, ProfileFields
from sora.core.rights import format_rights
from sora.rest.operation import ValuePlace, find_values

_WITH_VALUES: Final = frozenset(
    {
        *("status", "make_primary", "primary", "aliases", "removed_aliases", "storage", "default_storage"),
        *("storage_quota", "targets", "keep_copy", "members_may_send", "required", "identifier", "rights", "purge"),
        *("joined_lists", "left_lists", "successor", "joined_groups", "left_groups", "shares", "received_shares"),
        *("refuse", "pass_lists", "open_folders"),
        "vacation_enabled",
        "main_domain",
        *("members", "existing", "added_members", "removed_members", "added_senders", "removed_senders"),
    }
)
"""Parameters that are recorded. None of them contains a secret."""
_WITHOUT_VALUES: Final = frozenset({"password", "password_hash", "no_password", "name", "vacation_text", "reply"})
"""Parameters of which only the name is recorded."""
_LISTED_MAX: Final = 20
"""Members of a list that are recorded for a refused call. The number of the others follows, as `+7`."""


def describe_parameters(command: Any, *, is_refused: bool) -> str:
    """Return the end of an event's detail, with the parameters that are neither in the path nor at their default."""
    if isinstance(command, SetAdministrator):
        return f": {', '.join(command.domains) or 'everything'}"
    listed_max = _LISTED_MAX if is_refused else sys.maxsize
    words = [
        name if name in _WITHOUT_VALUES else f"{name}={_format_value(getattr(command, name), listed_max)}"
        for name, (value, default) in find_values(type(command)).items()
        if (name in _WITH_VALUES or name in _WITHOUT_VALUES)
        and value.place is not ValuePlace.PATH
        and getattr(command, name) != default
    ]
    return f": {' '.join(words)}" if words else ""


def describe_given_rights(command: Any, reader: str) -> dict[str, str]:
    """Return, for each other account in whose mailboxes a call changes rights, the end of an event's detail."""
    shares: dict[str, list[OwnShareChange]] = {}
    for one in command.received_shares if isinstance(command, ProfileFields) else ():
        change = OwnShareChange(identifier=reader, mailbox=one.mailbox, rights=one.rights)
        shares.setdefault(one.owner, []).append(change)
    return {owner: f": shares={_format_value(tuple(changes))}" for owner, changes in shares.items()}


def _format_value(value: Any, listed_max: int = sys.maxsize) -> str:
    """Return a value without spaces. Commas separate the members of a list, and colons the fields of an object."""
    if isinstance(value, tuple):
        others = [f"+{len(value) - listed_max}"] if len(value) > listed_max else []
        return ",".join([*map(_format_value, value[:listed_max]), *others])
    if attrs.has(type(value)):
        return ":".join(map(_format_value, attrs.asdict(value, recurse=False).values()))
    if isinstance(value, frozenset):
        return format_rights(value)
    if isinstance(value, bool):
        return str(value).lower()
    text = "" if value is None else str(value.value if isinstance(value, Enum) else value)
    return "".join(f"%{ord(one):02X}" if one in " ,:=%" else one for one in text)
