"""The complete store in memory, with an object store and a body reader. It loses everything when the process ends."""

from collections.abc import Awaitable, Callable, Collection
from typing import TypeVar

from twisted.internet.interfaces import IReactorTime

from sora.aio import returns_deferred
from sora.core.events import FeedLost, FeedUrgency
from sora.core.ids import MailboxId
from sora.core.quota import NO_LIMITS, QuotaLimits
from sora.storage.interfaces.accounts import AccountChangeScope, AccountStore
from sora.storage.interfaces.administrators import AdministratorStore
from sora.storage.interfaces.annotations import AnnotationStore
from sora.storage.interfaces.api_keys import ApiKeyStore
from sora.storage.interfaces.audit_trail import AuditTrail
from sora.storage.interfaces.backups import Backups
from sora.storage.interfaces.blobs import UploadedBlobs
from sora.storage.interfaces.certificates import CertificateStore
from sora.storage.interfaces.checks import CheckStore
from sora.storage.interfaces.contacts import ContactStore
from sora.storage.interfaces.credentials import CredentialStore
from sora.storage.interfaces.deleted_mail import DeletedMailStore
from sora.storage.interfaces.deliveries import DeliveryStore
from sora.storage.interfaces.departures import Departures
from sora.storage.interfaces.descriptions import DescriptionStore
from sora.storage.interfaces.grants import GrantStore
from sora.storage.interfaces.identities import IdentityStore
from sora.storage.interfaces.leases import LeaseStore
from sora.storage.interfaces.mail_store import (
    AccountTransaction,
    BodyReader,
    BodyStore,
    ChangeFeed,
    MailboxStore,
    MailStore,
    MessageStore,
    TransactionalStore,
)
from sora.storage.interfaces.mailbox_events import MailboxEventStore
from sora.storage.interfaces.masters import MasterStore
from sora.storage.interfaces.object_changes import ObjectChangeLog
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.interfaces.outbox import OutgoingQueue
from sora.storage.interfaces.push_subscriptions import PushSubscriptionStore
from sora.storage.interfaces.quotas import QuotaStore
from sora.storage.interfaces.recovery import RecoveryStore
from sora.storage.interfaces.scripts import ScriptStore
from sora.storage.interfaces.second_factors import SecondFactorStore
from sora.storage.interfaces.sessions import SessionStore
from sora.storage.interfaces.single_sign_on import SingleSignOnStore
from sora.storage.interfaces.stuck_items import StuckItemStore
from sora.storage.interfaces.submissions import SubmissionStore
from sora.storage.interfaces.text_index import TextIndexStore
from sora.storage.interfaces.uploads import FailedUploadStore
from sora.storage.interfaces.vacations import VacationStore
from tests.memory.accounts import MemoryAccounts
from tests.memory.administrators import MemoryAdministrators
from tests.memory.annotations import MemoryAnnotations
from tests.memory.api_keys import MemoryApiKeys
from tests.memory.audit_trail import MemoryAuditTrail
from tests.memory.backups import MemoryBackups
from tests.memory.blobs import MemoryUploadedBlobs
from tests.memory.bodies import MemoryBodies
from tests.memory.certificates import MemoryCertificates
from tests.memory.checks import MemoryChecks
from tests.memory.contacts import MemoryContacts
from tests.memory.credentials import MemoryCredentials
from tests.memory.deleted_mail import MemoryDeletedMail
from tests.memory.deliveries import MemoryDeliveries
from tests.memory.departures import MemoryDepartures
from tests.memory.descriptions import MemoryDescriptions
from tests.memory.identities import MemoryIdentities
from tests.memory.journal import MemoryJournal
from tests.memory.leases import MemoryLeases
from tests.memory.mailbox_events import MemoryMailboxEvents
from tests.memory.mailboxes import MemoryMailboxes
from tests.memory.masters import MemoryMasters
from tests.memory.messages import MemoryMessages
from tests.memory.object_changes import MemoryObjectChanges
from tests.memory.outbox import MemoryOutbox
from tests.memory.push_subscriptions import MemoryPushSubscriptions
from tests.memory.quota import MemoryQuotas
from tests.memory.recovery import MemoryRecoveries
from tests.memory.replication import MemoryReplication
from tests.memory.scripts import MemoryScripts
from tests.memory.second_factors import MemorySecondFactors
from tests.memory.sessions import MemorySessions
from tests.memory.sharing import MemoryGrants
from tests.memory.single_sign_on import MemorySingleSignOn
from tests.memory.state import Listener, MemoryState
from tests.memory.stuck_items import MemoryStuckItems
from tests.memory.submissions import MemorySubmissions
from tests.memory.text_index import MemoryTextIndexes
from tests.memory.thread_links import MemoryThreadLinks
from tests.memory.undo import make_transaction, undo_account_changes
from tests.memory.uploads import MemoryUploads
from tests.memory.vacations import MemoryVacations
from tests.memory_objects import MemoryObjects
from tests.uncached_reader import UncachedBodyReader

T = TypeVar("T")


