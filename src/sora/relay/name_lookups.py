"""Looks up host names outside the reactor's pool of threads.

A lookup cannot be cancelled, and a silent name server keeps its thread for many seconds. Deliveries need that pool.
"""

from collections.abc import Callable
from threading import Thread
from typing import Any

from twisted.internet._resolver import GAIResolver
from twisted.internet.interfaces import IReactorPluggableNameResolver
from twisted.python.failure import Failure
from zope.interface import implementer


class _ThreadForEachCall:
    """Stands in for a pool. Nothing waits for its threads, not even the end of the process."""

    def callInThreadWithCallback(  # noqa: N802  Twisted's name
        self, on_result: Callable[[bool, object], None], function: Callable[..., object], *arguments: object
    ) -> None:
        def call_function() -> None:
            try:
                result = function(*arguments)
            except Exception:  # noqa: BLE001  the caller gets the error
                on_result(False, Failure())  # type: ignore[no-untyped-call]
            else:
                on_result(True, result)

        Thread(target=call_function, name="lookup", daemon=True).start()


@implementer(IReactorPluggableNameResolver)
class ReactorWithOwnLookups:
    """A reactor that gives each lookup a new thread. Its user must limit the number of connections that it begins."""

    def __init__(self, reactor: Any) -> None:
        self._reactor = reactor
        threads: Any = _ThreadForEachCall()
        self.nameResolver = GAIResolver(reactor, lambda: threads)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)
