"""The settings that the guides in docs/start tell operators to make, for the benchmark and for `tests/budget`."""

import re
import tomllib
from pathlib import Path
from typing import Any

import toml

_GUIDES = Path(__file__).parent.parent / "docs/start"
_NEED_OTHER_HOSTS = ("relay", "servers")


def read_guide_settings(backup_place: Path) -> str:
    """Return the TOML of the provider and of the small firm together, with the backups in another place."""
    settings: dict[str, Any] = {}
    for page in ("provider.md", "small-firm.md"):
        for block in re.findall(r"```toml\n(.*?)```", (_GUIDES / page).read_text("utf-8"), re.S):
            settings |= tomllib.loads(block)
    settings["backup"]["place"] = str(backup_place)
    return toml.dumps({name: table for name, table in settings.items() if name not in _NEED_OTHER_HOSTS})


def read_domain_quota() -> str:
    """Return the storage that the provider's guide gives to a customer's domain."""
    return re.findall(r"quota set --domain \S+ --storage (\S+)", (_GUIDES / "provider.md").read_text("utf-8"))[0]
