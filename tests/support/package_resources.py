"""Servers that the tests of one package share, and that end with the package's last test in a worker.

An idle server costs a hundredth of a processor. Ten of them would waste a minute of each run.
"""

import atexit
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, TypeVar

T = TypeVar("T")


class PackageResources:
    """The servers of the package whose tests are running."""

    def __init__(self) -> None:
        self._package = ""
        self._stack = ExitStack()
        self._running: dict[object, Any] = {}

    def enter_module(self, module: str) -> None:
        """End all servers if the module of the next test is in another package."""
        if (package := module.rpartition(".")[0]) != self._package:
            self._package = package
            self._stack.close()

    def share_in_package(self, start: Callable[[ExitStack], T]) -> Callable[[], T]:
        """Return a function that calls `start` on first use, and then returns the same result.

        What `start` has put on the stack is closed when a test of another package begins, or the process ends.
        """

        def get_shared() -> T:
            if start not in self._running:
                # The latest exit function runs first, while the temporary folders of earlier ones still exist.
                atexit.register(self._stack.close)
                self._running[start] = start(self._stack)
                self._stack.callback(self._running.pop, start)
            return self._running[start]

        return get_shared


_resources = PackageResources()
enter_module, share_in_package = _resources.enter_module, _resources.share_in_package
