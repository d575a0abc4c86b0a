"""The variables of the mail host's container."""

from twisted.trial import unittest

from sora.admin.quickstart.container import read_variables
from sora.core.errors import Impossible

NAMES = {"SORA_DOMAIN": "Example.org\r", "SORA_HOSTNAME": "mail.example.org"}


class HostVariableTests(unittest.SynchronousTestCase):
    def test_two_names_are_enough(self) -> None:
        variables = read_variables(NAMES)
        self.assertEqual((variables.email, variables.options), ("postmaster@example.org", []))

    def test_missing_or_wrong_value_is_refused_with_its_name(self) -> None:
        for name, value in (
            ("SORA_DOMAIN", " "),
            ("SORA_DOMAIN", "https://example.org"),
            ("SORA_HOSTNAME", "192.0.2.1"),
            ("SORA_EMAIL", "ann@example.net"),
            ("SORA_QUICKSTART_OPTIONS", "--report-to 'ann"),
        ):
            self.assertRaisesRegex(Impossible, name, read_variables, NAMES | {name: value})
