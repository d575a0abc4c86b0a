"""A short search for inputs that cost more than their size allows."""

import random
import subprocess
import sys

from twisted.trial import unittest

from sora.servers.jmap.calls import budget
from sora.servers.jmap.table import METHODS
from tests.cost.entry_points import find_entry_points
from tests.cost.expressions import find_expressions
from tests.cost.grammar import ROOT
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText
from tests.cost.jmap_requests import CostlyAccount
from tests.cost.purity import find_outside_access
from tests.long import long_test

SEED = 1
ROUNDS = 1


class SearchTests(unittest.SynchronousTestCase):
    """The search is the same each time."""

    def assert_no_findings(self, *names: str) -> None:
        """Search the functions whose names begin with one of `names`, or all."""
        command = [sys.executable, "-m", "tests.cost", "--seed", str(SEED), "--rounds", str(ROUNDS), "--minutes", "5"]
        result = subprocess.run([*command, *names], cwd=ROOT, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_short_fuzzing_run_finds_no_superlinear_running_time_in_lmtp_and_the_imap_framer(self) -> None:
        self.assert_no_findings("sora.protocols.lmtp", "sora.protocols.imap.framer")

    @long_test
    def test_short_fuzzing_run_finds_no_function_with_superlinear_running_time(self) -> None:
        self.assert_no_findings()


class JmapRequestTests(CostlyAccount):
    """The search for costly JMAP requests, with a small account."""

    mailbox_count = 5
    doublings = 8

    def test_performance_fuzzer_generates_calls_for_every_jmap_method(self) -> None:
        chance = random.Random(SEED)
        self.assertEqual({name for name, _ in self.list_calls(chance)}, set(METHODS))

    def test_jmap_request_with_many_repeated_filters_or_ids_does_not_block_the_reactor(self) -> None:
        for name, arguments in (
            ("Email/query", {"filter": self.values["filter"][1]}),
            ("Blob/lookup", {"ids": self.values["ids"][3], "typeNames": ["Email"]}),
            ("Email/parse", {"blobIds": [self.blob], "properties": self.values["properties"][0]}),
        ):
            self.assertIsNone(self.find_long_turn((name, {"accountId": self.account_id, **arguments})), name)

    def test_performance_fuzzer_reports_a_jmap_method_that_blocks_the_event_loop(self) -> None:
        self.patch(budget, "TURN_TIME_MAX", 100.0)
        call = ("Email/query", {"accountId": self.account_id, "filter": self.values["filter"][1]})
        self.assertIsNotNone(self.find_long_turn(call, 0.02))


class SubjectTests(unittest.SynchronousTestCase):
    """The functions and expressions that the search calls."""

    def test_performance_fuzzer_discovers_the_parsers_automatically(self) -> None:
        names = {entry.name for entry in find_entry_points(("protocols.imap", "protocols.lmtp", "mime", "sieve"))[0]}
        for name in (
            "mime.describe.make_description",
            "protocols.imap.framer.ImapFramer.feed",
            "protocols.lmtp.commands.parse_command",
            "sieve.parse.parse_script",
        ):
            self.assertIn(f"sora.{name}", names)

    def test_performance_fuzzer_discovers_the_regex_calls_in_the_source_code(self) -> None:
        names = {expression.name for expression in find_expressions(("protocols.imap", "mime"))}
        self.assertIn("sora.mime.parameters._PARAMETER.finditer", names)
        self.assertIn("sora.protocols.imap.framer._SIMPLE_COMMAND.fullmatch", names)

    def test_performance_fuzzer_skips_functions_that_access_files_or_sockets(self) -> None:
        from sora.mime.describe import make_description
        from sora.storage.disk.file_writing import replace_file

        self.assertIsNotNone(find_outside_access(replace_file))
        self.assertIsNone(find_outside_access(make_description))


class GrowthTests(unittest.SynchronousTestCase):
    """The difference between linear and quadratic work."""

    def test_performance_fuzzer_reports_quadratic_but_not_linear_running_time(self) -> None:
        text = HostileText("", ("ab",), "")
        # The first measurement of a case is taken only once, so a busy machine can hide a finding.
        attempts = (
            measure_growth(lambda text: [text.count("ba", at) for at in range(len(text))], text) for _ in range(10)
        )
        self.assertTrue(any(attempts))
        self.assertIsNone(measure_growth(lambda text: [text.count("b", at, at + 9) for at in range(len(text))], text))
