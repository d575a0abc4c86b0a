"""A limited pool of threads for file operations, started when it is first used."""

from collections.abc import Callable
from typing import Any, ParamSpec, Protocol, TypeVar

from twisted.internet.defer import Deferred
from twisted.python.threadpool import ThreadPool

from sora import aio
from sora.aio import Reactor
from sora.storage.disk.root_access import FileOwner, act_as

T = TypeVar("T")
P = ParamSpec("P")


class BlockingRunner(Protocol):
    """Runs a blocking function in a thread or in another process."""

    def __call__(self, function: Callable[..., T], /, *args: Any) -> "Deferred[T]":
        """Return the function's result."""


class FileThreads:
    """At most `count` threads, which end with `stop` or with the reactor."""

    def __init__(self, reactor: Reactor, count: int, name: str, owner: FileOwner | None = None) -> None:
        """With an `owner`, the threads of root have the file permissions of that account."""
        self._owner = owner
        self._reactor = reactor
        self._count = count
        self._name = name
        self._pool: ThreadPool | None = None
        self._trigger: object = None

    def run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> "Deferred[T]":
        """Run a blocking function in a thread. Calls wait while all threads are busy."""
        if self._pool is None:
            self._pool = ThreadPool(0, self._count, self._name)
            self._pool.start()
            self._trigger = self._reactor.addSystemEventTrigger("during", "shutdown", self._stop_pool)
        if self._owner is not None:
            function = act_as(self._owner)(function)
        return aio.run_in_thread(self._reactor, self._pool, function, *args, **kwargs)

    def stop(self) -> None:
        """Finish all calls and stop the threads; a later `run` starts new ones."""
        if self._pool is not None:
            self._reactor.removeSystemEventTrigger(self._trigger)
            self._stop_pool()

    def _stop_pool(self) -> None:
        # When the reactor calls this, the trigger has already been removed.
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.stop()
