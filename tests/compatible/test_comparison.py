"""The calls of `make test-compatible`, and its report."""

import io
import re
import sys
from typing import Any

from twisted.trial import unittest

from sora.administration.operations.table import OPERATIONS
from tests.compatible.calls import CallPlanner
from tests.compatible.differences import AcceptedDifference, list_fields, read_accepted, report_differences
from tests.compatible.installations import INSTALLATIONS
from tests.compatible.samples import SampleValues
from tests.published.entries import LIST_FILE


def list_calls(published: str) -> set[tuple[str, str]]:
    return {(one.action, one.variation) for one in CallPlanner(SampleValues(INSTALLATIONS[1]), published).list_calls()}


class CallTests(unittest.SynchronousTestCase):
    def test_each_published_operation_is_called_also_with_an_address_of_another_domain(self) -> None:
        calls = list_calls(LIST_FILE.read_text())
        self.assertEqual({(operation.name, "") for operation in OPERATIONS} - calls, set())
        self.assertIn(("create_account", "aliases=new@second.example"), calls)
        self.assertIn(("accounts create", "alias=new@second.example"), calls)

    def test_operations_and_parameters_that_the_release_lacks_are_left_out(self) -> None:
        route = "admin-api DELETE /accounts/{email}"
        calls = list_calls(f"{route}\n{route} ?purge boolean\n")
        self.assertEqual(calls, {("delete_account", ""), ("delete_account", "purge=True")})


def make_result(status: int = 200, answer: Any = None, folder: str = "INBOX") -> dict[str, Any]:
    return {"status": status, "fields": list_fields(answer), "text": "why", "mail": {"ann": ["250", folder]}}


class ReportTests(unittest.SynchronousTestCase):
    def report(self, old: Any, new: Any, *accepted: AcceptedDifference) -> tuple[int, list[str]]:
        self.patch(sys, "stdout", output := io.StringIO())
        return report_differences({"call": old}, {"call": new}, list(accepted)), output.getvalue().splitlines()[:-1]

    def test_other_status_is_reported_with_the_new_answer(self) -> None:
        self.assertEqual(self.report(make_result(), make_result(409)), (1, ["call: status 200, now 409", "    why"]))

    def test_missing_field_is_reported_without_its_members_and_an_added_one_is_not(self) -> None:
        old, new = make_result(answer={"all": [{"quota": {"used": 1}}]}), make_result(answer={"all": [{"size": 1}]})
        self.assertEqual(self.report(old, new), (1, ["call: lacks .all[].quota"]))

    def test_message_in_another_folder_is_reported(self) -> None:
        found = self.report(make_result(), make_result(folder="Junk"))
        self.assertEqual(found, (1, ["call: mail for ann: 250 INBOX, now 250 Junk"]))

    def test_accepted_difference_excuses_no_other(self) -> None:
        accepted = AcceptedDifference([], ["call: status 500, now 200"], "It crashed.")
        self.assertEqual(self.report(make_result(500), make_result(), accepted), (0, ["accepted 1 times: It crashed."]))
        self.assertEqual(self.report(make_result(500), make_result(404), accepted)[0], 1)

    def test_list_that_refuses_mail_after_pass_lists_is_accepted_for_no_release(self) -> None:
        line = "firm: administrator: leave_account pass_lists=True: mail for board@second.example: "
        line += "250 ann@home.example/INBOX bob@home.example/INBOX, now 550"
        for release in ("e09277e2", "cdd1d87f", "30f59f91"):
            patterns = [pattern for entry in read_accepted(release) for pattern in entry.lines]
            self.assertEqual([pattern for pattern in patterns if re.fullmatch(pattern, line)], [])
