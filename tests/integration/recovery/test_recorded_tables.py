"""No table escapes the journal, no secret is declared harmless, and the design's table of states is the code's."""

import re
from pathlib import Path

from twisted.trial import unittest

from sora.recovery.states import Activity, DatabaseState, is_allowed
from sora.storage.postgres.schema import journal_tables
from sora.storage.postgres.schema.journal_tables import LEFT_OUT, RECORDED, SECRET_TABLES
from tests.integration.database import DatabaseTests

DESIGN = Path(__file__).resolve().parents[3] / "docs" / "design" / "recovery.md"
# Bits of `tgtype`: 4 is INSERT, 8 DELETE, 16 UPDATE, 32 TRUNCATE.
TRIGGER_EVENTS = """
SELECT tgrelid::regclass::text, bit_or(tgtype::integer) & 60 FROM pg_trigger
 WHERE starts_with(tgname, 'journal_') AND tgenabled = 'O' AND tgparentid = 0 GROUP BY 1
"""
SECRET_NAME = re.compile(r"password|secret|hash|scram|token|(^|_)keys?$|digest|private|credential|salt")
HARMLESS_COLUMNS = {
    *("bodies.hash", "scripts.hash", "former_names.name_hash", "text_packs.headers_hash", "text_packs.bodies_hash"),
    *("certificates.order_key", "mailboxes.private_seen", "remembered.key", "thread_links.key"),
}
"""Columns whose names only look like those of secrets."""


class RecordedTableTests(DatabaseTests):
    def test_each_table_has_triggers_for_all_changes_or_is_left_out(self) -> None:
        tables = {name for name, _ in self.sql(journal_tables.DESCRIBE_TABLES)}
        self.assertEqual(tables - LEFT_OUT, RECORDED)
        sign_outs = {"sessions": 8, "push_subscriptions": 8}
        self.assertEqual(dict(self.sql(TRIGGER_EVENTS)), dict.fromkeys(RECORDED, 60) | sign_outs)

    def test_each_recorded_table_has_a_key(self) -> None:
        tables = journal_tables.read_recorded_tables(self.sql(journal_tables.DESCRIBE_TABLES))
        self.assertEqual([table.name for table in tables if not table.key], [])

    def test_column_that_is_named_like_a_secret_is_in_a_secret_table(self) -> None:
        tables = journal_tables.read_recorded_tables(self.sql(journal_tables.DESCRIBE_TABLES))
        suspects = {
            f"{table.name}.{column}"
            for table in tables
            for column, _ in table.columns
            if table.name not in SECRET_TABLES and column != "object_key" and SECRET_NAME.search(column)
        }
        self.assertEqual(sorted(suspects ^ HARMLESS_COLUMNS), [])
        self.assertLessEqual(SECRET_TABLES.keys(), RECORDED)


class StateTableTests(unittest.SynchronousTestCase):
    def test_design_has_the_same_table_of_states(self) -> None:
        section = DESIGN.read_text().partition("## The states of a database")[2].partition("\n## ")[0]
        _, _, *rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("|")]
        described = {
            DatabaseState(name): {
                Activity.USE_ADDRESSES: mail != "wait" and commands == "yes",
                Activity.SIGN_IN: sign_ins != "wait",
                Activity.RUN_JOBS: jobs != "pause",
                Activity.CONTACT_OTHERS: mail == "yes" and jobs == "all",
                Activity.WRITE_JOURNAL: jobs == "all",
                Activity.DELETE_OBJECTS: collector == "yes",
            }
            for name, _, mail, sign_ins, commands, jobs, collector in rows
        }
        self.assertEqual(
            described, {state: {one: is_allowed(state, one) for one in Activity} for state in DatabaseState}
        )
