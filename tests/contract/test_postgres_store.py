"""The contract suites with PostgreSQL."""

from twisted.internet import reactor
from twisted.trial import unittest

from sora.aio import sleep
from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.events import FeedLost
from sora.core.ids import MailboxId
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.model import NewMailbox, RetryCheck
from sora.storage.postgres.mail.retention import MessageAgeLimits
from tests.contract.account_changes import AccountChangesContract
from tests.contract.accounts import AccountsContract
from tests.contract.annotations import AnnotationsContract
from tests.contract.api_keys import ApiKeysContract
from tests.contract.audit_trail import AuditTrailContract
from tests.contract.backups import BackupsContract
from tests.contract.base import ADDRESS, HASH
from tests.contract.blobs import UploadedBlobsContract
from tests.contract.bodies import BodiesContract
from tests.contract.certificates import CertificatesContract
from tests.contract.contacts import ContactsContract
from tests.contract.credentials import CredentialsContract
from tests.contract.deleted_mail import DeletedMailContract
from tests.contract.deliveries import DeliveriesCase, DeliveriesContract
from tests.contract.departures import DeparturesContract
from tests.contract.descriptions import DescriptionsContract
from tests.contract.domains import AliasDomainsContract, DomainLinksContract
from tests.contract.feed import FeedContract
from tests.contract.forwards import ForwardsContract
from tests.contract.import_progress import ImportProgressContract
from tests.contract.mail import message, new_message
from tests.contract.mailbox_events import MailboxEventsContract
from tests.contract.mailboxes import MailboxesContract
from tests.contract.masters import MastersContract
from tests.contract.messages import MessagesContract
from tests.contract.object_changes import ObjectChangesContract
from tests.contract.ordering import OrderContract
from tests.contract.outbox import OutboxContract
from tests.contract.outlines import OutlinesContract
from tests.contract.packs import PacksContract
from tests.contract.push_subscriptions import PushSubscriptionsContract
from tests.contract.quotas import DefaultQuotasContract, QuotasContract
from tests.contract.recovery import RecoveriesContract
from tests.contract.retention import RetentionContract
from tests.contract.scripts import ScriptsContract
from tests.contract.searching import SearchContract
from tests.contract.second_factors import SecondFactorsContract
from tests.contract.seen import SeenContract
from tests.contract.sending_rights import SendingRightsContract
from tests.contract.sessions import SessionsContract
from tests.contract.sharing import SharingContract
from tests.contract.sign_ins import SignInsContract
from tests.contract.store_setups import BlockingStoreSetup, PostgresStoreSetup
from tests.contract.stuck_items import StuckItemsContract
from tests.contract.submissions import SubmissionsContract
from tests.contract.text_index import TextIndexContract
from tests.contract.thread_links import ThreadLinksContract
from tests.contract.transactions import TransactionsContract
from tests.contract.uploads import UploadsContract
from tests.contract.vacations import VacationsContract
from tests.integration.database import server


class PostgresAccountsTests(BlockingStoreSetup, AccountsContract, unittest.TestCase):
    """Accounts in PostgreSQL."""


class PostgresCredentialsTests(BlockingStoreSetup, CredentialsContract, unittest.TestCase):
    """Credentials in PostgreSQL."""


class PostgresSendingRightsTests(BlockingStoreSetup, SendingRightsContract, unittest.TestCase):
    """Rights to send and members of teams in PostgreSQL."""


class PostgresAliasDomainsTests(BlockingStoreSetup, AliasDomainsContract, unittest.TestCase):
    """Alias domains in PostgreSQL."""


class PostgresDomainLinksTests(BlockingStoreSetup, DomainLinksContract, unittest.TestCase):
    """Linked domains in PostgreSQL."""


class PostgresMastersTests(BlockingStoreSetup, MastersContract, unittest.TestCase):
    """Masters in PostgreSQL."""


