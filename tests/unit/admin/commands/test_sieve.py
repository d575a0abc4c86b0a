"""`sora-admin sieve`."""

import json

from tests.support.long import long_test
from tests.unit.admin.cli_case import USER, CliTestCase
from tests.unit.admin.client.caller_cases import RemoteCliTestCase, RunningServerTestCase


class SieveTests(CliTestCase):
    """Scripts as operators manage them."""

    def setUp(self) -> None:
        super().setUp()
        self.create()

    def file(self, text: str) -> str:
        path = self.folder / "a.sieve"
        path.write_text(text)
        return str(path)

    def sieve(self, *arguments: str, stdin: str | None = None) -> str:
        return self.run_ok("sieve", *arguments, "-c", str(self.config), "--email", USER, stdin=stdin)

    def test_sieve_check_reports_errors_with_line_and_column(self) -> None:
        file = self.file('keep;\nfileinto "x";\n')
        result = self.admin("sieve", "check", file)
        said = 'fileinto needs require "fileinto" at the beginning of the script'
        self.assertEqual((result.exit_code, result.stdout), (1, f"{file}:2:1: {said}\n"))
        result = self.admin("sieve", "check", "--json", file)
        self.assertEqual(json.loads(result.stdout), [{"file": file, "line": 2, "column": 1, "message": said}])
        self.assertEqual(self.run_ok("sieve", "check", self.file("keep;")), "no errors\n")

    def test_sieve_check_refuses_a_script_that_requires_a_disabled_extension(self) -> None:
        self.config.write_text('[sieve]\nenabled_extensions = ["fileinto"]\n')
        result = self.admin("sieve", "check", "-c", str(self.config), self.file('require "vacation";'))
        self.assertIn("the extension 'vacation' is not available on this server", result.stdout)

    def test_cli_can_store_and_activate_and_delete_sieve_scripts(self) -> None:
        self.sieve("put", "--name", "one", "--activate", self.file("keep;\n"))
        self.sieve("put", "-", stdin="stop;")
        self.assertEqual(self.sieve("show", "--name", "one"), "keep;\n")
        lines = self.sieve("list").splitlines()
        self.assertEqual([line.split()[:2] for line in lines], [["main", "5"], ["*", "one"]])
        self.sieve("activate", "--name", "main")
        self.sieve("delete", "--name", "one")
        self.sieve("deactivate")
        self.assertEqual([row["active"] for row in json.loads(self.sieve("list", "--json"))], [False])

    def test_invalid_sieve_script_is_not_stored(self) -> None:
        result = self.admin("sieve", "put", "-c", str(self.config), "--email", USER, self.file("beam;"))
        self.assertEqual(
            (result.exit_code, result.stderr), (1, "sora-admin: line 1, column 1: beam is not a command\n")
        )
        self.assertEqual(self.sieve("list"), "")

    def test_renamed_sieve_script_stays_active(self) -> None:
        self.sieve("put", "--name", "one", "--activate", self.file("keep;\n"))
        self.sieve("put", "--name", "two", self.file("stop;\n"))
        self.assertEqual(self.sieve("rename", "--old", "one", "--new", "three"), "renamed one to three\n")
        rows = {row["name"]: row["active"] for row in json.loads(self.sieve("list", "--json"))}
        self.assertEqual(rows, {"three": True, "two": False})
        self.assertEqual(self.sieve("show", "--name", "three"), "keep;\n")
        wrong = self.admin("sieve", "rename", "--email", USER, "--old", "two", "--new", "three", "-c", str(self.config))
        self.assertEqual(wrong.exit_code, 1)

    def test_cli_shows_the_last_failure_of_a_sieve_script(self) -> None:
        self.sieve("put", self.file("keep;"))
        account = self.successResultOf(self.storage.store.accounts.read_account(USER)).id
        self.successResultOf(self.storage.store.scripts.save_failure(account, "main", "line 7: no"))
        self.assertIn("main: line 7: no", self.sieve("log"))
        self.assertIn("failed at", self.sieve("list"))


class RemoteSieveTests(SieveTests, RemoteCliTestCase):
    """Sieve commands through the HTTP API."""


@long_test
class RunningServerSieveTests(SieveTests, RunningServerTestCase):
    """Filter scripts, by way of the server."""
