"""The contract suites with PostgreSQL."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.aio import sleep
from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.ids import MailboxId
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.mail.retention import MessageAgeLimits
from sora.storage.postgres.sql_store import StoragePolicy
from sora.storage.postgres.store import PostgresStore
from tests.contract.account_changes import AccountChangesContract
from tests.contract.accounts import AccountsContract
from tests.contract.annotations import AnnotationsContract
from tests.contract.api_keys import ApiKeysContract
from tests.contract.audit_trail import AuditTrailContract
from tests.contract.backups import BackupsContract
from tests.contract.base import ADDRESS, HASH, StoreContract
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
from tests.contract.mailbox_events import MailboxEventsContract
from tests.contract.mailboxes import MailboxesContract
from tests.contract.masters import MastersContract
from tests.contract.messages import MessagesContract
from tests.contract.object_changes import ObjectChangesContract
from tests.contract.ordering import OrderContract
from tests.contract.outbox import OutboxContract
from tests.contract.packs import PacksContract
from tests.contract.push_subscriptions import PushSubscriptionsContract
from tests.contract.quotas import DefaultQuotasContract, QuotasContract
from tests.contract.recovery import RecoveriesContract
from tests.contract.retention import RetentionContract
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
from tests.integration.database import migrated, server
from tests.notices import wait_for_notices


class PostgresStoreSetup(StoreContract):
    """Creates stores with a new database."""

    async def make_store(self) -> MailStore:
        server().reuse_connections(self)
        settings = await migrated()
        self.database_name = settings.name
        self.addCleanup(server().recycle, settings.name)
        store = PostgresStore(settings, reactor, policy=StoragePolicy(quota=self.defaults), change_page=ChangePage())
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def wait_for_notices(self) -> None:
        await wait_for_notices(self.store.feed, lambda statement: server().execute(self.database_name, statement))

    async def set_uid_next(self, mailbox: MailboxId, number: int) -> None:
        server().execute(self.database_name, "UPDATE mailboxes SET uid_next = %s WHERE id = %s", (number, int(mailbox)))


class PostgresAccountsTests(PostgresStoreSetup, AccountsContract, unittest.TestCase):
    """Accounts in PostgreSQL."""


class PostgresCredentialsTests(PostgresStoreSetup, CredentialsContract, unittest.TestCase):
    """Credentials in PostgreSQL."""


class PostgresMastersTests(PostgresStoreSetup, MastersContract, unittest.TestCase):
    """Masters in PostgreSQL."""


class PostgresSignInsTests(PostgresStoreSetup, SignInsContract, unittest.TestCase):
    """The end of sign-ins, and links with providers, in PostgreSQL."""


class PostgresSecondFactorsTests(PostgresStoreSetup, SecondFactorsContract, unittest.TestCase):
    """Second factors in PostgreSQL."""


class PostgresSessionsTests(PostgresStoreSetup, SessionsContract, unittest.TestCase):
    """Sessions of the user API in PostgreSQL."""


class PostgresForwardsTests(PostgresStoreSetup, ForwardsContract, unittest.TestCase):
    """Forwards in PostgreSQL."""


class PostgresVacationsTests(PostgresStoreSetup, VacationsContract, unittest.TestCase):
    """Automatic replies in PostgreSQL."""


class PostgresApiKeysTests(PostgresStoreSetup, ApiKeysContract, unittest.TestCase):
    """Keys of the HTTP API in PostgreSQL."""


class PostgresCertificatesTests(PostgresStoreSetup, CertificatesContract, unittest.TestCase):
    """Certificates in PostgreSQL."""


class PostgresMailboxesTests(PostgresStoreSetup, MailboxesContract, unittest.TestCase):
    """Mailboxes in PostgreSQL."""

    async def test_only_imported_mailboxes_have_a_limited_number_of_former_names(self) -> None:
        await self.import_mailboxes("0", "Other")
        count = len((await self.store.mailboxes.read_listing(self.account)).mailboxes)
        self.patch(limits, "MAILBOXES_MAX", count)
        for number in range(count):
            await self.store.mailboxes.rename(self.account, str(number), str(number + 1))
        with self.assertRaises(LimitReached):
            await self.store.mailboxes.rename(self.account, str(count), "Last")
        await self.store.mailboxes.delete(self.account, "Other", self.actor)
        await self.store.mailboxes.rename(self.account, "Work", "Done")


class PostgresMessagesTests(PostgresStoreSetup, MessagesContract, unittest.TestCase):
    """Messages in PostgreSQL."""


class PostgresOrderTests(PostgresStoreSetup, OrderContract, unittest.TestCase):
    """Orders and threads in PostgreSQL."""


class PostgresSearchTests(PostgresStoreSetup, SearchContract, unittest.TestCase):
    """Searches in PostgreSQL."""


class PostgresPacksTests(PostgresStoreSetup, PacksContract, unittest.TestCase):
    """Packs in PostgreSQL."""


class PostgresBodiesTests(PostgresStoreSetup, BodiesContract, unittest.TestCase):
    """Bodies in PostgreSQL."""


class PostgresTrailTests(PostgresStoreSetup, AuditTrailContract, unittest.TestCase):
    """The audit trail in PostgreSQL."""

    async def wait(self) -> None:
        await sleep(reactor, 0.05)

    async def test_message_expiry_by_age_is_recorded_in_the_audit_trail(self) -> None:
        await self.fill(3)
        await self.fill(1, self.work)
        await self.store.retention.expire(MessageAgeLimits(-1.0), after=MailboxId(0), limit=99)
        found = await self.wait_for_events(2)
        self.assertEqual(
            [(one.action, one.protocol, one.email, one.mailbox, one.uids) for one in found],
            [("expire", "cleanup", ADDRESS, "INBOX", "1:3"), ("expire", "cleanup", ADDRESS, "Work", "1")],
        )


class PostgresUploadsTests(PostgresStoreSetup, UploadsContract, unittest.TestCase):
    """Failed uploads in PostgreSQL."""


class PostgresDeliveriesTests(PostgresStoreSetup, DeliveriesContract, unittest.TestCase):
    """Records of deliveries in PostgreSQL."""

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


class PostgresStuckItemsTests(PostgresStoreSetup, StuckItemsContract, unittest.TestCase):
    """The stuck items of jobs."""


class PostgresUploadedBlobsTests(PostgresStoreSetup, UploadedBlobsContract, unittest.TestCase):
    """Uploaded blobs."""


class PostgresDeparturesTests(PostgresStoreSetup, DeparturesContract, unittest.TestCase):
    """Messages that have left their mailboxes."""


class PostgresThreadLinksTests(PostgresStoreSetup, ThreadLinksContract, unittest.TestCase):
    """The links between messages."""


class PostgresContactsTests(PostgresStoreSetup, ContactsContract, unittest.TestCase):
    """Address books and their cards."""


class PostgresObjectChangesTests(PostgresStoreSetup, ObjectChangesContract, unittest.TestCase):
    """Identities, and the log of changes."""


class PostgresPushSubscriptionsTests(PostgresStoreSetup, PushSubscriptionsContract, unittest.TestCase):
    """Push subscriptions."""


class PostgresAccountChangesTests(PostgresStoreSetup, AccountChangesContract, unittest.TestCase):
    """Changes of accounts in one transaction."""


class PostgresTransactionsTests(PostgresStoreSetup, TransactionsContract, unittest.TestCase):
    """Transactions of several operations."""


class PostgresSubmissionsTests(PostgresStoreSetup, SubmissionsContract, unittest.TestCase):
    """Submissions."""


class PostgresDescriptionsTests(PostgresStoreSetup, DescriptionsContract, unittest.TestCase):
    """Descriptions in PostgreSQL."""


class PostgresFeedTests(PostgresStoreSetup, FeedContract, unittest.TestCase):
    """The feed of PostgreSQL."""


class PostgresScriptsTests(PostgresStoreSetup, ScriptsContract, unittest.TestCase):
    """Filter scripts in PostgreSQL."""


class PostgresOutboxTests(PostgresStoreSetup, OutboxContract, unittest.TestCase):
    """The outgoing queue in PostgreSQL."""


class PostgresQuotasTests(PostgresStoreSetup, QuotasContract, unittest.TestCase):
    """Quotas in PostgreSQL."""


class PostgresDefaultQuotasTests(PostgresStoreSetup, DefaultQuotasContract, unittest.TestCase):
    """Configured quotas in PostgreSQL."""


class PostgresSharingTests(PostgresStoreSetup, SharingContract, unittest.TestCase):
    """Rights in mailboxes in PostgreSQL."""


class PostgresAnnotationsTests(PostgresStoreSetup, AnnotationsContract, unittest.TestCase):
    """Annotations in PostgreSQL."""


class PostgresSeenTests(PostgresStoreSetup, SeenContract, unittest.TestCase):
    """Private \\Seen flags in PostgreSQL."""


class PostgresTextIndexTests(PostgresStoreSetup, TextIndexContract, unittest.TestCase):
    """Text indexes in PostgreSQL."""


class PostgresMailboxEventsTests(PostgresStoreSetup, MailboxEventsContract, unittest.TestCase):
    """Events for event scripts in PostgreSQL."""


class PostgresRecoveriesTests(PostgresStoreSetup, RecoveriesContract, unittest.TestCase):
    """Deleted mail that can be restored in PostgreSQL."""


class PostgresRetentionTests(PostgresStoreSetup, RetentionContract, unittest.TestCase):
    """The maximum age of messages in PostgreSQL."""


class PostgresDeletedMailTests(PostgresStoreSetup, DeletedMailContract, unittest.TestCase):
    """Views of deleted messages in PostgreSQL."""

    async def test_retention_job_does_not_expunge_messages_from_the_deleted_view(self) -> None:
        await self.expunge(*await self.fill(1))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=86_400.0)
        await self.store.retention.expire(MessageAgeLimits(0.0, ()), after=0, limit=9)
        self.assertEqual(len((await self.read_view(row)).uids), 1)


class PostgresBackupsTests(PostgresStoreSetup, BackupsContract, unittest.TestCase):
    """The record of backups in PostgreSQL."""