class PostgresSignInsTests(BlockingStoreSetup, SignInsContract, unittest.TestCase):
    """The end of sign-ins, and links with providers, in PostgreSQL."""


class PostgresSecondFactorsTests(BlockingStoreSetup, SecondFactorsContract, unittest.TestCase):
    """Second factors in PostgreSQL."""


class PostgresSessionsTests(BlockingStoreSetup, SessionsContract, unittest.TestCase):
    """Sessions of the user API in PostgreSQL."""


class PostgresForwardsTests(BlockingStoreSetup, ForwardsContract, unittest.TestCase):
    """Forwards in PostgreSQL."""


class PostgresVacationsTests(BlockingStoreSetup, VacationsContract, unittest.TestCase):
    """Automatic replies in PostgreSQL."""


class PostgresApiKeysTests(BlockingStoreSetup, ApiKeysContract, unittest.TestCase):
    """Keys of the HTTP API in PostgreSQL."""


class PostgresCertificatesTests(BlockingStoreSetup, CertificatesContract, unittest.TestCase):
    """Certificates in PostgreSQL."""


class PostgresMailboxesTests(BlockingStoreSetup, MailboxesContract, unittest.TestCase):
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


class PostgresMessagesTests(BlockingStoreSetup, MessagesContract, unittest.TestCase):
    """Messages in PostgreSQL."""

    # Covers D3 of docs/develop/test-cases.md.
    async def test_same_mail_is_stored_again_after_the_deduplication_window_has_passed(self) -> None:
        raw = message("Again")
        for moment, duplicate in ((0, False), (3599, True), (2, False), (10, True)):
            self.clock.advance(moment)
            (done,) = await self.insert(new_message(self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 3600.0)))
            self.assertEqual(done.is_duplicate, duplicate)


class PostgresOrderTests(BlockingStoreSetup, OrderContract, unittest.TestCase):
    """Orders and threads in PostgreSQL."""


class PostgresSearchTests(BlockingStoreSetup, SearchContract, unittest.TestCase):
    """Searches in PostgreSQL."""


class PostgresPacksTests(BlockingStoreSetup, PacksContract, unittest.TestCase):
    """Packs in PostgreSQL."""


class PostgresBodiesTests(BlockingStoreSetup, BodiesContract, unittest.TestCase):
    """Bodies in PostgreSQL."""

    async def test_upload_queue_reports_the_age_of_its_oldest_message_body(self) -> None:
        await self.stage()
        self.clock.advance(90)
        await self.stage()
        self.assertAlmostEqual((await self.store.bodies.read_upload_backlog())[2], 90.0, places=2)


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


class PostgresUploadsTests(BlockingStoreSetup, UploadsContract, unittest.TestCase):
    """Failed uploads in PostgreSQL."""


class PostgresDeliveriesTests(BlockingStoreSetup, DeliveriesContract, unittest.TestCase):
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


class PostgresPartitionTests(PostgresStoreSetup, DeliveriesCase, unittest.TestCase):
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


class PostgresStuckItemsTests(BlockingStoreSetup, StuckItemsContract, unittest.TestCase):
    """The stuck items of jobs."""


class PostgresUploadedBlobsTests(BlockingStoreSetup, UploadedBlobsContract, unittest.TestCase):
    """Uploaded blobs."""


class PostgresDeparturesTests(BlockingStoreSetup, DeparturesContract, unittest.TestCase):
    """Messages that have left their mailboxes."""


class PostgresThreadLinksTests(BlockingStoreSetup, ThreadLinksContract, unittest.TestCase):
    """The links between messages."""


class PostgresContactsTests(BlockingStoreSetup, ContactsContract, unittest.TestCase):
    """Address books and their cards."""


class PostgresObjectChangesTests(BlockingStoreSetup, ObjectChangesContract, unittest.TestCase):
    """Identities, and the log of changes."""


