"""The servers of the model test: two workers with one database, over transports in memory or over TCP."""

from collections.abc import Awaitable, Callable
from typing import Any

from twisted.internet.defer import Deferred, fail

from sora.core.errors import Busy, CommitUnknown, DatabaseUnavailable
from sora.core.mailbox.flags import join_flags
from sora.mail.reading.body_reader import CachedBodyReader
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import FetchWant
from tests.dialogs.connections import MemoryClient, TcpClient
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer, TcpDialogServer
from tests.model.account import AccountContents
from tests.support.memory_objects import MemoryObjects

_USER = "demo@example.org"
_WORKER_COUNT = 2
_CHANGES = frozenset(("insert", "store", "copy", "move", "expunge", "create", "delete", "rename", "rename_inbox"))


def _make_dialog() -> Dialog:
    """Return the setting of the test: one user with an empty inbox."""
    return Dialog("model", [Account(_USER, "secret", [])], {}, (), [])


class FailingOperations:
    """The operations of a store; changes fail when `ChangeFailures` says so."""

    def __init__(self, operations: Any, failures: ChangeFailures) -> None:
        self._operations = operations
        self._failures = failures

    def __getattr__(self, name: str) -> Any:
        operation = getattr(self._operations, name)
        return self._failures.wrap(operation) if name in _CHANGES else operation


class ChangeFailures:
    """Lets single changes in stores fail. Both kinds of servers derive from this class."""

    def __init__(self) -> None:
        self._next_kind: int | None = None
        self._has_failed = False

    def fail_next_change(self, kind: int) -> None:
        """Let the next change fail: before it is made (0, 1), or with an unknown result, not made (2) or made (3)."""
        self._next_kind = kind % 4

    def take_failure(self) -> bool:
        """Return whether a change has failed since the last call; a failure that has not happened yet is cancelled."""
        has_failed, self._has_failed, self._next_kind = self._has_failed, False, None
        return has_failed

    def wrap(self, operation: Callable[..., Deferred[Any]]) -> Callable[..., Deferred[Any]]:
        """Return an operation that fails if that was requested before it is called."""

        def call(*args: Any, **kwargs: Any) -> Deferred[Any]:
            kind, self._next_kind = self._next_kind, None
            if kind is None:
                return operation(*args, **kwargs)
            self._has_failed = True
            if kind == 0:
                return fail(DatabaseUnavailable("requested by the test"))
            if kind == 1:
                return fail(Busy("requested by the test"))
            if kind == 2:
                return fail(CommitUnknown("requested by the test, not committed"))
            failure = CommitUnknown("requested by the test, committed")
            return operation(*args, **kwargs).addBoth(lambda _: fail(failure))

        return call

    def add_to(self, store: Any) -> None:
        """Let the changes of a store fail on request."""
        store.messages = FailingOperations(store.messages, self)
        store.mailboxes = FailingOperations(store.mailboxes, self)


async def _read_contents(store: MailStore, account: Any, reader: Any) -> AccountContents:
    """Return all messages of an account from the store, without the server's views and caches."""
    contents: AccountContents = {}
    for row in (await store.mailboxes.read_listing(account)).mailboxes:
        columns = (await store.mailboxes.open(account, row.name, claim_recent=False)).columns
        rows = await store.messages.fetch(row.id, columns.uids, FetchWant.BODY_REF)
        bodies = await reader.read_bodies([message.ref for message in rows])
        text_numbers = {
            message.uid: int(bodies[message.ref.id].split(b"This is ")[1].split(b".")[0]) for message in rows
        }
        contents[row.name] = [
            (uid, text_numbers[uid], frozenset(join_flags(flags, columns.keywords.get(uid, ())).split()))
            for uid, flags in zip(columns.uids, columns.flags, strict=True)
        ]
    return contents


class MemoryServer(ChangeFailures):
    """Two workers with transports in memory and a `BlockingStore`. Each has its own sessions and views."""

    def __init__(self) -> None:
        super().__init__()
        self._world = MemoryDialogServer(_make_dialog())

    async def set_up(self) -> None:
        """Create the user and start the workers."""
        await self._world.set_up()
        self.add_to(self._world.store)
        self._workers = [self._world.imap() for _ in range(_WORKER_COUNT)]

    async def connect(self, number: int) -> MemoryClient:
        """Return a connection for the client with this index, to one of the workers."""
        return MemoryClient(self._workers[number % _WORKER_COUNT], self._world.clock)

    async def restart_worker(self, number: int) -> None:
        """Replace the worker of the client with this index."""
        self._workers[number % _WORKER_COUNT] = self._world.imap()

    async def read_contents(self) -> AccountContents:
        """Return all messages of the account from the store."""
        self.take_failure()
        return await _read_contents(self._world.store, self._world.ids[_USER], self._world.reader)

    async def find_contradictions(self) -> list[Any]:
        """Return the contradictions that the store finds in its data."""
        return list(await self._world.store.checks.find_contradictions())


class PostgresServer(ChangeFailures):
    """Two workers with one PostgreSQL database, each with its own connections and change feed, and clients over TCP."""

    def __init__(self, open_store: Callable[[], Awaitable[Any]], reactor: Any) -> None:
        super().__init__()
        self._open_store = open_store
        self._reactor = reactor
        self._workers: list[TcpDialogServer] = []
        self._ids: dict[str, Any] = {}

    async def set_up(self) -> None:
        """Create the user and start the workers."""
        store = await self._open_store()
        world = TcpDialogServer(store, _make_dialog(), self._reactor)
        await world.set_up()
        self._ids = world.ids
        self._workers = [await self._start_worker() for _ in range(_WORKER_COUNT)]
        await store.stop()

    async def _start_worker(self) -> TcpDialogServer:
        store = await self._open_store()
        self.add_to(store)
        world = TcpDialogServer(store, _make_dialog(), self._reactor)
        world.ids = self._ids
        uncached_reader = world.reader
        world.reader = CachedBodyReader(store.bodies, MemoryObjects(self._reactor), clock=self._reactor)
        world.listen(world.imap())
        # `read_contents` must not use the worker's cache.
        world.reader = uncached_reader
        return world

    async def connect(self, number: int) -> TcpClient:
        """Return a connection for the client with this index, to one of the workers."""
        return await self._workers[number % _WORKER_COUNT].connect()

    async def restart_worker(self, number: int) -> None:
        """Replace the worker of the client with this index."""
        await self._stop_worker(self._workers[number % _WORKER_COUNT])
        self._workers[number % _WORKER_COUNT] = await self._start_worker()

    async def _stop_worker(self, world: TcpDialogServer) -> None:
        await world.tear_down()
        await world.store.stop()  # type: ignore[attr-defined]

    async def tear_down(self) -> None:
        """Stop the workers."""
        for world in self._workers:
            await self._stop_worker(world)

    async def read_contents(self) -> AccountContents:
        """Return all messages of the account from the store."""
        self.take_failure()
        world = self._workers[0]
        return await _read_contents(world.store, self._ids[_USER], world.reader)

    async def find_contradictions(self) -> list[Any]:
        """Return the contradictions that the store finds in its data."""
        return list(await self._workers[0].store.checks.find_contradictions())
