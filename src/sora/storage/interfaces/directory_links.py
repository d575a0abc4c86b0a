"""The storage interface for links to the people and groups of a user directory."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, Protocol

import attrs

from sora.core.accounts.account_states import AccountKind, AccountState, derive_state
from sora.core.ids import AccountId, PermanentId
from sora.storage.interfaces.accounts import AccountLocation, AccountStatus, AccountStore
from sora.storage.interfaces.grants import GROUP_PREFIX

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

_SYNC_TIME_MAX: Final = 3_600.0
"""Seconds that a sync may take before it counts as missing."""


@attrs.frozen(kw_only=True)
class AppliedValues:
    """What the directory has given an account. Everything else was set by people, and the directory leaves it alone."""

    addresses: tuple[str, ...] = ()
    name: str = ""
    quota: int | None = None
    has_left: bool = False
    """Whether the directory has suspended the account, and so may activate it again."""
    suspended_at: float = 0.0
    """When it has done so, in seconds since 1970. Earlier programs do not record that."""


@attrs.frozen
class LinkedAccount:
    """An account that belongs to a person of the directory."""

    account: AccountId
    person_id: str
    status: AccountStatus
    addresses: tuple[str, ...]
    """All addresses, the primary one first."""
    password_marker: str | None
    """The substitute for the main password's hash; None: an administrator has set or removed the password."""
    applied: AppliedValues
    kind: AccountKind = AccountKind.PERSON
    linked_domains: tuple[str, ...] = attrs.field(default=(), kw_only=True)
    """See `organisation_domains`."""

    @property
    def state(self) -> AccountState:
        """The state, whose rules say what the account may do."""
        return derive_state(self.status.value, self.kind)

    @property
    def address(self) -> str:
        """The primary address."""
        return self.addresses[0]

    @property
    def domain(self) -> str:
        """The domain of the primary address."""
        return self.address.rpartition("@")[2]

    @property
    def organisation_domains(self) -> tuple[str, ...]:
        """The account's domain, and those that are linked with it."""
        return self.linked_domains or (self.domain,)

    @property
    def follows_directory(self) -> bool:
        """Whether the directory may change the account's state."""
        return self.state.rules.follows_directory and self.kind is not AccountKind.TEAM


@attrs.frozen
class GroupLink:
    """What connects a group with the directory."""

    directory_id: str = ""
    """The entry's stable id. Empty: the directory has none, or the group is older than these links."""
    members: frozenset[AccountId] = frozenset()
    """The accounts that the directory has added. It removes only these."""
    is_doubtful: bool = False
    """Whether an operator must say which entry this group is."""
    missed: tuple[str, ...] = ()
    """The addresses of the entry's members that have no account in the group's organisation, ascending."""


@attrs.frozen
class StoredGroup:
    """A group in this cell."""

    id: int
    domain: str
    name: str
    permanent_id: PermanentId
    link: GroupLink | None
    """None: a local group."""
    members: frozenset[AccountId] = frozenset()
    """All accounts in the group, including those that an administrator has added."""

    @property
    def identifier(self) -> str:
        """The name as `$name@domain`."""
        return f"{GROUP_PREFIX}{self.name}@{self.domain}"


@attrs.frozen
class GroupUpdate:
    """The new name and link of a group, and the changes of its members."""

    group: StoredGroup
    name: str
    link: GroupLink | None
    joining: frozenset[AccountId] = frozenset()
    leaving: frozenset[AccountId] = frozenset()


