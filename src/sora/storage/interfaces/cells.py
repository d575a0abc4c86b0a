"""The cell directory, which says which of several databases has an account: the storage interface and its rows.

Addresses and domains are canonical text (`core.address`). All methods raise `DatabaseUnavailable`.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Any, Final, Protocol

import attrs

from sora.core.ids import PermanentId
from sora.core.mailbox.quota import QuotaLimits
from sora.core.toolkit.value import value
from sora.storage.interfaces.accounts import AccountLocation, describe_given_up_address

CELL_NUMBER_MAX: Final = 255
MOVE_LIFE_SIGN_INTERVAL: Final = 2.0
"""Seconds after which the command of a move renews its record."""
MOVE_SILENCE_MIN: Final = 8.0
"""Seconds without a life sign after which the nodes finish a move whose accounts have left."""
MOVE_SILENCE_MAX: Final = 30.0
"""Seconds without a life sign after which a move counts as hanging."""
DEFAULT_ROUTE: Final = ""
"""The name of the route to cell 0, which gets the names that have no other route."""
ACCOUNT_ROUTE_PREFIX: Final = "#"
"""With a permanent id, the name of the route of an account that has been in more than one cell."""
RESERVATION_TIME: Final = 600.0
"""Seconds for which an address or an id stays reserved although the cell lacks it: its account is being created."""


@value
class CellRow:
    """A cell that the directory knows."""

    name: str
    """The name of its [[pool]]."""
    number: int
    is_open: bool = False
    """Whether new domains may be placed in the cell."""


@value
class RouteChanges:
    """Routes that changed since a version."""

    identity: str
    """Differs after the directory was created anew. Versions of different identities cannot be compared."""
    version: int
    """The version of the last route in `routes`, or else the directory's latest."""
    routes: Sequence[tuple[str, str | None]]
    """Domains and addresses with their cells. None: the route was removed."""


@value
class DomainPlacement:
    """Where the accounts of a domain are."""

    domain: str
    home: str
    """The cell that gets the domain's new accounts."""
    cells: tuple[str, ...]
    """All cells that have addresses of the domain, sorted."""
    is_served: bool = True
    """False while the domain is prepared, or its organisation has ended."""
    is_customer: bool = False
    has_other_names: bool = False
    """Whether it is an alias domain, or has one."""


@value
class CellDomain:
    """A domain as a cell reports it to the directory."""

    domain: str
    main_domain: str | None = None
    is_served: bool = True
    is_customer: bool = False
    is_tied: bool = False
    """Whether its organisation has terms or other domains in this cell, so that it needs a route without addresses."""


@value
class DomainShare:
    """A domain's usage in one cell, or in all other cells together, with the domain's limits."""

    domain: str
    storage: int
    messages: int
    limits: QuotaLimits | None = None


class MovePhase(StrEnum):
    """How far a move has come. It ends as `done` or `undone`."""

    COPYING = "copying"
    SWITCHING = "switching"
    SETTLING = "settling"
    DONE = "done"
    UNDONE = "undone"


@value
class LostAccounts:
    """Moved accounts that no cell had, each as its address with the cell of its copy."""

    revived: dict[str, str]
    lost: dict[str, str]
    """Those that could not be brought back."""
    suspended: tuple[str, ...] = ()
    """Those of `revived` that nobody can sign in to."""


@value
class MoveRow:
    """The record of a move between cells, from which an interrupted command continues."""

    id: int
    subject: str
    """The primary address of an account, or a domain."""
    source: str
    target: str
    phase: str
    details: Mapping[str, Any]
    """JSON values that the command needs to continue."""
    started_at: datetime
    updated_at: datetime
    ended_at: datetime | None
    silence: float = 0.0
    """Seconds since the command's last life sign."""

    @property
    def domain(self) -> str | None:
        """The subject if it is a domain."""
        return None if "@" in self.subject else self.subject

    @property
    def is_hanging(self) -> bool:
        """Whether the command has died or is stuck, and no node has settled the move."""
        return self.silence >= MOVE_SILENCE_MAX

    def describe_hanging(self) -> str:
        """Return what an operator must know about a move that hangs."""
        effect = "is still served" if self.phase == MovePhase.COPYING else "may be without service"
        return f"the move of {self.subject} to {self.target} has hung for {self.silence:.0f} s; {self.subject} {effect}"


