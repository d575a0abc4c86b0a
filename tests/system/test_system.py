"""Two short seeds of the test of the whole system. `make faults` runs long ones."""

import importlib.util
import shutil
import subprocess
import sys

from twisted.trial import unittest

from tests.integration.clients.programs import CHECKOUT
from tests.integration.servers.ldap_server import SLAPD
from tests.long import long_test
from tests.system.run import shrink_steps

STEP_COUNT = 25


class SeedTests(unittest.SynchronousTestCase):
    def assert_no_findings(self, seed: int) -> None:
        """Take the first steps of a seed."""
        if not (shutil.which("cc") and SLAPD.exists() and importlib.util.find_spec("ldap")):
            raise unittest.SkipTest("needs a C compiler, slapd and python-ldap")
        command = [sys.executable, "-m", "tests.system", str(seed), f"--steps={STEP_COUNT}", "--shrink=0"]
        done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, timeout=1_200, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_short_seed_with_workers_sealing_and_a_kill_finds_nothing(self) -> None:
        self.assert_no_findings(4)

    @long_test
    def test_short_seed_with_two_cells_a_user_directory_and_word_indexes_finds_nothing(self) -> None:
        self.assert_no_findings(21)


class ShrinkingTests(unittest.SynchronousTestCase):
    def test_only_the_steps_that_a_failure_needs_remain(self) -> None:
        needed = {3, 41, 42, 100}
        shrunk = shrink_steps(list(range(1, 101)), lambda numbers: numbers if needed <= set(numbers) else None)
        self.assertEqual(shrunk, sorted(needed))