@attrs.frozen(kw_only=True)
class SyncOutcome:
    """How a sync has ended."""

    failure: str = ""
    """Why it is incomplete."""
    held: int = 0
    """Accounts whose losses wait for the operator."""
    problem_count: int = 0
    first_problem: str = ""
    referrals: tuple[str, ...] = ()
    """The referrals that are known to hide nobody."""
    local_accounts: tuple[str, ...] = ()
    """Open local accounts that have or had the address of an enabled person."""
    local_people: Mapping[str, str] = attrs.Factory(dict)
    """The ids of these people, by the address. A filter may hide a disabled person from a search for the address."""

    def list_troubles(self, age: float, interval: float) -> list[str]:
        """Return what needs the operator, for a sync that ended `age` seconds ago and is due every `interval`."""
        troubles = (
            (age > 2 * interval + _SYNC_TIME_MAX, f"no sync has ended for {age / 3600:.0f} hours"),
            (self.failure, f"the sync fails: {self.failure}"),
            (
                self.held,
                f"the sync holds back changes that would suspend {self.held} accounts, "
                "or take their addresses or groups",
            ),
            (self.problem_count, f"conflicts of the sync: {self.problem_count}, such as: {self.first_problem}"),
        )
        return [text for applies, text in troubles if applies]


class DirectoryLinkStore(Protocol):
    """Links. They are deleted with their accounts and groups."""

    def find_holders(self, addresses: Sequence[str]) -> Deferred[dict[str, str]]:
        """Return the primary addresses of the accounts here that have these addresses, except deleted ones."""

    def list_groups(self) -> Deferred[list[StoredGroup]]:
        """Return all groups, also those whose members older programs have recorded only by the group's name."""

    def create_group(self, group: StoredGroup, members: frozenset[AccountId]) -> Deferred[None]:
        """Create a linked group with its members. Raises `AccountExists`."""

    def update_groups(self, updates: Sequence[GroupUpdate]) -> Deferred[None]:
        """Change groups in one transaction, so that they can swap names. Raises `AccountExists`."""

    def save_outcome(self, outcome: SyncOutcome) -> Deferred[None]:
        """Record how a sync has just ended."""

    def read_outcome(self) -> Deferred[tuple[SyncOutcome, float] | None]:
        """Return how the last sync has ended, and how many seconds ago; None before the first one."""

    def find_link(self, person_id: str) -> Deferred[LinkedAccount | None]:
        """Return the account of a person; a deleted one only if there is no other."""

    def list_links(self, *, after: int = 0, limit: int = 1000) -> Deferred[list[LinkedAccount]]:
        """Return linked accounts with ids above `after`, ascending, except those that another cell has."""

    def save_link(self, account: AccountId, person_id: str, applied: AppliedValues) -> Deferred[None]:
        """Create or replace the link of an account."""

    def update_link(self, account: AccountId, person_id: str, applied: AppliedValues) -> Deferred[bool]:
        """Change a link, and return True, unless the account was unlinked or given to another person meanwhile."""

    def remove_link(self, account: AccountId) -> Deferred[bool]:
        """Delete the link of an account and its password marker. Returns whether there was a link."""

    def was_unlinked(self, account: AccountId) -> Deferred[bool]:
        """Return whether `remove_link` has ever made an account a local one."""

    def restore_links(self) -> Deferred[None]:
        """Link the accounts that have only a password marker: their creation was interrupted, or they were restored.

        It also moves the memberships that older programs have recorded in the links to their groups.
        """

    def replace_marker(self, person_id: str, old: str, new: str) -> Deferred[None]:
        """Replace a password marker unless it has changed, and end what was signed in with the former password."""


class CellLinks(Protocol):
    """The links of all cells, as one cell's user directory needs them. Methods raise temporary errors."""

    async def belongs_here(self, address: str) -> bool:
        """Return whether a new account with an address belongs in this cell."""

    async def locate_in_other_cell(self, address: str) -> AccountLocation | None:
        """Let the cell in which an address belongs look it up, and so create the account of its person."""

    async def find_links(self, address: str) -> DirectoryLinkStore:
        """Return the links of the cell that has the account with an address."""

    async def list_other_links(self) -> list[DirectoryLinkStore]:
        """Return the links of the other cells."""

    async def list_other_accounts(self) -> list[AccountStore]:
        """Return the accounts of the other cells, whose lists may name a group."""
