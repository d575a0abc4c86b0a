"""The bases of tests that move accounts between cells."""

from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any, Final
from unittest import mock

from blake3 import blake3
from twisted.internet.defer import Deferred

from sora import aio
from sora.admin.move.mover import AccountMover, MoveReport, find_subject
from sora.core.errors import AccountMoved, Busy, NoSuchAccount
from sora.core.ids import BodyId, MailboxId, PermanentId
from sora.core.mailbox.flags import DELETED
from sora.jobs.packing import BodyPacker
from sora.recovery.journal.writer import JournalWriter
from sora.storage.interfaces.blobs import UploadedBlob
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.mail.retention import MessageAgeLimits
from sora.storage.postgres.moves.marks import SourceMarks
from sora.storage.postgres.schema.moved_tables import MOVED_TABLES
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import ADDRESS, StoreContract
from tests.integration.cells.cells import CellTests

BOB: Final = "bob@example.org"
ALIAS: Final = "alice@example.net"
DOMAIN: Final = "example.org"
MORE_ROWS: Final = """
INSERT INTO sessions SELECT 's', {account}, id, '', '', now(), now() + '1 day' FROM secrets;
INSERT INTO sessions SELECT 'old', {account}, id, '', '', now(), 'epoch' FROM secrets WHERE account_id = {account};
INSERT INTO push_subscriptions (id, account_id, session_id, device_client_id, url, verification_code, expires_at)
VALUES ('p', {account}, 's', '', '', '', now() + '1 day');
INSERT INTO identities (account_id, address, identity) VALUES ({account}, 'a@example.org', '{{}}');
INSERT INTO address_books (account_id, name) VALUES ({account}, 'Club');
SELECT add_contact_cards({account}, '{{0,0}}', '{{a,b}}', '{{1,2}}', '{{"",3}}', 9, 99);
INSERT INTO quotas (account_id) VALUES ({account});
INSERT INTO vacations VALUES ({account}, true, NULL, NULL, 'Grüße', 'away', 7);
INSERT INTO remembered VALUES ({account}, 'new', now() + '1 day'), ({account}, 'old', 'epoch');
INSERT INTO annotations VALUES (NULL, {account}, '/private/a', 'x'), ({inbox}, NULL, '/shared/a', '\\x00ff');
INSERT INTO import_progress VALUES ({account}, 'a', 0, 'x'), ({account}, 'a', 99, 'y'), ({account}, 'b', 0, 'z');
INSERT INTO linked_accounts VALUES ({account});
INSERT INTO thread_links VALUES ({account}, -9223372036854775808, 1), ({account}, 9223372036854775807, 1);
INSERT INTO linked_mailboxes VALUES ({inbox}, 1, 1);
INSERT INTO thread_moves VALUES ({inbox}, 1, 1, 1);
INSERT INTO mailbox_events (mailbox_id, script, cause, who, runs, changed)
VALUES ({inbox}, 's', 'APPEND', '', '{{1,1}}', '');
SELECT submit_mail({account}, 'I', 1, 1, '{{}}', 0, 'alice@example.org', '{{x@example.com}}', '{{NULL}}', 'head', 0,
                   (SELECT min(body_id) FROM messages WHERE mailbox_id = {inbox}), 10)
"""
BODY_COLUMNS: Final = {
    "body_id": "(SELECT hash FROM bodies WHERE id = t.body_id)",
    "bodies": "ARRAY(SELECT (SELECT hash FROM bodies WHERE id = b) FROM unnest(t.bodies) AS b)",
    "": "NULL",
}


class CommandKilled(BaseException):
    """Ends a move at once."""


