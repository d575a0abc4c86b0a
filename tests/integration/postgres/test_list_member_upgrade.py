"""Forwards and queued copies of the release that named members by row numbers."""

from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core.ids import AccountId
from sora.storage.interfaces.forwards import ForwardTarget
from sora.storage.postgres.schema import definitions, migrate
from sora.storage.postgres.store import PostgresStore
from tests.integration.database import server
from tests.support.long import long_test

RELEASED = 75
ROWS = r"""
SET session_replication_role = replica;
ALTER TABLE forwards DISABLE TRIGGER filing_changed;
INSERT INTO accounts (id, created_at) VALUES (1, '2020-01-01'), (2, '2020-01-02');
INSERT INTO addresses (address, account_id, is_primary) VALUES ('info@a.example', 1, true), ('new@a.example', 2, true);
INSERT INTO groups (domain, name) VALUES ('a.example', 'team');
INSERT INTO forwards
VALUES (1, '{old@a.example,$team@a.example,far@a.example,eve@b.example}', '{2,0,99,0}', false, false, true);
INSERT INTO outbox (account_id, reason, sender, recipient, head)
VALUES (1, 'redirect', 'zoe@c.example', 'old@a.example', E'X-Sora-Loop: 1\r\nX-Sora-Member: 2 old@a.example\r\n'),
       (1, 'redirect', '', 'far@a.example', E'X-Sora-Loop: 1\r\nX-Sora-Member: 99 far@a.example\r\n'),
       (1, 'redirect', '', 'eve@b.example', E'Received: for <X-Sora-Member: 2 a>\r\nX-Sora-Loop: 1\r\n');
"""


class ListMemberUpgradeTests(unittest.TestCase):
    @long_test
    async def test_members_and_their_queued_copies_get_permanent_ids(self) -> None:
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

        member = (await store.accounts.read_account("new@a.example")).permanent_id
        far = ForwardTarget("far@a.example", unverified_account=AccountId(99))
        group = ForwardTarget("$renamed@a.example", await store.grants.read_group_id("$team@a.example"))
        server().execute(name, "UPDATE groups SET name = 'renamed'")
        forward = await store.accounts.find_forward(AccountId(1))
        self.assertEqual(
            forward and forward.targets,
            (ForwardTarget("new@a.example", member), group, far, ForwardTarget("eve@b.example")),
        )

        copies = [mail.member_copy and mail.member_copy.targets for mail in await store.outbox.claim(5, 60)]
        self.assertEqual(copies, [(ForwardTarget("old@a.example", member),), (far,), None])
