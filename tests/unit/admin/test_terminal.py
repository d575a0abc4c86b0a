"""Tests of terminal output: control characters, colours, tables and progress."""

import io
import os
import re
import shutil
import sys
from pathlib import Path

import click
from twisted.trial import unittest

from sora.admin import terminal
from sora.admin.terminal import TerminalProgress, TerminalTable, print_content, print_json, print_note, print_text

HOSTILE_TEXT = "\x1b]0;title\x07\x9b2J\u202egnp.exe\ud83d"
"""Sets the title, clears the screen, reverses the text direction and ends with a lone surrogate."""


class Output(io.TextIOWrapper):
    """A stream that may be a terminal."""

    def __init__(self, *, terminal: bool) -> None:
        super().__init__(io.BytesIO(), "utf-8", write_through=True)
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal

    @property
    def written(self) -> str:
        buffer = self.buffer
        assert isinstance(buffer, io.BytesIO)
        return buffer.getvalue().decode()


class TerminalTests(unittest.SynchronousTestCase):
    """Both streams."""

    def streams(self, *, terminal: bool, width: int = 80) -> tuple[Output, Output]:
        out, err = Output(terminal=terminal), Output(terminal=terminal)
        self.patch(sys, "stdout", out)
        self.patch(sys, "stderr", err)
        self.patch(shutil, "get_terminal_size", lambda: os.terminal_size((width, 24)))
        return out, err

    def test_cli_never_prints_control_characters(self) -> None:
        for is_terminal in (True, False):
            out, err = self.streams(terminal=is_terminal)
            print_text(HOSTILE_TEXT)
            print_note(HOSTILE_TEXT)
            print_json({"subject": HOSTILE_TEXT})
            TerminalTable("", "").add_rows([(HOSTILE_TEXT, "x")])
            for written in (out.written, err.written):
                self.assertFalse([one for one in written if not one.isprintable() and one != "\n"], written)
            self.assertIn("\\u001b", out.written)

    def test_cli_prints_colours_only_to_a_terminal_that_allows_them(self) -> None:
        plain = "a\nb\n", "sora-admin: warning: c\n"
        for is_terminal, environment, coloured in (
            (True, {"TERM": "xterm"}, True),
            (True, {"TERM": "xterm", "NO_COLOR": "1"}, False),
            (True, {"TERM": "dumb"}, False),
            (False, {"TERM": "xterm"}, False),
        ):
            with self.subTest(terminal=is_terminal, environment=environment):
                self.patch(os, "environ", environment)
                out, err = self.streams(terminal=is_terminal)
                TerminalTable("a").add_rows([("b",)])
                print_note("warning: c")
                self.assertEqual((out.written, err.written) != plain, coloured)
                self.assertEqual((click.unstyle(out.written), click.unstyle(err.written)), plain)

    def test_cli_prints_a_message_raw_to_a_pipe_but_sanitized_to_a_terminal(self) -> None:
        out, _ = self.streams(terminal=False)
        print_content(b"\x1b[2J\r\n\xff")
        self.assertEqual(out.buffer.getvalue(), b"\x1b[2J\r\n\xff")  # type: ignore[attr-defined]
        out, _ = self.streams(terminal=True)
        print_content(b"\x1b[2J\r\n")
        self.assertEqual(out.written, " [2J\n")

    def test_cli_truncates_a_wide_table_on_a_terminal_but_not_in_a_pipe(self) -> None:
        rows = [("a" * 50, 1, "b" * 30), ("c", 200, "漢字")]
        out, _ = self.streams(terminal=True, width=40)
        TerminalTable("name", "count", "", right=(1,)).add_rows(rows)
        lines = out.written.splitlines()
        self.assertEqual(max(map(terminal.measure_width, lines)), 40)
        self.assertIn("…", lines[1])
        out, _ = self.streams(terminal=False, width=40)
        table = TerminalTable("name", "count", "", right=(1,))
        table.add_rows(rows[:1])
        table.add_rows(rows[1:])
        first, second = f"{'name':50}  count", f"{'a' * 50}      1  {'b' * 30}"
        self.assertEqual(out.written.splitlines(), [first, second, f"{'c':50}    200  漢字"])

    def test_cli_prints_only_through_the_module_that_sanitizes_output(self) -> None:
        """All output passes through the one module that sanitizes it."""
        folder = Path(terminal.__file__).parents[1]
        writes = re.compile(r"click\.(?:echo|secho|style)\(|\bprint\(|std(?:out|err)\.write")
        found = [
            f"{file.relative_to(folder)}: {line.strip()}"
            for package in ("admin", "host", "migration")
            for file in (folder / package).rglob("*.py")
            for line in file.read_text().splitlines()
            if writes.search(line) and file.name != "terminal.py"
        ]
        # These write only figures, a line end, a byte-order mark, and rows whose cells are sanitized.
        constant = ("\\r\\x1b[K", "echo(err=True)", "write(BYTE_ORDER_MARK)", "write(format_csv_rows(")
        self.assertEqual([one for one in found if not any(text in one for text in constant)], [])

    def test_cli_shows_a_progress_bar_only_on_a_terminal(self) -> None:
        _, err = self.streams(terminal=False)
        with TerminalProgress("bodies", 4) as progress:
            progress.show(2)
        self.assertEqual(err.written, "")
        _, err = self.streams(terminal=True)
        with TerminalProgress("bodies", 4) as progress:
            progress.show(2)
        self.assertIn(f"bodies: [{'#' * 15}{'-' * 15}] 2 of 4", err.written)
        self.assertTrue(err.written.endswith("\r\x1b[K"))