class MoveTestCase(StoreContract, CellTests):
    """Alice is in the cell `one`, which is `self.store`."""

    store: PostgresStore  # type: ignore[assignment]
    one: PostgresStore
    two: PostgresStore

    def setUp(self) -> Deferred[None]:  # type: ignore[override]
        return Deferred.fromCoroutine(StoreContract.setUp(self))

    async def make_store(self) -> Any:
        await self._set_up()
        self.one, self.two = [(await self.cells.open_cell(name)).store for name in ("one", "two")]
        for name in ("one", "two"):
            await self.pretend_node(name)
        return self.one

    async def make_mover(self, cell: str, name: str = ADDRESS) -> AccountMover:
        return AccountMover(self.cells, await find_subject(self.cells, name), cell, aio.get_reactor())

    async def move(self, cell: str, name: str = ADDRESS) -> MoveReport:
        report = await (await self.make_mover(cell, name)).move()
        self.store = (await self.cells.open_cell(cell)).store
        return report

    async def move_with_step(
        self, owner: type, step: str, action: Callable[[], Awaitable[Any]], name: str = ADDRESS, *, before: bool = False
    ) -> None:
        """Move to the other cell, and act once after or `before` a step."""
        original, actions = getattr(owner, step), [action]

        async def run_step(*args: Any, **kwargs: Any) -> Any:
            if before and actions:
                await actions.pop()()
            result = await original(*args, **kwargs)
            if actions:
                await actions.pop()()
            return result

        with mock.patch.object(owner, step, run_step):
            await self.move("two" if self.store is self.one else "one", name)
        self.assertEqual(actions, [])

    async def kill_after(self, owner: type, step: str) -> None:
        """Start a move that is killed after a step, without the chance to clean up."""
        dead = mock.patch.object(SourceMarks, "mark_leaving", side_effect=Busy)

        async def kill() -> None:
            dead.start()
            raise CommandKilled

        try:
            with self.assertRaises(CommandKilled):
                await self.move_with_step(owner, step, kill)
        finally:
            dead.stop()

    async def assert_fails(self, kind: type[Exception], work: Awaitable[Any], text: str = "") -> None:
        with self.assertRaises(kind) as caught:
            await work
        self.assertIn(text, str(caught.exception))

    async def furnish_account(self) -> None:
        """Give Alice rows in nearly all tables, and bodies that are staged and packed."""
        store = self.store
        await store.accounts.add_alias(self.account, ALIAS)
        await self.fill(5, keywords=("Word",))
        storage = await self.cells.open_cell("one")
        claimed = await store.bodies.claim_uploads(10, 60)
        await BodyPacker(store.bodies, storage.objects).pack([(upload.ref, upload.data) for upload in claimed])
        await self.fill(33, flags=DELETED)
        await store.messages.expunge(self.inbox, None, self.actor)
        await store.messages.remove(self.work, (await self.fill(2, self.work))[:1], self.actor)
        await store.deleted_mail.open_view(self.account, self.work, grace=3600)
        await self.fill(1, (await store.mailboxes.create(self.account, NewMailbox("Old"))).id)
        await store.mailboxes.delete(self.account, "Old", self.actor)
        await store.messages.set_foreign_unique_ids(self.inbox, {1: "first"})
        await store.scripts.store_script(self.account, "s", b"keep;", count_max=5)
        await store.scripts.activate(self.account, "s")
        blob = UploadedBlob(id="U1", media_type="a/b", size=1, data=b"x", object_key=None)
        await store.blobs.add(self.account, blob, lasts=60, size_max=100)
        self.sql("one", MORE_ROWS.format(account=self.account, inbox=self.inbox))

    def read_rows(self, cell: str) -> dict[str, list[Any]]:
        """Return all rows of the moved tables, without what differs between cells."""
        parts = []
        for table in MOVED_TABLES:
            own = "{" + ",".join(["body_id", "bodies", *table.own_columns]) + "}"
            row = f"(to_jsonb(t) - '{own}'::text[])::text || coalesce({BODY_COLUMNS[table.body_column]}::text, '')"
            which = "id > 0" if table.name == "accounts" else "true"
            parts.append(f"ARRAY(SELECT {row} FROM {table.name} AS t WHERE {which} ORDER BY 1)")  # noqa: S608
        rows: Any = self.sql(cell, "SELECT " + ", ".join(parts))[0]
        return dict(zip([table.name for table in MOVED_TABLES], rows, strict=True))

    async def assert_served_by(self, cell: str) -> None:
        """Check that only one cell serves Alice, that it can read all bodies, and that both cells are consistent."""
        self.assertEqual(await self.cells.directory.find_reservation(ADDRESS), cell)
        self.assertEqual(await self.cells.directory.list_moves(), [])
        storage = await self.cells.open_cell(cell)
        self.assertIsNotNone(await storage.store.accounts.find_login_account(ADDRESS))
        refs = await storage.store.checks.list_bodies(after=BodyId(0), limit=1000)
        contents: Any = await storage.bodies.read_bodies(refs)
        self.assertEqual([blake3(contents[ref.id]).digest() for ref in refs], [ref.hash for ref in refs])
        other = self.two if cell == "one" else self.one
        self.assertNotIn(ADDRESS, [row.address for row in await other.accounts.list_accounts()])
        for store in (self.one, self.two):
            self.assertEqual(await store.checks.find_contradictions(), [])

    async def collect_everything(self, store: PostgresStore) -> None:
        for _ in range(5):
            await store.bodies.collect_garbage(grace=0, generation=0, limit=1000)

    async def run_jobs(self, store: PostgresStore) -> None:
        """Run the statements that work on all accounts, and check that they find nothing to do."""
        await self.collect_everything(store)
        self.assertEqual(await store.outbox.claim(10, 60), [])
        self.assertEqual(await store.mailbox_events.claim(10, 60), [])
        self.assertEqual(await store.push_subscriptions.claim_due(None, limit=10, lease=60), [])
        await store.outbox.delete_expired(failed=0, submissions=0)
        await store.accounts.record_credential_uses([1])
        self.assertEqual((await store.retention.expire(MessageAgeLimits(0), after=MailboxId(0), limit=9)).messages, 0)


