"""The variables of the mail host's container."""

from twisted.trial import unittest

from sora.admin.quickstart.container import describe_later_start
from sora.core.errors import Impossible
from sora.host.container.variables import read_variables

NAMES = {"SORA_DOMAIN": "Example.org\r", "SORA_HOSTNAME": "mail.example.org"}


class HostVariableTests(unittest.SynchronousTestCase):
    def test_two_names_are_enough(self) -> None:
        variables = read_variables(NAMES)
        self.assertEqual((variables.email, variables.options), ("postmaster@example.org", []))

    def test_corrected_domain_is_advised_with_its_account_as_administrator(self) -> None:
        text = describe_later_start(read_variables(NAMES | {"SORA_EMAIL": "ann"}), "mail.example.org", has_domain=False)
        self.assertIn("quickstart example.org --hostname mail.example.org --email ann@example.org\n", text)
        self.assertIn("administrators set --email ann@example.org --everything", text)

    def test_renamed_host_is_advised_to_correct_the_variables(self) -> None:
        text = describe_later_start(read_variables(NAMES), "mx.example.org", has_domain=True)
        self.assertIn("is mx.example.org, not mail.example.org. If that is right, correct .env.", text)
        self.assertNotIn("administrators", text)

    def test_missing_or_wrong_value_is_refused_with_its_name(self) -> None:
        for name, value in (
            ("SORA_DOMAIN", " "),
            ("SORA_DOMAIN", "https://example.org"),
            ("SORA_HOSTNAME", "192.0.2.1"),
            ("SORA_EMAIL", "ann@example.net"),
            ("SORA_QUICKSTART_OPTIONS", "--report-to 'ann"),
        ):
            self.assertRaisesRegex(Impossible, name, read_variables, NAMES | {name: value})
