"""A restore keeps the mail that arrived later and was deleted, and lets no HIGHESTMODSEQ fall."""

import time

from sora.core.errors import LimitReached
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.recovery import ALL_EXPUNGED
from tests.contract.mail import message, new_message
from tests.integration.recovery.installation import ANN, BOB, NOBODY, InstallationCase
from tests.support.long import long_test

DOMAIN = ANN.partition("@")[2]


@long_test
class DeletedMailTests(InstallationCase):
    async def list_deleted(self, address: str = ANN) -> list[tuple[str, str]]:
        account = await self.store.accounts.read_account(address)
        deleted = await self.store.recoveries.list_expunged_messages(account.id, limit=99)
        return sorted((one.name, one.subject.lower()) for one in deleted)

    async def deliver_and_expunge(self, subject: str, name: str = "INBOX", **options: object) -> None:
        await self.deliver(subject, name, **options)
        await self.expunge(subject)

    async def test_later_deleted_mail_can_be_restored_for_the_rest_of_its_grace_period(self) -> None:
        await self.deliver_and_expunge("earlier")
        await self.back_up()
        await self.deliver_and_expunge("later", is_uploaded=True)
        await self.deliver_and_expunge("expired")
        self.sql("UPDATE tombstones SET expunged_at = now() - make_interval(days => uid::integer * 4)")
        await self.expunge("old")
        times = "SELECT expunged_at, internal_date, flags, trace FROM tombstones WHERE size = %s ORDER BY 1 LIMIT 1"
        before = self.sql(times, (len(message("later")),))
        await self.restore(replace=True)
        self.assertEqual(await self.list_deleted(), [("INBOX", "earlier"), ("INBOX", "later")])
        self.assertEqual(self.sql(times, (len(message("later")),)), before)
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        inbox = (await self.find_mailbox()).id
        await self.store.recoveries.restore(inbox, ALL_EXPUNGED, inbox, limit=9)
        self.assert_mail("ann inbox old", "ann inbox earlier", "ann inbox later")
        await self.run_command("check")

    async def test_deleted_mail_of_later_mailboxes_and_accounts_returns_once(self) -> None:
        moment = await self.write_journal()
        await self.create_account(BOB)
        inbox = (await self.find_mailbox("INBOX", BOB)).id
        await self.store.messages.insert([new_message(inbox, message(f"bulk {number}")) for number in range(40)])
        await self.store.messages.remove(inbox, list(range(1, 41)), NOBODY)
        await self.store.mailboxes.create(self.ann, NewMailbox("Trip"))
        await self.deliver("ticket", "Trip")
        await self.store.mailboxes.delete(self.ann, "Trip", NOBODY)
        for _ in range(2):
            await self.restore(at=moment, replace=True)
            [former] = await self.store.recoveries.list_former_mailboxes(self.ann)
            self.assertEqual((former.name, former.messages, len(await self.list_deleted(BOB))), ("Trip", 1, 40))

    async def test_later_account_that_was_deleted_stays_deleted_and_keeps_its_mail(self) -> None:
        moment = await self.write_journal()
        await self.create_account(BOB)
        await self.store.messages.insert([new_message((await self.find_mailbox("INBOX", BOB)).id, message("kept"))])
        await self.store.accounts.set_status((await self.store.accounts.read_account(BOB)).id, AccountStatus.DELETED)
        for _ in range(2):
            await self.restore(at=moment, replace=True)
            bob = await self.store.accounts.read_account(BOB)
            self.assertEqual((bob.status, bob.messages), (AccountStatus.DELETED, 1))
            self.assertIsNotNone(await self.store.credentials.find_main_hash(bob.id))

    async def test_later_deleted_account_with_a_taken_or_freed_address_is_restorable_under_another_name(self) -> None:
        await self.store.accounts.add_alias(self.ann, BOB)
        moment = await self.write_journal()
        await self.store.accounts.remove_alias(self.ann, BOB)
        accounts = []
        for address in (BOB, f"carl@{DOMAIN}"):
            await self.create_account(address, aliases=[f"old.{address}"])
            await self.deliver("contract", to=address)
            accounts.append(await self.store.accounts.read_account(address))
            await self.store.accounts.set_status(accounts[-1].id, AccountStatus.DELETED)
        await self.store.accounts.release_addresses([f"carl@{DOMAIN}", f"old.carl@{DOMAIN}"])
        for _ in range(2):
            self.assertEqual((await self.restore(at=moment, replace=True)).losses, [])
        self.assertEqual(await self.store.journal.list_unmerged_sources(), [])
        for former in accounts:
            row = await self.store.accounts.read_account(f"recovered-{former.permanent_id[:8]}@{DOMAIN}")
            self.assertEqual((row.status, row.messages), (AccountStatus.DELETED, 1))
            await self.store.accounts.set_status(row.id, AccountStatus.ACTIVE)

    async def create_and_delete_account(self, address: str) -> None:
        await self.store.accounts.set_status(await self.create_account(address), AccountStatus.DELETED)

    async def test_later_deleted_accounts_take_no_place_of_a_limited_organisation(self) -> None:
        await self.store.domains.set_terms(DOMAIN, {"max_accounts": 2})
        moment = await self.write_journal()
        mistyped = [f"{name}@{DOMAIN}" for name in ("bbo", "bop")]
        for address in mistyped:
            await self.create_and_delete_account(address)
        await self.create_account(BOB)
        await self.restore(at=moment, replace=True)
        statuses = [(await self.store.accounts.read_account(address)).status for address in (*mistyped, BOB)]
        self.assertEqual(statuses, [AccountStatus.DELETED, AccountStatus.DELETED, AccountStatus.ACTIVE])
        self.assertEqual(await self.store.journal.list_unmerged_sources(), [])

    async def test_later_deleted_account_returns_to_a_full_organisation_but_cannot_be_activated(self) -> None:
        await self.store.domains.set_terms(DOMAIN, {"max_accounts": 1})
        moment = await self.write_journal()
        await self.store.accounts.set_status(self.ann, AccountStatus.DELETED)
        await self.create_and_delete_account(BOB)
        self.assertEqual((await self.restore(at=moment, replace=True)).losses, [])
        bob = await self.store.accounts.read_account(BOB)
        self.assertEqual((bob.status, await self.store.journal.list_unmerged_sources()), (AccountStatus.DELETED, []))
        with self.assertRaisesRegex(LimitReached, "max_accounts"):
            await self.store.accounts.set_status(bob.id, AccountStatus.ACTIVE)

    async def test_deleted_mail_stays_out_of_a_mailbox_that_has_more_readers_after_the_restore(self) -> None:
        await self.create_account(BOB)
        inbox = (await self.find_mailbox()).id
        await self.store.grants.change_rights(inbox, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        moment = await self.write_journal()
        self.sql("DELETE FROM grants")
        await self.deliver_and_expunge("private")
        await self.restore(at=moment, replace=True)
        [deleted] = await self.store.recoveries.list_expunged_messages(self.ann, limit=9)
        self.assertNotEqual(deleted.mailbox, inbox)
        self.assertEqual(await self.store.recoveries.list_former_mailboxes(self.ann), [])

    async def test_deleted_message_without_its_body_is_named_and_holds_nothing_up(self) -> None:
        moment = await self.write_journal()
        await self.deliver_and_expunge("lost", is_uploaded=True)
        await self.stored.delete([key for (key,) in self.sql("SELECT object_key FROM bodies WHERE stored")])
        result = await self.restore(at=moment, replace=True)
        self.assertIn(f"{ANN}: later deleted messages without a body: 1", result.losses)
        self.assertEqual(await self.store.journal.list_unmerged_sources(), [])


@long_test
class ModseqTests(InstallationCase):
    settings = ""

    async def fill_installation(self) -> None:
        self.moment = await self.back_up()
        self.settings = f'[backup]\nplace = "{self.directory}/backup"\n'
        # As after many restores and crashes in a short time.
        self.sql("UPDATE mailboxes SET highest_modseq = %s", (int(time.time() + 86_400) * 1024,))
        self.before = await self.find_mailbox()

    async def assert_modseq_has_risen(self) -> None:
        after = await self.find_mailbox()
        self.assertEqual(after.uid_validity, self.before.uid_validity)
        self.assertGreater(after.highest_modseq, self.before.highest_modseq)

    async def test_purged_account_returns_with_a_higher_modseq_each_time(self) -> None:
        for _ in range(2):
            self.purge_account((await self.store.accounts.read_account(ANN)).id)
            await self.run_command("restore", "--email", ANN)
            await self.assert_modseq_has_risen()
            self.before = await self.find_mailbox()

    async def test_purged_account_returns_with_all_uids_that_clients_know_below_uidnext(self) -> None:
        for known_uid, is_whole in ((30_000_000, False), (60_000_000, True)):
            self.sql("UPDATE mailboxes SET uid_next = %s", (known_uid + 1,))
            modseq = (await self.find_mailbox()).highest_modseq
            self.purge_account((await self.store.accounts.read_account(ANN)).id)
            if is_whole:
                await self.restore(at=self.moment, with_later_mail=False)
            else:
                await self.run_command("restore", "--email", ANN)
            account = await self.store.accounts.read_account(ANN)
            opened = await self.store.mailboxes.open(account.id, "INBOX", claim_recent=False)
            # VANISHED then names all absent UIDs below UIDNEXT.
            self.assertFalse(opened.reach.covers_expunges(modseq))
            self.assertGreater(opened.mailbox.uid_next, known_uid)

    async def test_whole_restore_gives_a_purged_account_a_higher_modseq(self) -> None:
        self.purge_account(self.ann)
        await self.restore(at=self.moment, with_later_mail=False)
        await self.assert_modseq_has_risen()

    async def test_earlier_state_of_a_lost_database_gets_a_higher_modseq_than_the_journal_has(self) -> None:
        await self.write_journal()
        await self.lose_database()
        await self.restore(at=self.moment)
        await self.assert_modseq_has_risen()

    async def test_account_that_a_restore_has_left_behind_returns_with_a_higher_modseq(self) -> None:
        await self.create_account(BOB)
        await self.back_up()
        self.sql("UPDATE mailboxes SET highest_modseq = %s", (self.before.highest_modseq,))
        await self.restore(at=self.moment, replace=True, with_later_mail=False)
        await self.run_command("restore", "--email", BOB)
        self.assertGreater((await self.find_mailbox("INBOX", BOB)).highest_modseq, self.before.highest_modseq)
