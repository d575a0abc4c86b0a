"""Short seeds of the test of the whole system. `make faults` runs long ones."""

import subprocess
import sys

from twisted.trial import unittest

from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import CHECKOUT
from tests.system.run import shrink_steps


class SeedTests(unittest.SynchronousTestCase):
    def assert_no_findings(self, *seeds: str, steps: str) -> None:
        """Take steps of some seeds. `steps` is the option that chooses them."""
        require("cc", "python-ldap", "slapd", "openssl")
        command = [sys.executable, "-m", "tests.system", *seeds, steps, "--shrink=0"]
        done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, timeout=1_200, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    @long_test
    def test_short_seed_with_a_single_process_finds_nothing(self) -> None:
        """It has sealing, a filter, a list and a kill."""
        self.assert_no_findings("42", steps="--steps=15")

    @long_test
    def test_two_short_seeds_find_nothing(self) -> None:
        """One has workers, sealing and a kill; the other has two cells, a user directory and word indexes."""
        self.assert_no_findings("4", "21", steps="--steps=25")

    @long_test
    def test_leavings_returns_and_restores_find_nothing(self) -> None:
        """The second seed has two cells."""
        self.assert_no_findings("22", steps="--only=1,2,3,4,9,11")
        self.assert_no_findings("3", steps="--only=1,2,3,4,51,74,82,119")

    @long_test
    def test_holds_and_their_records_outlast_two_restores(self) -> None:
        """The second seed has two cells."""
        self.assert_no_findings("42", steps="--only=1,2,3,4,85,362,379,381")
        self.assert_no_findings("21", steps="--only=1,2,3,4,517,730,792,815,1118")


class ShrinkingTests(unittest.SynchronousTestCase):
    def test_only_the_steps_that_a_failure_needs_remain(self) -> None:
        needed = {3, 41, 42, 100}
        shrunk = shrink_steps(list(range(1, 101)), lambda numbers: numbers if needed <= set(numbers) else None)
        self.assertEqual(shrunk, sorted(needed))
