"""Accounts and domains move between two cells while they are in use."""

# ruff: noqa: S608  the pieces are constants and ids

from unittest import mock

import attrs

from sora import aio
from sora.admin.move.mover import AccountMover
from sora.core.errors import AccountMoved, ConfigurationInvalid, Corrupt, Impossible, NoSuchAccount, NoSuchCell
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.blobs import UploadedBlob
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.cells.directory import PostgresCellDirectory
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.moves.bodies import BodyRowCopier
from sora.storage.postgres.moves.copier import RowCopier
from sora.storage.postgres.moves.marks import SourceMarks, TargetMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import new_message
from tests.integration import database
from tests.integration.cells.move_case import ALIAS, BOB, DOMAIN, MoveTestCase
from tests.support.long import long_test


class AccountMoveTests(MoveTestCase):
    @long_test
    async def test_moving_an_account_to_another_cell_and_back_preserves_all_its_database_rows(self) -> None:
        await self.furnish_account()
        rows = self.read_rows("one")
        self.assertEqual((await self.move("two", ALIAS)).messages, 6)
        self.assertEqual(self.read_rows("two"), rows)
        self.assertEqual(await self.cells.directory.find_reservation(ALIAS), "two")
        await self.assert_served_by("two")
        await self.assert_fails(AccountMoved, self.one.accounts.find_recipients([ALIAS]))
        self.assertEqual(await self.one.outbox.list_messages(), [])

        for old, new in (("Work", "x"), ("Sent", "Work"), ("x", "Sent")):
            await self.store.mailboxes.rename(self.account, old, new)
        await self.store.mailboxes.delete(self.account, "Sent", self.actor)
        await self.store.accounts.make_primary(self.account, ALIAS)
        await self.store.accounts.make_primary(self.account, ADDRESS)
        await self.store.accounts.set_password(self.account, "{PLAIN}new")
        await self.change([1], FlagChangeMode.ADD, FLAGGED)
        self.assertEqual(await self.fill(1), [39])
        await self.collect_everything(self.two)
        rows = self.read_rows("two")
        await self.move("one")
        self.assertEqual(self.read_rows("one"), rows)
        await self.assert_served_by("one")
        self.assertEqual(len(await self.one.outbox.claim(10, 60)), 1)

    @long_test
    async def test_moving_an_account_also_copies_last_moment_changes(self) -> None:
        uids = await self.fill(3)

        async def use_account() -> None:
            await self.fill(1)
            await self.change(uids[:1], FlagChangeMode.ADD, SEEN)
            await self.store.messages.remove(self.inbox, uids[1:2], self.actor)
            await self.fill(1, (await self.store.mailboxes.create(self.account, NewMailbox("New"))).id)

        await self.move_with_step(SourceMarks, "pause", use_account, before=True)
        self.assertEqual((await self.read_uids(), await self.read_uids("New")), ([1, 3, 4], [1]))
        self.assertEqual(await self.read_flags(1), (SEEN, set()))
        await self.assert_served_by("two")

    @long_test
    async def test_both_cells_refuse_logins_and_changes_during_the_last_step_of_an_account_move(self) -> None:
        await self.furnish_account()
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        bobs_inbox = (await self.one.mailboxes.find(bob, "INBOX")).id

        async def try_everything() -> None:
            for cell, store in (("one", self.one), ("two", self.two)):
                self.store, rows = store, self.read_rows(cell)
                await self.assert_fails(AccountMoved, store.accounts.find_login_account(ADDRESS))
                await self.assert_fails(AccountMoved, self.fill(1))
                await self.assert_fails(AccountMoved, self.change([1], FlagChangeMode.ADD, SEEN))
                await self.assert_fails(AccountMoved, store.messages.remove(self.inbox, [1], self.actor))
                await self.assert_fails(AccountMoved, store.mailboxes.create(self.account, NewMailbox("New")))
                await self.assert_fails(AccountMoved, store.deleted_mail.open_view(self.account, self.inbox, grace=9))
                await self.assert_fails(AccountMoved, store.accounts.set_password(self.account, HASH))
                await self.assert_fails(AccountMoved, store.scripts.activate(self.account, None))
                await self.assert_fails(AccountMoved, store.sessions.end(self.account, "s"))
                await self.run_jobs(store)
                self.assertEqual(self.read_rows(cell), rows)
                self.assertEqual(await store.checks.find_contradictions(), [])
            refused, stored = [self.one.messages.insert([new_message(box)]) for box in (self.inbox, bobs_inbox)]
            await self.assert_fails(AccountMoved, refused)
            self.assertEqual([getattr(message, "uid", None) for message in await stored], [1])

        # Lets the tests take as long as they like.
        with mock.patch("sora.storage.postgres.moves.marks.PAUSE_TIME", 3600):
            await self.move_with_step(SourceMarks, "leave", try_everything, before=True)

    @long_test
    async def test_account_move_waits_until_an_open_write_transaction_has_committed(self) -> None:
        writer, late = [database.server().connect(self.databases["one"]).cursor() for _ in range(2)]
        self.addCleanup(writer.connection.close)
        self.addCleanup(late.connection.close)
        late.execute("BEGIN; SELECT count(*) FROM mailboxes")

        async def write_slowly() -> None:
            writer.execute(f"BEGIN; INSERT INTO subscriptions VALUES ({self.account}, 'Slow')")
            aio.get_reactor().callLater(0.1, writer.execute, "COMMIT")

        await self.move_with_step(SourceMarks, "pause", write_slowly, before=True)
        self.assertIn(("Slow",), self.sql("two", "SELECT name FROM subscriptions"))
        with self.assertRaises(Exception) as caught:
            late.execute(f"UPDATE mailboxes SET uid_next = 9 WHERE id = {self.inbox}")
        self.assertEqual(getattr(caught.exception, "pgcode", None), "SO013")

    @long_test
    async def test_moving_an_account_waits_for_outgoing_mail_in_flight(self) -> None:
        await self.furnish_account()
        sending: list[int] = []

        async def claim() -> None:
            sending.extend(message.id for message in await self.one.outbox.claim(1, 3600))
            aio.get_reactor().callLater(0.2, self.one.outbox.record_sent, sending)

        await self.move_with_step(SourceMarks, "pause", claim, before=True)
        self.assertEqual((len(sending), await self.two.outbox.list_messages()), (1, []))
        self.assertEqual(self.sql("two", "SELECT outcome FROM submission_recipients"), [("sent",)])

    @long_test
    async def test_moving_an_account_also_copies_mail_that_arrives_at_the_last_moment(self) -> None:
        async def deliver_late() -> None:
            self.sql("one", "UPDATE move_marks SET until = now()")
            await self.fill(1)

        await self.move_with_step(SourceMarks, "leave", deliver_late, before=True)
        self.assertEqual(await self.read_uids(), [1])

    @long_test
    async def test_moving_an_account_reuses_an_identical_message_body_in_the_target_database(
        self,
    ) -> None:
        message = new_message(self.inbox)
        await self.insert(message)
        for address in (BOB, "carol@example.org"):
            inbox = await self.one.mailboxes.find(await self.one.accounts.create(address, HASH, FIRST), "INBOX")
            await self.one.messages.insert_all_or_none([attrs.evolve(message, mailbox=inbox.id)])
        await self.move("two", "carol@example.org")
        await self.move("two")
        await self.collect_everything(self.one)
        counts = "SELECT (SELECT count(*) FROM bodies), (SELECT count(*) FROM messages)"
        self.assertEqual((self.sql("one", counts), self.sql("two", counts)), ([(1, 1)], [(1, 2)]))

    @long_test
    async def test_old_database_keeps_a_moved_account_until_the_grace_period_ends(self) -> None:
        await self.furnish_account()
        await self.one.recoveries.set_hold(self.account, "court")
        await self.move("two")
        rows = self.read_rows("one")
        await self.one.bodies.collect_garbage(grace=3600, generation=0, limit=1000)
        self.assertEqual(self.read_rows("one"), rows)
        await self.collect_everything(self.one)
        self.assertEqual({name: rows for name, rows in self.read_rows("one").items() if rows}, {})
        self.assertEqual(self.sql("one", "SELECT count(*) FROM bodies"), [(0,)])
        self.assertEqual(self.sql("two", "SELECT reason FROM holds"), [("court",)])

    @long_test
    async def test_uidvalidity_keeps_increasing_after_an_account_is_moved(self) -> None:
        await self.store.mailboxes.adopt_uid_numbering(self.work, (await self.read_row()).uid_validity + 10**6, 1)
        before = (await self.read_row("Work")).uid_validity
        await self.move("two")
        self.assertGreater((await self.store.mailboxes.create(self.account, NewMailbox("New"))).uid_validity, before)

    @long_test
    async def test_highestmodseq_survives_a_failover_during_an_account_move(self) -> None:
        async def fail_over() -> None:
            self.sql("one", "UPDATE database_epoch SET number = number + 1")
            seen.append((await self.read_row()).highest_modseq)

        seen: list[int] = []
        self.sql("two", "UPDATE database_epoch SET number = 7")
        await self.move_with_step(SourceMarks, "leave", fail_over, before=True)
        self.assertEqual([(await self.read_row()).highest_modseq], seen)

    @long_test
    async def test_moving_an_account_copies_its_large_jmap_blobs_to_the_new_object_store(self) -> None:
        await (await self.cells.open_cell("one")).objects.put("account/1/ab/cd.ef", b"large")
        blob = UploadedBlob(id="U1", media_type="a/b", size=5, data=None, object_key="account/1/ab/cd.ef")
        await self.one.blobs.add(self.account, blob, lasts=60, size_max=100)
        await self.move("two")
        ((key,),) = self.sql("two", "SELECT object_key FROM uploaded_blobs JOIN discarded_objects USING (object_key)")
        self.assertEqual(await (await self.cells.open_cell("two")).objects.get(str(key)), b"large")

    @long_test
    async def test_alias_can_be_reused_in_the_old_cell_after_a_moved_account_drops_the_alias(self) -> None:
        await self.one.accounts.add_alias(self.account, ALIAS)
        await self.move("two")
        await self.two.accounts.remove_alias(self.account, ALIAS)
        bob = await self.one.accounts.create(BOB, HASH, FIRST, aliases=[ALIAS])
        self.assertEqual((await self.one.accounts.find_recipients([ALIAS]))[ALIAS].account, bob)


