"""Runs several operations in one PostgreSQL transaction: on mailboxes, messages and rights, or on accounts."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import Final

import attrs

from sora.aio import returns_deferred
from sora.core.errors import AccountExists
from sora.core.ids import MailboxId
from sora.storage.interfaces.accounts import AccountChangeScope
from sora.storage.interfaces.audit_trail import AuditEvent
from sora.storage.interfaces.mail_store import AccountTransaction, TransactionalStore
from sora.storage.postgres.accounts.access import PostgresAccess
from sora.storage.postgres.accounts.administration import JUST_TAKEN_TEXT, PostgresAccounts
from sora.storage.postgres.accounts.administrators import PostgresAdministrators
from sora.storage.postgres.accounts.credentials import PostgresCredentials
from sora.storage.postgres.accounts.domains import PostgresDomainLinks
from sora.storage.postgres.accounts.grants import PostgresGrants
from sora.storage.postgres.accounts.identities import PostgresIdentities
from sora.storage.postgres.accounts.lookup import DatabaseLookup
from sora.storage.postgres.accounts.masters import PostgresMasters
from sora.storage.postgres.accounts.push_subscriptions import PostgresPushSubscriptions
from sora.storage.postgres.accounts.quota import PostgresQuotas
from sora.storage.postgres.accounts.scripts import PostgresScripts
from sora.storage.postgres.accounts.second_factors import PostgresSecondFactors
from sora.storage.postgres.accounts.sending_rights import PostgresSendingRights
from sora.storage.postgres.accounts.sessions import PostgresSessions
from sora.storage.postgres.accounts.single_sign_on import PostgresSingleSignOn
from sora.storage.postgres.accounts.vacations import PostgresVacations
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.statement import Parameters, SqlStatement, format_integers
from sora.storage.postgres.mail.annotations import PostgresAnnotations
from sora.storage.postgres.mail.mailboxes import PostgresMailboxes
from sora.storage.postgres.mail.messages import PostgresMessages
from sora.storage.postgres.sql_store import StoragePolicy

# In the order in which all statements lock mailboxes.
_LOCK_MAILBOXES: Final = SqlStatement(
    "SELECT FROM mailboxes WHERE id = ANY (%(mailboxes)s::bigint[]) ORDER BY id FOR NO KEY UPDATE"
)
_LOCK_ACCOUNTS: Final = SqlStatement("""
SELECT ARRAY(SELECT id FROM accounts WHERE id = ANY (%(accounts)s::bigint[]) ORDER BY id FOR NO KEY UPDATE),
       ARRAY(SELECT account_id FROM forwards WHERE account_id = ANY (%(accounts)s::bigint[])
              ORDER BY account_id FOR NO KEY UPDATE)
""")


class _TransactionClient(DatabaseClient):
    """A client whose statements belong to a running transaction. It has no change page, so it caches no answers."""

    is_transaction = True

    def __init__(self, database: DatabaseClient, transaction: DatabaseTransaction) -> None:
        super().__init__(database.pool)
        self._transaction = transaction

    async def fetch(self, statement: SqlStatement | str, params: Parameters | None = None) -> Rows:
        return await self._transaction.fetch(statement, params)

    fetch_locking = fetch

    async def change(
        self, statement: SqlStatement | str, params: Parameters | None = None, *, mailboxes: Iterable[int] | None = None
    ) -> Rows:
        return await self._transaction.fetch(statement, params)

    async def wait_for_standby(self) -> None:
        """Do nothing: the commit waits."""

    @returns_deferred
    async def transact[T](self, body: Callable[[DatabaseTransaction], Awaitable[T]]) -> T:
        return await body(self._transaction)


class _UncommittedAuditTrail(PostgresAuditTrail):
    """Collects the audit events of a transaction, which are recorded only if it is committed."""

    def __init__(self, database: DatabaseClient, *, records_mail: bool) -> None:
        super().__init__(database, records_mail=records_mail)
        self.events: list[AuditEvent] = []

    def record_event(self, event: AuditEvent) -> None:
        self.events.append(event)


class StoreInTransaction(TransactionalStore):
    """The mailboxes, messages and rights as one running transaction sees and changes them."""

    def __init__(self, database: DatabaseClient, transaction: DatabaseTransaction, policy: StoragePolicy) -> None:
        self._transaction = transaction
        client = _TransactionClient(database, transaction)
        self._trail = _UncommittedAuditTrail(client, records_mail=policy.audit_mail)
        # If a change of flags did not wait for the disk, the other changes of the transaction would not wait either.
        parts = client, attrs.evolve(policy, flags_wait_for_disk=True), self._trail
        self.mailboxes = PostgresMailboxes(*parts)
        self.messages = PostgresMessages(*parts)
        self.domains = PostgresDomainLinks(*parts)
        # The other layers would wait for further connections while this one holds locks.
        self.grants = PostgresGrants(*parts, DatabaseLookup(client, policy))

    @property
    def audit_events(self) -> list[AuditEvent]:
        """The events to record after the commit."""
        return self._trail.events

    @returns_deferred
    async def transact[T](
        self, body: Callable[[TransactionalStore], Awaitable[T]], *, locking: Collection[MailboxId] = ()
    ) -> T:
        """Run `body` as a part of this transaction."""
        if locking:
            await self._transaction.fetch(_LOCK_MAILBOXES, {"mailboxes": format_integers(locking)})
        return await body(self)


class _UncommittedAccounts(PostgresAccounts):
    """The accounts of a running transaction."""

    async def _make_taken_error(self, addresses: Sequence[str]) -> AccountExists:
        """Return the error without the holder: a transaction answers no question after a failed statement."""
        return AccountExists(JUST_TAKEN_TEXT)


class AccountsInTransaction(AccountTransaction):
    """The accounts and their settings as one running transaction sees and changes them."""

    def __init__(
        self,
        database: DatabaseClient,
        transaction: DatabaseTransaction,
        policy: StoragePolicy,
        trail: PostgresAuditTrail,
    ) -> None:
        self._transaction = transaction
        parts = _TransactionClient(database, transaction), policy, trail
        self.accounts = _UncommittedAccounts(*parts)
        self.administrators = PostgresAdministrators(*parts)
        self.credentials = PostgresCredentials(*parts)
        self.domains = PostgresDomainLinks(*parts)
        self.grants = PostgresGrants(*parts, self.accounts)
        self.identities = PostgresIdentities(*parts)
        self.mailboxes = PostgresMailboxes(*parts)
        self.quotas = PostgresQuotas(*parts)
        self.scripts = PostgresScripts(*parts)
        self.vacations = PostgresVacations(*parts)
        self.sending_rights = PostgresSendingRights(*parts)
        self.access = PostgresAccess(*parts)
        self.annotations = PostgresAnnotations(*parts)
        self.masters = PostgresMasters(*parts)
        self.push_subscriptions = PostgresPushSubscriptions(*parts)
        self.second_factors = PostgresSecondFactors(*parts)
        self.sessions = PostgresSessions(*parts)
        self.single_sign_on = PostgresSingleSignOn(*parts)

    async def lock_accounts(self, scope: AccountChangeScope) -> None:
        """Let other changes of the accounts and of their forwards wait for this transaction."""
        accounts = [*scope.lists, *([] if scope.account is None else [scope.account])]
        await self._transaction.fetch(_LOCK_ACCOUNTS, {"accounts": format_integers(accounts)})
