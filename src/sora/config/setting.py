"""Declares the settings of a section. The declarations are used for parsing, writing and documentation."""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any, Final

import attrs

from sora.config.kinds import SettingKind

_KEY: Final = "sora"


@attrs.frozen
class Setting:
    """The description of a setting."""

    kind: SettingKind
    help: str
    example: Any = None
    """A value as TOML has it, shown when the default says little."""
    types: frozenset[str] = frozenset()
    """The server types that have this setting; empty: all."""
    shared: bool | None = None
    """Whether all nodes of a database must have the same value; None: as its table says."""


@attrs.frozen
class NestedTable:
    """A table within a table."""

    section: type
    many: bool = False
    """Whether it is an array of tables."""
    types: frozenset[str] = frozenset()
    shared: bool | None = None
    """The default of its settings. Each top-level table has one."""


def setting(
    kind: SettingKind,
    default: Any,
    help: str,
    *,
    example: Any = None,
    types: Iterable[str] = (),
    shared: bool | None = None,
) -> Any:
    """Declare a setting of an attrs class. If the default is None, the help text says what that means."""
    return attrs.field(default=default, metadata={_KEY: Setting(kind, help, example, frozenset(types), shared)})


def table(section: type, *, optional: bool = False, types: Iterable[str] = (), shared: bool | None = None) -> Any:
    """Declare a nested table; an optional one is None when the file does not have it."""
    metadata = {_KEY: NestedTable(section, types=frozenset(types), shared=shared)}
    if optional:
        return attrs.field(default=None, metadata=metadata)
    return attrs.field(factory=section, metadata=metadata)


def tables(section: type, *, types: Iterable[str] = (), shared: bool | None = None) -> Any:
    """Declare an array of tables, empty unless the file has some."""
    return attrs.field(
        default=(), metadata={_KEY: NestedTable(section, many=True, types=frozenset(types), shared=shared)}
    )


def list_settings(section: type) -> Mapping[str, tuple[Setting | NestedTable, Any]]:
    """Return the descriptions and defaults of all settings of a section, by name."""
    return _read_settings(section)


@cache
def _read_settings(section: type) -> dict[str, tuple[Setting | NestedTable, Any]]:
    settings = {}
    for field in attrs.fields(section):
        description = field.metadata.get(_KEY)
        if description is not None:
            default: Any = field.default
            if hasattr(default, "factory"):
                default = default.factory()
            settings[field.name] = (description, default)
    return settings
