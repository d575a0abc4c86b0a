"""A command can be interrupted in the steps that follow its work in the reactor."""

import signal
import subprocess
import sys

from twisted.trial import unittest

from tests.support.long import long_test

SCRIPT = """
import signal, sys
from sora.admin.invocation import run_in_reactor

async def work(reactor):
    pass

signal.signal(signal.SIGINT, signal.default_int_handler)
run_in_reactor(work)
signal.raise_signal(int(sys.argv[1]))
"""


class CommandSignalTests(unittest.SynchronousTestCase):
    @long_test
    def test_admin_command_can_still_be_ended_by_sigint_or_sigterm_during_cleanup(self) -> None:
        for number in (signal.SIGINT, signal.SIGTERM):
            command = [sys.executable, "-c", SCRIPT, str(number.value)]
            done = subprocess.run(command, capture_output=True, timeout=60, check=False)
            self.assertEqual(done.returncode, -number, done.stderr)
