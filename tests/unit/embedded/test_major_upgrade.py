"""Bringing the embedded PostgreSQL's data to a new major version: what is changed in the dump, and when it is tried."""

import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.embedded import major_upgrade as moves
from sora.embedded.binaries import PostgresBinaries
from sora.embedded.home import SystemAccount

ROWS = """COPY public.notes (text) FROM stdin;
ALTER TABLE ONLY public.notes ALTER COLUMN text SET (pg_attver=1);
\\.
"""


def filtered(dump: str) -> str:
    """Return what reaches the new server of a dump."""
    done = subprocess.run(
        ["sed", moves._WITHOUT_COLUMN_VERSION], input=dump, capture_output=True, text=True, check=True
    )
    return done.stdout


class DumpTests(unittest.TestCase):
    """Minor releases of November 2026 give each column an option that servers from before do not know."""

    def test_postgresql_upgrade_removes_the_pg_attver_parameter_from_the_dump(self) -> None:
        for column in ("id", '"a name"', '"SET (x"'):
            with self.subTest(column=column):
                statement = f"ALTER TABLE ONLY public.notes ALTER COLUMN {column} SET (pg_attver=22228488);\n"
                self.assertEqual(filtered(f"BEGIN;\n{statement}COMMIT;\n"), "BEGIN;\nCOMMIT;\n")

    def test_postgres_upgrade_removes_the_column_option_pg_attver_and_keeps_the_other_options(self) -> None:
        for given, kept in (
            ("n_distinct=3, pg_attver=7", "n_distinct=3"),
            ("pg_attver=7, n_distinct=3", "n_distinct=3"),
            ("n_distinct=3, pg_attver=7, n_distinct_inherited=4", "n_distinct=3, n_distinct_inherited=4"),
            ("n_distinct=3", "n_distinct=3"),
        ):
            with self.subTest(given=given):
                start = "ALTER TABLE ONLY public.notes ALTER COLUMN id SET"
                self.assertEqual(filtered(f"{start} ({given});\n"), f"{start} ({kept});\n")

    def test_postgres_upgrade_does_not_rewrite_table_rows_that_look_like_sql(self) -> None:
        self.assertEqual(filtered(ROWS * 2), ROWS * 2)

    def test_downgrade_to_postgres_16_removes_builtin_locales_from_the_dump(self) -> None:
        scripts: list[str] = []

        async def record_script(_: moves.VersionMove, command: list[str]) -> None:
            scripts.append(command[2])

        self.patch(moves.VersionMove, "_run_program", record_script)
        server: Any = SimpleNamespace(socket_dir="/absent", port=1)
        former, home = PostgresBinaries(Path("/former"), 18), Path("/absent")
        for major in (16, 17):
            target = PostgresBinaries(Path("/target"), major)
            move = moves.VersionMove(None, home, SystemAccount("", -1, -1), former, target, home, {})
            self.successResultOf(Deferred.fromCoroutine(move._dump_and_load(former, server, server, "pg_dump")))
        self.assertEqual(["BUILTIN_LOCALE" in script for script in scripts], [True, False])


class FailedUpgradeTests(unittest.TestCase):
    """A move that failed is not tried again at each start, unless its reason is gone."""

    def setUp(self) -> None:
        self.home = Path(self.mktemp())
        self.home.mkdir()
        former, newer = PostgresBinaries(Path("/former"), 15), PostgresBinaries(Path("/newer"), 18)
        self.move = moves.VersionMove(None, self.home, SystemAccount("", -1, -1), former, newer, self.home, {})

    def test_failed_upgrade_of_embedded_postgres_is_not_retried(self) -> None:
        self.move._record_failure("the disk is full")
        with self.assertRaisesRegex(moves.VersionMoveFailed, "the disk is full"):
            self.move._check_former_failure()

    def test_postgres_upgrade_needs_room_for_a_second_copy_of_the_data(self) -> None:
        self.patch(shutil, "disk_usage", lambda _: SimpleNamespace(free=4 << 30))
        self.move._check_free_space(1 << 30)
        with self.assertRaisesRegex(moves.VersionMoveFailed, "has 4096 MB"):
            self.move._check_free_space(4 << 30)

    def test_postgresql_upgrade_may_be_retried_after_an_unrecognized_pg_attver_parameter(self) -> None:
        self.move._record_failure('ERROR:  unrecognized parameter "pg_attver"')
        self.move._check_former_failure()
        self.assertEqual(list(self.home.iterdir()), [])
