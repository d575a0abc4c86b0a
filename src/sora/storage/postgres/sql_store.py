"""The base of the classes that implement the interfaces of `store` with SQL."""

import attrs

from sora.core.mailbox.quota import NO_LIMITS, TRASH_MARGIN, QuotaLimits
from sora.core.toolkit.value import value
from sora.storage.interfaces.texts import TextSource
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.summaries import SummaryCodec


@attrs.define
class TextPolicy:
    """Where the headers and search texts of new bodies go, and how those outside of the database are read."""

    are_packed: bool = False
    """Whether a new body gets a summary, and its texts wait for a text pack."""
    summaries: SummaryCodec = attrs.Factory(SummaryCodec)
    source: TextSource | None = None
    """Without it, texts in packs count as missing, and readers use the bodies."""


@value
class StoragePolicy:
    """Settings that apply to everything that is stored."""

    flags_wait_for_disk: bool = False
    """Whether a change of flags is acknowledged only after it is on disk."""
    quota: QuotaLimits = NO_LIMITS
    """The limits of accounts without limits of their own."""
    trash_margin: int = TRASH_MARGIN
    """The percentage of a quota by which copies in the trash may exceed it."""
    audit_mail: bool = True
    """Whether the audit trail records deleted and moved messages."""
    needs_accounts: bool = False
    """Whether mail waits while there is no account. A cell may be empty."""
    texts: TextPolicy = attrs.Factory(TextPolicy)
    grace_period: float = 14 * 86_400.0
    """Seconds for which deleted mail can be restored."""

    def make_quota_parameters(self) -> dict[str, int | None]:
        """Return the default limits as parameters of SQL functions that store messages."""
        return {"storage_default": self.quota.storage, "messages_default": self.quota.messages}


class SqlStore:
    """Runs the statements of one interface of `store`. The interface describes the methods."""

    def __init__(self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail) -> None:
        self._database = database
        self._policy = policy
        self._trail = trail
