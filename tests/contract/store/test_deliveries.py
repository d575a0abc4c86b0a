"""The contract of `DeliveryStore`."""

from datetime import datetime, timedelta
from typing import Any

from twisted.internet import reactor

from sora.aio import sleep
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.deliveries import NO_ACCOUNT, Delivery, DeliveryFate, DeliveryQuery, MessageLocation
from sora.storage.interfaces.model import InsertedMessage, NewMailbox
from tests.contract.base import ADDRESS, HASH, StoreContract
from tests.contract.mail import new_message
from tests.contract.store_cases import BlockingStoreCase, PostgresStoreCase
from tests.integration.database import server


class DeliveriesCase(StoreContract):
    """Makes and finds records of deliveries."""

    now: datetime

    async def setUp(self) -> None:
        await super().setUp()
        # Use the store's clock, because most tests control it.
        self.now = (await self.store.accounts.read_account(ADDRESS)).created_at

    def delivery(self, stored: InsertedMessage | None = None, **different: Any) -> Delivery:
        """Return the record of a delivery to the account."""
        told: dict[str, Any] = {
            "at": self.now,
            "queue_id": "4VfX2s",
            "message_id": "1@example.net",
            "sender": "bob@example.net",
            "recipient": "alice+x@example.org",
            "account": self.account,
            "address": ADDRESS,
            "peer": "192.0.2.7",
            "protocol": "LMTP",
            "fate": DeliveryFate.STORED,
            "reasons": ("file into Work (main:3)", "send on to x@example.net (main:4)"),
        }
        if stored is not None and stored.body is not None:
            told |= {"uid_validity": stored.uid_validity, "uid": int(stored.uid), "body": stored.body.id}
            told["mailbox_id"] = stored.mailbox
        return Delivery(**{**told, **different})

    async def trace(self, **sought: Any) -> list[str]:
        """Return the queue ids of the deliveries that a search finds."""
        return [
            one.delivery.queue_id
            for one in await self.store.deliveries.list_deliveries(DeliveryQuery(**sought), limit=9)
        ]


