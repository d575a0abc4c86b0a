"""D12: without disk space, file descriptors or memory, requests fail temporarily and service then recovers.

Jumps of the system clock have no effect on clients.

These start whole servers and take their time: `make faults` runs them.
"""

import contextlib
import os
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.trial import unittest

from sora import aio
from tests.faults.environment import PASSWORD, Layout
from tests.faults.kill import USERS, KillRun
from tests.support import async_clients as clients
from tests.support.async_clients import NoAnswer
from tests.support.long import long_test
from tests.support.needs import require

DISK = "200m"
MEMORY_SHORTAGES = ((16 << 20, 24 << 20), (1 << 20, 1 << 20), (20 << 20, 6 << 20), (0, 60_000), (40 << 20, 10 << 20))
"""Pairs of spare address space for each process and message size, in octets: memory runs out at several points."""
RECOVERY_TIMEOUT = 90.0
"""Seconds. PostgreSQL exits without space for its log, and is restarted within half a minute."""


async def run_load(run: KillRun, seconds: float, is_enough: Callable[[], bool]) -> None:
    """Run the load for some seconds, and then until a condition is true. Fails if that never happens."""
    run.load.start()
    await aio.sleep(reactor, seconds)  # type: ignore[arg-type]
    deadline = time.monotonic() + RECOVERY_TIMEOUT
    while not is_enough() and time.monotonic() < deadline:
        await aio.sleep(reactor, 0.05)  # type: ignore[arg-type]
    await run.load.stop()
    assert is_enough(), run.load.counts


@long_test
class FullDiskTests(unittest.TestCase):
    """The state directory, with PostgreSQL and the bodies, on a small disk of its own."""

    timeout = 240

    def setUp(self) -> None:
        self.disk = Path(tempfile.mkdtemp(prefix="sora-faults-disk-"))
        self.addCleanup(shutil.rmtree, self.disk, True)
        require("mount", "root")
        mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=755", "tmpfs", str(self.disk)]
        if subprocess.run(mount, capture_output=True, check=False).returncode:
            raise unittest.SkipTest("no disk can be mounted here")
        self.addCleanup(subprocess.run, ["umount", "-l", str(self.disk)], check=False)

    # Covers D12 of docs/develop/test-cases.md.
    async def test_delivery_gets_452_on_a_full_disk_and_the_server_recovers_by_itself(self) -> None:
        run = KillRun(reactor, seed=12, layout=Layout.EMBEDDED, workers=0, state=self.disk / "state")
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        await run_load(run, 1.0, lambda: "deliver" in run.load.counts.kinds)
        await run.check_accounts()
        before = dict(run.load.counts.kinds)
        codes: list[int] = []
        record_result = run.load.record_result

        def record_code(message: Any, recipient: str, code: int | None) -> None:
            codes.append(code or 0)
            record_result(message, recipient, code)

        run.load.record_result = record_code  # type: ignore[method-assign,assignment]
        ballast = self.disk / "ballast"
        self.fill(ballast)
        await run_load(run, 4.0, lambda: 452 in codes)
        self.assertEqual({code // 100 for code in codes} - {0, 2, 4}, set(), codes)
        ballast.unlink()
        await run.environment.wait_for_service(timeout=RECOVERY_TIMEOUT, user=USERS[0])
        await run.check_accounts()
        await run_load(run, 1.0, lambda: run.load.counts.kinds["deliver"] > before["deliver"])
        await run.check_accounts()
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])

    def fill(self, ballast: Path) -> None:
        """Fill the disk except for half a megabyte."""
        room = os.statvfs(self.disk)
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, room.f_bavail * room.f_bsize - 524_288)


