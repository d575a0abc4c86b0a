"""Servers that the tests of one package share, and that end with the package's last test in a worker.

An idle server costs a hundredth of a processor. Ten of them would waste a minute of each run.
"""

import atexit
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final, TypeVar

from twisted.logger import globalLogPublisher

T = TypeVar("T")

_TEST_START: Final = "--> "
"""Trial logs this before the name of each test. It has no other hook between tests."""


def share_in_package(start: Callable[[ExitStack], T]) -> Callable[[], T]:
    """Return a function that calls `start` on first use, and then returns the same result.

    What `start` has put on the stack is closed when a test of another package begins, or the process ends.
    """
    package = start.__module__.rpartition(".")[0]
    stack = ExitStack()
    running: list[T] = []

    def close_for_other_test(event: dict[str, Any]) -> None:
        text = event.get("log_text")
        if isinstance(text, str) and text.startswith(_TEST_START) and not text.startswith(f"{_TEST_START}{package}."):
            stack.close()

    def get_shared() -> T:
        if not running:
            globalLogPublisher.addObserver(close_for_other_test)
            # The latest exit function runs first, while the temporary folders of earlier ones still exist.
            atexit.register(stack.close)
            stack.callback(running.clear)
            running.append(start(stack))
        return running[0]

    return get_shared
