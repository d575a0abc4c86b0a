"""The programs that choose, group and pause tests."""

import os
import random
import signal
import subprocess
import time
from functools import cache
from pathlib import Path

from twisted.trial import unittest

from tests import changes, run
from tests.durations import ModuleDurations
from tests.pauses import ProcessStatus, choose_processes, pause_processes, read_status
from tests.related import FILE_SUITES, SOURCE, SUITES, RelatedTestFinder, name_module
from tests.support import programs
from tests.support.long import is_long_test, long_test
from tests.support.needs import require

make_finder = cache(RelatedTestFinder)


class RelatedTests(unittest.SynchronousTestCase):
    def find_tests(self, file: str) -> list[str]:
        return make_finder().find_tests(name_module(str(SOURCE / "sora" / file)))

    def test_source_file_has_the_tests_that_mirror_it(self) -> None:
        found = self.find_tests("mail/delivery/deliver.py")
        self.assertIn("tests.unit.mail.delivery.test_deliver", found)
        self.assertNotIn("tests.unit.sieve.test_check", found)

    def test_files_that_no_test_imports_have_the_suite_of_their_folder(self) -> None:
        self.assertIn("tests.dialogs.test_imap_dialogs", self.find_tests("servers/imap/table.py"))
        self.assertIn(
            "tests.contract.store.test_messages", self.find_tests("storage/postgres/schema/functions/flags.sql")
        )

    def test_log_of_commands_has_the_test_that_no_password_is_logged(self) -> None:
        self.assertIn("tests.integration.processes.test_client_activity", self.find_tests("observe/command_log.py"))

    def test_changed_tests_dialogs_and_pages_have_the_tests_that_read_them(self) -> None:
        for file, test in (
            ("tests/unit/test_aio.py", "tests.unit.test_aio"),
            ("tests/ci/steps.py", "tests.unit.test_ci"),
            ("tests/dialogs/imap/general/new.txt", "tests.dialogs.test_imap_dialogs"),
            ("docs/operate/upgrade.md", "tests.unit.test_documentation"),
            ("src/sora/mail/delivery/deleted.py", "tests.unit.mail.delivery.test_deliver"),
        ):
            found = make_finder().find_affected_tests(file)
            self.assertIn(test, found)
            self.assertNotIn("tests.unit.sieve.test_check", found)

    def test_path_outside_the_source_is_refused(self) -> None:
        for path in (__file__, str(SOURCE / "sora/missing.py"), str(SOURCE / "sora")):
            self.assertRaises(ValueError, name_module, path)

    def test_each_listed_part_and_suite_exists(self) -> None:
        listed = SUITES | FILE_SUITES
        places = [SOURCE / part.replace(".", "/") for part in listed]
        places += [SOURCE.parent / suite.replace(".", "/") for suites in listed.values() for suite in suites]
        self.assertEqual([place for place in places if not (place.is_dir() or place.with_suffix(".py").is_file())], [])


class ChangeTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("git")
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.patch(changes, "CHECKOUT", self.folder)
        self.run_script("git init -b main; git config user.name Ann; git config user.email ann@example.org")
        self.commit_files("first", "second")
        self.run_script("git branch pushed; git branch --set-upstream-to pushed")

    def run_script(self, script: str) -> None:
        programs.run("sh", "-ec", script, home=self.folder)

    def commit_files(self, *names: str) -> None:
        self.run_script("; ".join(f"touch {name}; git add {name}; git commit -m {name}" for name in names))

    def test_change_has_unpushed_commits_and_new_and_deleted_files(self) -> None:
        self.commit_files("third", "fourth")
        self.run_script("rm first; touch 'new file'")
        self.assertEqual(changes.list_changed_files(changes.find_base()), ["first", "fourth", "new file", "third"])

    def test_change_is_the_last_commit_if_everything_is_pushed(self) -> None:
        self.assertEqual(changes.list_changed_files(changes.find_base()), ["second"])

    def test_unknown_base_is_refused(self) -> None:
        self.assertRaises(SystemExit, changes.find_base, "mian")


class DurationTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        file = Path(self.mktemp())
        file.write_text('{"short": {"a.new": 99}}')
        seconds = {"a.slow.Tests.test_1": 8, "b.slow.Tests.test_1": 6, "b.slow.Tests.test_2": 6, "b.quick.T.test_1": 3}
        ModuleDurations("short", file).record_run(seconds)
        self.durations, self.modules = ModuleDurations("short", file), ["a.new", "a.slow", "b.quick", "b.slow"]

    def test_package_with_the_longest_module_starts_first(self) -> None:
        self.assertEqual(self.durations.order_modules(self.modules), ["b.slow", "b.quick", "a.slow", "a.new"])

    def test_parts_have_each_module_once_and_take_equally_long(self) -> None:
        self.assertEqual(self.durations.divide_modules(self.modules, 2), [["b.slow"], ["b.quick", "a.slow", "a.new"]])


class SelectionTests(unittest.SynchronousTestCase):
    def test_mark_of_a_class_makes_all_its_tests_long_and_that_of_a_method_only_one(self) -> None:
        class Mixed(unittest.SynchronousTestCase):
            def test_short(self) -> None: ...

            @long_test
            def test_long(self) -> None: ...

        @long_test
        class Marked(Mixed): ...

        tests = [Mixed("test_short"), Mixed("test_long"), Marked("test_short")]
        self.assertEqual([is_long_test(test) for test in tests], [False, True, True])

    def test_single_module_is_divided_among_the_processors_by_classes(self) -> None:
        tests = [self, PauseTests("test_paused_process_continues_afterwards"), self]
        for processors, sizes in ((1, [3]), (2, [2, 1])):
            self.patch(run, "PROCESSORS", processors)
            self.assertEqual([len(group) for _, group in run.group_tests(tests)], sizes)


class PauseTests(unittest.SynchronousTestCase):
    def start_process(self) -> int:
        """Return the id of a waiting process. It is outside the run, so that nothing else pauses it."""
        process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, env={"PATH": os.environ["PATH"]}, cwd="/")
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process.pid

    def is_stopped_after_pause(self, *, is_stopped_meanwhile: bool) -> bool:
        pid = self.start_process()

        def wait_for_stop(_: float) -> None:
            os.waitpid(pid, os.WUNTRACED)
            if is_stopped_meanwhile:
                os.kill(pid, signal.SIGSTOP)

        self.patch(time, "sleep", wait_for_stop)
        pause_processes([pid], 1.0)
        status = read_status(pid)
        assert status is not None
        return status.is_stopped

    def test_paused_process_continues_afterwards(self) -> None:
        self.assertFalse(self.is_stopped_after_pause(is_stopped_meanwhile=False))

    def test_process_that_a_test_stops_during_a_pause_stays_stopped(self) -> None:
        self.assertTrue(self.is_stopped_after_pause(is_stopped_meanwhile=True))

    def test_pauses_hit_single_processes_whole_families_and_all_of_postgresql(self) -> None:
        parents = {10: 1, 11: 10, 12: 10, 13: 12}
        running = {pid: ProcessStatus(parent, pid >= 12, False, False) for pid, parent in parents.items()}
        chance = random.Random(1)  # noqa: S311
        chosen = {tuple(choose_processes(running, chance)) for _ in range(100)}
        self.assertEqual(chosen, {(10,), (11,), (10, 11, 12, 13), (12, 13)})