NEW, CATCH_ALL = "new@example.org", "*@example.org"


class LookupCase(MoveTestCase):
    async def read_id(self) -> PermanentId:
        return (await self.store.accounts.read_account(ADDRESS)).permanent_id

    async def rename(self) -> None:
        await self.store.accounts.add_alias(self.account, NEW)
        await self.store.accounts.make_primary(self.account, NEW)
        await self.store.accounts.remove_alias(self.account, ADDRESS)

    def restore_copies(self, cell: str = "one") -> None:
        """Make a cell's left rows live again, as a backup from before the move does."""
        self.sql(cell, "SET sora.is_moving = on; DELETE FROM move_marks; UPDATE mailboxes SET is_marked = false")

    def list_marks(self, cell: str) -> list[tuple[object, ...]]:
        return self.sql(cell, "SELECT state, settled_at IS NOT NULL FROM move_marks")

    async def open_node(self) -> PostgresStore:
        """Return the store of a node of `one` that has all routes in memory."""
        cells = await self.open_cells('refresh_interval = "1h"', serving=True)
        self.assertTrue(await cells.router.refresh())
        cells.stores.doubts_addresses = False
        return (await cells.open_cell("one")).store

    async def assert_refused(self, store: PostgresStore, address: str = ADDRESS) -> None:
        await self.assert_fails(AccountMoved, store.accounts.find_login_account(address))
        await self.assert_fails(AccountMoved, store.accounts.find_recipients([address]))
        await self.assert_fails(AccountMoved, store.accounts.read_rooms([address]))
        await self.assert_fails(NoSuchAccount, store.accounts.read_account(address))

    async def assert_free(self, store: PostgresStore) -> None:
        self.assertIsNone(await store.accounts.find_login_account(ADDRESS))
        self.assertEqual(await store.accounts.find_recipients([ADDRESS]), {})
        self.assertIsNone(store.accounts.find_cached_recipient(ADDRESS))
        self.assertIsNone((await store.accounts.read_rooms([ADDRESS])).get(ADDRESS))
        self.assertIsNone(await store.accounts.locate_address(ADDRESS))
        await self.assert_fails(NoSuchAccount, store.accounts.read_account(ADDRESS), "no account")


class RestoredCellCase(LookupCase):
    def note_restore(self, cell: str) -> None:
        """Write the row again in another transaction, as loading a dump does."""
        self.sql(cell, "UPDATE cell_comparison SET is_compared = is_compared")

    async def set_back(self, cell: str, moment: float = 1.0, *, is_reviewed: bool = True) -> None:
        """Record a restore to a moment, which has not ended unless it `is_reviewed`."""
        journal = (await self.cells.open_cell(cell)).store.journal
        await (journal.take_over(0, moment=moment) if is_reviewed else journal.begin_restore())

    async def write_journal(self, cell: str) -> None:
        storage = await self.cells.open_cell(cell)
        with closing(JournalWriter(storage.store, storage.objects, aio.get_reactor(), operator_keys=[])) as writer:
            await writer.write_everything()

    def lose_accounts(self) -> None:
        self.sql("two", "DELETE FROM holds")
        self.sql("two", "DELETE FROM messages; DELETE FROM accounts WHERE id > 0; DELETE FROM leases WHERE holder = ''")
        self.sql("two", "UPDATE bodies SET condemned_at = now()")
        self.note_restore("two")