class DeliveriesTests(DeliveriesCase, BlockingStoreCase):
    """Records of deliveries can be searched."""

    async def test_delivery_log_shows_which_mailbox_holds_the_message_now(self) -> None:
        deliveries = self.store.deliveries
        [stored] = await self.insert(new_message(self.work, flags=DELETED))
        written = self.delivery(stored)
        await deliveries.add([written])
        [found] = await deliveries.list_deliveries(DeliveryQuery(queue_id="4VfX2s"), limit=9)
        self.assertEqual((found.delivery, found.mailbox), (written, "Work"))
        self.assertEqual((found.locations, found.removal), ((MessageLocation("Work", stored.uid),), None))
        await self.store.messages.move(self.work, [stored.uid], self.inbox, self.actor)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        [found] = await deliveries.list_deliveries(DeliveryQuery(queue_id="4VfX2s"), limit=9)
        self.assertEqual(
            (found.mailbox, found.locations, found.removal), ("Work", (MessageLocation("INBOX", 1),), None)
        )
        await self.store.messages.expunge(self.inbox, None, self.actor)
        [found] = await deliveries.list_deliveries(DeliveryQuery(queue_id="4VfX2s"), limit=9)
        assert found.removal is not None
        self.assertEqual((found.locations, found.removal.by, found.removal.protocol), ((), ADDRESS, "imap"))

    async def test_delivery_log_names_no_other_mailbox_with_the_same_uidvalidity(self) -> None:
        other = await self.store.accounts.create("carl@example.org", HASH, [NewMailbox("INBOX")])
        diary = await self.store.mailboxes.create(other, NewMailbox("Diary"))
        for mailbox in (diary.id, self.inbox, self.work):
            await self.store.mailboxes.adopt_uid_numbering(mailbox, 14, 1)
        [stored] = await self.insert(new_message(self.work))
        await self.store.deliveries.add([self.delivery(stored)])
        found = await self.store.deliveries.list_deliveries(DeliveryQuery(queue_id="4VfX2s"), limit=9)
        self.assertEqual([one.mailbox for one in found], ["Work"])

    async def test_delivery_log_can_be_filtered_by_each_supported_field(self) -> None:
        now = self.now
        a, b = self.delivery(queue_id="a"), self.delivery(queue_id="b", message_id="", sender="eve@example.net")
        c = self.delivery(
            queue_id="c", address="carl@example.com", at=now - timedelta(hours=1), fate=DeliveryFate.REFUSED
        )
        await self.store.deliveries.add([a])
        await self.store.deliveries.add([b, c])
        self.assertEqual(await self.trace(), ["c", "b", "a"])
        self.assertEqual(await self.trace(message_id="1@example.net"), ["c", "a"])
        self.assertEqual(await self.trace(recipient=ADDRESS), ["b", "a"])
        self.assertEqual(await self.trace(sender="eve@example.net"), ["b"])
        self.assertEqual(await self.trace(sender="Eve@Example.NET"), ["b"])
        self.assertEqual(await self.trace(domains=["example.com"]), [])
        self.assertEqual(await self.trace(domains=["example.org"]), ["c", "b", "a"])
        self.assertEqual(await self.trace(since=now - timedelta(minutes=1)), ["b", "a"])
        self.assertEqual(await self.trace(until=now - timedelta(minutes=1)), ["c"])
        self.assertEqual(await self.trace(queue_id="x\0"), [])
        last, *_ = await self.store.deliveries.list_deliveries(DeliveryQuery(), limit=1)
        rest = await self.store.deliveries.list_deliveries(DeliveryQuery(), before=last.id, limit=9)
        self.assertEqual([one.delivery for one in rest], [b, a])

    async def test_sender_is_found_by_the_envelope_or_by_from_or_by_the_domain_of_either(self) -> None:
        await self.store.deliveries.add(
            [
                self.delivery(queue_id="a", sender="b_1@mailer.example.net", author="Billing@Example.com"),
                self.delivery(queue_id="b", sender="bx1@mailer.example.net", author="x@other-example.com"),
                self.delivery(queue_id="c", sender="", author="x@xn--bcher-kva.example"),
            ]
        )
        for sender, found in (
            ("billing@example.COM", ["a"]),
            ("b_1@mailer.example.net", ["a"]),
            ("example.com", ["a"]),
            ("@example.net", ["b", "a"]),
            ("bücher.example", ["c"]),
            ("%", []),
            ("\\", []),
        ):
            self.assertEqual(await self.trace(sender=sender), found, sender)

    async def test_sent_mail_is_found_by_its_recipient_and_belongs_to_the_domain_of_its_account(self) -> None:
        sent = {"fate": DeliveryFate.SENT, "address": "", "recipient": "Zoe+x@example.edu", "reply": "Ok"}
        await self.store.deliveries.add(
            [self.delivery(queue_id=reason, outgoing=reason, **sent) for reason in ("submission", "redirect")]
        )
        self.assertEqual(
            await self.trace(recipient="zoe@example.edu", domains=["example.org"]), ["redirect", "submission"]
        )
        self.assertEqual(await self.trace(recipient="zoe@example.edu", domains=["example.edu"]), [])
        [found] = await self.store.deliveries.list_deliveries(DeliveryQuery(recipient=ADDRESS), limit=9)
        self.assertEqual(
            found.delivery, self.delivery(queue_id="redirect", outgoing="redirect", **sent | {"address": ADDRESS})
        )

    async def test_refusal_belongs_to_its_domain_unless_it_is_older_than_its_present_owner(self) -> None:
        refused = {"fate": DeliveryFate.REFUSED, "account": NO_ACCOUNT, "address": "alcie@example.org"}
        earlier = self.delivery(queue_id="earlier", at=self.now - timedelta(hours=1), **refused)
        await self.store.deliveries.add([earlier, self.delivery(queue_id="now", **refused)])
        self.assertEqual(await self.trace(domains=["example.org"]), ["now"])
        self.assertEqual(await self.trace(domains=["example.com"]), [])
        with_alias = await self.trace(recipient=ADDRESS, account=self.account, aliases=("alcie@example.org",))
        self.assertEqual(with_alias, ["now", "earlier"])

    async def test_deliveries_belong_to_their_account_and_leave_the_domain_when_it_is_purged(self) -> None:
        await self.store.deliveries.add([self.delivery(queue_id="a")])
        self.assertEqual(
            [await self.trace(recipient=ADDRESS, account=self.account + step) for step in (0, 1)], [["a"], []]
        )
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await self.trace(domains=["example.org"]), ["a"])
        self.assertFalse((await self.store.accounts.read_account(ADDRESS)).is_purged)
        await self.store.accounts.purge(self.account)
        self.assertEqual(await self.trace(domains=["example.org"]), [])
        self.assertTrue((await self.store.accounts.read_account(ADDRESS)).is_purged)

    async def test_delivery_log_deletes_old_entries_one_whole_day_at_a_time(self) -> None:
        now = self.now
        await self.store.deliveries.add(
            [self.delivery(queue_id=str(days), at=now - timedelta(days=days)) for days in (0, 1, 4, 9)]
        )
        await self.store.deliveries.expire_deliveries(5 * 86_400.0)
        self.assertEqual(await self.trace(), ["4", "1", "0"])
        await self.store.deliveries.expire_deliveries(5 * 86_400.0)
        await self.store.deliveries.expire_deliveries(0.0)
        self.assertEqual(await self.trace(), ["0"])

    async def test_entry_of_an_earlier_program_names_only_an_unambiguous_mailbox_of_its_account(self) -> None:
        other = await self.store.accounts.create("carl@example.org", HASH, [NewMailbox("INBOX")])
        await self.store.deliveries.add([self.delivery(uid_validity=14, uid=1)])
        names = []
        for mailbox in ((await self.store.mailboxes.find(other, "INBOX")).id, self.work, self.inbox):
            await self.store.mailboxes.adopt_uid_numbering(mailbox, 14, 1)
            names += [one.mailbox for one in await self.store.deliveries.list_deliveries(DeliveryQuery(), limit=9)]
        self.assertEqual(names, [None, "Work", None])

    async def test_entry_of_an_earlier_program_names_a_deleted_mailbox(self) -> None:
        await self.store.deliveries.add([self.delivery(uid_validity=(await self.read_row("Work")).uid_validity, uid=1)])
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        [found] = await self.store.deliveries.list_deliveries(DeliveryQuery(), limit=9)
        self.assertEqual(found.mailbox, "Work")


class DeliveryPartitionTests(DeliveriesCase, PostgresStoreCase):
    """Records of deliveries beside another transaction."""

    async def test_delivery_log_accepts_an_entry_while_its_daily_partition_is_being_created(self) -> None:
        # Another test may have created the partitions of the coming days.
        server().execute(self.database_name, "SELECT keep_days('deliveries', -864000, -1)")
        cleaner = server().connect(self.database_name)
        self.addCleanup(cleaner.close)
        with cleaner.cursor() as cursor:
            cursor.execute("BEGIN; SELECT keep_days('deliveries', 86400, 0)")
            adding = self.store.deliveries.add([self.delivery(queue_id="now")])
            while not server().execute(self.database_name, "SELECT 1 FROM pg_locks WHERE NOT granted"):
                await sleep(reactor, 0.01)
            cursor.execute("COMMIT")
        await adding
        self.assertEqual(await self.trace(), ["now"])
