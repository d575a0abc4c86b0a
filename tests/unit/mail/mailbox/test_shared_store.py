"""Subscriptions by the names that a user sees."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.config.sharing import SharedMailboxesSection
from sora.core import limits
from sora.core.errors import MailboxExists
from sora.core.mailbox.rights import RightsEdit, parse_rights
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


class OwnerSubscriptionTests(unittest.SynchronousTestCase):
    """Bob creates and renames mailboxes below Ann's Offers, to which she has not subscribed."""

    def setUp(self) -> None:
        store = BlockingStore(Clock())
        self.ann, self.bob = (
            self.successResultOf(store.accounts.create(one, "", [NewMailbox(OWN)])) for one in (ANN, BOB)
        )
        offers = self.successResultOf(store.mailboxes.find(self.ann, OWN)).id
        self.successResultOf(
            store.grants.change_rights(offers, BOB, RightsEdit.ADD, parse_rights("lrkx"), negative=False)
        )
        self.mailboxes = NamespacedStore(store, SharedMailboxesSection(enabled=True)).mailboxes
        self.successResultOf(self.mailboxes.create(self.bob, NewMailbox(f"{SHARED}/a/b/c")))

    def list_subscriptions(self) -> list[str]:
        names = self.successResultOf(self.mailboxes.read_listing(self.ann)).subscriptions
        return sorted(name.removeprefix(f"{OWN}/") for name in names)

    def test_owner_is_subscribed_to_the_new_mailbox_and_its_new_parents(self) -> None:
        self.assertEqual(self.list_subscriptions(), ["a", "a/b", "a/b/c"])

    def test_subscriptions_follow_a_rename_and_an_unsubscribed_mailbox_stays_so(self) -> None:
        self.successResultOf(self.mailboxes.unsubscribe(self.ann, f"{OWN}/a/b"))
        self.successResultOf(self.mailboxes.rename(self.bob, f"{SHARED}/a", f"{SHARED}/x/y"))
        self.assertEqual(self.list_subscriptions(), ["x", "x/y", "x/y/b/c"])

    def test_refused_rename_changes_no_subscription(self) -> None:
        self.failureResultOf(self.mailboxes.rename(self.bob, f"{SHARED}/a/b/c", f"{SHARED}/a"), MailboxExists)
        self.assertEqual(self.list_subscriptions(), ["a", "a/b", "a/b/c"])

    def test_owners_limit_of_subscriptions_stops_no_creation(self) -> None:
        self.patch(limits, "SUBSCRIPTIONS_MAX", 3)
        self.successResultOf(self.mailboxes.create(self.bob, NewMailbox(f"{SHARED}/d")))
        self.assertEqual(self.list_subscriptions(), ["a", "a/b", "a/b/c"])
