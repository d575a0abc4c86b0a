"""Tests of the parsing processes and a worker's pool of them; here they are forked from the test."""

import errno
import hashlib
import os
import signal
import socket
from collections.abc import Callable
from typing import Any

import attrs
from twisted.internet import reactor as _reactor
from twisted.internet.defer import CancelledError
from twisted.internet.task import Clock
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from sora import aio
from sora.app.processes import parsing_pool, parsing_process
from sora.app.processes.parsing_pool import COPY_PIECE_MAX, IDLE_MAX, WAIT_MAX, ParsingPool
from sora.config.process import ParsingSection
from sora.core.errors import Busy, TooCostly
from sora.core.limits import PARSED_INLINE_MAX
from sora.jobs.text_index import build_folded_segment
from sora.mail.filtering.compiled_scripts import compile_outline, compile_source, run_scripts, strip_steps
from sora.mail.filtering.script_facts import SpamVerdictReader
from sora.mail.storing.described_body import describe_body
from sora.observe import metrics
from sora.observe.meters import read_value
from sora.sieve.actions import FactsUnanswered, MailboxExistsFact
from sora.sieve.parse import ScriptInvalid
from sora.sieve.run import ScriptRunContext, ScriptSource, execute_scripts
from sora.storage.word_index import build_word_index
from tests.unit.sieve.scripts import NOW

reactor: Any = _reactor
LARGE = b"Subject: =?utf-8?q?M=C3=BCll?=\r\nContent-Type: text/html\r\n\r\n" + b"<p>caf&eacute;</p>\r\n" * 10_000
SCRIPT = b"""require ["variables", "fileinto", "body", "mailbox"];
if body :contains "caf" { set "name" "Food"; }
if mailboxexists "Food" { fileinto :create "${name}"; }
"""


class _Starter(parsing_pool.ProcessStarter):
    """Forks processes, which takes less time than to start programs."""

    def __init__(self) -> None:
        super().__init__()
        self.started: list[int] = []
        self.has_room = True

    def start(self, channel: socket.socket) -> None:
        """Fork a process; without `has_room` the channel's other end is never held."""
        if not self.has_room:
            return
        pid = os.fork()
        if not pid:
            try:
                parsing_process.serve_orders(channel)
            finally:
                os._exit(0)
        self.started.append(pid)

    def end(self) -> None:
        """End all of them."""
        for pid in self.started:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


