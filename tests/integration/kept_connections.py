"""Keeps closed database connections open, so that the next tests of the same module can use their server processes.

A new PostgreSQL process has to read the catalog, compile each function and plan each statement. That costs more than
most tests do. A kept process loses its settings, locks and channels, but not its prepared statements and plans. Tests
of connecting, of plans, of statistics and of a database's default settings must therefore not reuse connections.
"""

import select
from collections import defaultdict
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, TRANSACTION_STATUS_IDLE
from twisted.trial import unittest

from sora.storage.postgres.connection.adapter import DatabaseConnection

RESET_SESSION = """
CLOSE ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ALL; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES;
SELECT pg_advisory_unlock_all()
"""
"""What DISCARD ALL does, except for prepared statements and plans."""


class KeptConnection(NamedTuple):
    """A psycopg2 connection, and the closed connection of the program that has used it last, if any."""

    connection: Any
    pid: int
    last_user: DatabaseConnection | None
    """It knows the prepared statements, and owns the function that libpq calls for warnings."""


class KeptConnections:
    """The kept connections to one server."""

    def __init__(self, directory: str) -> None:
        """`directory` has the server's socket."""
        self.is_reusing = False
        """Whether the running test reuses connections."""
        self.module = ""
        """The module whose tests have left the connections."""
        self._directory = directory
        self._closed_cursor: Any = None
        """A cursor of a closed connection. The program's connections get both instead of those that are kept."""
        self._kept: defaultdict[object, list[KeptConnection]] = defaultdict(list)

    def start_reusing(self, test: unittest.TestCase) -> None:
        """Until the end of a test, keep the connections that the program closes, and give them to it again."""
        connect, close = DatabaseConnection.connect, DatabaseConnection.close
        keys: WeakKeyDictionary[DatabaseConnection, object] = WeakKeyDictionary()

        def connect_again(user: DatabaseConnection, /, **parameters: Any) -> Any:
            if parameters.get("host") != self._directory:
                return connect(user, **parameters)
            keys[user] = tuple(parameters.items())
            kept = self.take(keys[user])
            if kept is None or kept.last_user is None:
                return connect(user, **parameters)
            user._prepared, user._has_stale_names = kept.last_user._prepared, kept.last_user._has_stale_names
            user.connectionFactory = lambda *_, **__: kept.connection
            connecting = connect(user, **parameters)
            del user.connectionFactory
            return connecting

        def close_and_keep(user: DatabaseConnection) -> None:
            if self._closed_cursor is None:
                self._closed_cursor = user._cursor
            elif user in keys and user.is_free:
                user._stop_watching()
                self.keep(keys.pop(user), user._connection, user)
                user._connection, user._cursor = self._closed_cursor.connection, self._closed_cursor
            close(user)

        test.patch(DatabaseConnection, "connect", connect_again)
        test.patch(DatabaseConnection, "close", close_and_keep)
        test.patch(self, "is_reusing", True)
        self.module = type(test).__module__

    def keep(self, key: object, connection: Any, last_user: DatabaseConnection | None = None) -> None:
        """Keep a psycopg2 connection if the running test reuses connections; otherwise close it."""
        if self.is_reusing and _reset_session(connection):
            self._kept[key].append(KeptConnection(connection, connection.get_backend_pid(), last_user))
        else:
            connection.close()

    def take(self, key: object) -> KeptConnection | None:
        """Return the connection that was kept last under a key and still works, if the running test reuses any."""
        while self.is_reusing:
            try:
                kept = self._kept[key].pop()
            except IndexError:
                break
            if _reset_session(kept.connection):
                return kept
            kept.connection.close()
        return None

    def list_pids(self) -> list[int]:
        """Return the ids of the kept server processes."""
        return [kept.pid for connections in self._kept.values() for kept in connections]

    def close(self) -> None:
        """Close all kept connections."""
        while self._kept:
            for kept in self._kept.popitem()[1]:
                kept.connection.close()


def _reset_session(connection: Any) -> bool:
    """Undo what a user has changed in a session, and return whether the connection can be used again. Blocks."""
    if connection.get_transaction_status() != TRANSACTION_STATUS_IDLE:
        return False
    try:
        cursor = connection.cursor()
        cursor.execute(RESET_SESSION)
        while connection.async_ and (state := connection.poll()) != POLL_OK:
            poller = select.poll()
            poller.register(connection, select.POLLIN if state == POLL_READ else select.POLLOUT)
            poller.poll()
    except psycopg2.Error:
        return False
    del connection.notifies[:], connection.notices[:]
    return True
