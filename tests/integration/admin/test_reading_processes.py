"""Tests of the processes that read messages for an import or a rebuild."""

import signal
import subprocess
import sys

from twisted.trial import unittest

from tests.support.long import long_test

KILLED_COMMAND = """
import os, signal
from twisted.internet.task import react
from sora.migration.reading_processes import ReadingProcesses

async def read_and_get_killed(reactor):
    processes = ReadingProcesses(reactor, 1)
    await processes.run(os.getpid)
    os.kill(os.getpid(), signal.SIGKILL)

react(read_and_get_killed)
"""


class ReadingProcessTests(unittest.SynchronousTestCase):
    @long_test
    def test_reading_processes_end_if_their_command_is_killed(self) -> None:
        # They inherit the output, so this returns only when all of them have ended.
        result = subprocess.run([sys.executable, "-c", KILLED_COMMAND], capture_output=True, timeout=60, check=False)
        self.assertEqual(result.returncode, -signal.SIGKILL, result.stderr)