class _Reactor:
    """The real reactor, with a clock that the test advances."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.seconds = self.clock.seconds
        self.pause_count = 0
        """How often a caller has waited for the next turn."""

    def __getattr__(self, name: str) -> Any:
        return getattr(reactor, name)

    def callLater(self, delay: float, call: Callable[..., Any], *arguments: Any) -> Any:  # noqa: N802  Twisted's name
        """Call in the next turn, or when the clock says so."""
        self.pause_count += not delay
        return (self.clock if delay else reactor).callLater(delay, call, *arguments)


def process_of(data: bytes) -> int:
    """Return the PID of the process that does the work."""
    return os.getpid()


def scheduling_of(data: bytes) -> int:
    """Return the scheduling policy of the process that does the work."""
    return os.sched_getscheduler(0)


class NicenessWhenUnpickled:
    """Arrives in another process as the niceness with which that process unpickled it."""

    def __reduce__(self) -> tuple[Any, ...]:
        return os.nice, (0,)


def get_niceness_before_and_now(data: bytes, before: int) -> tuple[int, int]:
    """Return an earlier niceness of the process that does the work, and its present one."""
    return before, os.nice(0)


def hash_arguments(data: bytes, *others: bytes) -> bytes:
    """Return a digest of all arguments."""
    return hashlib.sha256(b"".join((data, *others))).digest()


def return_result_or_input(data: bytes, result: bytes | None) -> bytes:
    """Return `result`, or the input if it is None."""
    return data if result is None else result


def loop(data: bytes) -> None:
    """Loop forever in C code that no exception can interrupt."""
    sum(iter(lambda: 0, 1))


def take_memory(data: bytes) -> int:
    """Take a gigabyte."""
    return len(bytearray(1 << 30))


def die_until(data: bytes, times: int, path: str) -> int:
    """Kill the process on the first `times` calls."""
    with open(path, "ab") as file:
        if file.tell() < times:
            file.write(b"x")
            file.flush()
            os.kill(os.getpid(), signal.SIGKILL)
    return len(data)


def raise_with_attributes(data: bytes) -> None:
    """Raise an exception that has attributes besides its message."""
    raise FactsUnanswered(MailboxExistsFact("Food"))


def wait(data: bytes, descriptor: int) -> int:
    """Work until there is an octet to read."""
    os.read(descriptor, 1)
    return os.getpid()


class ParsingTests(unittest.TestCase):
    timeout = 60

    def setUp(self) -> None:
        self.reactor = _Reactor()
        self.starter = _Starter()
        self.addCleanup(self.starter.end)
        self.patch(parsing_pool, "ProcessStarter", lambda template: self.starter)
        self.reading, self.writing = os.pipe()
        self.addCleanup(os.close, self.reading)
        self.addCleanup(os.close, self.writing)
        self.pool = self.make()

    def make(self, **settings: Any) -> ParsingPool:
        pool = ParsingPool(self.reactor, ParsingSection(**settings))
        self.addCleanup(pool.stop)
        return pool

    async def wait_for_exit(self, pid: int) -> None:
        """Wait for the end of a process."""
        self.starter.started.remove(pid)
        await deferToThread(os.waitpid, pid, 0)

    # ------------------------------------------------------------ results

    async def test_parsing_process_returns_the_same_description_as_parsing_inside_the_worker(self) -> None:
        for raw in (b"", b"Subject: x", LARGE, b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nx" * 500):
            examined = await self.pool.run(describe_body, raw)
            self.assertEqual(examined, describe_body(raw))
            self.assertIs(examined.raw, raw, "the message itself does not come back")
        self.assertEqual(len(self.starter.started), 1)

    async def test_parser_subprocess_returns_empty_and_large_results_unchanged(self) -> None:
        for result in (b"", LARGE * 10):
            self.assertEqual(await self.pool.run(return_result_or_input, LARGE, result), result)
        self.assertIs(await self.pool.run(return_result_or_input, LARGE, None), LARGE)

    async def test_event_loop_keeps_running_while_many_arguments_are_sent_to_a_parsing_process(self) -> None:
        pages = [bytes([number]) * (COPY_PIECE_MAX // 4) for number in range(40)]
        self.assertEqual(await self.pool.run(hash_arguments, LARGE, *pages), hash_arguments(LARGE, *pages))
        self.assertEqual(self.reactor.pause_count, 10 + 10)

    async def test_sieve_script_gives_the_same_result_in_a_subprocess_as_in_the_worker(self) -> None:
        program = await self.pool.run(compile_outline, SCRIPT, None, False)
        self.assertEqual((program.steps, program.is_outline), ((), True))
        verdicts = SpamVerdictReader()
        around = ScriptRunContext(
            envelope={},
            now=NOW,
            facts={MailboxExistsFact("Food"): True},
            spam=verdicts.read_spam_score,
            virus=verdicts.read_virus_level,
            # On a busy machine, a newly forked process can exceed the usual limit.
            max_execution_time=60.0,
        )
        found = await self.pool.run(run_scripts, LARGE, (strip_steps(program),), {}, around, False)
        self.assertEqual(found, execute_scripts((compile_source(ScriptSource(SCRIPT)),), LARGE, around))

    async def test_parser_subprocess_exception_reaches_the_caller_intact(self) -> None:
        with self.assertRaises(FactsUnanswered) as raised:
            await self.pool.run(raise_with_attributes, LARGE)
        self.assertEqual(raised.exception.questions, (MailboxExistsFact("Food"),))
        with self.assertRaises(ScriptInvalid) as invalid:
            await self.pool.run(compile_outline, b"nonsense;", None, False)
        self.assertEqual(invalid.exception.mistakes[0].line, 1)

    async def test_only_small_simple_messages_are_parsed_without_a_subprocess(self) -> None:
        self.assertEqual(await self.pool.run_by_size(process_of, b"x" * PARSED_INLINE_MAX), os.getpid())
        self.assertNotEqual(await self.pool.run_by_size(process_of, b"x" * (PARSED_INLINE_MAX + 1)), os.getpid())
        self.assertNotEqual(await self.pool.run_by_size(process_of, b"=?utf-8?q?x?= " * 200), os.getpid())

    async def test_low_priority_parsing_job_runs_under_sched_idle(self) -> None:
        self.assertEqual(await self.pool.run_with_lowest_priority(scheduling_of, LARGE), os.SCHED_IDLE)
        self.assertEqual(await self.pool.run(scheduling_of, LARGE), os.SCHED_OTHER)

    async def test_parsing_process_reads_the_first_request_before_lowering_its_cpu_priority(self) -> None:
        own = os.nice(0)
        lowered = min(own + 10, 19)
        for expected in ((own, lowered), (lowered, lowered)):
            self.assertEqual(await self.pool.run(get_niceness_before_and_now, LARGE, NicenessWhenUnpickled()), expected)

    # ------------------------------------------------------------ limits

    async def test_parsing_job_is_aborted_at_the_time_limit_and_the_next_job_still_runs(self) -> None:
        pool, given_up = self.make(max_time=0.1), metrics.PARSING_GIVEN_UP.labels("time")
        before = read_value(given_up)
        waiting = pool.run(loop, LARGE)
        self.reactor.clock.advance(0.1)
        with self.assertRaisesRegex(TooCostly, "0.1 s of processor time"):
            await waiting
        self.assertEqual(read_value(given_up), before + 1)
        self.assertEqual(await pool.run(process_of, LARGE), self.starter.started[-1])

    async def test_parsing_pool_aborts_a_job_that_exceeds_the_memory_limit_and_runs_the_next_job(self) -> None:
        pool = self.make(max_memory=1 << 28)
        with self.assertRaisesRegex(TooCostly, "bytes of memory"):
            await pool.run(take_memory, LARGE)
        self.assertEqual(await pool.run(process_of, LARGE), self.starter.started[-1])

    async def test_numpy_does_not_count_towards_the_memory_limit_which_still_holds_afterwards(self) -> None:
        pool = self.make(max_memory=1 << 26)
        self.assertEqual(await pool.run(build_folded_segment, b"word", [4]), build_folded_segment(b"word", [4]))
        with self.assertRaisesRegex(TooCostly, "bytes of memory"):
            await pool.run(take_memory, LARGE)
        self.assertTrue(await pool.run(build_word_index, b"", []))

    async def test_parsing_job_is_retried_after_its_process_is_killed(self) -> None:
        self.assertEqual(await self.pool.run(die_until, LARGE, 1, self.mktemp()), len(LARGE))

    async def test_parser_pool_raises_toocostly_if_a_message_crashes_the_parsing_process_every_time(self) -> None:
        with self.assertRaisesRegex(TooCostly, "the end of its process"):
            await self.pool.run(die_until, LARGE, 9, self.mktemp())

    async def test_parsing_job_raises_a_busy_error_if_no_subprocess_can_start(self) -> None:
        self.starter.has_room = False
        with self.assertRaises(Busy):
            await self.pool.run(describe_body, LARGE)

    async def test_parsing_job_raises_a_busy_error_if_no_file_descriptor_is_left(self) -> None:
        def fail(size: int) -> int:
            raise OSError(errno.EMFILE, "Too many open files")

        self.patch(parsing_pool, "create_memory", fail)
        with self.assertRaisesRegex(Busy, "Too many open files"):
            await self.pool.run(describe_body, LARGE)

    # ------------------------------------------------------------ processes

    async def test_parsing_job_waits_at_most_five_minutes_for_a_process(self) -> None:
        pool = self.make(processes=1)
        first, second, third = (pool.run(wait, LARGE, self.reading) for _ in range(3))
        self.reactor.clock.advance(WAIT_MAX - 1)
        os.write(self.writing, b"x")
        one = await first
        self.reactor.clock.advance(1)
        with self.assertRaises(Busy):
            await third
        os.write(self.writing, b"x")
        self.assertEqual((await second, self.starter.started), (one, [one]))

    async def test_last_idle_parsing_process_stays(self) -> None:
        pid = await self.pool.run(process_of, LARGE)
        self.reactor.clock.pump([IDLE_MAX] * 3)
        self.assertEqual(await self.pool.run(process_of, LARGE), pid)

    async def test_further_parsing_process_exits_after_an_idle_minute(self) -> None:
        self.pool._settings = attrs.evolve(self.pool._settings, processes=2)
        pids = set(await aio.gather([self.pool.run(process_of, LARGE) for _ in range(2)]))
        self.reactor.clock.advance(IDLE_MAX)
        (ended,) = pids - {await self.pool.run(process_of, LARGE)}
        await self.wait_for_exit(ended)

    async def test_parsing_process_exits_when_its_job_is_cancelled(self) -> None:
        pid = await self.pool.run(process_of, LARGE)
        waiting = self.pool.run(wait, LARGE, self.reading)
        waiting.cancel()
        await self.assertFailure(waiting, CancelledError)
        await self.wait_for_exit(pid)

    async def test_stopping_the_parsing_pool_ends_its_processes_without_starting_replacements(self) -> None:
        pid = await self.pool.run(process_of, LARGE)
        waiting = self.pool.run(wait, LARGE, self.reading)
        self.pool.stop()
        await self.assertFailure(waiting, Busy)
        await self.wait_for_exit(pid)
        self.assertEqual(self.starter.started, [])


class StarterTests(unittest.TestCase):
    timeout = 60

    async def test_parser_subprocess_is_spawned_directly_if_the_fork_server_is_gone(self) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            # The template was there when the worker began.
            gone, template = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
            gone.close()
            with template:
                program = parsing_pool.ProcessStarter(template).start(theirs)
            assert program is not None
            theirs.close()
            answer = await deferToThread(ours.recv, parsing_process.ANSWER_FORMAT.size)
            self.assertEqual(
                parsing_process.ANSWER_FORMAT.unpack(answer), (parsing_process.ParsingOutcome.STARTED, program.pid)
            )
        self.assertEqual(await deferToThread(program.wait), 0)