@value
class CellAccount:
    """An account as its cell reports it to the directory."""

    permanent_id: PermanentId
    address: str
    """The primary address."""
    addresses: Sequence[str]
    """All addresses that need a reservation."""
    is_deleted: bool
    has_moved: bool
    """Whether the account was created in another cell."""
    access: Sequence[str] = ()
    """A name for each thing that opens the account, such as a password. Withdrawing the thing removes its name."""


@value
class AccountConflict:
    """An account of one cell that the directory has recorded for another."""

    account: CellAccount
    cell: str
    """The other cell."""
    is_disputed: bool
    """Whether both had the account when the directory was filled, so that it cannot tell which has the copy."""
    is_purged: bool
    """Whether the other cell has deleted the account for good."""
    needs_suspension: bool = False
    """Whether the other cell has lost the account, and this copy is deleted, or may have former access or addresses."""


@attrs.frozen
class OutdatedAccount:
    """A lost account that has returned from an older copy. Nobody can sign in until the operator has looked at it."""

    address: str
    is_deleted: bool = False
    has_ended_password: bool = False
    last_addresses: Sequence[str] = ()
    """The addresses that the account had last, if the copy has others."""
    given_up_addresses: Sequence[str] = ()
    """The addresses of the copy that are not among them."""

    @property
    def state(self) -> str:
        return "deleted, which the cell directory did not know" if self.is_deleted else "suspended"

    def write_advice(self) -> str:
        """Return what the operator must do."""
        changes = "repeat later changes of how it signs in"
        if self.has_ended_password:
            changes += " (it has a password that was changed or revoked)"
        if self.last_addresses:
            changes += f" and of its addresses (last: {', '.join(self.last_addresses)})"
        if self.is_deleted:
            advice = f"to keep it, run `sora-admin accounts restore` within the grace period, and {changes}"
        else:
            advice = f"{changes}, then activate it"
        return "; ".join([advice, *map(describe_given_up_address, self.given_up_addresses)])


@value
class CellConflicts:
    """What a cell has although the directory names another cell."""

    addresses: dict[str, str]
    """Addresses with their other cells."""
    accounts: list[AccountConflict]


def name_account_route(account: PermanentId) -> str:
    """Return the name of an account's route."""
    return ACCOUNT_ROUTE_PREFIX + account


def name_move(record: MoveRow) -> str:
    """Return a name that no other move has, even of a directory that was created anew."""
    return f"{record.id} {record.started_at.timestamp()}"


def name_restored_copies(cell: str, moment: float) -> str:
    """Return what stands for a move in the marks of copies that a backup from `moment` has of a cell's accounts."""
    return f"restored copies of {cell} {moment:f}"


def read_copy_time(move: str) -> float:
    """Return the time of the copies that a move has left, or of their backup. Marks of earlier programs may give 0."""
    whole, point, fraction = move.rpartition(" ")[2].partition(".")
    return float(whole + point + fraction) if whole.isdecimal() and fraction.isdecimal() else 0.0


