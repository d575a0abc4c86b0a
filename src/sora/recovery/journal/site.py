"""Names where a database runs, so that a start after a crash can be told from the start of a clone."""

import hashlib
import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final

from sora.config.location import OBJECTS_DIRECTORY
from sora.config.model import Configuration
from sora.storage.postgres.connection.settings import DatabaseSettings

_LOCAL_ENDPOINTS: Final = ("/", "127.", "::1", "localhost")


def name_site(configuration: Configuration, settings: DatabaseSettings) -> str:
    """Return a name that a restart, a fail-over and a new host name keep, and that differs in a clone."""
    parts: list[object]
    if configuration.database is None:
        # The same directory may have another path, or be in another container. A copy has other numbers.
        state = configuration.embedded.state
        parts = [os.statvfs(state).f_fsid, state.stat().st_ino, *_list_network_cards()]
    else:
        parts = [*sorted(settings.endpoints), f"{settings.port} {settings.name}"]
        if any(endpoint.startswith(_LOCAL_ENDPOINTS) for endpoint in settings.endpoints):
            parts += _list_network_cards() or [socket.gethostname()]
    return hashlib.blake2s(repr(parts).encode(), digest_size=8).hexdigest()


def _list_network_cards() -> list[str]:
    """Return their addresses, which differ in a cloned machine. A container has none."""
    with suppress(OSError):
        return sorted(card.with_name("address").read_text() for card in Path("/sys/class/net").glob("*/device"))
    return []


def has_private_store(configuration: Configuration) -> bool:
    """Return whether the database and the objects are in the state directory, so that each clone has its own."""
    if configuration.database is not None or configuration.s3 is not None:
        return False
    with suppress(OSError):
        state = configuration.embedded.state.resolve()
        objects = (configuration.storage.objects or state / OBJECTS_DIRECTORY).resolve()
        return objects.is_relative_to(state) and objects.stat().st_dev == state.stat().st_dev
    return False