class PostgresPushSubscriptionsTests(BlockingStoreSetup, PushSubscriptionsContract, unittest.TestCase):
    """Push subscriptions."""


class PostgresAccountChangesTests(BlockingStoreSetup, AccountChangesContract, unittest.TestCase):
    """Changes of accounts in one transaction."""


class PostgresTransactionsTests(BlockingStoreSetup, TransactionsContract, unittest.TestCase):
    """Transactions of several operations."""


class PostgresSubmissionsTests(BlockingStoreSetup, SubmissionsContract, unittest.TestCase):
    """Submissions."""


class PostgresOutlinesTests(BlockingStoreSetup, OutlinesContract, unittest.TestCase):
    """Outlines in PostgreSQL."""


class PostgresDescriptionsTests(BlockingStoreSetup, DescriptionsContract, unittest.TestCase):
    """Descriptions in PostgreSQL."""


class PostgresFeedTests(PostgresStoreSetup, FeedContract, unittest.TestCase):
    """The feed of PostgreSQL."""

    async def test_every_subscriber_is_told_when_the_change_feed_is_interrupted(self) -> None:
        inbox, work = await self.subscribe(self.inbox, self.work)
        self.store.feed.notify_lost()
        self.assertEqual((inbox.events, work.events), ([FeedLost()], [FeedLost()]))


class PostgresScriptsTests(BlockingStoreSetup, ScriptsContract, unittest.TestCase):
    """Filter scripts in PostgreSQL."""


class PostgresOutboxTests(BlockingStoreSetup, OutboxContract, unittest.TestCase):
    """The outgoing queue in PostgreSQL."""


class PostgresQuotasTests(BlockingStoreSetup, QuotasContract, unittest.TestCase):
    """Quotas in PostgreSQL."""


class PostgresDefaultQuotasTests(BlockingStoreSetup, DefaultQuotasContract, unittest.TestCase):
    """Configured quotas in PostgreSQL."""


class PostgresSharingTests(BlockingStoreSetup, SharingContract, unittest.TestCase):
    """Rights in mailboxes in PostgreSQL."""


class PostgresImportProgressTests(BlockingStoreSetup, ImportProgressContract, unittest.TestCase):
    """The progress of imports in PostgreSQL."""


class PostgresAnnotationsTests(BlockingStoreSetup, AnnotationsContract, unittest.TestCase):
    """Annotations in PostgreSQL."""


class PostgresSeenTests(BlockingStoreSetup, SeenContract, unittest.TestCase):
    """Private \\Seen flags in PostgreSQL."""


class PostgresTextIndexTests(BlockingStoreSetup, TextIndexContract, unittest.TestCase):
    """Text indexes in PostgreSQL."""


class PostgresMailboxEventsTests(BlockingStoreSetup, MailboxEventsContract, unittest.TestCase):
    """Events for event scripts in PostgreSQL."""


class PostgresRecoveriesTests(BlockingStoreSetup, RecoveriesContract, unittest.TestCase):
    """Deleted mail that can be restored in PostgreSQL."""

    def wait(self) -> None:
        self.clock.advance(1)


class PostgresRetentionTests(BlockingStoreSetup, RetentionContract, unittest.TestCase):
    """The maximum age of messages in PostgreSQL."""


class PostgresDeletedMailTests(BlockingStoreSetup, DeletedMailContract, unittest.TestCase):
    """Views of deleted messages in PostgreSQL."""

    def wait(self) -> None:
        self.clock.advance(1)

    async def test_retention_job_does_not_expunge_messages_from_the_deleted_view(self) -> None:
        await self.expunge(*await self.fill(1))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=86_400.0)
        await self.store.retention.expire(MessageAgeLimits(0.0, ()), after=0, limit=9)
        self.assertEqual(len((await self.read_view(row)).uids), 1)


class PostgresBackupsTests(BlockingStoreSetup, BackupsContract, unittest.TestCase):
    """The record of backups in PostgreSQL."""
