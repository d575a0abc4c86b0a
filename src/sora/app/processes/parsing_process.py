"""The process that parses large messages for a worker, one after the other, with limits on time and memory.

The fork server starts it; without one it is started as `python -m sora.app.processes.parsing_process DESCRIPTOR`. For
each message, the worker sends a `ParsingOrder` and the descriptor of shared memory with the pickled call and the
message. The process replaces them by the pickled result and sends a `ParsingAnswer`.

The kernel enforces the limits, so they also hold inside C code: a timer of processor time kills the process, and an
allocation beyond the limit of its address space fails.
"""

import contextlib
import ctypes
import gc
import io
import os
import pickle
import resource
import signal
import socket
import struct
import sys
from collections.abc import Iterator
from enum import IntEnum
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

from sora.app.processes.process_name import set_process_name

PROCESS_NAME: Final = "sora parser"
CLOCK_FACTOR: Final = 10
"""The limit in real time, as a multiple of the processor time: the host may be busy."""
_NICENESS: Final = 10
"""Workers get the processor first, because clients wait for them."""
_OOM_SCORE: Final = 500
"""If memory runs out, the kernel kills this process before a worker or PostgreSQL."""
_NEW_OBJECTS_MAX: Final = 200_000
"""New objects after which Python looks for unused ones that refer to each other."""
_LIBRARIES: Final = dict.fromkeys(
    ("sora.jobs.text_index.build_folded_segment", "sora.storage.word_index.build_word_index"),
    "sora.core.search.signature_tables",
)
"""The functions that need numpy, and their module that imports it. numpy reserves more than 100 MB of address space."""
_IGNORED_SIGNALS: Final = ("SIGTERM", "SIGINT", "SIGHUP", "SIGUSR1", "SIGUSR2")
"""Signals that are sent to all processes of a server. This process ends when its worker closes the channel instead."""


class ParsingOutcome(IntEnum):
    """The meaning of a `ParsingAnswer`."""

    STARTED = 0
    """The process has started; `octets` is its process ID."""
    RETURNED = 1
    RAISED = 2
    """The function raised an exception, which is the result."""
    RETURNED_OCTETS = 3
    """The result is `bytes` and not pickled, because it may be as large as the message."""
    OUT_OF_MEMORY = 4
    """There is no result, and the process ends."""


class ParsingOrder(NamedTuple):
    """A worker's request for one message, sent with the descriptor of the shared memory."""

    call_octets: int
    data_octets: int
    seconds: float
    """The limit of processor time."""
    memory: int
    """The limit of allocated memory, in octets."""
    is_lowest_priority: bool
    """Whether all other processes of the host go first, from now on."""


class ParsingAnswer(NamedTuple):
    """The answer to an order."""

    outcome: int
    octets: int
    """Size of the result in the shared memory."""


_KEPT_OCTETS_MAX: Final = 4_194_304
"""After a larger message, its memory goes back to the system. glibc would keep it while the process is idle."""
ORDER_FORMAT: Final = struct.Struct("=QQdQ?")
ANSWER_FORMAT: Final = struct.Struct("=QQ")


class _ResultPickler(pickle.Pickler):
    """Pickles a result without the message, which the worker has."""

    def __init__(self, stream: io.BytesIO, data: bytes) -> None:
        super().__init__(stream, protocol=5)
        self._data = data

    def persistent_id(self, thing: Any) -> str | None:
        return "data" if thing is self._data else None

    def reducer_override(self, thing: Any) -> Any:
        """Keep all attributes of an exception, whatever its constructor takes."""
        if isinstance(thing, BaseException):
            return _restore_exception, (type(thing), thing.args, thing.__dict__)
        return NotImplemented


class ResultUnpickler(pickle.Unpickler):
    """Reads a result in the worker, which supplies the message."""

    def __init__(self, stream: io.BytesIO, data: bytes) -> None:
        super().__init__(stream)
        self._data = data

    def persistent_load(self, pid: str) -> bytes:
        return self._data


def _restore_exception(kind: type[BaseException], arguments: tuple[Any, ...], state: dict[str, Any]) -> BaseException:
    exception = kind.__new__(kind)
    exception.args = arguments
    exception.__dict__.update(state)
    return exception


def pickle_result(result: object, data: bytes) -> bytes:
    """Return a result as the worker's `ResultUnpickler` reads it."""
    stream = io.BytesIO()
    _ResultPickler(stream, data).dump(result)
    return stream.getvalue()