class MemoryFeed:
    """`ChangeFeed` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state

    def subscribe(self, mailbox: MailboxId, listener: Listener) -> Callable[[], None]:
        return self._listen_to(mailbox, listener)

    def subscribe_to_all(self, listener: Listener, *, urgency: FeedUrgency = FeedUrgency.AT_ONCE) -> Callable[[], None]:
        return self._listen_to(None, listener)

    def _listen_to(self, mailbox: MailboxId | None, listener: Listener) -> Callable[[], None]:
        listeners = self._state.listeners.setdefault(mailbox, [])
        listeners.append(listener)

        def cancel() -> None:
            if listener in listeners:
                listeners.remove(listener)
            if not listeners and self._state.listeners.get(mailbox) is listeners:
                del self._state.listeners[mailbox]

        return cancel


class MemoryStore:
    """`MailStore` in memory. All Deferreds that it returns have already fired."""

    def __init__(self, clock: IReactorTime, *, quota: QuotaLimits = NO_LIMITS) -> None:
        """`quota` applies to accounts without their own."""
        self.state = MemoryState(clock)
        self.state.default_quota = quota
        self.audit_trail: AuditTrail = MemoryAuditTrail(self.state)
        self.state.record_audit_event = self.audit_trail.record_event
        self.quotas: QuotaStore = MemoryQuotas(self.state)
        self.accounts: AccountStore = MemoryAccounts(self.state)
        self.credentials: CredentialStore = MemoryCredentials(self.state)
        self.masters: MasterStore = MemoryMasters(self.state)
        sessions = MemorySessions(self.state)
        self.sessions: SessionStore = sessions
        self.second_factors: SecondFactorStore = MemorySecondFactors(self.state, sessions)
        self.single_sign_on: SingleSignOnStore = MemorySingleSignOn(self.state)
        self.administrators: AdministratorStore = MemoryAdministrators(self.state)
        self.api_keys: ApiKeyStore = MemoryApiKeys(self.state)
        self.mailboxes: MailboxStore = MemoryMailboxes(self.state)
        messages = MemoryMessages(self.state)
        self.messages: MessageStore = messages
        self.stuck_items: StuckItemStore = MemoryStuckItems(self.state)
        self.blobs: UploadedBlobs = MemoryUploadedBlobs(self.state)
        self.bodies: BodyStore = MemoryBodies(self.state)
        self.uploads: FailedUploadStore = MemoryUploads(self.state)
        self.deliveries: DeliveryStore = MemoryDeliveries(self.state)
        self.checks: CheckStore = MemoryChecks(self.state)
        self.feed: ChangeFeed = MemoryFeed(self.state)
        self._grants = MemoryGrants(self.state)
        self.grants: GrantStore = self._grants
        self.annotations: AnnotationStore = MemoryAnnotations(self.state)
        self.text_indexes: TextIndexStore = MemoryTextIndexes(self.state)
        self.thread_links = MemoryThreadLinks(self.state)
        self.departures: Departures = MemoryDepartures(self.state)
        self.object_changes: ObjectChangeLog = MemoryObjectChanges(self.state)
        self.identities: IdentityStore = MemoryIdentities(self.state)
        self.contacts: ContactStore = MemoryContacts(self.state)
        self.push_subscriptions: PushSubscriptionStore = MemoryPushSubscriptions(self.state)
        self.descriptions: DescriptionStore = MemoryDescriptions(self.state)
        self.scripts: ScriptStore = MemoryScripts(self.state)
        self.vacations: VacationStore = MemoryVacations(self.state)
        outbox = MemoryOutbox(self.state, messages)
        self.outbox: OutgoingQueue = outbox
        self.submissions: SubmissionStore = MemorySubmissions(self.state, messages, outbox)
        self.mailbox_events: MailboxEventStore = MemoryMailboxEvents(self.state)
        self.recoveries: RecoveryStore = MemoryRecoveries(self.state)
        self.deleted_mail: DeletedMailStore = MemoryDeletedMail(self.state)
        self.journal = MemoryJournal()
        self.backups: Backups = MemoryBackups(self.state.seconds)
        self.replication = MemoryReplication()
        leases = MemoryLeases(self.state)
        self.leases: LeaseStore = leases
        self.certificates: CertificateStore = MemoryCertificates(self.state, leases)

    @returns_deferred
    async def transact(
        self, body: Callable[[TransactionalStore], Awaitable[T]], *, locking: Collection[MailboxId] = ()
    ) -> T:
        with make_transaction(self.state), self._grants.undo_on_error():
            return await body(self)

    @returns_deferred
    async def change_accounts(self, body: Callable[[AccountTransaction], Awaitable[T]], scope: AccountChangeScope) -> T:
        with make_transaction(self.state), self._grants.undo_on_error(), undo_account_changes(self.state):
            return await body(self)

    def interrupt_feed(self) -> None:
        """Notify every listener that changes may be missing, as after a lost connection."""
        for listeners in list(self.state.listeners.values()):
            for listener in list(listeners):
                listener(FeedLost())


def make_memory_storage(clock: IReactorTime) -> "tuple[MailStore, ObjectStore, BodyReader]":
    """Return a store in memory, its object store and a reader for both."""
    store, objects = MemoryStore(clock), MemoryObjects(clock)
    return store, objects, UncachedBodyReader(store.bodies, objects)
