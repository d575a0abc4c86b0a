"""The table of the states of accounts, in the code and in the manual."""

from pathlib import Path

import attrs
from twisted.trial import unittest

from sora.core.accounts.account_states import STATE_RULES, AccountKind, AccountState, StateRules, derive_state

MANUAL = Path(__file__).parents[4] / "docs/operate/accounts.md"
ROWS = {
    "signs_in": "somebody can sign in",
    "takes_mail": "new mail is accepted",
    "runs_filters": "its filters run",
    "sends_absence_reply": "it sends its automatic reply",
    "sends_mail": "other mail leaves in its name",
    "gets_list_mail": "it gets the mail of its lists",
    "is_list_reader": "it counts as a list's reader",
    "follows_directory": "the user directory changes its state",
}


class AccountStateTests(unittest.SynchronousTestCase):
    def test_manual_has_each_rule_of_each_state(self) -> None:
        lines = [line.strip("| ").split(" | ") for line in MANUAL.read_text().splitlines() if line.startswith("| ")]
        table = {first: [cell.partition(",")[0] for cell in others] for first, *others in lines}
        self.assertEqual(table["state"], [state.value for state in STATE_RULES])
        self.assertEqual({*ROWS, "description"}, set(attrs.fields_dict(StateRules)))
        for name, row in ROWS.items():
            expected = ["yes" if getattr(rules, name) else "no" for rules in STATE_RULES.values()]
            self.assertEqual(table[row], expected, row)

    def test_kind_decides_the_state_of_a_suspended_leaver_and_an_active_team(self) -> None:
        states = [derive_state(status, kind).value for status in ("active", "suspended") for kind in AccountKind]
        self.assertEqual(states, ["active", "active", "team", "suspended", "left", "suspended"])
        self.assertEqual({derive_state("deleted", kind) for kind in AccountKind}, {AccountState.DELETED})