class InterruptedMoveTests(MoveTestCase):
    @long_test
    async def test_moving_an_account_can_be_resumed_after_the_command_is_killed_at_any_step(self) -> None:
        steps = [
            *((PostgresCellDirectory, "begin_move"), (TargetMarks, "mark_arriving"), (BodyRowCopier, "carry_bodies")),
            *((SourceMarks, "pause"), (SourceMarks, "leave"), (TargetMarks, "activate")),
            *((PostgresCellDirectory, "place"), (SourceMarks, "settle")),
        ]
        for number, (owner, step) in enumerate(steps, 1):
            await self.fill(1)
            await self.kill_after(owner, step)
            cell = "two" if number % 2 else "one"
            await self.move(cell)
            self.assertEqual(await self.read_uids(), list(range(1, number + 1)), step)
        await self.assert_served_by("one")

    @long_test
    async def test_undoing_an_interrupted_account_move_leaves_nothing_in_the_target_database(self) -> None:
        await self.furnish_account()
        rows = self.read_rows("one")
        await self.kill_after(AccountMover, "_copy_rest")
        await self.assert_fails(Impossible, self.move("one"), "--abort")
        await (await self.make_mover("two")).undo()
        self.assertEqual(self.read_rows("one"), rows)
        await self.fill(1)
        await self.assert_served_by("one")
        await self.run_jobs(self.two)
        self.assertEqual({name: rows for name, rows in self.read_rows("two").items() if rows}, {})
        self.assertEqual(self.sql("two", "SELECT count(*) FROM bodies"), [(0,)])

    @long_test
    async def test_account_move_cannot_be_undone_once_the_account_has_left_the_old_cell(self) -> None:
        await self.kill_after(SourceMarks, "leave")
        await self.assert_fails(Impossible, (await self.make_mover("two")).undo(), "has left one already")
        await self.collect_everything(self.one)
        await self.move("two")
        await self.assert_served_by("two")

    @long_test
    async def test_account_move_aborts_if_another_command_takes_control_of_the_move(self) -> None:
        async def undo() -> None:
            await (await self.make_mover("two")).undo()

        await self.fill(1)
        await self.assert_fails(Impossible, self.move_with_step(SourceMarks, "leave", undo, before=True), "taken over")
        await self.fill(1)
        await self.assert_served_by("one")
        first = self.move_with_step(RowCopier, "copy_round", lambda: self.move("two"), before=True)
        await self.assert_fails(Impossible, first, "taken over")
        await self.assert_served_by("two")
        self.assertEqual(await self.read_uids(), [1, 2])

    @long_test
    async def test_account_stays_usable_after_its_move_fails_on_a_missing_message_body(self) -> None:
        await self.fill(1)
        await (await self.cells.open_cell("one")).objects.put("another", b"shows that the disk is mounted")
        self.sql("one", "DELETE FROM staged_bodies; UPDATE bodies SET stored = true")
        await self.assert_fails(Corrupt, self.move("two"), "sora-admin check")
        self.assertEqual(await self.fill(1), [2])


