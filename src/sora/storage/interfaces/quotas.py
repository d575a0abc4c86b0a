"""The storage interface for quotas, with the values of `core.quota`."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.quota import QuotaLimits, QuotaUsage

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


@attrs.frozen
class QuotaReading:
    """How full the quota of an account or a domain is, for one account that must hear of it."""

    subject: str
    """The permanent name of the quota."""
    name: str
    """The present address of the account, or the domain."""
    owner: AccountId | None
    """None for a domain."""
    storage: int
    storage_max: int | None
    messages: int
    messages_max: int | None
    percent: int
    """At most 100."""
    reader: AccountId
    reader_address: str
    inbox: MailboxId
    told_percent: int
    """The highest threshold of which the reader was told; 0 for none."""


class QuotaStore(Protocol):
    """Usage and limits of accounts and domains. Inserting, copying and CREATE check the limits themselves.

    The usage of an account is always exact; that of a domain is as of its last count.
    """

    def read_account_usage(self, account: AccountId) -> Deferred[QuotaUsage]:
        """Return the usage and limits of an account. Raises `NoSuchAccount`."""

    def read_own_limits(self, account: AccountId) -> Deferred[dict[str, int | None]]:
        """Return the limits that were set for an account, as `update_limits` takes them. Defaults are left out."""

    def set_limits(self, account: AccountId, limits: QuotaLimits | None) -> Deferred[QuotaUsage]:
        """Set limits of an account, or with None restore the defaults. Raises `NoSuchAccount`."""

    def update_limits(self, account: AccountId, limits: Mapping[str, int | None]) -> Deferred[QuotaUsage]:
        """Set some limits of an account by their names in `QuotaLimits`. Other limits stay as they are.

        Raises `NoSuchAccount`.
        """

    def read_domain_usage(self, domain: str) -> Deferred[QuotaUsage]:
        """Return the limits and the last counted usage of a domain. A domain without limits is counted now."""

    def set_domain_limits(self, domain: str, limits: QuotaLimits | None) -> Deferred[QuotaUsage]:
        """Count a domain and set its limits, or with None remove them. A domain has no limit for mailboxes."""

    def count_domains(self, *, older: float) -> Deferred[int]:
        """Count domains with limits whose last count is more than `older` seconds ago. Returns their number."""

    def take_changed_accounts(self, mailboxes: Sequence[MailboxId] | None) -> Deferred[list[AccountId]]:
        """Return the accounts with limits that own some mailboxes, or with None any.

        One caller also gets the accounts whose limits were changed since the last call.
        """

    def list_readings(
        self, accounts: Sequence[AccountId], *, with_domains: bool, percent: int
    ) -> Deferred[list[QuotaReading]]:
        """Return the quotas of accounts that are at least `percent` full, or of which somebody was told.

        The reader is the account itself if somebody reads its INBOX. Otherwise, and for domains, the readers are the
        administrators of the domain and its postmaster.
        """

    def change_told_percent(self, reading: QuotaReading, former: int, percent: int) -> Deferred[bool]:
        """Change `told_percent` if it still is `former`, and return whether it was."""
