"""Short seeds with late answers. Further ones are run by hand: `python -m tests.faults.late_answers --help`."""

import subprocess
import sys

from twisted.trial import unittest

from tests.support.long import long_test
from tests.support.programs import CHECKOUT


# Covers V1 of docs/develop/test-cases.md.
@long_test
class LateAnswerTests(unittest.SynchronousTestCase):
    def assert_clients_agree(self, *arguments: str) -> None:
        command = [sys.executable, "-m", "tests.faults.late_answers", *arguments]
        done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, timeout=1_200, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_clients_of_one_worker_agree_with_the_database(self) -> None:
        self.assert_clients_agree("1", "--mix=messages")

    def test_clients_of_two_workers_agree_with_the_database(self) -> None:
        self.assert_clients_agree("2", "--workers=2")

    def test_clients_of_two_nodes_agree_with_the_database(self) -> None:
        self.assert_clients_agree("3", "--nodes=2", "--rounds=3")
