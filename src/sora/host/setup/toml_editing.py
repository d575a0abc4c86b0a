"""Writes TOML values, and changes single settings in a text whose comments and layout stay (ADR 37)."""

import tomllib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

import toml
import tomlkit
from tomlkit.exceptions import TOMLKitError
from tomlkit.items import Array, Comment, Table, Whitespace

from sora.core.errors import ConfigurationInvalid

SettingValue = str | bool | list[str]


@cache
def format_string(value: object) -> str:
    """Return a value as a TOML string."""
    return toml.dumps({"x": str(value)}).removeprefix("x = ").strip()


def format_list(values: Sequence[str]) -> str:
    """Return strings as a TOML array."""
    return f"[{', '.join(map(format_string, values))}]"


def _format_value(value: SettingValue) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return format_string(value) if isinstance(value, str) else format_list(value)


def set_setting(text: str, keys: Sequence[str], value: SettingValue) -> str:
    """Return a valid configuration's text with a value for the setting at `keys`, such as `("doctor", "report_to")`.

    Raises `ConfigurationInvalid` rather than change the meaning of anything else.
    """
    expected = section = tomllib.loads(text)
    for key in keys[:-1]:
        section = section.setdefault(key, {})
    if section.get(keys[-1]) == value:
        return text
    section[keys[-1]] = value
    with suppress(TOMLKitError):
        for changed in _propose_texts(text, keys, value):
            with suppress(tomllib.TOMLDecodeError):
                if tomllib.loads(changed) == expected:
                    return changed
    setting = f"{'.'.join(keys)} = {_format_value(value)}"
    raise ConfigurationInvalid([f"the configuration cannot be changed safely: set {setting} in it yourself"])


def _propose_texts(text: str, keys: Sequence[str], value: SettingValue) -> Iterator[str]:
    """Yield the text with a new section at its end, which TOML allows only if there is none, and then an edited one."""
    *sections, name = keys
    yield f"{text.rstrip()}\n\n[{tomlkit.key(sections).as_string()}]\n{name} = {_format_value(value)}\n"
    document = tomlkit.parse(text)
    table: Any = document
    for key in sections:
        if key not in table:
            table[key] = tomlkit.inline_table()
        table = table[key]
    if isinstance(value, list) and isinstance(table.get(name), Array) and "\n" in table[name].as_string():
        _edit_array(table[name], value)
    else:
        # tomlkit counts the comments above the next heading to this table, and would add the setting below them.
        lines, ending = table.value.body if isinstance(table, Table) else [], []
        while lines and isinstance(lines[-1][1], Comment | Whitespace):
            ending.append(lines.pop())
        table[name] = tomlkit.value(_format_value(value))
        lines += reversed(ending)
    yield document.as_string()


def _edit_array(array: Array, values: list[str]) -> None:
    """Give an array other values. Those that stay keep their lines and comments."""
    for index, value in enumerate(values):
        while value in array[index + 1 :] and array[index] not in values[index:]:
            del array[index]
        if index < len(array) and array[index] not in values[index:]:
            array[index] = tomlkit.value(format_string(value))
        elif index == len(array):
            _append_value(array, value)
        elif array[index] != value:
            array.insert(index, tomlkit.value(format_string(value)))
    del array[len(values) :]


def _append_value(array: Array, value: str) -> None:
    item, trial = tomlkit.value(format_string(value)), tomlkit.array(array.as_string())
    trial.append(item)
    try:
        tomllib.loads(f"x = {trial.as_string()}")
    except tomllib.TOMLDecodeError:
        # tomlkit 0.15 omits the comma if a line with a comment follows the last value.
        array.insert(len(array) - 1, array[-1])
        array[-1] = item
    else:
        array.append(item)
