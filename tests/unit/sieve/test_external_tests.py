"""Tests of Sieve tests on missing external data, and of `ihave` with lexical extensions."""

from sora.sieve.actions import AnnotationFact
from tests.unit.sieve.scripts import ScriptTests

COUNTS = ':count "eq" :comparator "i;ascii-numeric"'


class UnknownTests(ScriptTests):
    """A test on a missing item is false for any comparison."""

    requires = (
        "environment enotify fcc mboxmetadata servermetadata relational comparator-i;ascii-numeric date duplicate"
    )

    def test_unknown_environment_item_never_matches_in_a_sieve_script(self) -> None:
        given = {"name": "sora", "remote-host": ""}
        self.assert_true(
            'environment "NAME" "sora"',
            'environment :contains "remote-host" ""',
            f'environment {COUNTS} "name" "1"',
            f'environment {COUNTS} "remote-host" "0"',
            environment=given,
        )
        self.assert_false(
            'environment :contains "no-such-item" ""',
            f'environment {COUNTS} "no-such-item" "0"',
            'environment :matches "vnd.acme.item" "*"',
            environment=given,
        )

    def test_sieve_query_for_an_unknown_notification_capability_evaluates_to_false(self) -> None:
        self.assert_true(
            'notify_method_capability "mailto:a@example.org" "Online" "maybe"',
            'notify_method_capability "mailto:" "fcc" "yes"',
        )
        self.assert_false(
            f'notify_method_capability {COUNTS} "mailto:a@example.org" "no-such-capability" "0"',
            f'notify_method_capability {COUNTS} "xmpp:a@example.org" "online" "0"',
            f'notify_method_capability {COUNTS} "nonsense" "fcc" "0"',
        )

    def test_missing_mailbox_annotation_never_matches_in_a_sieve_script(self) -> None:
        self.assert_false(
            f'metadata {COUNTS} "INBOX" "/private/comment" "0"',
            f'servermetadata {COUNTS} "/shared/comment" "0"',
            facts={AnnotationFact("INBOX", "/private/comment"): None, AnnotationFact(None, "/shared/comment"): None},
        )

    def test_sieve_date_test_gives_a_count_of_zero_for_a_missing_header(self) -> None:
        self.assert_true(f'date {COUNTS} "X-None" "year" "0"', f'date {COUNTS} "date" "year" "1"')
        self.assert_false('date :matches "Subject" "year" "*"', 'duplicate :header "Message-ID:"')


class LexicalTests(ScriptTests):
    """`ihave` and extensions that change how strings are read."""

    requires = "ihave fileinto"

    def test_sieve_ihave_cannot_enable_the_variables_or_encoded_character_extensions(self) -> None:
        for name in ("variables", "encoded-character"):
            script = f'if ihave "{name}" {{ fileinto "Wrong"; }} if ihave ["copy", "{name}"] {{ fileinto "Wrong"; }}'
            self.assertEqual(self.mailboxes(script), ["INBOX"], name)
        self.assertEqual(self.mailboxes('if not ihave "variables" { fileinto "${x}"; }'), ["${x}"])

    def test_sieve_ihave_is_true_for_an_already_required_extension(self) -> None:
        for name in ("variables", "encoded-character"):
            self.assertEqual(self.mailboxes(f'require "{name}"; if ihave "{name}" {{ fileinto "Right"; }}'), ["Right"])
