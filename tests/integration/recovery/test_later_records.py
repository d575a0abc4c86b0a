"""Going back keeps the later legal holds, the audit log, the delivery trace and the uses of masters."""

from datetime import UTC, datetime

from sora.recovery.restore import record_merge
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.audit_trail import AuditEvent, AuditQuery
from sora.storage.interfaces.deliveries import Delivery, DeliveryFate, DeliveryQuery
from sora.storage.interfaces.masters import MasterUse
from sora.storage.interfaces.model import NewMailbox
from tests.integration.recovery.installation import ANN, BOB, NOBODY, InstallationCase
from tests.support.long import long_test

CARL = "carl@later.example"
HOLDS = "SELECT address, since, reason FROM holds JOIN addresses USING (account_id) ORDER BY 1"


def make_event(action: str, address: str = ANN) -> AuditEvent:
    return AuditEvent(at=datetime.now(UTC), action=action, who="root", protocol="admin", email=address)


# Covers P14 of docs/develop/test-cases.md.
@long_test
class LaterRecordTests(InstallationCase):
    async def leave_records(self, subject: str, address: str = ANN) -> None:
        uid, inbox = await self.deliver(subject, to=address), await self.find_mailbox("INBOX", address)
        [(body,)] = self.sql("SELECT body_id FROM messages WHERE mailbox_id = %s AND uid = %s", (inbox.id, uid))
        delivery = Delivery(
            **dict.fromkeys(("queue_id", "message_id", "sender", "peer", "protocol"), subject),
            at=datetime.now(UTC),
            recipient=address,
            account=(await self.store.accounts.read_account(address)).id,
            address=address,
            fate=DeliveryFate.STORED,
            uid_validity=inbox.uid_validity,
            uid=uid,
            body=body,
            mailbox_id=inbox.id,
        )
        await self.store.deliveries.add([delivery])
        await self.store.audit_trail.write_events([make_event(subject, address)])
        await self.store.masters.record_use(MasterUse(subject, address, "imap", "PLAIN", ""), keep=999)

    async def assert_records(self, *subjects: str) -> None:
        events = await self.store.audit_trail.list_events(AuditQuery(who="root"), limit=9)
        traced = await self.store.deliveries.list_deliveries(DeliveryQuery(), limit=9)
        uses = await self.store.masters.list_uses(limit=9)
        found = (
            [one.action for one in events],
            [one.delivery.queue_id for one in traced],
            [one.use.master for one in uses],
        )
        self.assertEqual(found, ([*reversed(subjects)],) * 3)

    async def assert_records_belong_to(self, address: str) -> None:
        """Assert that the customer of a later domain finds the account's records, and the trace its message."""
        account, domain = await self.store.accounts.read_account(address), address.partition("@")[2]
        owners = "SELECT account_id, domain FROM audit_events JOIN domains ON audit_id = domain_id WHERE address = %s"
        self.assertEqual(set(self.sql(owners, (address,))), {(account.id, domain)})
        [traced] = await self.store.deliveries.list_deliveries(DeliveryQuery(domains=[domain]), limit=9)
        self.assertEqual((traced.mailbox, [one.mailbox for one in traced.locations]), ("INBOX", ["INBOX"]))

    async def test_records_stay_once_and_in_order_after_two_restores(self) -> None:
        self.patch(record_merge, "_PAGE_SIZE", 1)
        await self.leave_records("earlier")
        moment = await self.write_journal()
        await self.create_account(CARL)
        await self.leave_records("later", CARL)
        await self.restore(at=moment, replace=True)
        await self.leave_records("between")
        await self.restore(at=moment, replace=True)
        await self.assert_records("earlier", "later", "between")
        await self.assert_records_belong_to(CARL)

    async def test_records_stay_without_later_mail_and_find_their_account_after_the_import(self) -> None:
        moment = await self.write_journal()
        await self.create_account(CARL)
        await self.leave_records("later", CARL)
        self.assertEqual((await self.restore(at=moment, replace=True, with_later_mail=False)).losses, [])
        await self.assert_records("later")
        await self.import_objects()
        await self.assert_records("later")
        await self.assert_records_belong_to(CARL)

    async def test_command_that_ran_at_the_restored_moment_has_its_outcome(self) -> None:
        id = await self.store.audit_trail.begin_event(make_event("backup"))
        moment = await self.write_journal()
        await self.store.audit_trail.end_event(id, 200)
        await self.restore(at=moment, replace=True)
        self.assertEqual(self.sql("SELECT status FROM audit_events WHERE action = 'backup'"), [(200,)])

    async def test_later_holds_keep_their_dates_and_reasons_without_a_warning(self) -> None:
        moment = await self.write_journal()
        for account in (self.ann, await self.create_account(BOB)):
            await self.store.recoveries.set_hold(account, f"case {account}")
        holds = self.sql(HOLDS)
        for _ in range(2):
            result = await self.restore(at=moment, replace=True)
            self.assertEqual(self.sql(HOLDS), holds)
            self.assertNotIn("hold", " ".join(result.warnings))

    async def test_hold_and_records_of_a_lost_database_come_from_the_journal(self) -> None:
        moment = await self.write_journal()
        await self.store.recoveries.set_hold(self.ann, "case 17")
        await self.leave_records("later")
        holds = self.sql(HOLDS)
        await self.write_journal()
        await self.lose_database()
        await self.restore(at=moment, with_later_mail=False)
        self.assertEqual(self.sql(HOLDS), holds)
        await self.assert_records("later")
        await self.store.recoveries.set_hold(self.ann, None)
        await self.import_objects()
        self.assertEqual(self.sql(HOLDS), [], "the import must not undo the end of the hold")

    async def test_going_back_over_deletions_and_purges_has_no_losses(self) -> None:
        moment, accounts = await self.write_journal(), self.store.accounts
        await self.store.mailboxes.create(self.ann, NewMailbox("Trip"))
        await self.deliver("ticket", "Trip", is_uploaded=True)
        await self.store.mailboxes.delete(self.ann, "Trip", NOBODY)
        await self.deliver("advert")
        await self.expunge("advert")
        for subject in ("first trial", "second trial"):
            carl = await self.create_account(CARL)
            await self.deliver(subject, to=CARL)
            await accounts.set_status(carl, AccountStatus.DELETED)
            await accounts.release_addresses([CARL])
        bob = await self.create_account(BOB)
        await accounts.set_status(bob, AccountStatus.DELETED)
        await accounts.purge(bob)
        for _ in range(2):
            self.assertEqual((await self.restore(at=moment, replace=True)).losses, [])
            self.assertEqual(await self.store.journal.list_unmerged_sources(), [])
