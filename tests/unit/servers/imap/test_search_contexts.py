"""Tests of search contexts: ADDTO and REMOVEFROM positions, and NOUPDATE."""

from array import array
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import fail, succeed
from twisted.trial import unittest

from sora.aio import start
from sora.core.errors import BodyUnavailable
from sora.core.mailbox.version import MailboxVersion
from sora.core.mailbox.view import SessionView
from sora.core.search.criteria import AllMessages, SearchCriteria
from sora.core.search.ordering import Order, SortKey
from sora.servers.imap.search_contexts import SearchContext, SearchContexts

BY_SIZE: Order = ((SortKey.SIZE, False),)


def version(*uids: int) -> MailboxVersion:
    """Make a version without flags."""
    return MailboxVersion(
        1,
        uids=array("I", uids),
        flags=array("B", bytes(len(uids))),
        modseqs=array("Q", [1] * len(uids)),
        keywords={},
    )


class Session:
    """A fake session: the UIDs in `matching` match, and sorting puts the largest UID first."""

    def __init__(self, *uids: int) -> None:
        self.matching: Any = set()
        self.sent: list[bytes] = []
        now = version(*uids)
        mailbox = SimpleNamespace(version=now, row=SimpleNamespace(id=1))
        self.selected_mailbox = SimpleNamespace(view=SessionView(now, recent_from=1), mailbox=mailbox)
        self.services = SimpleNamespace(searcher=self, orders=self)
        self.notify = None

    def find_still_matching(self, *_: object) -> Any:
        return fail(self.matching) if isinstance(self.matching, Exception) else succeed(self.matching)

    def order_uids(self, _: object, __: object, uids: list[int], **___: object) -> Any:
        return succeed(sorted(uids, reverse=True))

    def send(self, line: bytes) -> None:
        self.sent.append(line)


class ContextTests(unittest.SynchronousTestCase):
    """The updates that clients receive."""

    def contexts(self, session: Any, order: Order, *results: int, by_uid: bool = True) -> SearchContexts:
        return SearchContexts(
            session, version(), 0, [SearchContext(b"t", SearchCriteria((AllMessages(),)), by_uid, order, list(results))]
        )

    def settled(self, session: Any, contexts: SearchContexts) -> list[bytes]:
        self.successResultOf(start(contexts.announce_changes()))
        return session.sent

    def test_esearch_update_computes_each_position_after_applying_the_earlier_changes(self) -> None:
        session = Session(1, 2, 3, 4, 5, 6)
        contexts = self.contexts(session, BY_SIZE, 6, 4, 3, 1)
        session.matching = {6, 5, 2, 1}
        self.assertEqual(
            self.settled(session, contexts),
            [b'* ESEARCH (TAG "t") UID REMOVEFROM (2 4,3)\r\n', b'* ESEARCH (TAG "t") UID ADDTO (2 5,2)\r\n'],
        )
        self.assertEqual(contexts.searches[0].results, [6, 5, 2, 1])
        session.sent.clear()
        contexts.last_uid = 0
        session.matching = {5, 3}
        self.assertEqual(
            self.settled(session, contexts),
            [b'* ESEARCH (TAG "t") UID REMOVEFROM (1 6 2 2,1)\r\n', b'* ESEARCH (TAG "t") UID ADDTO (2 3)\r\n'],
        )

    def test_esearch_updates_of_an_unsorted_search_always_use_position_0(self) -> None:
        session = Session(10, 20, 30)
        contexts = self.contexts(session, (), 10, 30, by_uid=False)
        session.matching = {20}
        self.assertEqual(
            self.settled(session, contexts),
            [b'* ESEARCH (TAG "t") REMOVEFROM (0 1,3)\r\n', b'* ESEARCH (TAG "t") ADDTO (0 2)\r\n'],
        )

    def test_imap_search_with_the_update_option_is_not_rerun_while_the_mailbox_is_unchanged(self) -> None:
        session = Session(1, 2)
        contexts = SearchContexts(
            session, session.selected_mailbox.mailbox.version, 2, self.contexts(session, (), 1).searches
        )
        session.matching = AssertionError("not to be asked")
        self.assertEqual(self.settled(session, contexts), [])

    def test_imap_search_update_reports_an_expunged_message_by_its_old_sequence_number(self) -> None:
        session = Session(1, 3)
        contexts = self.contexts(session, (), 2, 3, by_uid=False)
        contexts.remove_expunged(array("I", [1, 2, 3]))
        self.assertEqual(session.sent, [b'* ESEARCH (TAG "t") REMOVEFROM (0 2)\r\n'])
        self.assertEqual(contexts.searches[0].results, [3])

    def test_server_sends_noupdate_if_it_fails_to_update_a_search_result(self) -> None:
        session = Session(1, 2)
        contexts = self.contexts(session, (), 1)
        session.matching = BodyUnavailable("not now")
        self.assertEqual(self.settled(session, contexts), [b'* NO [NOUPDATE "t"] not now\r\n'])
        self.assertEqual(contexts.searches, [])
