"""Subscriptions by the names that a user sees."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.config.sharing import SharedMailboxesSection
from sora.core.rights import RightsEdit, parse_rights
from sora.mail.mailbox.shared_store import NamespacedStore
from sora.storage.interfaces.model import NewMailbox
from tests.support.blocking_store import BlockingStore

ANN, BOB = "ann@example.org", "bob@example.org"
OWN, SHARED = "Offers", "Other Users/ann/Offers"


class SubscriptionTests(unittest.SynchronousTestCase):
    """Bob has subscribed to a mailbox of his own, and to one of Ann."""

    def setUp(self) -> None:
        store = BlockingStore(Clock())
        ann, self.bob = (self.successResultOf(store.accounts.create(one, "", [NewMailbox(OWN)])) for one in (ANN, BOB))
        offers = self.successResultOf(store.mailboxes.find(ann, OWN)).id
        self.successResultOf(
            store.grants.change_rights(offers, BOB, RightsEdit.ADD, parse_rights("lr"), negative=False)
        )
        self.mailboxes = NamespacedStore(store, SharedMailboxesSection(enabled=True)).mailboxes
        for name in (OWN, SHARED):
            self.successResultOf(self.mailboxes.subscribe(self.bob, name))

    def list_subscriptions(self) -> set[str]:
        return set(self.successResultOf(self.mailboxes.read_listing(self.bob)).subscriptions)

    def test_unsubscribe_from_an_own_mailbox_leaves_the_shared_one(self) -> None:
        self.successResultOf(self.mailboxes.unsubscribe(self.bob, OWN))
        self.assertEqual(self.list_subscriptions(), {SHARED})

    def test_unsubscribe_from_a_shared_mailbox_leaves_the_own_one(self) -> None:
        self.successResultOf(self.mailboxes.unsubscribe(self.bob, SHARED))
        self.assertEqual(self.list_subscriptions(), {OWN})
