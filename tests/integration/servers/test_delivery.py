"""End-to-end tests of delivery over PostgreSQL: D2, D3 and D9."""

from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.config.storage import UploaderSection
from sora.core.errors import BodyUnavailable, Corrupt, ObjectStoreUnavailable
from sora.jobs.upload import Uploader
from sora.mail.filing_decision import DeliveryEnvelope, DeliveryOutcome
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.storing.append import Appender
from sora.storage.interfaces.model import FetchWant, InsertedMessage, NewMailbox
from sora.storage.postgres.store import PostgresStore
from tests.dialogs.world import InlineHashing
from tests.integration.database import DatabaseTests
from tests.support.deliverer import make_deliverer
from tests.support.memory_objects import MemoryObjects

NAMES = ("alice@example.org", "bob@example.org", "carol@example.net")
MAIL = b"From: Ann <ann@example.com>\r\nMessage-ID: <1@example.com>\r\nSubject: Lunch\r\n\r\nShall we?\r\n"


class DeliveryTests(DatabaseTests):
    """Three accounts, and as many nodes as a test opens."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.objects = MemoryObjects(reactor)
        self.inboxes = {}
        for name in NAMES:
            account = await self.store.accounts.create(name, "hash", [NewMailbox("INBOX")])
            self.inboxes[name] = (await self.store.mailboxes.find(account, "INBOX")).id

    async def deliver(self, raw: bytes, *names: str, lhlo: str = "mx", store: Any = None) -> list[DeliveryOutcome]:
        """Deliver as a new session of a node does."""
        node: PostgresStore = store or self.store
        appender = Appender(
            node.messages, node.mailboxes, objects=self.objects, background=InlineHashing().run, staging_max=10_000
        )
        deliverer = make_deliverer(node, appender)
        targets: Any = await deliverer.resolve(names)
        return await deliverer.deliver(DeliveryEnvelope("ann@example.com", lhlo, "192.0.2.7", "LMTP"), targets, raw)

    async def rows(self, name: str, store: Any = None) -> list[Any]:
        """Return an inbox's messages as a node reads them."""
        return await (store or self.store).messages.fetch(self.inboxes[name], range(1, 100), FetchWant.BODY_REF)

    # Covers D2 of docs/develop/test-cases.md.
    async def test_other_recipients_still_get_the_mail_if_one_inbox_has_run_out_of_uids(self) -> None:
        self.sql("UPDATE mailboxes SET uid_next = 4294967296 WHERE id = %s", (self.inboxes[NAMES[1]],))
        answers = await self.deliver(MAIL, *NAMES)
        self.assertEqual([isinstance(one, InsertedMessage) for one in answers], [True, False, True])
        self.assertEqual([len(await self.rows(name)) for name in NAMES], [1, 0, 1])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    # Covers D3 of docs/develop/test-cases.md.
    async def test_delivery_retried_on_another_node_leaves_one_copy_in_each_mailbox(self) -> None:
        other = await self.open()
        await self.deliver(MAIL, *NAMES)
        again = await self.deliver(MAIL, *NAMES, lhlo="mx2", store=other)
        self.assertTrue(all(isinstance(one, InsertedMessage) and one.is_duplicate for one in again), again)
        await self.deliver(MAIL.replace(b"Shall", b"Shan't"), *NAMES, store=other)
        self.assertEqual([len(await self.rows(name)) for name in NAMES], [2, 2, 2])

    # Covers D9 of docs/develop/test-cases.md.
    async def test_message_body_stays_readable_on_another_node_throughout_the_upload(self) -> None:
        await self.deliver(MAIL, NAMES[0])
        other = await self.open()
        (row,) = await self.rows(NAMES[0], other)
        self.assertTrue(row.ref.staged)
        before = await self.read(other, row.ref)
        uploader = Uploader(
            self.store.bodies,
            self.objects,
            clock=reactor,
            settings=UploaderSection(wake_interval=0.05),
            feed=self.store.feed,
            failed_uploads=self.store.uploads,
        )
        uploader.startService()
        while self.sql("SELECT 1 FROM staged_bodies"):
            self.assertEqual(await self.read(other, row.ref), MAIL)
        await uploader.stopService()
        # `row` still marks the body as staged, like the stale row of a node that has not reread it.
        after = await self.read(other, row.ref)
        self.assertEqual((before, after, len(self.objects.objects)), (MAIL, MAIL, 1))

    # Covers D9 of docs/develop/test-cases.md.
    async def test_reading_a_missing_or_corrupt_body_gives_an_error_instead_of_empty_content(self) -> None:
        await self.deliver(MAIL, NAMES[0])
        (row,) = await self.rows(NAMES[0])
        self.sql("DELETE FROM staged_bodies; UPDATE bodies SET stored = true")
        self.assertIsInstance(await self.read(self.store, row.ref), BodyUnavailable)
        await self.objects.put(row.ref.object_key, b"x" * len(MAIL))
        self.assertIsInstance(await self.read(self.store, row.ref), Corrupt)
        self.objects.is_unavailable = True
        self.assertTrue(getattr(await self.read(self.store, row.ref), "temporary", False))

    # Covers D9 of docs/develop/test-cases.md.
    async def test_only_large_messages_are_deferred_during_an_object_store_outage(self) -> None:
        self.objects.is_unavailable = True
        (small,) = await self.deliver(MAIL, NAMES[0])
        (large,) = await self.deliver(MAIL + b"x" * 20_000, NAMES[0])
        self.assertIsInstance(small, InsertedMessage)
        self.assertIsInstance(large, ObjectStoreUnavailable)
        (row,) = await self.rows(NAMES[0])
        self.assertEqual(await self.read(self.store, row.ref), MAIL)

    async def read(self, node: PostgresStore, ref: Any) -> bytes | Exception:
        """Read a body as a node without any cache does."""
        reader = CachedBodyReader(node.bodies, self.objects, clock=reactor, memory_max=0)
        waiting: Deferred[Any] = reader.read_bodies([ref])
        return (await waiting)[ref.id]
