"""A sample message and a base class for running Sieve scripts in tests."""

from datetime import datetime, timedelta, timezone
from typing import Any

from twisted.trial import unittest

from sora.sieve.actions import Facts, FileAction
from sora.sieve.compile import compile_script
from sora.sieve.parse import ScriptFailed, ScriptInvalid
from sora.sieve.run import ScriptProgram, ScriptResult, ScriptRunContext, execute_scripts

NOW = datetime(2026, 3, 4, 15, 16, 17, tzinfo=timezone(timedelta(hours=1)))
"""A Wednesday."""

MESSAGE = b"""\
Return-Path: <roadrunner@acme.example.com>
Received: from a by b; Tue, 3 Mar 2026 23:30:00 -0100
Received: from c by a; Mon, 2 Mar 2026 10:00:00 +0000
Date: Tue, 1 Apr 1997 09:06:31 -0800 (PST)
From: Coyote <coyote@desert.example.org>
To: roadrunner@acme.example.com, "Bugs, B." <bugs+carrots@example.net>
Subject: I have a present for you
Message-ID: <one@desert.example.org>
X-Caffeine: C8H10N4O2

Look, I'm sorry about the whole anvil thing, and I really
didn't mean to try and drop it on you from the top of the
cliff.
""".replace(b"\n", b"\r\n")

MIXED = b"""\
From: a@example.org
Subject: parts
MIME-Version: 1.0
Content-Type: multipart/mixed; boundary=outer

before
--outer
Content-Type: text/plain; charset=iso-8859-1
Content-Transfer-Encoding: quoted-printable

gr=FCne Wiese
--outer
Content-Type: multipart/alternative; boundary=inner

--inner
Content-Type: text/html

<p>a <b>green</b> meadow</p>
--inner--
--outer
Content-Type: application/pdf; name="important.pdf"
Content-Disposition: attachment; filename*=utf-8''wichtig%C3%A4.pdf
Content-MD5: x
Content-Transfer-Encoding: base64

JVBERi0=
--outer--
behind
""".replace(b"\n", b"\r\n")


def make_run_context(**given: Any) -> ScriptRunContext:
    """Return a run context with the test defaults."""
    given.setdefault("envelope", {"from": ["coyote@desert.example.org"], "to": ["roadrunner+news@acme.example.com"]})
    given.setdefault("now", NOW)
    given.setdefault("max_execution_time", float("inf"))
    return ScriptRunContext(**given)


class ScriptTests(unittest.TestCase):
    """Runs scripts and checks their actions."""

    message = MESSAGE
    requires = ""
    """Extensions that every script of the class asks for."""
    facts: Facts = {}

    def compile(self, script: str) -> ScriptProgram:
        """Check a script; `requires` of the class stands before it."""
        names = ", ".join(f'"{name}"' for name in self.requires.split())
        head = f"require [{names}];" if names else ""
        return compile_script(f"{head}{script}".encode())

    def run_script(self, script: str, message: bytes | None = None, **given: Any) -> ScriptResult:
        """Run one script."""
        program = self.compile(script)
        given.setdefault("facts", self.facts)
        return execute_scripts([program], message or self.message, make_run_context(**given))

    def holds(self, test: str, message: bytes | None = None, **given: Any) -> bool:
        """Return whether a Sieve test is true for the message."""
        result = self.run_script(f"if {test} {{ discard; }}", message, **given)
        self.assertEqual(result.failures, ())
        return not isinstance(result.actions[-1], FileAction)

    def assert_true(self, *tests: str, **given: Any) -> None:
        """All of the tests hold."""
        for test in tests:
            self.assertTrue(self.holds(test, **given), test)

    def assert_false(self, *tests: str, **given: Any) -> None:
        """None of the tests holds."""
        for test in tests:
            self.assertFalse(self.holds(test, **given), test)

    def mailboxes(self, script: str, message: bytes | None = None, **given: Any) -> list[str]:
        """Return where a script files the message."""
        result = self.run_script(script, message, **given)
        self.assertEqual(result.failures, ())
        return [action.mailbox.name for action in result.actions if isinstance(action, FileAction)]

    def mistake(self, script: str) -> str:
        """Return the only compile error of a script, with its position."""
        with self.assertRaises(ScriptInvalid) as caught:
            self.run_script(script)
        self.assertEqual(len(caught.exception.mistakes), 1, str(caught.exception))
        return str(caught.exception)

    def failure(self, script: str, **given: Any) -> ScriptFailed:
        """Return the runtime error of a script, and assert that the message is kept."""
        result = self.run_script(script, **given)
        self.assertEqual([type(action) for action in result.actions], [FileAction])
        ((_, error),) = result.failures
        return error
