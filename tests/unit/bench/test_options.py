"""The benchmark refuses wrong options before it starts a server."""

import contextlib
import io
from pathlib import Path

from bench.__main__ import _parse_arguments
from twisted.trial import unittest


class BenchmarkOptionTests(unittest.SynchronousTestCase):
    def test_wrong_options_are_refused_with_their_reason(self) -> None:
        missing = f"{self.mktemp()}/missing"
        for arguments, reason in (
            (["--agree", "2"], "--agree does not apply"),
            (["--list"], "--list does not apply"),
            (["--checkout", missing], "has no .venv"),
            (["--json", missing], "is not a directory"),
            (["--settings", missing], "cannot read"),
            (["--settings", __file__], "cannot read"),
        ):
            with contextlib.redirect_stderr(io.StringIO()) as errors, self.assertRaises(SystemExit):
                _parse_arguments(["--instructions", *arguments])
            self.assertIn(reason, errors.getvalue())

    def test_relative_checkout_becomes_absolute(self) -> None:
        checkout = Path(self.mktemp())
        (checkout / ".venv/bin/python").mkdir(parents=True)
        options = _parse_arguments(["--instructions", "--checkout", str(checkout), "--json", "counts.json"])
        self.assertEqual(options.checkout, Path.cwd() / checkout)

    def test_other_modes_keep_their_options(self) -> None:
        self.assertEqual(_parse_arguments(["--agree", "2"]).agree, 2)
