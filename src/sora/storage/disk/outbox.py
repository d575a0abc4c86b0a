"""The outgoing queue as a directory, for nodes without a database.

`pending`, `processing` and `failed` have two files for each message: `ID.eml` with its content, and `ID.json` with all
else. The `.json` file is written last and renamed, and only then does the message exist; other files are left from
processes that died. `known` has an empty file for each remembered key, whose modification time is the key's expiry.
"""

import json
import math
import os
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import attrs
from twisted.internet.defer import Deferred, succeed

from sora.aio import Reactor
from sora.core.errors import BodyUnavailable, StorageFull
from sora.core.ids import AccountId
from sora.storage.disk.file_threads import FileThreads
from sora.storage.disk.file_writing import inherit_owner, make_folders, sync_path
from sora.storage.interfaces.outbox import (
    RELAY_DESTINATION,
    Destination,
    DsnOptions,
    FailingDestinations,
    NewOutgoing,
    OutboxState,
    OutgoingMessage,
    OutgoingReason,
    QueueBacklog,
    RememberedKey,
    get_destination,
)

_LATEST_FIRST: Final = (OutboxState.FAILED, OutboxState.PROCESSING, OutboxState.PENDING)
"""If a process died while it moved a message to another state, the message is in both for a while."""
_KEYS: Final = "known"
_TEMPORARY_SUFFIX: Final = ".arriving"
_TEMPORARY_AGE_MAX: Final = 3_600.0
"""Seconds after which an incomplete file belongs to a process that has died."""


@attrs.define(kw_only=True)
class _QueuedFile:
    """The content of the `.json` file."""

    account: int | None
    reason: str
    sender: str
    recipient: str
    wishes: dict[str, str | None]
    """The fields of `DsnOptions`, under the name that existing files have."""
    attempts: int = 0
    created_at: float
    next_at: float
    expires_at: float | None = None
    leased_until: float = 0.0
    failed_at: float | None = None
    error: str | None = None
    tried_at: float | None = None


