"""Tests of the section about the user directory."""

from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid

_TEXT = """
[directory]
domains = ["example.org"]
[directory.ldap]
urls = ["ldap://127.0.0.1"]
base = "dc=example,dc=org"
"""


class LdapFilterSettingTests(unittest.SynchronousTestCase):
    def test_config_refuses_an_ldap_filter_with_a_dovecot_or_postfix_placeholder(self) -> None:
        for name in ("filter", "group_filter"):
            for value in ("%s", "%u@example.org", "%{user}", "{username}", "?", "$"):
                with self.assertRaisesRegex(ConfigurationInvalid, f"ldap.{name}: has the placeholder"):
                    parse_configuration(f'{_TEXT}{name} = "(&(objectClass=person)(mail={value}))"')

    def test_ldap_filter_may_contain_literal_characters_such_as_a_percent_sign(self) -> None:
        for filter in ("(title=100%)", "(!(sAMAccountName=*$))", "(userPassword={SASL}*)"):
            self.assertEqual(parse_configuration(f'{_TEXT}filter = "{filter}"').directory.ldap.filter, filter)
