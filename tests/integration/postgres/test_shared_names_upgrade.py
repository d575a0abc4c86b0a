"""Subscriptions and filters of the releases that knew shared mailboxes only by their names."""

from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.config.sharing import SharedMailboxesSection
from sora.core.ids import AccountId
from sora.mail.mailbox.shared_store import NamespacedStore
from sora.storage.postgres.schema import definitions, migrate
from sora.storage.postgres.store import PostgresStore
from tests.integration.database import server
from tests.support.long import long_test

RELEASED = 95
ROWS = """
SET session_replication_role = replica;
INSERT INTO accounts (id) VALUES (1), (2), (3);
INSERT INTO addresses (address, account_id, is_primary)
VALUES ('bob@a.example', 1, true), ('ann@a.example', 2, true), ('(shared)@a.example', 3, true);
INSERT INTO mailboxes (id, account_id, name) VALUES (1, 2, 'Offers'), (2, 2, 'Noise'), (3, 3, 'Sales'),
       (4, 1, 'Own/Sales');
INSERT INTO grants (mailbox_id, account_id, negative, rights) VALUES (1, 1, false, 'lri'), (2, 1, false, 'lr');
INSERT INTO grants (mailbox_id, domain, negative, rights) VALUES (3, 'a.example', false, 'lr');
INSERT INTO subscriptions VALUES (1, 'Users/ann/Offers'), (1, 'Users/ann/Gone'), (1, 'Own/Sales');
INSERT INTO scripts (account_id, name, text, hash) VALUES (1, 'mine', 'fileinto "Users/ann/Offers";', '');
"""


class SharedNamesUpgradeTests(unittest.TestCase):
    @long_test
    async def test_upgrade_changes_no_subscription_and_they_and_filters_follow_a_later_rename(self) -> None:
        name = server().create()
        self.addCleanup(server().drop, name)
        settings, deltas = server().settings(name), migrate.load_deltas()
        with (
            mock.patch.object(migrate, "load_deltas", lambda: deltas[:RELEASED]),
            mock.patch.object(definitions, "load_functions", list),
        ):
            await migrate.migrate_database(settings, reactor)
        server().execute(name, ROWS)
        await migrate.migrate_database(settings, reactor)
        store = PostgresStore(settings, reactor)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))

        await store.mailboxes.rename(AccountId(2), "Offers", "Tenders")

        namespaced = NamespacedStore(store, SharedMailboxesSection(enabled=True, users_prefix="Users/"))
        listing = await namespaced.mailboxes.read_listing(AccountId(1))
        self.assertEqual(listing.subscriptions, ("Own/Sales", "Users/ann/Tenders"))
        target = await store.scripts.find_filter_target(AccountId(1), "ann", "Offers")
        self.assertEqual(target and target.mailbox, 1)
