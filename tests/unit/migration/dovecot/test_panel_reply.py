"""The absence replies in the scripts of panels."""

from datetime import UTC, datetime

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.panel_reply import PanelReply, find_replies
from sora.storage.interfaces.vacations import VacationRow

REPLY = 'vacation :days 1 :subject "Away" :addresses ["a@example.org"] "Back in May";'


def read_replies(script: str) -> list[PanelReply]:
    return list(find_replies("sieve_after", script.encode()))


class PanelReplyTests(SynchronousTestCase):
    def test_reply_has_its_text_and_period(self) -> None:
        [reply] = read_replies(
            'if header :contains "X-Spam-Flag" "YES" { stop; }'
            ' if currentdate :zone "+0100" :value "ge" "iso8601" "2027-04-01T08:00:00" {'
            f' if allof (true, currentdate :zone "+0000" :value "le" "date" "2027-04-30") {{ {REPLY} }} }}'
        )
        period = {"starts_at": datetime(2027, 4, 1, 7, tzinfo=UTC), "ends_at": datetime(2027, 5, 1, tzinfo=UTC)}
        self.assertEqual(reply.row, VacationRow(subject="Away", text="Back in May", days=1, **period))
        self.assertTrue(reply.is_exact)

    def test_disabled_reply_does_not_count(self) -> None:
        self.assertEqual(read_replies(f"if false {{ {REPLY} }} # {REPLY}\n"), [])

    def test_reply_with_another_condition_or_without_a_fixed_text_is_not_exact(self) -> None:
        for script in (
            f'if header :is "from" "boss" {{ {REPLY} }}',
            f"if size :over 1M {{ keep; }} else {{ {REPLY} }}",
            f'if currentdate :value "ge" "date" "soon" {{ {REPLY} }}',
            f'if currentdate :is "date" "2027-04-01" {{ {REPLY} }}',
            'vacation :subject "Re: ${subject}" "text";',
            'vacation :mime "text";',
        ):
            self.assertEqual([reply.is_exact for reply in read_replies(script)], [False], script)
