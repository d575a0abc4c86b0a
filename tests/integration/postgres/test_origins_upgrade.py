"""Inherited rights and readers of schema 130, which knew neither origins nor the level "read"."""

from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core.ids import MailboxId
from sora.core.mailbox.rights import NO_RIGHTS, RightsEdit
from sora.storage.postgres.schema import definitions, migrate
from sora.storage.postgres.store import PostgresStore
from tests.integration.database import server
from tests.support.long import long_test

RELEASED = 130
BOB = "bob@a.example"
ROWS = """
SET session_replication_role = replica;
INSERT INTO accounts (id) VALUES (1), (2);
INSERT INTO addresses (address, account_id, is_primary) VALUES ('bob@a.example', 1, true), ('ann@a.example', 2, true);
INSERT INTO mailboxes (id, account_id, name) VALUES (1, 2, 'P'), (2, 2, 'P/a'), (3, 2, 'P/a/b'), (4, 2, 'P/own');
INSERT INTO grants (mailbox_id, account_id, negative, rights, is_inherited)
VALUES (1, 1, false, 'lr', false), (2, 1, false, 'lr', true), (3, 1, false, 'lr', true), (4, 1, false, 'lrs', false);
"""


class OriginsUpgradeTests(unittest.TestCase):
    @long_test
    async def test_upgrade_changes_no_right_and_inherited_ones_end_with_their_origin(self) -> None:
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

        async def read_entries() -> list[tuple[set[str], str | None]]:
            entries = [one for id in range(1, 5) for one in await store.grants.read_acl_entries(MailboxId(id))]
            return [(set(one.grant.rights), one.origin) for one in entries]

        own = ({*"lrs"}, None)
        self.assertEqual(await read_entries(), [({*"lr"}, None), ({*"lr"}, "P"), ({*"lr"}, "P/a"), own])
        await store.grants.change_rights(MailboxId(1), BOB, RightsEdit.REPLACE, NO_RIGHTS, negative=False)
        self.assertEqual(await read_entries(), [own])
