"""A setting is changed in every spelling of TOML, and comments stay."""

import re
import tomllib

import tomlkit
from twisted.trial import unittest

from sora.core.errors import ConfigurationInvalid
from sora.host.setup.toml_editing import SettingValue, set_setting

DOMAINS = ("tls", "letsencrypt", "domains")
LONG_LIST = '[tls.letsencrypt]\ndomains = [\n  "a", # first\n  "b", # second\n]\n'
SPELLINGS = [
    '[tls.letsencrypt]\ndomains = ["a", "b"] # mine\n\n# next\n[relay]\n',
    '[tls.letsencrypt]\r\n# mine\r\ndomains = ["a", "b"]\r\n',
    '[tls.letsencrypt]\ndomains = [ # mine\n  "a"\n  , "b"\n]',
    '[tls.letsencrypt]\ndomains = [\n  "a",\n  "b"\n  # mine\n]',
    "  [ 'tls' . \"letsencrypt\" ] # mine\n\t'domains'=['a','b',]",
    'tls.letsencrypt.domains = ["a", "b"] # mine\n[relay]\n',
    'tls.letsencrypt.domains = ["a", "b"] # mine\nrelay.x = 1\ntls.x = 1\ntls.letsencrypt.x = 1',
    '[tls]\nletsencrypt.domains = ["a", "b"] # mine\nx = 1\nletsencrypt.x = 1\n',
    '[tls]\nletsencrypt = { domains = ["a", "b"], x = 1 } # mine\n',
    'tls = {letsencrypt = {domains = ["a", "b"]}} # mine\n',
    'tls = { letsencrypt.domains = ["a", "b"], letsencrypt.x = 1 } # mine\n',
    '[tls.letsencrypt]\ndomains = ["a", "b"] # mine\n[relay]\n[tls]\nx = 1\n[other]\n[tls.more]\n',
    '[relay]\nx = """\n[tls.letsencrypt]\ndomains = []\n"""\n[tls.letsencrypt]\ndomains = ["a", "b"] # mine',
    "tls = {} # mine",
    "# mine",
]


class SetSettingTests(unittest.SynchronousTestCase):
    def assert_set_in_all_spellings(self, keys: tuple[str, ...], value: SettingValue) -> None:
        for text in SPELLINGS:
            changed = set_setting(text, keys, value)
            found = tomllib.loads(changed)
            for key in keys:
                found = found[key]
            self.assertEqual((found, re.findall(r"# \w+", changed)), (value, re.findall(r"# \w+", text)), changed)
            self.assertEqual(set_setting(changed, keys, value), changed)

    def test_list_gets_other_values(self) -> None:
        for domains in ("abc", "cab", "a", "b", "cb", "ba", ""):
            self.assert_set_in_all_spellings(DOMAINS, list(domains))

    def test_setting_is_added_to_its_section(self) -> None:
        self.assert_set_in_all_spellings(("tls", "letsencrypt", "email"), 'a"ü@example.org')
        self.assert_set_in_all_spellings(("tls", "enabled"), True)

    def test_missing_section_is_added(self) -> None:
        self.assert_set_in_all_spellings(("tls", "mail.example.org", "addr"), "unix:/run/x")
        self.assert_set_in_all_spellings(("doctor", "report_to"), "root")

    def test_comments_stay_with_the_values_of_a_list(self) -> None:
        self.assertEqual(set_setting(LONG_LIST, DOMAINS, ["a", "b", "c"]), LONG_LIST.replace("\n]", '\n  "c",\n]'))
        self.assertEqual(set_setting(LONG_LIST, DOMAINS, ["c", "b"]), LONG_LIST.replace('"a"', '"c"'))
        self.assertEqual(set_setting(LONG_LIST, DOMAINS, ["b"]), LONG_LIST.replace('  "a", # first\n', ""))

    def test_new_setting_does_not_part_the_next_section_from_its_comment(self) -> None:
        text = "[relay]\nx = 1\n\n# Reports\n[doctor]\n"
        self.assertEqual(set_setting(text, ("relay", "y"), True), text.replace("1\n", "1\ny = true\n"))

    def test_edit_that_would_change_another_setting_is_refused(self) -> None:
        parse = tomlkit.parse
        self.patch(tomlkit, "parse", lambda text: parse(text + "x = 1\n"))
        with self.assertRaisesRegex(ConfigurationInvalid, r"set tls.letsencrypt.domains = \[\]"):
            set_setting(LONG_LIST, DOMAINS, [])