class CellDirectory(Protocol):
    """Cells, the placements of domains and addresses, and moves.

    Each address is reserved for one cell. Routes follow from that: one for each domain, and one for each address that
    is in another cell than its domain's route names. A domain's route leads to its catch-all account, or else home.
    """

    async def update_schema(self) -> None:
        """Create the directory's tables, or add those of this program. Raises `ConfigurationInvalid`."""

    async def list_cells(self) -> list[CellRow]:
        """Return all cells, ascending by number."""

    async def find_cell(self, name: str) -> CellRow:
        """Return a cell. Raises `NoSuchCell`."""

    async def add_cell(self, cell: CellRow) -> None:
        """Add a cell, unless it exists. Raises `Impossible` if another cell has its name or number."""

    async def set_open(self, name: str, *, is_open: bool) -> None:
        """Allow or forbid new domains in a cell. Raises `NoSuchCell`."""

    async def choose_open_cell(self) -> str | None:
        """Return the open cell with the fewest addresses; None if no cell is open."""

    async def mark_ready(self) -> None:
        """Let routes be read. Until then the directory is being filled, and counts as unavailable."""

    async def read_routes(self, names: Collection[str]) -> dict[str, str]:
        """Return the cells of those domains and addresses that have a route."""

    async def read_route_changes(self, after: int, *, limit: int) -> RouteChanges:
        """Return the routes that changed after a version, the earliest change first."""

    async def find_placement(self, domain: str) -> DomainPlacement | None:
        """Return where a domain is; None if it was never placed."""

    async def record_domains(self, cell: str, domains: Sequence[CellDomain]) -> None:
        """Record what a cell knows of the domains whose home it is. It becomes the home of tied ones that have none."""

    async def find_reservation(self, address: str) -> str | None:
        """Return the cell for which an address is reserved."""

    async def reserve_addresses(self, cell: str, addresses: Collection[str]) -> None:
        """Reserve all addresses for a cell, or none. Their domains are placed there unless they have a home.

        Raises `AccountExists` if another cell has one of them.
        """

    async def release_addresses(self, cell: str, addresses: Collection[str], *, checked: float | None = None) -> None:
        """Free those of the addresses that are reserved for a cell.

        `checked`: the cell lacked them that many seconds ago. Later and unfinished reservations then stay.
        """

    async def list_addresses(self, cell: str, *, after: str, limit: int) -> list[str]:
        """Return the addresses of a cell above `after`, ascending."""

    async def claim_account(self, cell: str, permanent_id: PermanentId, address: str) -> None:
        """Give a cell the id of an account that it is about to restore. Raises `AccountExists` if another has it."""

    async def record_accounts(
        self, cell: str, accounts: Sequence[CellAccount], *, is_compared: bool = False
    ) -> CellConflicts:
        """Record accounts of a cell and reserve their addresses, except those that other cells have.

        The cell gets an account that the other cell has lost. Unless the cell `is_compared`, and thus not just
        restored, it gets none that is deleted, or has access or addresses that the last report lacks: such a conflict
        `needs_suspension`.
        """

    async def record_missing(self, cell: str, ids: Collection[PermanentId], *, checked: float) -> None:
        """Record that a cell lacked some of its accounts `checked` seconds ago."""

    async def mark_recorded(self, cell: str) -> None:
        """Record that a cell has reported all its accounts."""

    async def list_account_ids(self, cell: str, *, after: PermanentId, limit: int) -> list[PermanentId]:
        """Return the ids above `after` of the accounts that a cell should have, ascending."""

    async def read_last_reports(self, ids: Collection[PermanentId]) -> dict[PermanentId, CellAccount]:
        """Return accounts as their cells have last reported them, without `has_moved`."""

    async def has_lost_arrivals(self, cell: str) -> bool:
        """Return whether a cell has lost accounts that had moved, and were not deleted."""

    async def locate_address(self, address: str) -> AccountLocation | None:
        """Return the account with an address. Raises `DatabaseUnavailable` until its cell has reported the account."""

    async def locate_accounts(self, ids: Collection[PermanentId]) -> dict[PermanentId, AccountLocation]:
        """Return the recorded accounts. For others, raises `DatabaseUnavailable` until all cells have reported."""

    async def place(
        self, cell: str, *, accounts: Sequence[CellAccount] = (), domains: Collection[str] = (), move: int | None = None
    ) -> None:
        """Give accounts and their addresses to a cell, and make it the home of domains; all in one transaction.

        Other addresses of the domains stay where they are. Nothing changes if the move with the id `move` has done this
        already. Raises `NoSuchCell`.
        """

    async def set_domain_limits(self, domain: str, limits: QuotaLimits | None) -> None:
        """Record the quota of a placed domain for all its cells."""

    async def exchange_shares(self, cell: str, shares: Sequence[DomainShare]) -> list[DomainShare]:
        """Record what a cell has of its domains with a quota. Return the limits, and the sums of the other cells.

        The answer has the given domains, and all others with a quota of which the cell has addresses. The given
        limits count only for a domain whose quota the directory has never been told.
        """

    async def begin_move(self, subject: str, source: str, target: str, phase: str) -> MoveRow:
        """Record a move, and return it. If a move of the subject has not ended, return that one unchanged."""

    async def update_move(self, id: int, phase: str, details: Mapping[str, Any], *, has_ended: bool = False) -> bool:
        """Record the progress of a move. Returns False, and changes nothing, if it has ended."""

    async def renew_move(self, id: int) -> None:
        """Record that the command of a move still runs."""

    async def end_silent_move(self, id: int, seconds: float) -> bool:
        """Record a move as undone if its command has been silent for some seconds, and return whether it was."""

    async def list_moves(self, *, subject: str | None = None, with_ended: bool = False) -> list[MoveRow]:
        """Return moves, the latest first."""
