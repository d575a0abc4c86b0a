"""Compares the shared settings of nodes, for the health, `doctor` and `config check`."""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from sora.config.setting import NestedTable, Setting
from sora.config.shared_settings import list_shared_settings, make_setting_key
from sora.storage.interfaces.node_settings import RESTART_TIME, NodeSettings

DIFFERENCE_ADVICE: Final = "give all nodes the same value, and restart those that you have changed"


@attrs.frozen
class SettingDifference:
    """A shared setting that is not the same on all running nodes."""

    setting: str
    text: str
    """Names the nodes of each value."""
    is_changing: bool
    """Whether a node has just changed it, so that the others may be about to follow."""

    def __str__(self) -> str:
        return f"{self.setting} {self.text}" + ", after a change in the last minutes" * self.is_changing


def find_differences(nodes: Sequence[NodeSettings], now: float) -> list[SettingDifference]:
    """Return the differences between those of some nodes that run. `now` is in seconds since 1970."""
    differences = []
    for name, description in list_shared_settings():
        key = make_setting_key(name)
        compared = [node for node in nodes if node.is_running and key in node.values]
        values = [node.values[key] for node in compared]
        distinct = [value for number, value in enumerate(values) if values.index(value) == number]
        if len(distinct) < 2:
            continue
        groups = [
            f"{_show_value(description, value, distinct)} on "
            + " and ".join(node.name for node in compared if node.values[key] == value)
            for value in distinct
        ]
        is_changing = any(abs(now - node.changed_at[key]) < RESTART_TIME for node in compared if key in node.changed_at)
        differences.append(SettingDifference(name, f"differs between nodes ({', '.join(groups)})", is_changing))
    return differences


def _show_value(description: Setting | NestedTable, value: Any, distinct: Sequence[Any]) -> str:
    if value is None:
        return "not set"
    if isinstance(description, Setting) and not isinstance(value, str):
        return description.kind.show(value)
    # Texts are known only by their digests.
    return "set" if value == next(filter(None, distinct)) else "set otherwise"
