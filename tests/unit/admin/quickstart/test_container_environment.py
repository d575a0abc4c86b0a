"""The services of the container get the same variables from /etc/sora/environment as under systemd."""

import subprocess

from twisted.trial import unittest

from sora.admin.quickstart.container_environment import format_exports


def read_secret(text: str) -> str:
    """Return the variable SECRET as a shell has it after the commands for this file."""
    return subprocess.check_output(["sh", "-euc", f'{format_exports(text)}printf %s "$SECRET"']).decode()


class EnvironmentFileTests(unittest.SynchronousTestCase):
    def test_characters_of_the_shell_are_part_of_the_value(self) -> None:
        for value in ("two words", "pa$word", "a&b;c|d", "$(true)`true`", "it's", 'a"b"', "a #b", "~", "a=b", ""):
            self.assertEqual(read_secret(f"SECRET={value}\nOTHER='x'\n"), value)

    def test_quotes_escapes_and_outer_spaces_are_removed(self) -> None:
        for line, value in (
            ("  SECRET = a b \r\n", "a b"),
            ("export SECRET=a", "a"),
            (r"SECRET=' a\$ '", r" a\$ "),
            (r'SECRET="a\"\$\\\n"', r'a"$\\n'),
            ("SECRET=a\\\nb\\\\c\\ ", "ab\\c "),
            ('SECRET="a\nSECRET=b"', "a\nSECRET=b"),
        ):
            self.assertEqual(read_secret(line), value)

    def test_last_assignment_counts_and_other_lines_do_not(self) -> None:
        self.assertEqual(read_secret("SECRET=a\n# it's new\nSECRET=b\n\n#SECRET=c\n; SECRET=d\nfalse\n"), "b")
