"""The scripts that choose and fetch a Python. Nothing is downloaded here."""

import ast
import subprocess
import sys
import tempfile
from datetime import date
from pathlib import Path

from scripts import fetch_python
from twisted.trial import unittest

from tests.support.programs import CHECKOUT

SYSTEM_FOLDERS = ("scripts", "debian", "requirements", "etc/cluster", "tests/ci")


class PythonScriptTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def add_program(self, name: str, script: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / name).chmod(0o755)

    def choose_python(self, *arguments: str) -> tuple[str, str]:
        (self.folder / "bin").mkdir(exist_ok=True)
        script = (CHECKOUT / "scripts/choose-python.sh").read_text().replace("exec echo", "exec /bin/echo")
        command, environment = ["/bin/sh", "-c", script, "sh", *arguments], {"PATH": "bin"}
        done = subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)
        return done.stdout.strip(), done.stderr

    def test_python_is_fetched_only_if_the_host_has_none_that_is_new_enough(self) -> None:
        self.add_program("bin/python3", '[ "$1" != -c ] && echo "ran $*" >&2')
        python, said = self.choose_python()
        self.assertEqual(
            (python, said.splitlines()[-1]), (".python/bin/python3", "ran scripts/fetch_python.py .python")
        )
        self.add_program(".python/bin/python3", "")
        self.assertEqual(self.choose_python(), (".python/bin/python3", ""))
        self.add_program("bin/python3.15", "")
        self.assertEqual(self.choose_python(), ("python3.15", ""))

    def test_named_python_that_is_too_old_is_refused(self) -> None:
        self.add_program("bin/old", "exit 1")
        python, said = self.choose_python("old")
        self.assertEqual(python, "")
        self.assertIn("needs Python 3.14 or newer, and old is not", said)

    def test_folder_with_other_files_is_not_replaced(self) -> None:
        (self.folder / "notes").touch()
        command = [sys.executable, fetch_python.__file__, self.folder]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertIn("has other files", done.stderr)
        self.assertEqual((done.returncode, [path.name for path in self.folder.iterdir()]), (1, ["notes"]))

    def test_fetched_python_keeps_what_a_server_needs_and_uses_the_hosts_files(self) -> None:
        kept = [
            "bin/python3.14",
            "lib/libssl.so.3",
            "lib/python3.14/lib-dynload/_ssl.so",
            "lib/python3.14/unittest/a.py",
        ]
        unused = ["bin/openssl", "lib/python3.14/lib-dynload/_tkinter.so", "share/man/a", "ssl/certs/a"]
        for name in (*kept, *unused):
            self.add_program(name, "")
        fetch_python.remove_unused(self.folder)
        self.assertEqual([name for name in (*kept, *unused) if (self.folder / name).exists()], kept)
        fetch_python.use_host(self.folder)
        links = [str((self.folder / name).readlink()) for name in ("ssl/certs", "share/zoneinfo")]
        self.assertEqual(links, ["/etc/ssl/certs", "/usr/share/zoneinfo"])
        self.assertFalse((self.folder / "ssl/cert.pem").readlink().is_relative_to(self.folder))

    def test_python_without_its_own_openssl_gets_no_folder_for_certificates(self) -> None:
        fetch_python.use_host(self.folder)
        self.assertEqual([path.name for path in self.folder.iterdir()], ["share"])

    def test_audit_fails_from_half_a_year_before_the_support_of_openssl_ends(self) -> None:
        fetch_python.check_support(date(2029, 10, 6))
        error = self.assertRaises(SystemExit, fetch_python.check_support, date(2029, 10, 8))
        self.assertIn("only until 2030-04-08", str(error))

    def test_files_for_the_systems_python_have_the_syntax_of_3_11(self) -> None:
        files = [file for folder in SYSTEM_FOLDERS for file in (CHECKOUT / folder).glob("*.py")]
        self.assertIn(Path(fetch_python.__file__), files)
        for file in files:
            ast.parse(file.read_text(), file, feature_version=(3, 11))
