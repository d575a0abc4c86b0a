"""Prints the tests of source files: `python -m tests.related FILE ...`. `make test FOR=FILE` runs them.

The tests of a file are the modules that import it, those that are named after it or after its folder, and the suite
that reaches its folder from outside. If there are none, they are the tests of the files that import it.
"""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import grimp

from tests.changes import find_base, list_changed_files

SOURCE: Final = Path(__file__).resolve().parents[1] / "src"
_LISTS_OF_NAMES: Final = ("tests.published", "tests.system.test_doors")
SUITES: Final = {
    "sora.admin.backup": ("tests.integration.recovery",),
    "sora.admin.commands": (*_LISTS_OF_NAMES, "tests.unit.admin.test_cli", "tests.budget.test_command_imports"),
    "sora.admin.move": ("tests.integration.cells",),
    "sora.admin_page": ("tests.integration.webmail.test_dashboard",),
    "sora.administration": (*_LISTS_OF_NAMES, "tests.unit.administration", "tests.unit.servers.admin_api"),
    "sora.app.cells": ("tests.integration.cells",),
    "sora.app.processes": ("tests.integration.processes",),
    "sora.directory": ("tests.integration.servers.test_user_directory",),
    "sora.embedded": ("tests.integration.embedded",),
    "sora.mail.selected": ("tests.dialogs",),
    "sora.migration": ("tests.unit.admin.migration",),
    "sora.net": ("tests.integration.net",),
    "sora.recovery": ("tests.integration.recovery",),
    "sora.self_service": ("tests.unit.administration", "tests.unit.servers"),
    "sora.servers.imap": ("tests.dialogs",),
    "sora.servers.jmap": ("tests.unit.servers.jmap",),
    "sora.servers.lmtp": ("tests.dialogs.test_lmtp_dialogs",),
    "sora.servers.proxy": ("tests.integration.proxy",),
    "sora.servers.user_api": _LISTS_OF_NAMES,
    "sora.storage.interfaces": ("tests.contract",),
    "sora.storage.postgres": ("tests.contract",),
    "sora.storage.postgres.cells": ("tests.integration.cells",),
    "sora.storage.postgres.moves": ("tests.integration.cells",),
    "sora.storage.s3": ("tests.integration.s3",),
    "sora.webmail": ("tests.integration.webmail",),
}
"""The tests that reach a part of the source through a protocol, a program or the whole store, without importing it."""
_ACTIVITY: Final = "tests.integration.processes.test_client_activity"
FILE_SUITES: Final = {
    "sora.administration.operations.connections": (_ACTIVITY,),
    "sora.administration.operations.debugging": (_ACTIVITY,),
    "sora.core.processes.client_activity": (_ACTIVITY,),
    "sora.observe.command_log": (_ACTIVITY,),
    "sora.observe.tally": (_ACTIVITY,),
    "sora.servers.imap.command_subject": (_ACTIVITY,),
    "sora.servers.jmap.calls.call_subject": (_ACTIVITY,),
    "sora.servers.pop3": (_ACTIVITY,),
}
"""The same for single files, beside the suite of their folder."""


class RelatedTestFinder:
    """Finds the tests of modules of the source."""

    def __init__(self) -> None:
        self._imports = grimp.build_graph("sora", "tests", cache_dir=None)
        self._tests = {name for name in self._imports.modules if name.rpartition(".")[2].startswith("test_")}

    def find_tests(self, module: str) -> list[str]:
        """Return the names of the test modules of a source file, which is named as `name_module` does it."""
        layer, seen = {module}, {module}
        while layer and not (found := {test for name in layer for test in self._find_own_tests(name)}):
            layer = {user for name in layer for user in self._list_importers(name)} - seen
            seen |= layer
        return sorted(found)

    def find_affected_tests(self, file: str) -> set[str]:
        """Return the test modules for a change of any file, whose path is relative to the checkout."""
        module = ".".join(Path(file).with_suffix("").parts).removesuffix(".__init__")
        if _is_within(module, "src"):
            return set(self.find_tests(module.removeprefix("src.")))
        if not _is_within(module, "tests"):
            # The manual, the examples and the packages have their tests at the top of `tests/unit`.
            mirror = f"tests.unit.{module.partition('.')[0]}".replace(".docs", ".docs_generator")
            return {test for test in self._tests if test.rpartition(".")[0] in ("tests.unit", mirror)}
        if module in self._imports.modules:
            return self._tests & {module, *self._imports.find_downstream_modules(module)}
        # A file with data, such as a dialog, is read by the tests of its package.
        package = max(name for name in self._imports.modules if _is_within(module, name))
        return {test for test in self._tests if test.rpartition(".")[0] == package}

    def _find_own_tests(self, module: str) -> set[str]:
        folder, _, stem = module.rpartition(".")
        mirror = f"tests.unit{folder.removeprefix('sora')}"
        nearest_part = max((part for part in SUITES if _is_within(module, part)), default="")
        suites = (*SUITES.get(nearest_part, ()), *FILE_SUITES.get(module, ()))
        importers = self._list_importers(module)
        return {
            test
            for test in self._tests
            if test in importers
            or test.endswith(f".test_{stem}")
            or test.rpartition(".")[0] == mirror
            or any(_is_within(test, suite) for suite in suites)
        }

    def _list_importers(self, module: str) -> set[str]:
        return self._imports.find_modules_that_directly_import(module) if module in self._imports.modules else set()


def _is_within(module: str, package: str) -> bool:
    return f"{module}.".startswith(f"{package}.")


def name_module(file: str) -> str:
    """Return the dotted name of a file of the source. Raises `ValueError` for any other path."""
    path = Path(file).resolve()
    if not path.is_file() or not path.is_relative_to(SOURCE):
        raise ValueError(f"{file} is no source file. FOR= takes paths such as src/sora/aio.py, and ONLY= takes tests.")
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts)


def find_related_tests(files: Sequence[str]) -> list[str]:
    """Return the test modules of some source files. Ends the program if a file is unknown or has none."""
    if not files:
        return []
    finder, tests = RelatedTestFinder(), set()
    for file in files:
        try:
            found = finder.find_tests(name_module(file))
        except ValueError as error:
            sys.exit(str(error))
        if not found:
            sys.exit(f"no test is related to {file}")
        tests.update(found)
    return sorted(tests)


def find_changed_tests(base_name: str) -> list[str]:
    """Return the test modules of all files that have changed since a commit, which `find_base` chooses."""
    finder = RelatedTestFinder()
    files = list_changed_files(find_base(base_name))
    return sorted({test for file in files for test in finder.find_affected_tests(file)})


if __name__ == "__main__":
    sys.stdout.writelines(f"{test}\n" for test in find_related_tests(sys.argv[1:]))
