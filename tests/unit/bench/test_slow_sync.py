"""The preloaded library that makes syncs slow."""

import os
import subprocess
import sys
from pathlib import Path

from bench.processes import ProcessTree
from bench.slow_sync import compile_slow_sync
from twisted.trial import unittest

from tests.support.needs import require

SECONDS = 0.02
PROGRAM = """
import errno, os, sys, time
with open(sys.argv[1], "wb") as file:
    for sync in (os.fsync, os.fdatasync):
        start = time.monotonic()
        sync(file.fileno())
        print(time.monotonic() - start)
try:
    os.fsync(999)
except OSError as error:
    print(errno.errorcode[error.errno])
"""


class SlowSyncTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("cc")
        self.directory = Path(self.mktemp()).resolve()
        self.directory.mkdir()
        self.slow_sync = compile_slow_sync(self.directory, SECONDS)

    def test_slow_fsync_simulator_delays_each_call_without_hiding_errors(self) -> None:
        command = [sys.executable, "-c", PROGRAM, str(self.directory / "file")]
        output = subprocess.check_output(command, env=self.slow_sync.environment, text=True, timeout=30)
        *durations, error = output.split()
        self.assertEqual(([float(seconds) >= SECONDS for seconds in durations], error), ([True, True], "EBADF"))

    def test_benchmark_detects_a_process_that_runs_without_the_fsync_delay_library(self) -> None:
        tree = ProcessTree(os.getpid(), {}, "all")
        self.assertGreater(tree.count_without_library(self.slow_sync.library), 0)
