"""Reads and changes quotas, and warns when an account is nearly full.

A quota root is an account, named `#user/` and its address. Quotas of domains have no root, since they concern other
accounts as well.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from twisted.logger import Logger

from sora.core.addressing import address as addresses
from sora.core.errors import AddressInvalid, NoSuchAccount, NotPermitted
from sora.core.ids import AccountId
from sora.core.mailbox.quota import QuotaFillChange, QuotaLimits, QuotaUsage
from sora.mail.address_directory import read_holder
from sora.observe import metrics
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.quotas import QuotaStore

ROOT_PREFIX: Final = "#user/"
WARN_AT: Final = (80, 95)
"""Percentages of a quota at which a warning is logged."""


def make_root_name(address: str) -> str:
    return ROOT_PREFIX + address


class QuotaUseCases:
    """Reads and sets quotas for users. Raises the errors of the store."""

    def __init__(self, quotas: QuotaStore, accounts: AccountStore, *, admins: Iterable[str] = ()) -> None:
        """`admins`: addresses or permanent ids of accounts that may set the quotas of their domain's accounts."""
        self._quotas = quotas
        self._accounts = accounts
        self._admins = frozenset(map(addresses.parse_account_reference, admins))
        self._has_admin_ids = any("@" not in admin for admin in self._admins)

    async def read_usage(self, account: AccountId) -> QuotaUsage:
        """Return an account's usage and limits."""
        return await self._quotas.read_account_usage(account)

    async def read_root(self, root: str, account: AccountId, address: str) -> QuotaUsage:
        """Return a quota root: the user's own, or any of the domain for its administrators.

        Raises `NoSuchAccount` for all others, whether or not they exist.
        """
        if root == make_root_name(address):
            return await self._quotas.read_account_usage(account)
        if not await self._is_admin(account, address):
            raise NoSuchAccount("no such quota root")
        return await self._quotas.read_account_usage(await self._find_owner(root, address))

    async def read_domain_usage(self, account: AccountId, address: str) -> QuotaUsage | None:
        """Return the usage and limits of a user's domain; None if the user is no administrator, or there are no limits.

        Others must not see it, since it says how much their neighbours receive (RFC 9425 8).
        """
        if not await self._is_admin(account, address):
            return None
        usage = await self._quotas.read_domain_usage(address.rpartition("@")[2])
        return usage if usage.limits else None

    async def change_limits(self, root: str, account: AccountId, address: str, limits: QuotaLimits) -> QuotaUsage:
        """Set an account's limits as an administrator of its domain. Raises `NotPermitted`, `NoSuchAccount`."""
        if not await self._is_admin(account, address):
            raise NotPermitted("only administrators can set quotas")
        return await self._quotas.set_limits(await self._find_owner(root, address), limits)

    async def _is_admin(self, account: AccountId, address: str) -> bool:
        """`address` is that of the sign-in, and may have passed to another account since."""
        if address not in self._admins and not self._has_admin_ids:
            return False
        try:
            row = await read_holder(self._accounts, address)
        except NoSuchAccount:
            return False
        return row.id == account and not self._admins.isdisjoint((address, row.permanent_id))

    async def _find_owner(self, root: str, admin: str) -> AccountId:
        try:
            named = addresses.parse_account_address(root.removeprefix(ROOT_PREFIX))
        except AddressInvalid:
            raise NoSuchAccount("no such quota root") from None
        if not root.startswith(ROOT_PREFIX) or named.domain != admin.rpartition("@")[2]:
            raise NoSuchAccount("no such quota root")
        row = await read_holder(self._accounts, str(named))
        if row.address != str(named):
            raise NoSuchAccount("no such quota root")
        return row.id


class QuotaWatch:
    """Warns in the log and in a metric when a message fills an account up to a threshold."""

    log = Logger()

    def __init__(self, warn_at: Sequence[int] = WARN_AT) -> None:
        """`warn_at`: percentages of the quota."""
        self.warn_at = tuple(warn_at)

    def record_arrival(self, account: AccountId, filled: QuotaFillChange | None) -> int | None:
        """Check the usage after an arrival; return the threshold that it has just reached, or None."""
        if filled is None:
            return None
        reached = filled.find_crossed_threshold(self.warn_at)
        if reached is None:
            return None
        metrics.QUOTA_WARNINGS.labels(str(reached)).inc()
        self.log.warn(
            "account {account} has reached {reached} % of its quota",
            event="quota-reached",
            account=account,
            reached=reached,
        )
        return reached
