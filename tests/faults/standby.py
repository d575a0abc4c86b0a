"""A PostgreSQL server with a synchronous standby that can be promoted."""

import subprocess
import time
from typing import Any

from tests.integration.database import PORT, Server

PRIMARY_SETTINGS = {
    "wal_level": "replica",
    "max_wal_senders": "4",
    "hot_standby": "on",
    "synchronous_commit": "on",
}


class StandbyServer(Server):
    """A copy of a running server, which it follows by streaming replication."""

    def __init__(self, primary: Server) -> None:
        """The primary must have been started with `PRIMARY_SETTINGS`."""
        self._primary = primary
        super().__init__(**PRIMARY_SETTINGS)

    def _initialise(self) -> None:
        subprocess.run(
            [
                *(str(self._bin / "pg_basebackup"), "-D", str(self.directory / "data"), "-h"),
                *(str(self._primary.directory), "-p", str(PORT), "-U", "sora", "-R", "-X", "stream", "-c", "fast"),
                "--no-sync",
            ],
            check=True,
            cwd="/",
            **self._as(),
        )

    def promote(self) -> None:
        """Make this server the primary, and wait until it accepts changes."""
        self.execute("postgres", "SELECT pg_promote()")


def start_pair() -> tuple[Server, StandbyServer]:
    """Return a primary and its standby, for which every commit waits."""
    primary = Server(**PRIMARY_SETTINGS)
    try:
        standby = StandbyServer(primary)
        primary.execute("postgres", "ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.execute("postgres", "SELECT pg_reload_conf()")
        deadline = time.monotonic() + 60
        while not _has_standby(primary):
            if time.monotonic() > deadline:
                raise RuntimeError("the standby does not follow the primary")
            time.sleep(0.02)
    except BaseException:
        primary.stop()
        raise
    return primary, standby


def _has_standby(primary: Server) -> bool:
    rows: list[tuple[Any, ...]] = primary.execute("postgres", "SELECT sync_state FROM pg_stat_replication")
    return ("sync",) in rows or ("quorum",) in rows
