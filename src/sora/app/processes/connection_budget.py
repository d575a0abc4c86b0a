"""Computes how many workers and connections fit into the connection limit of the database."""

from typing import Final

import attrs

from sora.app.processes.process_limits import POOL_MIN, divide_limit
from sora.core.errors import ConfigurationInvalid

JOBS_CONNECTIONS: Final = POOL_MIN + 1
"""Connections of the background jobs. Each process has one for notifications in addition to its pool."""
SPARE_CONNECTIONS: Final = 4
"""Connections left free for `sora-admin` and for cancelling statements."""

_REMEDY: Final = "raise its max_connections, or the limit of the role, the database or the pooler"


@attrs.frozen
class DatabaseRoom:
    """The numbers of workers and connections that a server uses."""

    workers: int
    connections: int
    """Connections for requests, of all workers together."""
    remark: str | None = None
    """One sentence about what was reduced; None if everything fits."""


def fit_into_database(workers: int, connections: int, available: int) -> DatabaseRoom:
    """Return how many of the wanted workers and connections fit into the `available` connections.

    `workers` is 0 for a server with one process. Raises `ConfigurationInvalid` if there is no room for one worker.
    """
    if count_needed_connections(workers, connections) <= available:
        return DatabaseRoom(workers, connections)
    for fewer in range(workers, 0, -1):
        if count_needed_connections(fewer, 0) <= available:
            break
    else:
        fewer = min(workers, 1)
    least = POOL_MIN + 1 + (JOBS_CONNECTIONS if workers else 0)
    if available < least:
        raise ConfigurationInvalid(
            [f"database: PostgreSQL gives {available} more connections, and {least} are needed at least: {_REMEDY}"]
        )
    # A rolling restart has one more worker for a moment.
    each = (
        (available - SPARE_CONNECTIONS - JOBS_CONNECTIONS) // (fewer + 1) - 1
        if workers
        else available - SPARE_CONNECTIONS - 1
    )
    most = max(POOL_MIN, min(divide_limit(connections, max(fewer, 1)), each)) * max(fewer, 1)
    reduced = f"{fewer} of {workers} workers" if fewer < workers else f"{most} of {connections} database connections"
    return DatabaseRoom(fewer, most, f"{reduced} are used: PostgreSQL gives {available} more connections; {_REMEDY}")


def count_needed_connections(workers: int, connections: int) -> int:
    """Return the most connections that these workers need, a restart and an administrator's commands included."""
    if not workers:
        return max(POOL_MIN, connections) + 1 + SPARE_CONNECTIONS
    return (
        (workers + 1) * (divide_limit(connections, workers, least=POOL_MIN) + 1) + JOBS_CONNECTIONS + SPARE_CONNECTIONS
    )