@long_test
class NoDescriptorsTests(unittest.TestCase):
    """A server that may open few files, and more clients than that."""

    timeout = 120

    # Covers D12 of docs/develop/test-cases.md.
    async def test_server_keeps_its_sessions_when_it_runs_out_of_file_descriptors(self) -> None:
        run = KillRun(reactor, seed=13, layout=Layout.OWN, workers=0, open_files_max=80)
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        session = await clients.open_imap(reactor, run.environment.imap_port, USERS[0], PASSWORD)
        self.assertTrue((await session.command("SELECT INBOX")).ok)
        crowd: list[clients.LmtpClientSession] = []
        arriving: list[Deferred[Any]] = []
        for _ in range(100):
            coming = aio.start(self.try_connect(run, crowd))
            arriving.append(coming)
        await aio.sleep(reactor, 1.0)  # type: ignore[arg-type]
        self.assertLess(len(crowd), 80)
        self.assertTrue((await session.command("NOOP")).ok)
        for one in crowd:
            one.close()
        for coming in arriving:
            coming.cancel()
        await run.environment.wait_for_service(timeout=RECOVERY_TIMEOUT, user=USERS[0])
        await run_load(run, 0.5, lambda: run.load.counts.acknowledged > 10)
        session.close()
        await run.check_accounts()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])

    async def try_connect(self, run: KillRun, crowd: list[clients.LmtpClientSession]) -> None:
        """Try to connect an LMTP client."""
        with contextlib.suppress(NoAnswer, CancelledError):
            crowd.append(await clients.open_lmtp(reactor, run.environment.lmtp_port))


@long_test
class NoMemoryTests(unittest.TestCase):
    """A server whose memory is limited, and several large APPENDs at once."""

    timeout = 240

    # Covers D12 of docs/develop/test-cases.md.
    async def test_server_that_runs_out_of_memory_loses_no_acknowledged_mail(self) -> None:
        run = KillRun(reactor, seed=14, layout=Layout.OWN, workers=2)
        # The speed of the recovery is not tested here.
        run.timeout_factor = 6.0
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        run.load.start()
        await aio.sleep(reactor, 1.0)  # type: ignore[arg-type]
        # Only this shortage is certain: glibc has reserved 64 MB of address space for the heap of each thread.
        with run.environment.limit_memory(resource.RLIMIT_DATA, 38 << 20):
            is_stored = await self.append_large_message(run, 47 << 20)
        for spare, size in MEMORY_SHORTAGES:
            with run.environment.limit_memory(resource.RLIMIT_AS, spare):
                await aio.gather([aio.start(self.append_large_message(run, size)) for _ in range(4)])
            await aio.sleep(reactor, 0.5)  # type: ignore[arg-type]
        await run.load.stop()
        self.assertFalse(is_stored)
        await run.wait_for_acknowledgement()
        await run.check_accounts()
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])

    async def append_large_message(self, run: KillRun, size: int) -> bool:
        """Append a message of `size` octets to Junk; return whether it was acknowledged."""
        try:
            session = await clients.open_imap(reactor, run.environment.imap_port, USERS[0], PASSWORD)
        except NoAnswer:
            return False
        try:
            answer = await session.command("APPEND Junk", b"Subject: bulky\r\n\r\n" + b"x" * size)
        except NoAnswer:
            return False
        finally:
            session.close()
        self.assertIn(answer.status, ("OK", "NO"))
        self.assertNotIn(b"TOOBIG", answer.text)
        return answer.ok


# Covers P8 of docs/develop/test-cases.md.
@long_test
class ClockTests(unittest.TestCase):
    """A server whose clock is set while it works."""

    timeout = 240

    async def test_jumps_of_the_system_clock_delay_no_request_and_lose_no_mail(self) -> None:
        await self.run_with_clock_jumps(Layout.OWN)

    async def test_server_with_embedded_postgresql_loses_no_mail_when_the_system_clock_jumps(self) -> None:
        await self.run_with_clock_jumps(Layout.EMBEDDED)

    async def run_with_clock_jumps(self, layout: Layout) -> None:
        """Set the clock forward and back under load."""
        require("cc")
        run = KillRun(reactor, seed=15, layout=layout, workers=2, fakes_clock=True)
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        idle = await clients.open_imap(reactor, run.environment.imap_port, USERS[0], PASSWORD)
        self.assertTrue((await idle.command("SELECT Junk")).ok)
        for difference in (0, 36 * 3_600, -36 * 3_600, 3_650 * 86_400, 0):
            run.environment.set_clock(difference)
            before = run.load.counts.acknowledged
            await run_load(run, 1.5, lambda before=before: run.load.counts.acknowledged > before + 20)
            self.assertTrue((await idle.command("NOOP")).ok, difference)
            await run.check_accounts()
        idle.close()
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])
