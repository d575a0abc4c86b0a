"""Sieve tests give the same results as in Dovecot's Pigeonhole, where both follow the RFCs."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from twisted.trial import unittest

from sora.core import limits
from sora.sieve.actions import FileAction
from sora.sieve.compile import compile_script
from sora.sieve.run import execute_scripts
from tests.support.needs import require
from tests.unit.sieve.scripts import MESSAGE, MIXED, make_run_context

EXTENSIONS = (
    "body relational comparator-i;ascii-numeric date index mime envelope subaddress encoded-character fileinto copy"
)
SETTINGS = """\
mail_home = {home}
mail_location = maildir:{home}/Maildir
base_dir = {home}/run
log_path = {home}/log
ssl = no
protocols =
mail_uid = {user}
mail_gid = {group}
first_valid_uid = 1
plugin {{
  sieve_max_actions = 0
  recipient_delimiter = +
}}
"""
MALFORMED = b"""\
From: boss@
To: "a b"@example.org, someone@[192.0.2.1]
Cc: @example.org
Subject: =?utf-8?q?Gr=C3=BC=C3=9Fe?=
\tund mehr
X-Empty:
Date: Tue, 1 Apr 1997 09:06:31 -0800

text
""".replace(b"\n", b"\r\n")


def make_sieve_tests() -> list[str]:
    """Return Sieve test expressions of all kinds."""
    found = [
        f'{test} {match} "{name}" "{key}"'
        for name in ("from", "to", "cc")
        for test in ("header", "address", "address :localpart", "address :domain", "address :user", "address :detail")
        for match, key in (
            (":is", ""),
            (":contains", ""),
            (":matches", "?*"),
            (":is", "boss"),
            (":contains", "example"),
        )
    ]
    found += [
        f'header {match} "{name}" "{key}"'
        for name in ("subject", "x-empty", "x-none")
        for match, key in ((":is", ""), (":contains", ""), (":contains", "Grüße und mehr"), (":matches", "*present*"))
    ]
    found += [
        f'body {transform} {match} "{key}"'
        for transform in ("", ":raw", ':content "text"', ':content "multipart"', ':content "application"')
        for match, key in ((":contains", ""), (":contains", "anvil"), (":contains", "meadow"), (":contains", "grüne"))
    ]
    found += [
        f'date {zone} "date" "{part}" "{key}"'
        for zone in (":originalzone", ':zone "+0530"')
        for part, key in (("hour", "09"), ("zone", "-0800"), ("weekday", "2"), ("iso8601", "1997-04-01T22:36:31+05:30"))
    ]
    found += [
        f'header :mime {where} {part} "content-type" "{key}"'
        for where in ("", ":anychild")
        for part, key in ((":type", "multipart"), (":subtype", "html"), (":contenttype", "text/plain"))
    ]
    return [*found, 'envelope :detail "to" "news"', 'header :count "eq" :comparator "i;ascii-numeric" "received" "2"']


class PigeonholeTests(unittest.SynchronousTestCase):
    """One script with many tests, run by sora and by Pigeonhole."""

    def test_sieve_conditions_give_the_same_results_as_in_dovecot_pigeonhole(self) -> None:
        require("sieve-test")
        self.patch(limits, "SIEVE_ACTIONS_MAX", 1_000)
        home = Path(tempfile.mkdtemp(prefix="sora-sieve-"))
        self.addCleanup(shutil.rmtree, home, ignore_errors=True)
        user, group = (os.getuid(), os.getgid()) if os.getuid() else (65534, 65534)
        (home / "dovecot.conf").write_text(SETTINGS.format(home=home, user=user, group=group))
        requires = ", ".join(f'"{name}"' for name in EXTENSIONS.split())
        every = make_sieve_tests()
        lines = [f'if {test} {{ fileinto :copy "yes{number}"; }}' for number, test in enumerate(every)]
        script = "\n".join([f"require [{requires}];", *lines])
        (home / "script.sieve").write_text(script)
        around = make_run_context()
        for message in (MESSAGE, MIXED, MALFORMED):
            (home / "message").write_bytes(message)
            if not os.getuid():
                for path in (home, *home.rglob("*")):
                    os.chown(path, user, group)
            done = subprocess.run(
                ["sieve-test", "-c", "dovecot.conf", "-r", around.envelope["to"][0], "script.sieve", "message"],
                check=False,
                cwd=home,
                env={**os.environ, "HOME": str(home)},
                capture_output=True,
                text=True,
                timeout=60,
            )
            self.assertIn("final result: success", done.stdout + done.stderr)
            theirs = {every[int(number)] for number in re.findall(r"folder: yes(\d+)", done.stdout)}
            result = execute_scripts([compile_script(script.encode())], message, around)
            ours = {
                every[int(one.mailbox.name[3:])]
                for one in result.actions
                if isinstance(one, FileAction) and not one.is_keep
            }
            self.assertEqual(ours, theirs)
