"""The model of routes: its own verdicts, and a few seeds against real servers. `make faults` runs many."""

import subprocess
import sys

from twisted.trial import unittest

from tests.support.long import choose_size, long_test
from tests.support.programs import CHECKOUT
from tests.system.routes.laws import judge_letter
from tests.system.routes.organisation import Account, Letter, Organisation, Rule
from tests.system.routes.shrinking import shrink_organisation
from tests.system.routes.site import Sending, SentMessage


class SeedTests(unittest.SynchronousTestCase):
    def assert_no_findings(self, first: int, count: int, *options: str) -> None:
        seeds = map(str, range(first, first + count))
        command = [sys.executable, "-m", "tests.system.routes", *seeds, *options, "--shrink=0"]
        done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, timeout=7_200, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    @long_test
    def test_organisations_in_one_database_break_no_law(self) -> None:
        self.assert_no_findings(1, choose_size(usual=5, full=200))

    @long_test
    def test_organisations_served_by_two_workers_break_no_law(self) -> None:
        self.assert_no_findings(201, choose_size(usual=2, full=50), "--workers=2")

    @long_test
    def test_organisations_in_two_cells_break_no_law(self) -> None:
        self.assert_no_findings(1_001, choose_size(usual=3, full=50), "--cells")


def make_organisation(*rules: Rule) -> Organisation:
    """Return two lists with the member Bob, who has these rules, and a letter to both."""
    lists = {name: Account("list", targets=["bob"]) for name in ("all", "dev")}
    bob = Account(rules=list(rules), writes_into=["ann/Own"])
    return Organisation({**lists, "ann": Account(), "bob": bob}, [Letter(["all", "dev"])])


class LawTests(unittest.SynchronousTestCase):
    def list_broken_laws(self, organisation: Organisation, *folders: str) -> list[str]:
        """Judge the first letter, as if it had been accepted, and stored in these folders."""
        [letter] = organisation.letters
        message = SentMessage(Sending([letter.recipients]), "", b"", dict.fromkeys(letter.recipients, "250"))
        message.places = [(folder, 1) for folder in folders]
        message.effects.update(folders)
        message.previewed.update(folders)
        return sorted({finding.law for finding in judge_letter(organisation, letter, {"jointly": message})})

    def test_member_of_two_lists_must_have_exactly_one_copy(self) -> None:
        verdicts = [self.list_broken_laws(make_organisation(), *["bob/INBOX"] * count) for count in range(3)]
        self.assertEqual(verdicts, [["lost"], [], ["exact"]])

    def test_discard_excuses_no_other_list(self) -> None:
        self.assertEqual(self.list_broken_laws(make_organisation(Rule("by all", "discard"))), ["lost"])
        self.assertEqual(self.list_broken_laws(make_organisation(Rule("listed", "discard"))), [])

    def test_copy_in_a_shared_folder_does_not_stand_for_the_own(self) -> None:
        organisation = make_organisation(Rule("by all", "fileinto", "ann/Own"))
        self.assertEqual(self.list_broken_laws(organisation, "ann/Own"), ["lost"])
        self.assertEqual(self.list_broken_laws(organisation, "ann/Own", "bob/INBOX"), [])

    def test_shrinking_leaves_only_what_a_finding_needs(self) -> None:
        organisation = make_organisation(Rule("by all", "discard"), Rule("always", "vacation"))
        shrunk = shrink_organisation(organisation, 0, lambda one: "lost" in self.list_broken_laws(one))
        self.assertEqual(
            shrunk, Organisation({"dev": Account("list", targets=["bob"]), "bob": Account()}, [Letter(["dev"])])
        )
