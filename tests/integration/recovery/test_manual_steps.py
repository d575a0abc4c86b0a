"""The commands in the manual's page on restoring work as described (P3, D14)."""

import re
import subprocess
from pathlib import Path

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import message, new_message
from tests.integration.database import PORT, DatabaseTests, binaries, server
from tests.support.long import long_test

PAGE = Path(__file__).resolve().parents[3] / "docs" / "operate" / "restore-database.md"


class RestoreTests(DatabaseTests):
    """Statements of the page."""

    async def renumber_mailboxes(self) -> None:
        (block,) = re.findall(r"runs the following -->\n\n((?:    .*\n)+)", PAGE.read_text())
        await self.store.stop()
        self.sql(block)
        self.store = await self.open()

    async def test_renumbering_ends_the_states_of_jmap_clients_and_skips_more_ids_each_time(self) -> None:
        account = await self.store.accounts.create("a@example.org", "hash", [NewMailbox("INBOX")])
        inbox = await self.store.mailboxes.find(account, "INBOX")
        self.sql("UPDATE schema_version SET applied_at = now() - interval '1 day'")
        await self.renumber_mailboxes()
        departed = await self.store.departures.list_departed(account, {inbox.id: inbox.highest_modseq})
        self.assertFalse(departed[inbox.id].is_complete)
        self.assertGreater(self.sql("SELECT nextval('email_ids')"), [(8_640_000,)])

    # Covers P3 of docs/develop/test-cases.md.
    async def test_restore_gives_every_mailbox_a_higher_uidvalidity(self) -> None:
        account = await self.store.accounts.create("a@example.org", "hash", [NewMailbox("INBOX"), NewMailbox("Work")])
        inbox = await self.store.mailboxes.find(account, "INBOX")
        await self.store.messages.insert([new_message(inbox.id) for _ in range(3)])
        # Simulate UIDVALIDITY values that were issued after the backup.
        last = inbox.uid_validity
        for _ in range(3):
            await self.store.mailboxes.delete(account, "Work", Actor(account, "a@example.org", "imap", "1"))
            last = (await self.store.mailboxes.create(account, NewMailbox("Work"))).uid_validity
        self.sql("SELECT setval('uid_validities', %s)", (inbox.uid_validity,))
        await self.renumber_mailboxes()
        now = [row.uid_validity for row in (await self.store.mailboxes.read_listing(account)).mailboxes]
        self.assertEqual(len(set(now)), 2)
        self.assertGreater(min(now), last)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_pg_restore_into_a_freshly_migrated_database_brings_back_all_mail(self) -> None:
        account = await self.store.accounts.create("a@example.org", "hash", [NewMailbox("INBOX")])
        inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        mails = [message(f"number {n}", text="\xe9" * n) for n in range(20)]
        await self.store.messages.insert([new_message(inbox, raw, flags=SEEN) for raw in mails])
        await self.store.messages.store_flags(inbox, [FlagChange((3,), FlagChangeMode.ADD, 0, ("kept",))])
        dump = server().directory / "sora.dump"
        self.addCleanup(dump.unlink)
        where = ["-h", str(server().directory), "-p", str(PORT), "-U", "sora"]
        self.run_tool("pg_dump", "-Fc", *where, "-f", str(dump), self.settings.name)
        fresh = server().create()
        self.addCleanup(server().drop, fresh)
        await migrate_database(server().settings(fresh), reactor)
        self.run_tool("pg_restore", "--clean", "--if-exists", *where, "-d", fresh, str(dump))
        restored = PostgresStore(server().settings(fresh), reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(restored.stop()))
        self.assertEqual(await migrate_database(server().settings(fresh), reactor), [])
        await restored.start()
        self.assertEqual(await restored.checks.find_contradictions(), [])
        before, after = [
            await store.mailboxes.open(account, "INBOX", claim_recent=False) for store in (self.store, restored)
        ]
        self.assertEqual(after, before)
        bodies = [ref.id for ref in await restored.checks.list_bodies(after=0, limit=100)]
        self.assertEqual(sorted((await restored.bodies.read_staged(bodies)).values()), sorted(mails))
        (inserted,) = await restored.messages.insert([new_message(inbox)])
        self.assertEqual(inserted.uid, 21)

    def run_tool(self, name: str, *arguments: str) -> None:
        """Run one of PostgreSQL's programs; it must succeed."""
        done = subprocess.run([binaries() / name, *arguments], check=False, capture_output=True, timeout=60)
        self.assertEqual((done.returncode, done.stderr.decode()), (0, ""))
