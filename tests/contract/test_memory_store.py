"""The contract suites with the store in memory, and its further behaviour."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import BodyUnavailable, Corrupt, ObjectStoreUnavailable
from sora.core.events import FeedLost
from sora.core.ids import MailboxId
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import BodyRef, RetryCheck
from sora.storage.interfaces.objects import ObjectStore
from tests.contract.account_changes import AccountChangesContract
from tests.contract.accounts import AccountsContract
from tests.contract.annotations import AnnotationsContract
from tests.contract.api_keys import ApiKeysContract
from tests.contract.audit_trail import AuditTrailContract
from tests.contract.backups import BackupsContract
from tests.contract.base import StoreContract
from tests.contract.blobs import UploadedBlobsContract
from tests.contract.bodies import BodiesContract
from tests.contract.certificates import CertificatesContract
from tests.contract.contacts import ContactsContract
from tests.contract.credentials import CredentialsContract
from tests.contract.deleted_mail import DeletedMailContract
from tests.contract.deliveries import DeliveriesContract
from tests.contract.departures import DeparturesContract
from tests.contract.descriptions import DescriptionsContract
from tests.contract.feed import FeedContract
from tests.contract.forwards import ForwardsContract
from tests.contract.mail import message, new_message
from tests.contract.mailbox_events import MailboxEventsContract
from tests.contract.mailboxes import MailboxesContract
from tests.contract.masters import MastersContract
from tests.contract.messages import MessagesContract
from tests.contract.object_changes import ObjectChangesContract
from tests.contract.objects import ObjectStoreContract
from tests.contract.ordering import OrderContract
from tests.contract.outbox import OutboxContract
from tests.contract.packs import PacksContract
from tests.contract.push_subscriptions import PushSubscriptionsContract
from tests.contract.quotas import DefaultQuotasContract, QuotasContract
from tests.contract.recovery import RecoveriesContract
from tests.contract.scripts import ScriptsContract
from tests.contract.searching import SearchContract
from tests.contract.second_factors import SecondFactorsContract
from tests.contract.seen import SeenContract
from tests.contract.sessions import SessionsContract
from tests.contract.sharing import SharingContract
from tests.contract.sign_ins import SignInsContract
from tests.contract.stuck_items import StuckItemsContract
from tests.contract.submissions import SubmissionsContract
from tests.contract.text_index import TextIndexContract
from tests.contract.thread_links import ThreadLinksContract
from tests.contract.transactions import TransactionsContract
from tests.contract.uploads import UploadsContract
from tests.contract.vacations import VacationsContract
from tests.memory.store import MemoryStore
from tests.memory_objects import MemoryObjects
from tests.uncached_reader import UncachedBodyReader


class MemoryStoreSetup(StoreContract):
    """Creates stores in memory, with a clock that tests control."""

    async def make_store(self) -> MailStore:
        self.clock = Clock()
        self.clock.advance(1_800_000_000)
        return MemoryStore(self.clock, quota=self.defaults)

    async def wait_for_notices(self) -> None:
        """Return at once: the feed in memory announces a change while it is made."""

    async def set_uid_next(self, mailbox: MailboxId, number: int) -> None:
        self.store.state.mailboxes[mailbox].uid_next = number


class MemoryAccountsTests(MemoryStoreSetup, AccountsContract, unittest.TestCase):
    """Accounts in memory."""


class MemoryCredentialsTests(MemoryStoreSetup, CredentialsContract, unittest.TestCase):
    """Credentials in memory."""


class MemoryMastersTests(MemoryStoreSetup, MastersContract, unittest.TestCase):
    """Masters in memory."""


class MemorySignInsTests(MemoryStoreSetup, SignInsContract, unittest.TestCase):
    """The end of sign-ins, and links with providers, in memory."""


class MemorySecondFactorsTests(MemoryStoreSetup, SecondFactorsContract, unittest.TestCase):
    """Second factors in memory."""


class MemorySessionsTests(MemoryStoreSetup, SessionsContract, unittest.TestCase):
    """Sessions of the user API in memory."""


class MemoryForwardsTests(MemoryStoreSetup, ForwardsContract, unittest.TestCase):
    """Forwards in memory."""


class MemoryVacationsTests(MemoryStoreSetup, VacationsContract, unittest.TestCase):
    """Automatic replies in memory."""


class MemoryApiKeysTests(MemoryStoreSetup, ApiKeysContract, unittest.TestCase):
    """Keys of the HTTP API in memory."""


class MemoryCertificatesTests(MemoryStoreSetup, CertificatesContract, unittest.TestCase):
    """Certificates in memory."""


class MemoryMailboxesTests(MemoryStoreSetup, MailboxesContract, unittest.TestCase):
    """Mailboxes in memory."""


class MemoryMessagesTests(MemoryStoreSetup, MessagesContract, unittest.TestCase):
    """Messages in memory, with tests that need a controlled clock."""

    # Covers D3 of docs/develop/test-cases.md.
    async def test_same_mail_is_stored_again_after_the_deduplication_window_has_passed(self) -> None:
        raw = message("Again")
        for moment, duplicate in ((0, False), (3599, True), (2, False), (10, True)):
            self.clock.advance(moment)
            (done,) = await self.insert(new_message(self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 3600.0)))
            self.assertEqual(done.is_duplicate, duplicate)


class MemoryOrderTests(MemoryStoreSetup, OrderContract, unittest.TestCase):
    """Orders and threads in memory."""


class MemorySearchTests(MemoryStoreSetup, SearchContract, unittest.TestCase):
    """Searches in memory."""


class MemoryPacksTests(MemoryStoreSetup, PacksContract, unittest.TestCase):
    """Packs in memory."""


class MemoryBodiesTests(MemoryStoreSetup, BodiesContract, unittest.TestCase):
    """Bodies in memory."""

    async def test_upload_queue_reports_the_age_of_its_oldest_message_body(self) -> None:
        await self.stage()
        self.clock.advance(90)
        await self.stage()
        self.assertEqual((await self.store.bodies.read_upload_backlog())[2], 90.0)


class MemoryTrailTests(MemoryStoreSetup, AuditTrailContract, unittest.TestCase):
    """The audit trail in memory."""


class MemoryUploadsTests(MemoryStoreSetup, UploadsContract, unittest.TestCase):
    """Failed uploads in memory."""


class MemoryDeliveriesTests(MemoryStoreSetup, DeliveriesContract, unittest.TestCase):
    """Records of deliveries in memory."""


class MemoryStuckItemsTests(MemoryStoreSetup, StuckItemsContract, unittest.TestCase):
    """The stuck items of jobs."""


class MemoryUploadedBlobsTests(MemoryStoreSetup, UploadedBlobsContract, unittest.TestCase):
    """Uploaded blobs."""


class MemoryDeparturesTests(MemoryStoreSetup, DeparturesContract, unittest.TestCase):
    """Messages that have left their mailboxes."""


class MemoryThreadLinksTests(MemoryStoreSetup, ThreadLinksContract, unittest.TestCase):
    """The links between messages."""


class MemoryContactsTests(MemoryStoreSetup, ContactsContract, unittest.TestCase):
    """Address books and their cards."""


class MemoryObjectChangesTests(MemoryStoreSetup, ObjectChangesContract, unittest.TestCase):
    """Identities, and the log of changes."""


class MemoryPushSubscriptionsTests(MemoryStoreSetup, PushSubscriptionsContract, unittest.TestCase):
    """Push subscriptions."""


class MemoryAccountChangesTests(MemoryStoreSetup, AccountChangesContract, unittest.TestCase):
    """Changes of accounts in one transaction."""


class MemoryTransactionsTests(MemoryStoreSetup, TransactionsContract, unittest.TestCase):
    """Transactions of several operations."""


class MemorySubmissionsTests(MemoryStoreSetup, SubmissionsContract, unittest.TestCase):
    """Submissions."""


class MemoryDescriptionsTests(MemoryStoreSetup, DescriptionsContract, unittest.TestCase):
    """Descriptions in memory."""


class MemoryFeedTests(MemoryStoreSetup, FeedContract, unittest.TestCase):
    """The feed in memory."""

    async def test_every_subscriber_is_told_when_the_change_feed_is_interrupted(self) -> None:
        inbox, work = await self.subscribe(self.inbox, self.work)
        self.store.interrupt_feed()
        self.assertEqual((inbox.events, work.events), ([FeedLost()], [FeedLost()]))


class MemoryObjectsTests(ObjectStoreContract, unittest.TestCase):
    """Objects in memory."""

    async def make_objects(self) -> ObjectStore:
        return MemoryObjects(Clock())

    async def test_reads_and_writes_raise_an_error_while_the_object_store_is_unavailable(self) -> None:
        self.objects.is_unavailable = True
        for attempt in (lambda: self.objects.get("k"), lambda: self.objects.put("k", b""), self.objects.list_keys):
            with self.assertRaises(ObjectStoreUnavailable):
                await attempt()


class PlainReaderTests(MemoryStoreSetup, unittest.TestCase):
    """A reader over staging and objects."""

    async def read(self, ref: BodyRef) -> bytes | Exception:
        """Read one body."""
        return (await self.reader.read_bodies([ref]))[ref.id]

    async def setUp(self) -> None:
        await super().setUp()
        self.objects = MemoryObjects(self.clock)
        self.reader = UncachedBodyReader(self.store.bodies, self.objects)
        self.raw = message("Read me")
        (done,) = await self.insert(new_message(self.inbox, self.raw))
        self.ref = done.body

    # Covers D9 of docs/develop/test-cases.md.
    async def test_message_body_is_identical_before_and_after_its_upload(self) -> None:
        self.assertEqual(await self.read(self.ref), self.raw)
        await self.objects.put(self.ref.object_key, self.raw)
        await self.store.bodies.record_uploads([self.ref.id])
        self.assertEqual(await self.read(self.ref), self.raw)

    # Covers D9 of docs/develop/test-cases.md.
    async def test_reading_an_unavailable_message_body_gives_an_error_instead_of_empty_data(self) -> None:
        await self.store.bodies.record_uploads([self.ref.id])
        self.assertIsInstance(await self.read(self.ref), BodyUnavailable)
        self.objects.is_unavailable = True
        self.assertIsInstance(await self.read(self.ref), BodyUnavailable)

    async def test_body_with_a_wrong_hash_is_reported_as_corrupt(self) -> None:
        await self.store.bodies.record_uploads([self.ref.id])
        await self.objects.put(self.ref.object_key, self.raw.replace(b"Read", b"Fake"))
        self.assertIsInstance(await self.read(self.ref), Corrupt)


class MemoryQuotasTests(MemoryStoreSetup, QuotasContract, unittest.TestCase):
    """Quotas in memory."""


class MemoryDefaultQuotasTests(MemoryStoreSetup, DefaultQuotasContract, unittest.TestCase):
    """Configured quotas in memory."""


class MemorySharingTests(MemoryStoreSetup, SharingContract, unittest.TestCase):
    """Rights in mailboxes in memory."""


class MemoryAnnotationsTests(MemoryStoreSetup, AnnotationsContract, unittest.TestCase):
    """Annotations in memory."""


class MemorySeenTests(MemoryStoreSetup, SeenContract, unittest.TestCase):
    """Private \\Seen flags in memory."""


class MemoryScriptsTests(MemoryStoreSetup, ScriptsContract, unittest.TestCase):
    """Filter scripts in memory."""


class MemoryOutboxTests(MemoryStoreSetup, OutboxContract, unittest.TestCase):
    """The outgoing queue in memory."""


class MemoryTextIndexTests(MemoryStoreSetup, TextIndexContract, unittest.TestCase):
    """Text indexes in memory."""


class MemoryMailboxEventsTests(MemoryStoreSetup, MailboxEventsContract, unittest.TestCase):
    """Events for event scripts in memory."""


class MemoryRecoveriesTests(MemoryStoreSetup, RecoveriesContract, unittest.TestCase):
    """Deleted mail that can be restored in memory."""

    def wait(self) -> None:
        self.clock.advance(1)


class MemoryDeletedMailTests(MemoryStoreSetup, DeletedMailContract, unittest.TestCase):
    """Views of deleted messages in memory."""

    def wait(self) -> None:
        self.clock.advance(1)


class MemoryBackupsTests(MemoryStoreSetup, BackupsContract, unittest.TestCase):
    """The record of backups in memory."""
