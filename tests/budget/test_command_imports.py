"""The imports of `sora-admin` commands, which take most of their processor time."""

import subprocess
import sys
from pathlib import Path
from typing import Final

from twisted.trial import unittest

from sora.admin.cli import _COMMAND_LOCATIONS
from sora.app.processes.child_starter import list_child_modules
from sora.app.processes.fork_server import CHILD_MODULE
from sora.config.load import parse_configuration
from tests.support.long import long_test

MODULES: Final = sorted(
    {place.partition(":")[0] for place in _COMMAND_LOCATIONS.values()}
    | {"commands.recovery", "commands.search", "commands.trace"}
)
"""The modules of all commands. They delay imports that only some uses of a command need."""
SLOW_MODULES: Final = ("twisted", "OpenSSL", "cryptography", "psycopg2", "asyncio", "bcrypt", "ssl", "http.client")
MODULES_MAX: Final = 150
"""The number of modules after the import of one command, apart from those of Python, which differ by its version."""
SCRIPT: Final = """
import os, sys
import sora.admin.cli, sora.admin.client.server_caller
for name in sys.argv[2:]:
    if os.fork() == 0:
        __import__("sora.admin." + name)
        slow = [one for one in sys.argv[1].split() if one in sys.modules]
        count = sum(one.partition(".")[0] not in sys.stdlib_module_names for one in sys.modules)
        print(name, count, *slow, flush=True)
        os._exit(0)
    os.wait()
"""
LOCAL_COMMANDS: Final = (
    "config check",
    "config show",
    "dns example.org",
    "mailboxes list --help",
    "messages --help",
)
"""Commands that can do their work without a server."""
RUN_SCRIPT: Final = """
import contextlib, os, sys
from sora.admin.cli import main
for words in sys.argv[3:]:
    if os.fork() == 0:
        with contextlib.redirect_stdout(sys.stderr), contextlib.suppress(SystemExit):
            main(["--config", sys.argv[2], *words.split()])
        print(words, [one for one in sys.argv[1].split() if one in sys.modules], sep=": ", flush=True)
        os._exit(0)
    os.wait()
"""


def list_imported(*modules: str) -> set[str]:
    """Return all modules that a new process has after it has imported some."""
    script = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    return set(
        subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    )


class CommandImportTests(unittest.SynchronousTestCase):
    def test_local_admin_commands_import_no_slow_python_modules(self) -> None:
        config = Path(self.mktemp())
        config.write_text('[process]\nhostname = "mail.example.org"\n[autoconfig]\nservices = ["imaps://a.example"]\n')
        done = subprocess.run(
            [sys.executable, "-c", RUN_SCRIPT, " ".join(SLOW_MODULES), str(config), *LOCAL_COMMANDS],
            capture_output=True,
            text=True,
            check=True,
        )
        self.assertEqual(done.stdout.splitlines(), [f"{words}: []" for words in LOCAL_COMMANDS], done.stderr)

    @long_test
    def test_admin_command_modules_do_not_import_slow_libraries_such_as_twisted(self) -> None:
        done = subprocess.run(
            [sys.executable, "-c", SCRIPT, " ".join(SLOW_MODULES), *MODULES],
            capture_output=True,
            text=True,
            check=True,
        )
        lines = [line.split() for line in done.stdout.splitlines()]
        self.assertEqual([name for name, *_ in lines], MODULES, done.stderr)
        self.assertEqual([line for line in lines if len(line) > 2 or int(line[1]) > MODULES_MAX], [])

    @long_test
    def test_services_of_commands_do_not_import_the_caches_and_searches_of_servers(self) -> None:
        imported = list_imported("sora.app.wiring.services")
        self.assertEqual(imported & {"sora.auth.sessions", "sora.mail.searching.searcher"}, set())

    @long_test
    def test_workers_share_the_modules_of_their_services_with_the_fork_server(self) -> None:
        shared = list_imported(CHILD_MODULE, *list_child_modules(parse_configuration(""), None))
        self.assertLessEqual({"sora.app.wiring.server_services", "sora.app.processes.parsing_pool"}, shared)

    @long_test
    def test_only_a_process_that_builds_an_index_imports_numpy(self) -> None:
        modules = (
            "sora.app.wiring.servers",
            "sora.app.wiring.background",
            "sora.jobs.text_index",
            "sora.storage.word_index",
        )
        self.assertNotIn("numpy", list_imported(*modules))