class SharingMoveTests(MoveTestCase):
    async def share(self, mailbox: MailboxId, identifier: str, rights: str = "lr") -> None:
        await self.store.grants.change_rights(
            mailbox, identifier, RightsEdit.REPLACE, parse_rights(rights), negative=False
        )

    @long_test
    async def test_account_move_is_refused_if_the_object_store_of_the_target_cell_is_misconfigured(self) -> None:
        self.sql("two", "UPDATE own_cell SET objects = NULL")
        await self.assert_fails(Impossible, self.move("two"), "no node of two has started")
        self.cells = await self.open_cells()
        for used in ("the directory /srv/other", "the bucket mail", "the bucket mail with the prefix two/"):
            await OwnCell(self.two.database).record_object_store(used)
            await self.assert_fails(ConfigurationInvalid, self.move("two"), f"the nodes of that cell use {used}:")
        self.assertEqual(await self.cells.directory.list_moves(with_ended=True), [])
        lookups = await (await self.open_cells(serving=True)).reach_cell("two")
        self.assertEqual(await lookups.store.accounts.find_recipients(["nobody@example.com"]), {})

    @long_test
    async def test_list_is_tied_to_its_group_but_not_to_a_later_group_of_that_name(self) -> None:
        group, grants = "$staff@example.org", self.one.grants
        await grants.create_group(group)
        forward = ForwardRow(targets=(ForwardTarget(group, await grants.read_group_id(group)),))
        await self.one.accounts.set_forward(self.account, forward)
        await self.assert_fails(Impossible, self.move("two"), f"forwards to {group}")
        await grants.delete_group(group)
        await grants.create_group(group)
        await self.move("two")
        self.assertEqual(await self.two.accounts.find_forward(self.account), forward)

    @long_test
    async def test_moving_an_account_is_refused_if_the_cell_is_unknown_or_the_account_shares_a_mailbox(self) -> None:
        bobs_inbox = (await self.one.mailboxes.find(await self.one.accounts.create(BOB, HASH, FIRST), "INBOX")).id
        await self.one.grants.create_group("$staff@example.org")
        await self.assert_fails(NoSuchCell, self.move("three"))
        await self.assert_fails(NoSuchAccount, self.move("two", "nobody@example.org"))
        await self.assert_fails(NoSuchAccount, self.move("two", "example.com"))
        pairs = (self.inbox, BOB), (self.inbox, "anyone"), (self.inbox, "$staff@example.org")
        for mailbox, identifier in (*pairs, (bobs_inbox, ADDRESS), (bobs_inbox, "anyone")):
            await self.share(mailbox, identifier)
            await self.assert_fails(Impossible, self.move("two"), "shares INBOX with")
            await self.share(mailbox, identifier, "")
        bob = (await self.one.accounts.read_account(BOB)).id
        for owner, sender in ((self.account, BOB), (self.account, "$staff@example.org"), (bob, ADDRESS)):
            await self.one.sending_rights.grant_right(owner, sender, as_member=False)
            await self.assert_fails(Impossible, self.move("two"), f"{sender} may send as")
            await self.one.sending_rights.revoke_right(owner, sender)
        await self.one.grants.set_group_membership("$staff@example.org", ADDRESS, member=True)
        await self.assert_fails(Impossible, self.move("two"), "is a member of $staff@example.org")
        self.sql("two", "INSERT INTO schema_version VALUES (9999, 14)")
        try:
            await self.assert_fails(Impossible, self.move("two", DOMAIN), "the target 9999")
        finally:
            self.sql("two", "DELETE FROM schema_version WHERE version = 9999")
        self.assertEqual((await (await self.make_mover("two", DOMAIN)).plan()).accounts, 2)
        self.assertEqual((await self.move("one")).outcome, "unchanged")
        self.assertEqual(await self.cells.directory.list_moves(with_ended=True), [])
        self.assertEqual(self.sql("one", "TABLE move_marks") + self.sql("two", "TABLE accounts"), [])

    @long_test
    async def test_moving_an_account_fails_if_the_user_shares_a_mailbox_during_the_move(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        moving = self.move_with_step(SourceMarks, "pause", lambda: self.share(self.inbox, BOB), before=True)
        await self.assert_fails(Impossible, moving, "shares INBOX with")
        self.assertEqual(await self.fill(1), [1])

    @long_test
    async def test_domain_move_includes_an_account_that_is_created_during_the_move(self) -> None:
        grants, rows = self.one.grants, {}
        await self.fill(1)
        await grants.create_group("$staff@example.org")
        await grants.create_domain_mailbox(None, "Team/Plans", parse_rights("lr"), self.account)
        await self.share(self.work, "$staff@example.org")

        async def add_bob() -> None:
            bob = await self.one.accounts.create(BOB, HASH, FIRST)
            await grants.set_group_membership("$staff@example.org", BOB, member=True)
            await self.one.sending_rights.grant_right(self.account, "$staff@example.org", as_member=True)
            await self.share(self.inbox, BOB)
            self.sql("one", f"SELECT note_seen({bob}, {self.inbox}, '{{1,1}}', true, 2)")
            rows.update(self.read_rows("one"))

        await self.move_with_step(SourceMarks, "pause", add_bob, DOMAIN, before=True)
        self.assertEqual(self.read_rows("two"), rows)
        await self.assert_served_by("two")
        placement = await self.cells.directory.find_placement(DOMAIN)
        self.assertEqual(placement and (placement.home, placement.cells), ("two", ("two",)))
        await self.assert_fails(AccountMoved, grants.create_group("$late@example.org"))
        await self.move("one", DOMAIN)
        self.assertEqual(self.read_rows("one"), rows)

    @long_test
    async def test_single_account_can_be_moved_back_after_its_domain_has_moved_to_another_cell(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two", DOMAIN)
        await self.move("one")
        await self.one.grants.read_directory(self.account)
        await self.one.grants.create_group("$staff@example.org")
        await self.assert_served_by("one")
        await self.assert_fails(AccountMoved, self.one.accounts.find_login_account(BOB))
