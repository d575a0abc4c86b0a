"""Nodes of all releases read the same codes from the database. Lines of `stored_codes.txt` are only ever added."""

from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.recovery.states import DatabaseState, explain_state, find_state
from sora.storage.interfaces.holds import CopyObstacle, JournalHold, QueueHold
from tests.support.blocking_store import BlockingStore

CODES = Path(__file__).absolute().with_name("stored_codes.txt")


class StoredCodeTests(unittest.SynchronousTestCase):
    def test_no_code_has_changed(self) -> None:
        codes = [f"{member} {member.value}" for member in (*JournalHold, *QueueHold, *CopyObstacle)]
        self.assertEqual(codes, CODES.read_text().splitlines())

    def test_sql_finds_paused_mail_by_the_same_code(self) -> None:
        query = "SELECT count(*) > 0 FROM pg_proc WHERE strpos(prosrc, %s) > 0"
        self.assertEqual(BlockingStore(Clock()).sql(query, (f"'{QueueHold.ORGANISATION.value}'",)), [(True,)])

    def test_unknown_code_holds_mail_and_is_shown_and_kept(self) -> None:
        store = BlockingStore(Clock())
        store.mark_as_checked()
        for codes in (("of a later release", None), (None, "of a later release")):
            store.sql("UPDATE journal_watch SET hold = %s, place_hold = %s", codes)
            record = self.successResultOf(store.journal.read_record())
            self.assertIs(find_state(record), DatabaseState.WAITING)
            self.assertEqual(explain_state(record), "of a later release")
            self.successResultOf(aio.start(store.journal.record_check(record, record.hold)))
            self.assertEqual(store.sql("SELECT hold, place_hold FROM journal_watch"), [codes])
