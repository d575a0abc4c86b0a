"""Tests of finding the line of a key in a TOML document."""

import tomllib

from twisted.trial import unittest

from sora.config.locate import TomlKeyLines

DOCUMENT = '''\
# [no] = "header"
top = 1
quoted."a b".c = """
x = 1
[y]
"""

[one]
list = [ # [
  1, "]",
  2,
]
after = { inner = 1 }

  [one."two three"]
  key = \'\'\'
z = 2\'\'\'
[[many]]
a = 1
[[many]]
a = 2
[[many.deep]]
b = "\\\\"
c = 'x = [ # '
d = 1
'''


class LinesTests(unittest.SynchronousTestCase):
    """`TomlKeyLines` follows the document as the parser does."""

    def test_line_number_of_each_config_key_is_found(self) -> None:
        tomllib.loads(DOCUMENT)
        lines = TomlKeyLines(DOCUMENT)
        expected = {
            ("top",): 2,
            ("quoted", "a b", "c"): 3,
            ("quoted",): 3,
            ("one",): 8,
            ("one", "list"): 9,
            ("one", "after"): 13,
            ("one", "after", "inner"): 13,
            ("one", "two three"): 15,
            ("one", "two three", "key"): 16,
            ("many", 0, "a"): 19,
            ("many", 1): 20,
            ("many", 1, "a"): 21,
            ("many", 1, "deep", 0, "b"): 23,
            ("many", 1, "deep", 0, "d"): 25,
        }
        self.assertEqual({key: lines.find_line(key) for key in expected}, expected)

    def test_looking_up_the_line_of_a_missing_config_key_returns_none(self) -> None:
        self.assertIs(TomlKeyLines("a = 1\n").find_line(("b", "c")), None)
