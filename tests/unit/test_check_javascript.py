"""Which JavaScript files `make check` gives to ESLint and tsc, and which of tsc's messages count."""

from pathlib import Path

from scripts import check_javascript
from scripts.check_javascript import find_deleted_names, read_unchecked, select_new_scripts, select_type_errors
from twisted.trial import unittest

OLD, MOVED, NEW = Path("a/page.js"), Path("b/page.js"), Path("c/page.js")


class JavaScriptCheckTests(unittest.SynchronousTestCase):
    def test_list_of_unchecked_files_does_not_grow(self) -> None:
        self.assertLessEqual(len(read_unchecked()), 233)

    def test_moved_file_stays_unchecked(self) -> None:
        self.assertEqual(select_new_scripts({MOVED}, {OLD}), [])
        self.assertEqual(find_deleted_names({MOVED}, {OLD}), [])

    def test_new_file_with_the_name_of_a_listed_one_is_checked(self) -> None:
        self.assertEqual(select_new_scripts({OLD, NEW}, {OLD}), [NEW])
        self.assertEqual(select_new_scripts({MOVED, NEW}, {OLD}), [MOVED, NEW])

    def test_deleted_file_must_leave_the_list(self) -> None:
        self.assertEqual(find_deleted_names({OLD}, {OLD, MOVED}), ["page.js"])

    def test_only_type_errors_in_unchecked_files_are_left_out(self) -> None:
        kept = [f"{NEW}(2,1): error TS2322: wrong\n  because", "error TS5083: no settings"]
        output = "\n".join([f"{OLD}(1,1): error TS7006: any\n  because", *kept, ""])
        self.assertEqual(select_type_errors(output, {OLD}), kept)

    def test_node_is_needed_only_for_a_new_file(self) -> None:
        scripts = {OLD}
        self.patch(check_javascript, "list_scripts", lambda: scripts)
        self.patch(check_javascript, "read_unchecked", lambda: {OLD})
        self.patch(check_javascript.shutil, "which", lambda _: None)
        check_javascript.main()
        scripts.add(NEW)
        with self.assertRaisesRegex(SystemExit, "must check c/page.js: install Node.js"):
            check_javascript.main()
