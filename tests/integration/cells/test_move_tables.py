"""Each table is declared as moved or local, and each moved table is guarded."""

from typing import Final

from sora.storage.postgres.schema.moved_tables import BODY_TABLES, DERIVED_TABLES, LOCAL_TABLES, MOVED_TABLES
from sora.storage.postgres.schema.restored_tables import RestoreClass, list_tables
from tests.integration.database import DatabaseTests

TABLES: Final = """
SELECT relname::text FROM pg_class
 WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
"""
REFERENCES: Final = "SELECT conrelid::regclass::text, confrelid::regclass::text FROM pg_constraint WHERE contype = 'f'"
GUARDED: Final = "SELECT tgrelid::regclass::text FROM pg_trigger WHERE tgfoid = 'refuse_moved_change'::regproc"
MOVED: Final = list(dict.fromkeys(table.name for table in MOVED_TABLES))


class MoveTableTests(DatabaseTests):
    async def test_every_database_table_declares_whether_it_is_copied_when_an_account_is_moved(self) -> None:
        declared = sorted([*MOVED, *BODY_TABLES, *DERIVED_TABLES, *LOCAL_TABLES])
        self.assertEqual(
            sorted(name for (name,) in self.sql(TABLES)), declared, "see storage/postgres/schema/moved_tables.py"
        )

    async def test_every_database_table_declares_what_a_whole_restore_does_with_its_later_rows(self) -> None:
        tables, declared = sorted(name for (name,) in self.sql(TABLES)), sorted(list_tables(*RestoreClass))
        self.assertEqual(tables, declared, "see storage/postgres/schema/restored_tables.py")

    async def test_account_move_copies_tables_in_dependency_order(self) -> None:
        for table, parent in self.sql(REFERENCES):
            if table in MOVED and parent == "bodies":
                self.assertTrue(all(moved.body_column for moved in MOVED_TABLES if moved.name == table), table)
            elif table in MOVED and parent != "domains":
                # The target makes its own row of `domains`, by a trigger.
                self.assertLess(MOVED.index(parent), MOVED.index(table), table)

    async def test_every_table_involved_in_account_moves_is_guarded_by_a_trigger(self) -> None:
        guards = {table.guarded_by or table.name for table in MOVED_TABLES}
        self.assertEqual({name for (name,) in self.sql(GUARDED)}, guards)