class DirectoryOutbox:
    """Implements `OutgoingQueue`. All operations run in one thread, one after the other."""

    def __init__(self, path: Path, *, reactor: Reactor, clock: Callable[[], float] = time.time) -> None:
        self._path = path
        self._clock = clock
        self._threads = FileThreads(reactor, 1, "outbox")
        self._last_id = 0
        self._failing = FailingDestinations(clock)

    def close(self) -> None:
        """Stop the thread."""
        self._threads.stop()

    # ------------------------------------------------------------ what the queue does

    def add(self, outgoing: Sequence[NewOutgoing]) -> "Deferred[None]":
        """Queue messages, on stable storage when the Deferred fires. Raises `StorageFull`."""
        return self._threads.run(self._add_messages, outgoing)

    def claim(
        self, limit: int, lease: float, *, busy: Collection[str] = (), training_only: bool = False
    ) -> "Deferred[list[OutgoingMessage]]":
        """Claim due messages for `lease` seconds, the oldest first. This queue has no training messages."""
        return self._threads.run(self._claim_due, 0 if training_only else limit, lease, frozenset(busy))

    def find_next_due(self) -> "Deferred[float | None]":
        """Return None: no user chooses when these messages are sent."""
        return succeed(None)

    def extend(self, ids: Sequence[int], lease: float) -> "Deferred[None]":

        def work() -> None:
            for id in ids:
                state_and_entry = self._find_entry(id)
                if state_and_entry is not None and state_and_entry[0] is OutboxState.PROCESSING:
                    self._move_entry(
                        id,
                        state_and_entry[0],
                        state_and_entry[0],
                        attrs.evolve(state_and_entry[1], leased_until=self._clock() + lease),
                    )

        return self._threads.run(work)

    def release(self, ids: Sequence[int], seconds: float = 0.0, *, error: str | None = None) -> "Deferred[None]":

        def work() -> None:
            for id in ids:
                state_and_entry = self._find_entry(id)
                if state_and_entry is not None and state_and_entry[0] is not OutboxState.FAILED:
                    again = max(state_and_entry[1].next_at, self._clock() + seconds)
                    entry = attrs.evolve(
                        state_and_entry[1], next_at=again, leased_until=0.0, error=error or state_and_entry[1].error
                    )
                    self._move_entry(id, state_and_entry[0], OutboxState.PENDING, entry)

        return self._threads.run(work)

    def record_sent(self, ids: Sequence[int], *, reply: str = "") -> "Deferred[None]":

        def work() -> None:
            self._failing.record_success(
                [state_and_entry[1].recipient for id in ids if (state_and_entry := self._find_entry(id)) is not None]
            )
            self._delete_messages(ids)

        return self._threads.run(work)

    def postpone(self, id: int, error: str, seconds: float, *, pauses: Sequence[float] = ()) -> "Deferred[None]":

        def work() -> None:
            state_and_entry = self._find_entry(id)
            if state_and_entry is not None and state_and_entry[0] is not OutboxState.FAILED:
                now = self._clock()
                entry = attrs.evolve(
                    state_and_entry[1],
                    error=error,
                    attempts=state_and_entry[1].attempts + 1,
                    tried_at=state_and_entry[1].tried_at or now,
                    next_at=now + seconds,
                    leased_until=0.0,
                )
                self._move_entry(id, state_and_entry[0], OutboxState.PENDING, entry)
                if pauses:
                    self._failing.record_failure(get_destination(entry.recipient), error, pauses)

        return self._threads.run(work)

    def record_relay_state(self, error: str | None, seconds: float = 0.0) -> "Deferred[None]":
        return self._threads.run(self._failing.record_failure, RELAY_DESTINATION, error, (seconds,))

    def list_destinations(self, limit: int = 1_000) -> "Deferred[list[Destination]]":

        def work() -> list[Destination]:
            waiting = [entry.recipient for _, state, entry in self._list_entries() if state is not OutboxState.FAILED]
            return self._failing.list_destinations(waiting, limit)

        return self._threads.run(work)

    def give_up(self, id: int, error: str, report: NewOutgoing | None = None) -> "Deferred[None]":

        def work() -> None:
            state_and_entry = self._find_entry(id)
            if state_and_entry is None or state_and_entry[0] is OutboxState.FAILED:
                return
            if report is not None:
                self._add_messages([report])
            entry = attrs.evolve(
                state_and_entry[1], error=error, attempts=state_and_entry[1].attempts + 1, failed_at=self._clock()
            )
            self._move_entry(id, state_and_entry[0], OutboxState.FAILED, entry)

        return self._threads.run(work)

    def list_messages(
        self, *, state: OutboxState | None = None, after: int = 0, limit: int = 100
    ) -> "Deferred[list[OutgoingMessage]]":

        def work() -> list[OutgoingMessage]:
            rows = [
                self._make_outgoing(id, entry_state, entry)
                for id, entry_state, entry in self._list_entries()
                if id > after
            ]
            return sorted((row for row in rows if state in (None, row.state)), key=lambda row: row.id)[:limit]

        return self._threads.run(work)

    def find_message(self, id: int) -> "Deferred[OutgoingMessage | None]":

        def work() -> OutgoingMessage | None:
            state_and_entry = self._find_entry(id)
            return None if state_and_entry is None else self._make_outgoing(id, *state_and_entry)

        return self._threads.run(work)

    def retry(self, ids: Sequence[int] | None) -> "Deferred[int]":

        def work() -> int:
            now, count = self._clock(), 0
            for id, entry_state, entry in list(self._list_entries()):
                is_selected = entry_state is OutboxState.FAILED if ids is None else id in ids
                if is_selected and entry.leased_until <= now:
                    again = attrs.evolve(
                        entry, attempts=0, next_at=now, created_at=now, expires_at=None, failed_at=None, tried_at=None
                    )
                    self._move_entry(id, entry_state, OutboxState.PENDING, again)
                    self._failing.resume([entry.recipient])
                    count += 1
            return count

        return self._threads.run(work)

    def delete(self, ids: Sequence[int]) -> "Deferred[int]":
        return self._threads.run(self._delete_messages, ids)

    def delete_expired(self, *, failed: float, submissions: float = math.inf) -> "Deferred[int]":
        """Delete old failed messages, expired keys, and files of processes that died."""

        def work() -> int:
            now = self._clock()
            for file in (self._path / _KEYS).glob("*"):
                if file.stat().st_mtime <= now:
                    file.unlink(missing_ok=True)
            for state in OutboxState:
                for file in (self._path / state.value).glob("*"):
                    is_complete = file.suffix == ".json" or file.with_suffix(".json").exists()
                    if not is_complete and now - file.stat().st_mtime > _TEMPORARY_AGE_MAX:
                        file.unlink(missing_ok=True)
            old = [
                id
                for id, _, entry in self._list_entries()
                if entry.failed_at is not None and now - entry.failed_at > failed
            ]
            return self._delete_messages(old)

        return self._threads.run(work)

    def count_backlog(self) -> "Deferred[QueueBacklog]":

        def work() -> QueueBacklog:
            rows = [self._make_outgoing(id, entry_state, entry) for id, entry_state, entry in self._list_entries()]
            waiting = [row for row in rows if row.state is not OutboxState.FAILED]
            oldest = min((row.created_at.timestamp() for row in waiting), default=None)
            return QueueBacklog(
                pending=sum(row.state is OutboxState.PENDING for row in rows),
                processing=sum(row.state is OutboxState.PROCESSING for row in rows),
                failed=len(rows) - len(waiting),
                octets=sum(row.size for row in waiting),
                oldest=0.0 if oldest is None else max(self._clock() - oldest, 0.0),
            )

        return self._threads.run(work)

    # ------------------------------------------------------------ in the thread

    def _add_messages(self, outgoing: Sequence[NewOutgoing]) -> None:
        for message in outgoing:
            if message.once is not None and not self._remember_key(message.once):
                continue
            content = message.head
            if message.body is not None:
                if message.body.data is None:
                    raise BodyUnavailable("a queue in a directory needs the complete message")
                content += message.body.data
            now = self._clock()
            self._last_id = max(self._last_id + 1, int(now * 1_000_000))
            entry = _QueuedFile(
                account=message.account,
                reason=message.reason.value,
                sender=message.sender,
                recipient=message.recipient,
                wishes=attrs.asdict(message.dsn_options),
                created_at=now,
                next_at=now,
                expires_at=None if message.lifetime is None else now + message.lifetime,
            )
            folder = self._path / OutboxState.PENDING.value
            self._write_file(folder / f"{self._last_id}.eml", content)
            self._write_file(folder / f"{self._last_id}.json", _encode_entry(entry))

    def _remember_key(self, remembered: RememberedKey) -> bool:
        file = self._path / _KEYS / f"{remembered.account}-{remembered.key.hex()}"
        make_folders(file.parent)
        now = self._clock()
        if file.exists() and file.stat().st_mtime > now:
            return False
        file.touch()
        inherit_owner(file, file.parent)
        os.utime(file, (now + remembered.seconds, now + remembered.seconds))
        return True

    def _write_file(self, file: Path, content: bytes) -> None:
        """Write a file completely and on stable storage, or not at all."""
        make_folders(file.parent)
        arriving = file.with_name(file.name + _TEMPORARY_SUFFIX)
        try:
            with arriving.open("wb") as opened:
                inherit_owner(opened.fileno(), file.parent)
                opened.write(content)
                opened.flush()
                os.fsync(opened.fileno())
            arriving.replace(file)
            sync_path(file.parent)
        except OSError as error:
            arriving.unlink(missing_ok=True)
            raise StorageFull(f"{file.parent}: {error.strerror}") from None

    def _list_entries(self) -> Iterator[tuple[int, OutboxState, _QueuedFile]]:
        seen: set[str] = set()
        for state in _LATEST_FIRST:
            for file in sorted((self._path / state.value).glob("*.json")):
                entry = _read_entry(file)
                if entry is not None and file.stem.isdigit() and file.stem not in seen:
                    seen.add(file.stem)
                    yield int(file.stem), state, entry

    def _find_entry(self, id: int) -> tuple[OutboxState, _QueuedFile] | None:
        for state in _LATEST_FIRST:
            entry = _read_entry(self._path / state.value / f"{id}.json")
            if entry is not None:
                return state, entry
        return None

    def _move_entry(self, id: int, before: OutboxState, after: OutboxState, entry: _QueuedFile) -> None:
        """Move a message to another state. The content is linked first, so that no entry is without it."""
        old, new = self._path / before.value, self._path / after.value
        if before is not after:
            make_folders(new)
            (new / f"{id}.eml").unlink(missing_ok=True)
            os.link(old / f"{id}.eml", new / f"{id}.eml")
        self._write_file(new / f"{id}.json", _encode_entry(entry))
        if before is not after:
            for suffix in (".json", ".eml"):
                (old / f"{id}{suffix}").unlink(missing_ok=True)

    def _claim_due(self, limit: int, lease: float, busy: frozenset[str]) -> list[OutgoingMessage]:
        now, waits = self._clock(), busy | self._failing.list_paused()
        due = [
            (entry.next_at, id, state, entry)
            for id, state, entry in self._list_entries()
            if state is not OutboxState.FAILED
            and entry.next_at <= now
            and entry.leased_until <= now
            and get_destination(entry.recipient) not in waits
        ]
        claimed = []
        for _, id, state, entry in sorted(due, key=lambda entry_due: entry_due[:2])[:limit]:
            leased_entry = attrs.evolve(entry, leased_until=now + lease)
            self._move_entry(id, state, OutboxState.PROCESSING, leased_entry)
            message = self._make_outgoing(id, OutboxState.PROCESSING, leased_entry)
            message.state = OutboxState.PROCESSING
            claimed.append(message)
        return claimed

    def _delete_messages(self, ids: Sequence[int]) -> int:
        count = 0
        for id in dict.fromkeys(ids):
            state_and_entry = self._find_entry(id)
            if state_and_entry is not None:
                for suffix in (".json", ".eml"):
                    for state in OutboxState:
                        (self._path / state.value / f"{id}{suffix}").unlink(missing_ok=True)
                count += 1
        return count

    def _make_outgoing(self, id: int, state: OutboxState, entry: _QueuedFile) -> OutgoingMessage:
        file = self._path / state.value / f"{id}.eml"
        if state is OutboxState.PROCESSING and entry.leased_until <= self._clock():
            state = OutboxState.PENDING
        return OutgoingMessage(
            id=id,
            account=None if entry.account is None else AccountId(entry.account),
            reason=OutgoingReason(entry.reason),
            sender=entry.sender,
            recipient=entry.recipient,
            head=file.read_bytes(),
            body=None,
            dsn_options=DsnOptions(**entry.wishes),
            state=state,
            attempts=entry.attempts,
            created_at=datetime.fromtimestamp(entry.created_at, UTC),
            next_at=datetime.fromtimestamp(entry.next_at, UTC),
            expires_at=None if entry.expires_at is None else datetime.fromtimestamp(entry.expires_at, UTC),
            error=entry.error,
            tried_at=None if entry.tried_at is None else datetime.fromtimestamp(entry.tried_at, UTC),
        )


def _encode_entry(entry: _QueuedFile) -> bytes:
    return json.dumps(attrs.asdict(entry), ensure_ascii=False).encode("utf-8", "replace")


def _read_entry(file: Path) -> _QueuedFile | None:
    """Read an entry; None if the file is missing or invalid."""
    try:
        return _QueuedFile(**json.loads(file.read_bytes()))
    except (OSError, ValueError, TypeError):
        return None
