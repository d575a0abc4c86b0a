"""Quickstart's steps for the distribution's PostgreSQL, whose programs the server runs on its own data directory."""

from pathlib import Path
from typing import Final

from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid
from sora.embedded.binaries import find_system_binaries
from sora.embedded.postgres import find_data_directory
from sora.embedded.status import read_major_version
from sora.host.setup import host

PACKAGE: Final = "postgresql"
CONVERSION_TIME_MAX: Final = 86_400.0
"""Seconds to wait for a server that converts its database, which takes about half a minute for each gigabyte."""


def is_available() -> bool:
    """Tell whether the system has a PostgreSQL, or can install one."""
    return find_system_binaries() is not None or host.can_install(PACKAGE)


def has_data(state: Path) -> bool:
    """Tell whether a state directory has a database; true if this process may not look."""
    try:
        return _read_data_version(state) is not None
    except PermissionError:
        return True


def list_missing_packages(configuration: Configuration) -> list[str]:
    """Return the Debian packages that the server needs for its database."""
    is_needed = configuration.database is None and configuration.embedded.prefer_system
    return [PACKAGE] if is_needed and find_system_binaries() is None else []


def plan_conversion(configuration: Configuration, file: Path) -> list[str]:
    """Return what the change to the system's PostgreSQL means. Raises `ConfigurationInvalid` if it is impossible."""
    if configuration.database is not None:
        problem = f"{file} has a [database], so sora runs no PostgreSQL: leave out --system-postgresql"
    elif configuration.embedded.binaries is not None:
        problem = f"{file} chooses a PostgreSQL with embedded.binaries: remove that setting first"
    elif not configuration.embedded.prefer_system:
        problem = f"set embedded.prefer_system = true in {file}, and run this again"
    elif not is_available():
        problem = f"the package {PACKAGE} cannot be installed: run `apt-get update`, and then this again"
    elif is_converted(configuration.embedded.state):
        return []
    else:
        return ["the database is copied to the system's PostgreSQL; mail and clients wait meanwhile"]
    raise ConfigurationInvalid([problem])


def is_converted(state: Path) -> bool:
    """Tell whether the system's PostgreSQL can run the database of a state directory, or there is none yet."""
    version, system = _read_data_version(state), find_system_binaries()
    return version is None or (system is not None and version == system.major)


def _read_data_version(state: Path) -> int | None:
    data = find_data_directory(state)
    return None if data is None else read_major_version(data)
