"""Answers to LIST and UIDL that are cached."""

from array import array
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.inbox_snapshot import InboxSnapshot
from sora.mail.selected.maildrop import Maildrop, Maildrops

FIRST, SECOND = MailboxId(1), MailboxId(2)


def make_maildrop(mailbox: MailboxId, *uids: int, validity: int = 7, marked: int = 0) -> Maildrop:
    snapshot = InboxSnapshot(validity, array("I", uids))
    if marked:
        snapshot.mark_deleted(marked)
    return Maildrop(AccountId(1), mailbox, snapshot)


class ListingCacheTests(SynchronousTestCase):
    def test_cached_uidl_response_is_not_reused_after_the_maildrop_changes(self) -> None:
        nothing: Any = None
        drops = Maildrops(nothing, nothing, nothing)
        drops.keep_listing_answer(make_maildrop(FIRST, 1, 2), "UIDL", b"all")
        self.assertEqual(drops.get_listing_answer(make_maildrop(FIRST, 1, 2), "UIDL"), b"all")
        self.assertIsNone(drops.get_listing_answer(make_maildrop(FIRST, 1, 2), "LIST"))
        for other in (
            make_maildrop(SECOND, 1, 2),
            make_maildrop(FIRST, 1, 2, marked=1),
            make_maildrop(FIRST, 1),
            make_maildrop(FIRST, 1, 2, validity=8),
        ):
            self.assertIsNone(drops.get_listing_answer(other, "UIDL"))
        drops.keep_listing_answer(make_maildrop(SECOND, 1, 2, marked=1), "UIDL", b"a part")
        self.assertIsNone(drops.get_listing_answer(make_maildrop(SECOND, 1, 2), "UIDL"))
