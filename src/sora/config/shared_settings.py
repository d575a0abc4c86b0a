"""Finds the settings on which the nodes of a database must agree, in a form that they can store and compare."""

import hashlib
import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import attrs

from sora.config.model import Configuration
from sora.config.secret import Secret, decode_key
from sora.config.setting import NestedTable, Setting, list_settings

_NEW_DEFAULTS: Final = {"storage.flags_wait_for_disk": "1.6"}
"""The settings whose default has changed, with the release that has changed it."""


def make_setting_key(name: str) -> str:
    """Return a setting's key in the record of a node. A new default has a new key, so an upgrade is no difference."""
    return f"{name} since {_NEW_DEFAULTS[name]}" if name in _NEW_DEFAULTS else name


def list_shared_settings(
    section: type = Configuration, prefix: str = "", *, default: bool = False
) -> Iterator[tuple[str, Setting | NestedTable]]:
    """Yield the shared settings with their full names. An optional table counts as one too: it is there or not."""
    for name, (description, default_value) in list_settings(section).items():
        is_shared = default if description.shared is None else description.shared
        if isinstance(description, Setting) or description.many:
            if is_shared:
                yield prefix + name, description
        # A table within a node's own one, such as [backup.s3], has nothing shared.
        elif is_shared or not prefix:
            inner = list(list_shared_settings(description.section, f"{prefix}{name}.", default=is_shared))
            if inner and default_value is None:
                yield prefix + name, description
            yield from inner


def read_shared_values(configuration: Configuration) -> dict[str, Any]:
    """Return the shared settings as JSON values. Any text may contain a secret, so it is replaced by a digest.

    Settings of an absent table are left out, and so are those whose secret this process cannot read.
    """
    unreadable = [".".join(map(str, key)) + "." for key, _ in configuration.missing_references]
    values = {}
    for name, description in list_shared_settings():
        *tables, last = name.split(".")
        section: Any = configuration
        for table in tables:
            section = section and getattr(section, table)
        if section is None or any(key.startswith(f"{name}.") for key in unreadable):
            continue
        value = getattr(section, last)
        is_table = isinstance(description, NestedTable) and not description.many
        values[make_setting_key(name)] = (value and "set") if is_table else _encode_value(name, value)
    return values


def _encode_value(name: str, value: Any) -> Any:
    if value in (None, "", (), {}):
        return None
    if all(isinstance(member, int | float) for member in (value.values() if isinstance(value, dict) else [value])):
        return value
    if isinstance(value, tuple) and all(isinstance(member, str) for member in value):
        value = sorted(value)
    return hashlib.sha256(json.dumps([name, value], default=_simplify_value, sort_keys=True).encode()).hexdigest()[:12]


def _simplify_value(value: Any) -> Any:
    if isinstance(value, Secret):
        with suppress(ValueError):
            return decode_key(value).hex()
        return value.reveal()
    if isinstance(value, Path):
        # Nodes may keep their files in different directories.
        return value.name
    return attrs.asdict(value) if attrs.has(type(value)) else str(value)
