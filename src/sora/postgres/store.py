"""The storage interfaces of one database: `store.interfaces.MailStore` on PostgreSQL."""

from typing import Any

from sora.postgres.accounts import PostgresAccounts
from sora.postgres.annotations import PostgresAnnotations
from sora.postgres.api_keys import PostgresApiKeys
from sora.postgres.audit_trail import PostgresAuditTrail
from sora.postgres.backups import PostgresBackups
from sora.postgres.blobs import PostgresUploadedBlobs
from sora.postgres.bodies import PostgresBodies
from sora.postgres.catalogue import PostgresCatalogue
from sora.postgres.certificates import PostgresCertificates
from sora.postgres.change_page import ChangePage
from sora.postgres.consistency_checks import PostgresChecks
from sora.postgres.credentials import PostgresCredentials
from sora.postgres.database_client import DatabaseClient
from sora.postgres.deleted_mail import PostgresDeletedMail
from sora.postgres.deliveries import PostgresDeliveries
from sora.postgres.departures import PostgresDepartures
from sora.postgres.descriptions import PostgresDescriptions
from sora.postgres.feed import PostgresFeed
from sora.postgres.forwarded_feed import ForwardedFeed
from sora.postgres.grants import PostgresGrants
from sora.postgres.identities import PostgresIdentities
from sora.postgres.leases import PostgresLeases
from sora.postgres.mailbox_events import PostgresMailboxEvents
from sora.postgres.mailboxes import PostgresMailboxes
from sora.postgres.masters import PostgresMasters
from sora.postgres.messages import PostgresMessages
from sora.postgres.object_changes import PostgresObjectChanges
from sora.postgres.opening import SECURE_MODSEQS
from sora.postgres.outbox import PostgresOutbox
from sora.postgres.pool import ConnectionPool
from sora.postgres.push_subscriptions import PostgresPushSubscriptions
from sora.postgres.quota import PostgresQuotas
from sora.postgres.recovery import PostgresRecovery
from sora.postgres.replica import ReplicatedMessages
from sora.postgres.retention import PostgresRetention
from sora.postgres.scripts import PostgresScripts
from sora.postgres.sessions import PostgresSessions
from sora.postgres.settings import DatabaseSettings
from sora.postgres.sql_store import StoragePolicy
from sora.postgres.submissions import PostgresSubmissions
from sora.postgres.text_index import PostgresTextIndexes
from sora.postgres.thread_links import PostgresThreadLinks
from sora.postgres.uploads import PostgresUploads
from sora.postgres.vacations import PostgresVacations
from sora.postgres.warm_up import warm_up_connections
from sora.store.interfaces import MailStore


class PostgresStore(MailStore):
    """All storage interfaces of a migrated database. `start` opens the pool and the feed, `stop` closes both."""

    def __init__(
        self,
        settings: DatabaseSettings,
        reactor: Any,
        *,
        policy: StoragePolicy | None = None,
        reading: DatabaseSettings | None = None,
        change_page: ChangePage | None = None,
        forwarded_feed: ForwardedFeed | None = None,
    ) -> None:
        """Prepare a store for a migrated database (`migrate.migrate_database`).

        `reading` is the read endpoint, a standby of the same database. With the `change_page`, processes of a node
        validate cached answers. `forwarded_feed` is the feed of a process that does not listen to PostgreSQL itself.
        """
        policy = policy or StoragePolicy()
        self.pool = ConnectionPool(settings, reactor, first=SECURE_MODSEQS)
        self.standby = ConnectionPool(reading, reactor) if reading is not None else None
        self.feed = feed = forwarded_feed or PostgresFeed(settings, reactor, change_page)
        self.database = DatabaseClient(
            self.pool,
            change_page,
            is_feed_current=lambda: feed.is_current,
            notify_listeners=feed.announce_own_change,
        )
        self.audit_trail = PostgresAuditTrail(self.database, records_mail=policy.audit_mail)
        parts = self.database, policy, self.audit_trail
        if self.standby is None:
            self.messages = PostgresMessages(*parts)
        else:
            self.messages = ReplicatedMessages(*parts, standby=DatabaseClient(self.standby))
        self.accounts = PostgresAccounts(*parts)
        self.credentials = PostgresCredentials(*parts)
        self.masters = PostgresMasters(*parts)
        self.sessions = PostgresSessions(*parts)
        self.api_keys = PostgresApiKeys(*parts)
        self.mailboxes = PostgresMailboxes(*parts)
        self.blobs = PostgresUploadedBlobs(*parts)
        self.bodies = PostgresBodies(*parts)
        self.uploads = PostgresUploads(*parts)
        self.deliveries = PostgresDeliveries(*parts)
        self.checks = PostgresChecks(*parts)
        self.quotas = PostgresQuotas(*parts)
        self.annotations = PostgresAnnotations(*parts)
        self.text_indexes = PostgresTextIndexes(*parts)
        self.thread_links = PostgresThreadLinks(*parts)
        self.departures = PostgresDepartures(*parts)
        self.object_changes = PostgresObjectChanges(*parts)
        self.identities = PostgresIdentities(*parts)
        self.push_subscriptions = PostgresPushSubscriptions(*parts)
        self.descriptions = PostgresDescriptions(*parts)
        self.scripts = PostgresScripts(*parts)
        self.vacations = PostgresVacations(*parts)
        self.outbox = PostgresOutbox(self.database, self.messages)
        self.submissions = PostgresSubmissions(self.database, self.messages)
        self.grants = PostgresGrants(*parts)
        self.mailbox_events = PostgresMailboxEvents(*parts)
        self.recoveries = PostgresRecovery(*parts)
        self.deleted_mail = PostgresDeletedMail(*parts)
        self.retention = PostgresRetention(*parts)
        self.catalogue = PostgresCatalogue(*parts)
        self.backups = PostgresBackups(*parts)
        self.leases = PostgresLeases(*parts)
        self.certificates = PostgresCertificates(*parts)

    async def start(self) -> None:
        """Connect. Raises `DatabaseUnavailable` if no writable server answers."""
        await self.pool.start()
        await self.feed.start()
        if self.standby is not None:
            # While the standby is unavailable, the primary serves its reads.
            await self.standby.start(required=False)

    async def warm_up(self) -> None:
        """Run typical statements on the open connections, so that the first sessions are not slower."""
        await warm_up_connections(self.pool)

    async def stop(self) -> None:
        """Wait for running statements, then close all connections."""
        await self.audit_trail.stop()
        await self.feed.stop()
        if self.standby is not None:
            await self.standby.stop()
        await self.pool.stop()
