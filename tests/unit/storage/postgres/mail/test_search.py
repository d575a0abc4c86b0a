"""Searches as SQL: what bounds a statement, and what ends one that takes too long."""

from typing import Any

from twisted.internet.defer import fail
from twisted.trial import unittest

from sora.core.errors import Busy, LimitReached
from sora.core.ids import MailboxId, Uid
from sora.core.mailbox.uidset import UidSet
from sora.core.search import criteria as keys
from sora.core.search.ordering import SortKey
from sora.storage.postgres.mail import search
from sora.storage.postgres.mail.search_columns import SearchColumnReader
from sora.storage.postgres.sql_store import StoragePolicy

LATE = keys.TextCriterion(keys.SearchField.BODY, "late")


def uids(low: int, high: int) -> keys.UidCriterion:
    """Name UIDs."""
    return keys.UidCriterion(UidSet(((low, high),)))


class BusyDatabase:
    """A database whose queries time out."""

    def fetch(self, *_: object) -> Any:
        return fail(Busy("the database is busy, try again later"))


class StatementTests(unittest.SynchronousTestCase):
    """The statement of a program."""

    def statement(self, *steps: keys.Step) -> str:
        return search.compose_search(keys.SearchCriteria(steps), recent_from=1, uid_max=100)[0]

    def test_uid_search_key_becomes_a_uid_range_in_the_sql_query(self) -> None:
        two = keys.AndOperator(2)
        for steps, bounds in (
            ((uids(5, 9),), "BETWEEN 5 AND 9"),
            ((uids(5, 9), LATE, keys.FlagCriterion(1), two, two), "BETWEEN 5 AND 9"),
            ((LATE, uids(5, 9), uids(7, 20), keys.AndOperator(3)), "BETWEEN 7 AND 9"),
            ((uids(5, 9), LATE, keys.OrOperator(2), uids(7, 20), two), "BETWEEN 7 AND 20"),
        ):
            self.assertIn(f"m.uid {bounds}", self.statement(*steps))
        for steps in (
            (uids(5, 9), keys.NotOperator()),
            (uids(5, 9), LATE, keys.OrOperator(2)),
            (LATE,),
            (LATE, keys.NotOperator(), LATE, two),
        ):
            self.assertNotIn("BETWEEN", self.statement(*steps))

    def test_search_passes_user_values_to_sql_only_as_parameters(self) -> None:
        hostile = "'; DROP TABLE x; -- %s %(x)s"
        steps = (
            keys.TextCriterion(keys.SearchField.TEXT, hostile),
            keys.HeaderCriterion(hostile, hostile),
            keys.KeywordCriterion(hostile),
            keys.AndOperator(3),
        )
        text, parameters = search.compose_search(keys.SearchCriteria(steps), recent_from=1, uid_max=9)
        self.assertNotIn("DROP", text)
        self.assertIn(hostile, parameters.values())

    def test_search_escapes_percent_signs_and_underscores_in_the_sql_pattern(self) -> None:
        text, parameters = search.compose_search(
            keys.SearchCriteria((keys.TextCriterion(keys.SearchField.BODY, "%_"),)), recent_from=1, uid_max=9
        )
        self.assertIn("LIKE", text)
        self.assertIn("%\\%\\_%", parameters.values())

    def test_search_raises_a_limit_error_if_the_database_query_times_out(self) -> None:
        nothing: Any = None
        away: Any = BusyDatabase()
        store = search.MessageSearcher(away, StoragePolicy(), nothing)
        columns = SearchColumnReader(away, StoragePolicy(), nothing)
        inbox, everything = MailboxId(1), keys.SearchCriteria((LATE,))
        self.failureResultOf(store.search(inbox, everything, recent_from=Uid(1), uid_max=9), LimitReached)
        self.failureResultOf(columns.sort_uids(inbox, ((SortKey.SIZE, False),), None, uid_max=9), LimitReached)