class ParsingProcess:
    """Runs orders until the channel is closed."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self._own_memory = _read_address_space()
        self._is_priority_lowered = False

    def run(self) -> None:
        """Run one order after the other."""
        self._send_answer(ParsingOutcome.STARTED, os.getpid())
        while True:
            received, descriptors, _, _ = socket.recv_fds(self._channel, ORDER_FORMAT.size, 1)
            if len(received) < ORDER_FORMAT.size or not descriptors:
                return
            order = ParsingOrder(*ORDER_FORMAT.unpack(received))
            try:
                outcome, octets = self._run_order(order, descriptors[0])
            finally:
                os.close(descriptors[0])
            self._send_answer(outcome, octets)
            if outcome is ParsingOutcome.OUT_OF_MEMORY:
                return
            if order.data_octets > _KEPT_OCTETS_MAX and (trim := getattr(ctypes.CDLL(None), "malloc_trim", None)):
                trim(0)

    def _send_answer(self, outcome: ParsingOutcome, octets: int) -> None:
        self._channel.sendall(ANSWER_FORMAT.pack(outcome, octets))

    def _run_order(self, order: ParsingOrder, memory: int) -> tuple[ParsingOutcome, int]:
        """Run the call, and write its result to the shared memory."""
        self._set_limits(order.seconds, order.memory)
        try:
            call = os.pread(memory, order.call_octets, 0)
            data = os.pread(memory, order.data_octets, order.call_octets)
            os.ftruncate(memory, 0)
            outcome = ParsingOutcome.RETURNED
            try:
                function, *arguments = _unpickle_call(call)
                self._import_library(function, order)
                # Unpickling imports modules, which would take many seconds with a low priority on a busy host.
                self._lower_priority(to_lowest=order.is_lowest_priority)
                result = function(data, *arguments)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001  the boundary: the worker raises it where it waits
                outcome, result = ParsingOutcome.RAISED, error
            if type(result) is bytes and result is not data:
                outcome = ParsingOutcome.RETURNED_OCTETS
            written = memoryview(result if outcome is ParsingOutcome.RETURNED_OCTETS else pickle_result(result, data))
            done = 0
            while done < len(written):
                done += os.pwrite(memory, written[done:], done)
            return outcome, done
        except MemoryError:
            return ParsingOutcome.OUT_OF_MEMORY, 0
        finally:
            self._set_limits(0.0, None)

    def _import_library(self, function: Any, order: ParsingOrder) -> None:
        """Import the large library that a function needs, outside of the memory that is meant for its work."""
        library = _LIBRARIES.get(f"{getattr(function, '__module__', '')}.{getattr(function, '__name__', '')}")
        if library is None or library in sys.modules or self._own_memory is None:
            return
        self._set_limits(order.seconds, None)
        before = _read_address_space() or 0
        import_module(library)
        self._own_memory += max((_read_address_space() or 0) - before, 0)
        self._set_limits(order.seconds, order.memory)

    def _lower_priority(self, *, to_lowest: bool) -> None:
        """Lower the priority for good; `to_lowest`: run only while no other process wants the processor."""
        if self._is_priority_lowered:
            return
        self._is_priority_lowered = True
        with contextlib.suppress(OSError, AttributeError):
            os.nice(_NICENESS)
            if to_lowest:
                os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))

    def _set_limits(self, seconds: float, octets: int | None) -> None:
        """Set the limits for the next call; 0 and None mean no limit."""
        signal.setitimer(signal.ITIMER_PROF, seconds)
        signal.setitimer(signal.ITIMER_REAL, seconds * CLOCK_FACTOR)
        if self._own_memory is None:
            return
        _, hard = resource.getrlimit(resource.RLIMIT_AS)
        soft = hard if octets is None else self._own_memory + octets
        if hard != resource.RLIM_INFINITY:
            soft = min(soft, hard)
        resource.setrlimit(resource.RLIMIT_AS, (soft, hard))


def _unpickle_call(call: bytes) -> Iterator[Any]:
    """Yield the function and its arguments, which were pickled one after the other."""
    stream = io.BytesIO(call)
    while stream.tell() < len(call):
        yield pickle.load(stream)  # noqa: S301  from our worker


def _read_address_space() -> int | None:
    """Return the size of this process's address space in octets; None if the system does not report it."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    except OSError, ValueError:
        return None


def serve_orders(channel: socket.socket) -> None:
    """Run a parsing process until the worker closes the channel."""
    for name in _IGNORED_SIGNALS:
        signal.signal(getattr(signal, name), signal.SIG_IGN)
    set_process_name(PROCESS_NAME)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(str(_OOM_SCORE))
    # Results can have millions of objects, which frequent collections would examine again and again.
    gc.set_threshold(_NEW_OBJECTS_MAX)
    # The worker may end without waiting for the result.
    with contextlib.suppress(ConnectionError):
        ParsingProcess(channel).run()


def main(descriptor: int) -> NoReturn:
    """Run a parsing process as a program."""
    serve_orders(socket.socket(fileno=descriptor))
    # Skip the interpreter's cleanup to save time.
    os._exit(0)


if __name__ == "__main__":
    # Import the module by its real name, because results refer to its functions.
    import_module("sora.app.processes.parsing_process").main(int(sys.argv[1]))
