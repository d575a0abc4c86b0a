"""Moves the mail that an earlier release has left in `relay_queue.path` into the outgoing queue of the database.

The folders `pending`, `processing` and `failed` have two files for each message: `ID.eml` with its content, and
`ID.json` with all else. The message exists once the latter does. Messages that were given up stay where they are.
"""

import json
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs
from twisted.internet.interfaces import IReactorTime

from sora.core.errors import Corrupt
from sora.core.system.file_status import is_present
from sora.jobs.item_guard import ObjectAccess
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.outbox import DsnOptions, NewOutgoing, OutgoingQueue, OutgoingReason

_WAITING_FOLDERS: Final = ("processing", "pending")
"""The later state comes first: a process that died while it changed the state has left the message in both."""


class LeftQueueMover(BackgroundWorker):
    """Empties the directory. A crash between queueing a message and deleting its files sends the message twice."""

    def __init__(
        self,
        path: Path,
        outbox: OutgoingQueue,
        *,
        run_in_thread: Callable[..., Awaitable[Any]],
        clock: IReactorTime,
        interval: float,
        now: Callable[[], float] = time.time,
    ) -> None:
        super().__init__("relay_directory", clock=clock, interval=interval)
        self._path = path
        self._outbox = outbox
        self._run_in_thread = run_in_thread
        self._now = now

    async def step(self) -> bool:
        """Move all waiting messages."""
        for id in await self._run_in_thread(self._list_waiting):
            await self.guard.attempt_if_due(f"message {id}", partial(self._move_message, id), ObjectAccess.READ)
        return False

    async def _move_message(self, id: str) -> None:
        message = await self._run_in_thread(self._read_message, id)
        if message is not None:
            await self._outbox.add([message])
            await self._run_in_thread(self._delete_files, id)

    # ------------------------------------------------------------ in a thread

    def _list_waiting(self) -> list[str]:
        waiting = {file.stem for folder in _WAITING_FOLDERS for file in (self._path / folder).glob("*.json")}
        given_up = {file.stem for file in (self._path / "failed").glob("*.json")}
        return sorted(filter(str.isdecimal, waiting - given_up), key=int)

    def _read_message(self, id: str) -> NewOutgoing | None:
        """Return a message; None if it is gone. Raises `Corrupt`."""
        file = next(filter(is_present, self._list_files(id, ".json")), None)
        if file is None:
            return None
        try:
            entry, now = json.loads(file.read_bytes()), self._now()
            # A message whose files stay would be sent again in every round.
            if not all(os.access(one.parent, os.W_OK) for one in self._list_files(id, ".json") if is_present(one)):
                raise PermissionError("its folder is not writable")
            return NewOutgoing(
                account=entry["account"],
                reason=OutgoingReason(entry["reason"]),
                sender=entry["sender"],
                recipient=entry["recipient"],
                head=file.with_suffix(".eml").read_bytes(),
                dsn_options=_shorten_time_limit(DsnOptions(**entry["wishes"]), now - entry["created_at"]),
                lifetime=None if entry["expires_at"] is None else max(entry["expires_at"] - now, 0.0),
            )
        except (OSError, ValueError, TypeError, KeyError) as error:
            raise Corrupt(f"{file} cannot be moved into the database: {error}") from None

    def _delete_files(self, id: str) -> None:
        for file in (*self._list_files(id, ".json"), *self._list_files(id, ".eml")):
            file.unlink(missing_ok=True)

    def _list_files(self, id: str, suffix: str) -> list[Path]:
        return [self._path / folder / f"{id}{suffix}" for folder in _WAITING_FOLDERS]


def _shorten_time_limit(options: DsnOptions, age: float) -> DsnOptions:
    """Return options whose time limit (RFC 2852) counts from now instead of from the message's creation."""
    if not options.by:
        return options
    seconds, _, mode = options.by.partition(";")
    return attrs.evolve(options, by=f"{int(seconds) - int(age)};{mode}")
