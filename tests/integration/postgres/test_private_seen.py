"""Tests of per-user \\Seen over PostgreSQL: concurrent changes, garbage collection, and two servers."""

import imaplib
import random

from twisted.internet.defer import Deferred

from sora.aio import gather
from sora.core.ids import AccountId
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.rights import ALL_RIGHTS, RightsEdit
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox, SeenTransfer
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests
from tests.integration.serving import HOST, PASSWORD, PASSWORD_HASH, TIMEOUT, RunningServer, ServiceTests, in_thread
from tests.support.long import long_test

BOB = "bob@example.org"
NAME = '"Other Users/anna/INBOX"'


class PrivateSeenTests(DatabaseTests):
    """Work has 30 messages and three readers."""

    reuses_connections = True
    pool_max = 8

    async def _set_up(self) -> None:
        await super()._set_up()
        made = [NewMailbox("INBOX"), NewMailbox("Work")]
        self.owner = await self.store.accounts.create("anna@example.org", "hash", made)
        self.readers = [
            await self.store.accounts.create(f"r{n}@example.org", "hash", [NewMailbox("INBOX")]) for n in range(3)
        ]
        self.work = (await self.store.mailboxes.find(self.owner, "Work")).id
        await self.store.messages.insert([new_message(self.work) for _ in range(30)])
        self.actor = Actor(self.owner, "anna@example.org", "imap", "s")

    async def change_flags(
        self, uids: tuple[int, ...], flags: int, change: FlagChangeMode, reader: AccountId | None
    ) -> int:
        """Change flags; return the modseq if that changed anything, or 0."""
        request = FlagChange(uids, change, flags, ())
        (stored,) = await self.store.messages.store_flags(self.work, [request], reader=reader)
        return int(stored.modseq) if stored.is_changed else 0

    # Covers V11 of docs/develop/test-cases.md.
    @long_test
    async def test_number_of_unseen_messages_stays_correct_when_private_seen_flags_change_concurrently(self) -> None:
        chance = random.Random(11)  # noqa: S311  the same work each time
        everyone = [None, *self.readers]
        for _ in range(4):
            changes = []
            for _ in range(40):
                uids = tuple(sorted(chance.sample(range(1, 40), 3)))
                change = chance.choice((FlagChangeMode.ADD, FlagChangeMode.REMOVE))
                changes.append(
                    self.change_flags(uids, chance.choice((SEEN, SEEN | FLAGGED)), change, chance.choice(everyone))
                )
            reader = chance.choice(self.readers)
            sight = SeenTransfer(reader, in_source=True, in_target=True)
            moved = self.store.messages.move(
                self.work, [chance.randrange(1, 31)], self.work, self.actor, seen_transfer=sight
            )
            deleted = (chance.randrange(1, 31),)
            gone = self.store.messages.store_flags(self.work, [FlagChange(deleted, FlagChangeMode.ADD, DELETED, ())])
            left = self.store.messages.expunge(self.work, None, self.actor)
            arrived = self.store.messages.insert([new_message(self.work, seen_by=reader)])
            results = await gather([*map(Deferred.fromCoroutine, changes), moved, gone, left, arrived])
            modseqs = [modseq for modseq in results[: len(changes)] if modseq]
            self.assertEqual(len(set(modseqs)), len(modseqs))
            self.assertEqual(await self.store.checks.find_contradictions(), [])
        for reader in self.readers:
            row = await self.store.mailboxes.find(self.owner, "Work", reader=reader)
            opened = await self.store.mailboxes.open(self.owner, "Work", claim_recent=False, reader=reader)
            self.assertEqual(row.unseen, sum(not flags & SEEN for flags in opened.columns.flags))

    async def collect(self) -> list[int]:
        """Collect in small steps; return how many rows there were after each."""
        rows = []
        for _ in range(120):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=1)
            ((count,),) = self.sql("SELECT count(*) FROM mark_changes")
            rows.append(int(count))
        return rows

    @long_test
    async def test_garbage_collection_removes_the_seen_flags_of_a_deleted_user(self) -> None:
        for reader in self.readers:
            await self.change_flags(tuple(range(1, 21)), SEEN, FlagChangeMode.ADD, reader)
        await self.store.accounts.set_status(self.readers[0], AccountStatus.DELETED)
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        rows = await self.collect()
        self.assertEqual(min(rows), 2)
        self.assertEqual(self.sql("SELECT count(*), sum(seen) FROM private_readers"), [(2, 40)])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    @long_test
    async def test_garbage_collection_removes_private_seen_flags_after_the_mailbox_owner_is_deleted(self) -> None:
        await self.change_flags(tuple(range(1, 21)), SEEN, FlagChangeMode.ADD, self.readers[0])
        await self.store.accounts.set_status(self.owner, AccountStatus.DELETED)
        self.assertEqual((await self.collect())[-1], 0)
        self.assertEqual(self.sql("SELECT count(*) FROM private_readers"), [(0,)])
        self.assertEqual(await self.store.checks.find_contradictions(), [])


# Covers P7 of docs/develop/test-cases.md.
class TwoServersTests(ServiceTests):
    """`shared_mailboxes.seen_per_user` as an operator sets it, on two servers of one database."""

    @long_test
    async def test_per_user_seen_flag_syncs_across_servers_but_stays_private(self) -> None:
        await self.store.accounts.create(BOB, PASSWORD_HASH, DEFAULT_MAILBOXES)
        inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await self.store.messages.insert([new_message(inbox), new_message(inbox)])
        await self.store.grants.change_rights(inbox, BOB, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)
        more = (
            "[shared_mailboxes]\nenabled = true\nseen_per_user = true\n",
            f'[storage]\nobjects = "{self.state}/shared"\n',
        )
        _, first = await self.serve(*more, state=self.state / "first")
        _, second = await self.serve(*more, state=self.state / "second")

        def bob(answers: RunningServer) -> imaplib.IMAP4:
            client = imaplib.IMAP4(HOST, answers.ports["imap"], timeout=TIMEOUT)
            client.login(BOB, PASSWORD)
            client.select(NAME)
            return client

        here, there = await in_thread(bob, first), await in_thread(bob, second)
        self.addCleanup(here.shutdown)
        self.addCleanup(there.shutdown)
        owner = await self.idle(second)
        there.send(b"idle IDLE\r\n")
        self.assertTrue((await in_thread(there.readline)).startswith(b"+ "))
        await in_thread(here.store, "2", "+FLAGS.SILENT", "(\\Seen)")
        self.assertEqual(await in_thread(there.readline), b"* 2 FETCH (FLAGS (\\Seen))\r\n")
        # A shared flag reaches both sessions, and is the first change that the owner is notified of.
        await in_thread(here.store, "2", "+FLAGS.SILENT", "(\\Flagged)")
        self.assertEqual(await in_thread(there.readline), b"* 2 FETCH (FLAGS (\\Seen \\Flagged))\r\n")
        self.assertEqual(await in_thread(owner.next), b"* 2 FETCH (FLAGS (\\Flagged))")
