"""What a run of the tests prints: its progress, each cause of failures once, and a summary."""

import re
import time
from collections import Counter
from typing import Any, Final, TextIO

from twisted.python.failure import Failure
from twisted.trial import reporter

from tests.support.needs import explain_skips

PROGRESS_SECONDS: Final = 20.0
"""The time between two lines of progress in a file or a pipe."""
TERMINAL_PROGRESS_SECONDS: Final = 0.2
NAMED_TESTS_MAX: Final = 5
"""The number of tests that are named below their common failure."""
_ERASE_LINE: Final = "\r\x1b[K"
_VARYING_TEXT: Final = re.compile(r"/\S+/\S+|0x[0-9a-f]+|\d{4,}")


def read_message(failure: Failure) -> str:
    """Return the text of a failure. Trial wraps that of a worker in an exception of its own."""
    return str(getattr(failure.value, "message", failure.value))


def identify_cause(failure: Failure) -> tuple[Any, ...]:
    """Return what failures of one cause share: the class, our last line, and the text without paths and ports."""
    if issubclass(failure.type, ImportError):
        return failure.type, read_message(failure)
    lines = [frame[1:3] for frame in failure.frames if "/lib/python" not in frame[1]]
    return failure.type, *lines[-1:], _VARYING_TEXT.sub("", read_message(failure))


class ProgressReporter(reporter.Reporter):
    """Prints the results of a known number of tests."""

    def __init__(self, stream: TextIO, total: int, *, may_skip: bool = True, slowest_count: int = 0) -> None:
        super().__init__(stream)
        self.durations: Counter[str] = Counter()
        """Seconds by the name of the test."""
        self.is_interrupted = False
        self._total = total
        self._may_skip = may_skip
        self._slowest_count = slowest_count
        self._is_terminal = stream.isatty()
        self._started_at = self._shown_at = time.monotonic()
        self._causes: dict[tuple[Any, ...], tuple[Failure, list[str]]] = {}

    def addError(self, test: Any, error: Any) -> None:  # noqa: N802
        super().addError(test, error)
        self._record_failure(*self.errors[-1])

    def addFailure(self, test: Any, fail: Any) -> None:  # noqa: N802
        super().addFailure(test, fail)
        self._record_failure(*self.failures[-1])

    def addSkip(self, test: Any, reason: str) -> None:  # noqa: N802
        if self._may_skip:
            super().addSkip(test, reason)
        else:
            self.addFailure(test, Failure(AssertionError(f"no test may be skipped in this run: {reason}")))

    def stopTest(self, test: Any) -> None:  # noqa: N802
        super().stopTest(test)
        now = time.monotonic()
        if now - self._shown_at >= (TERMINAL_PROGRESS_SECONDS if self._is_terminal else PROGRESS_SECONDS):
            self._shown_at = now
            failed = len({name for _, names in self._causes.values() for name in names})
            progress = f"{self.testsRun} of {self._total} tests, {failed} failed, {now - self._started_at:.0f} s"
            self._print_line(progress, end="" if self._is_terminal else "\n")

    def done(self) -> None:
        """Print the failures, the line about skipped tests, and trial's usual two closing lines."""
        for name, seconds in self.durations.most_common(self._slowest_count):
            self._print_line(f"{seconds:8.3f} s  {name}")
        for failure, names in self._causes.values():
            self._print_line(f"{self._doubleSeparator}\n{self._formatFailureTraceback(failure)}")
            self._print_line("\n".join(names[:NAMED_TESTS_MAX]))
            if len(names) > NAMED_TESTS_MAX:
                self._print_line(f"and {len(names) - NAMED_TESTS_MAX} more with the same failure")
        self._print_line(self._separator)
        if self.skips:
            advice = explain_skips(str(reason) for _, reason in self.skips)
            self._print_line(f"Skipped {len(self.skips)} of the tests: {advice}")
        if self.is_interrupted:
            self._print_line(f"Interrupted after {self.testsRun} of {self._total} tests")
            return
        if self.testsRun < self._total:
            self._print_line(f"{self._total - self.testsRun} of the tests did not run, because their process had ended")
        self._print_line(f"Ran {self.testsRun} tests in {time.monotonic() - self._started_at:.1f}s")
        self._print_line(("PASSED" if self.wasSuccessful() else "FAILED") + self._getSummary())

    def _record_failure(self, test: Any, failure: Failure) -> None:
        if self.is_interrupted:
            return
        _, names = self._causes.setdefault(identify_cause(failure), (failure, []))
        if not names:
            message = " ".join(read_message(failure).split())[:200]
            self._print_line(f"failed: {test.id()}: {failure.type.__name__}: {message}")
        if test.id() not in names:
            names.append(test.id())

    def _print_line(self, text: str, end: str = "\n") -> None:
        self._stream.write(f"{_ERASE_LINE if self._is_terminal else ''}{text}{end}")
        self._stream.flush()
