"""Divides the limits of the configuration among the processes of a node."""

import contextlib
from pathlib import Path
from typing import Final

import attrs

from sora.config import host_resources
from sora.config.model import Configuration
from sora.config.storage import DatabaseSection
from sora.core.system.file_status import is_folder
from sora.storage.postgres.connection.settings import DatabaseSettings

POOL_MIN: Final = 2
"""Minimum number of database connections of a process, so that one waiting request does not block the others."""
_CACHE_CAPACITY: Final = 1_073_741_824
_CACHE_CAPACITY_BESIDE_BODIES: Final = 67_108_864
"""Octets of a cache on the disk that has the bodies too. It is for new mail; more would store old mail twice."""


def divide_limit(total: int, workers: int, *, least: int = 1) -> int:
    """Return one worker's share of a limit, rounded up."""
    return max(-(-total // workers), least)


def make_worker_configuration(configuration: Configuration, slot: int, workers: int) -> Configuration:
    """Return the configuration for one of several workers."""
    cache = configuration.local_cache
    servers = {
        name: attrs.evolve(
            server,
            max_connections=_divide_optional_limit(server.max_connections, workers),
            max_connections_per_ip=_divide_optional_limit(server.max_connections_per_ip, workers),
        )
        for name, server in configuration.servers.items()
    }
    return attrs.evolve(
        configuration,
        database=_divide_database(configuration.database, workers),
        servers=servers,
        limits=attrs.evolve(
            configuration.limits, max_connections=divide_limit(configuration.limits.max_connections, workers)
        ),
        auth=attrs.evolve(
            configuration.auth, hashing_threads=count_threads(workers, configuration.auth.hashing_threads)
        ),
        local_cache=attrs.evolve(
            cache,
            path=find_cache_directory(configuration) / str(slot),
            capacity=divide_limit(find_cache_capacity(configuration), workers),
            shared_directory=find_text_cache_directory(configuration),
        ),
    )


def make_jobs_configuration(configuration: Configuration) -> Configuration:
    """Return the configuration for the jobs process: few connections and no cache of bodies."""
    return attrs.evolve(
        configuration,
        database=None if configuration.database is None else _limit_database_pool(configuration.database, POOL_MIN),
        local_cache=attrs.evolve(
            configuration.local_cache, enabled=False, shared_directory=find_text_cache_directory(configuration)
        ),
    )


def limit_pool(settings: DatabaseSettings, most: int) -> DatabaseSettings:
    """Return the database settings with at most `most` connections."""
    return attrs.evolve(settings, max_connections=most, min_connections=min(settings.min_connections, most))


def count_threads(workers: int, asked: int | None = None) -> int:
    """Return the number of threads of a worker: its share of the wanted threads, or of the spare processors."""
    return max(1, (asked or max(1, host_resources.count_usable_processors() - 1)) // workers)


def find_cache_directory(configuration: Configuration) -> Path:
    """Return the directory of the body cache."""
    return configuration.local_cache.path or configuration.embedded.state / "cache"


def are_bodies_local(configuration: Configuration) -> bool:
    """Return whether the bodies count as being on a local disk, where they need hardly a cache."""
    return configuration.local_cache.enabled is None and configuration.s3 is None


def find_cache_capacity(configuration: Configuration) -> int:
    """Return the octets that the body cache may take on the disk."""
    if configuration.local_cache.capacity is not None:
        return configuration.local_cache.capacity
    return _CACHE_CAPACITY_BESIDE_BODIES if are_bodies_local(configuration) else _CACHE_CAPACITY


def find_text_cache_directory(configuration: Configuration) -> Path | None:
    """Return the directory in which all processes of the node cache text packs; None without a cache."""
    cache = configuration.local_cache
    return cache.shared_directory or (find_cache_directory(configuration) / "texts" if cache.is_used else None)


def remove_unused_caches(directory: Path, workers: int) -> None:
    """Remove the caches of workers that no longer exist, because nothing would limit their size.

    The directory may have other files, also in folders whose names are numbers. Those stay.
    """
    slot_names = {str(slot) for slot in range(workers)}
    for entry in directory.glob("*"):
        if entry.name.isdigit() and entry.name not in slot_names and is_folder(entry):
            with contextlib.suppress(OSError):
                if segments := list(entry.glob("*.bodies")):
                    for segment in segments:
                        segment.unlink(missing_ok=True)
                    entry.rmdir()
        elif workers and entry.suffix == ".bodies":
            entry.unlink(missing_ok=True)


def _divide_optional_limit(total: int | None, workers: int) -> int | None:
    return None if total is None else divide_limit(total, workers)


def _divide_database(database: DatabaseSection | None, workers: int) -> DatabaseSection | None:
    return (
        None
        if database is None
        else _limit_database_pool(database, divide_limit(database.max_connections, workers, least=POOL_MIN))
    )


def _limit_database_pool(database: DatabaseSection, most: int) -> DatabaseSection:
    read = database.read
    if read is not None and read.max_connections is not None:
        # Keep the ratio between the pools of the standby and the primary.
        standby = max(POOL_MIN, read.max_connections * most // database.max_connections)
        least = database.min_connections if read.min_connections is None else read.min_connections
        read = attrs.evolve(read, max_connections=standby, min_connections=min(least, standby))
    return attrs.evolve(database, max_connections=most, min_connections=min(database.min_connections, most), read=read)
