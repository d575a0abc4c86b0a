"""Scripts in the shapes in which Roundcube's filter editor writes them: all kinds of its rules and actions."""

from sora.sieve.actions import DiscardAction, FileAction, NotifyAction, RedirectAction, RejectAction, VacationAction
from tests.unit.sieve.scripts import ScriptTests


class EditorTests(ScriptTests):
    """One script for each part of its form."""

    def decisions(self, script: str, **given: object) -> list[str]:
        """Return the kinds of what a script decides."""
        result = self.run_script(script, **given)
        self.assertEqual(result.failures, ())
        return [type(one).__name__ for one in result.actions]

    def test_sieve_script_from_roundcube_runs_its_named_rules_and_skips_disabled_ones(self) -> None:
        script = (
            'require ["copy","fileinto","imap4flags"];\r\n'
            "# rule:[Geschäftlich [neu]]\r\n"
            'if anyof (header :contains "subject" "present", not header :contains ["to","cc"] ["bugs","daffy"])\r\n'
            '{\r\n\taddflag "\\\\Seen";\r\n\tfileinto :copy "Work";\r\n}\r\n'
            "# rule:[off]\r\n"
            'if false # allof (header :contains "from" "coyote", size :over 1K)\r\n'
            "{\r\n\tdiscard;\r\n\tstop;\r\n}\r\n"
        )
        self.assertEqual(self.mailboxes(script), ["Work", "INBOX"])

    def test_sieve_supports_every_condition_that_roundcube_generates(self) -> None:
        for test in (
            "true",
            "size :under 1M",
            'exists ["from","subject"]',
            'not exists "x-nothing"',
            'header :is "subject" "I have a present for you"',
            'header :matches "subject" "*present*"',
            'header :regex "subject" "^I .* you$"',
            'header :count "ge" :comparator "i;ascii-numeric" "received" "2"',
            'header :value "gt" :comparator "i;ascii-numeric" "x-spam-score" "5"',
            'header :index 1 :last :contains "received" "from c"',
            'header :mime :anychild :contenttype :is "content-type" "text/plain"',
            'address :domain :is "from" "desert.example.org"',
            'address :detail :is "to" "carrots"',
            'envelope :user :is "to" "roadrunner"',
            'body :contains "anvil thing"',
            'body :raw :contains "anvil"',
            'body :content "text" :contains "anvil"',
            'date :originalzone :value "lt" "date" "date" "2001-01-01"',
            'date :zone "+0100" :is "date" "weekday" "2"',
            'currentdate :zone "+0100" :value "ge" "iso8601" "2026-03-04T00:00:00+01:00"',
            'currentdate :is "weekday" "3"',
            'string :is "a" "A"',
            'not duplicate :handle "a" :header "x-nothing" :seconds 60 :last',
        ):
            requires = (
                'require ["body","comparator-i;ascii-numeric","date","duplicate","envelope","index","mime","regex",'
                '"relational","subaddress","variables"];\n'
            )
            message = b"X-Spam-Score: 7\r\nContent-Type: text/plain\r\n" + self.message
            found = self.decisions(f"{requires}# rule:[x]\nif {test}\n{{\n\tdiscard;\n}}\n", message=message)
            self.assertEqual(found, ["DiscardAction"], test)

    def test_every_sieve_action_that_roundcube_writes_is_executed(self) -> None:
        for action, kinds in {
            'fileinto "Work";': [FileAction],
            'redirect :copy "a@example.org";': [RedirectAction, FileAction],
            "reject text:\nNo.\n..\n.\n;": [RejectAction],
            'ereject "No.";': [RejectAction],
            'setflag ["\\\\Seen","Junk"];': [FileAction],
            "keep;": [FileAction],
            "discard;": [DiscardAction],
            'addheader :last "X-A" "b";': [FileAction],
            'deleteheader :index 1 :last :contains "Subject" ["present","x"];': [FileAction],
            'set :upperfirst :lower "name" "VALUE";': [FileAction],
            'replace :subject "new" :from "a@example.org" "text";': [FileAction],
            'include :global :once :optional "common";': [FileAction],
            'notify :importance "1" :from "a@example.org" :message "x" "mailto:b@example.org?body=y";': [
                NotifyAction,
                FileAction,
            ],
            'vacation :days 3 :addresses ["a@example.org","b@example.org"] :subject "x" :handle "h" '
            ':from "\\"A\\" <a@example.org>" text:\nAway.\n.\n;': [VacationAction, FileAction],
            'vacation :seconds 60 "Away";': [VacationAction, FileAction],
        }.items():
            # Roundcube requires "mime" for `replace`, and "vacation-seconds" without "vacation".
            requires = (
                'require ["copy","editheader","enotify","ereject","fileinto","imap4flags","include","mime","reject",'
                '"vacation-seconds","variables"];\n'
            )
            found = self.decisions(f"{requires}if true\n{{\n\t{action}\n}}\n")
            self.assertEqual(found, [one.__name__ for one in kinds], action)
