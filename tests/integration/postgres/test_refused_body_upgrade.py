"""Rows that earlier releases kept of large bodies whose delivery was refused, and whose objects are deleted."""

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.storage.interfaces.model import MailboxByName, NewMessage
from sora.storage.postgres.schema import migrate
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import message, new_message
from tests.integration.database import server
from tests.support.long import long_test

RELEASED = 86


class RefusedBodyUpgradeTests(unittest.TestCase):
    @long_test
    async def test_retry_gets_its_own_object_unless_a_message_uses_the_earlier_one(self) -> None:
        name = server().create()
        self.addCleanup(server().drop, name)
        settings, deltas = server().settings(name), migrate.load_deltas()
        await migrate.migrate_database(settings, reactor)
        store = PostgresStore(settings, reactor)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        account = await store.accounts.create(ADDRESS, HASH, FIRST)

        def upload(subject: str, key: str) -> NewMessage:
            new = new_message(MailboxByName(account, "INBOX"), message(subject))
            return attrs.evolve(new, body=attrs.evolve(new.body, data=None, object_key=key))

        await store.messages.insert([upload("Refused", "deleted"), upload("Accepted", "kept")])
        server().execute(name, "DELETE FROM messages USING bodies AS b WHERE b.id = body_id AND object_key = 'deleted'")
        server().execute(name, "UPDATE bodies SET condemned_at = now()")

        server().execute(name, deltas[RELEASED].sql)

        retries = await store.messages.insert([upload("Refused", "second"), upload("Accepted", "third")])
        self.assertEqual([retry.body.object_key for retry in retries], ["second", "kept"])
