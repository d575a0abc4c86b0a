"""Finds what earlier moves have left in a cell."""

from collections.abc import Collection, Mapping
from typing import Any, Final

import attrs

from sora.core.ids import PermanentId
from sora.core.toolkit.value import value
from sora.storage.interfaces.cells import CellDirectory, name_move, read_copy_time
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import format_integers
from sora.storage.postgres.moves.deletion_notes import FIND_DELETED

_OPEN_MARKS: Final = "SELECT move, state, account_id FROM move_marks WHERE settled_at IS NULL AND state <> 'discarded'"
_COPIES: Final = """
SELECT x.id, x.permanent_id::text, coalesce(address, ''), move, state = 'left'
  FROM move_marks AS k JOIN accounts AS x ON x.id = k.account_id
  LEFT JOIN addresses AS a ON a.account_id = x.id AND is_primary
 WHERE state IN ('left', 'arriving')
   AND coalesce(starts_with(address, %(owner)s) OR NOT starts_with(address, '('), state = 'left')
"""
_FIND_ACCOUNTS: Final = """
SELECT id FROM accounts LEFT JOIN move_marks ON account_id = id
 WHERE id = ANY (%(accounts)s::bigint[])
   AND (state IS NULL OR state NOT IN ('left', 'arriving', 'discarded')
        OR state = 'left' AND (%(with_left)s OR move = ANY (%(moves)s::text[]))
        OR state = 'arriving' AND move = ANY (%(moves)s::text[]))
"""
_SERVED_ADDRESSES: Final = """
SELECT address FROM addresses
 WHERE address = ANY (%(addresses)s::text[]) AND account_id NOT IN (SELECT account_id FROM absent_accounts)
"""
_SERVED_IDS: Final = """
SELECT permanent_id::text FROM accounts
 WHERE permanent_id = ANY (%(ids)s::uuid[]) AND id NOT IN (SELECT account_id FROM absent_accounts)
"""
# The other accounts of a move include the owner of its domain's mailboxes.
_RESTART_GRACE: Final = """
UPDATE move_marks SET settled_at = now()
 WHERE settled_at IS NOT NULL AND move IN (SELECT move FROM move_marks WHERE account_id = ANY (%(accounts)s::bigint[]))
"""
# The lock makes a move back either wait, or change the mark first.
_DISCARD_LEFT_OWNER: Final = """
SELECT FROM accounts WHERE id = (SELECT account_id FROM addresses WHERE address = make_domain_owner_address(%(domain)s))
   FOR UPDATE;
SELECT discard_accounts(ARRAY[account_id]) FROM addresses JOIN move_marks USING (account_id)
 WHERE address = make_domain_owner_address(%(domain)s) AND settled_at IS NOT NULL
"""
# The lock makes a move back or a revival either wait, or change the mark first.
_DISCARD_LEFT_COPY: Final = """
SET LOCAL sora.is_moving = 'on';
SELECT FROM accounts WHERE permanent_id = %(id)s::uuid FOR UPDATE;
SELECT discard_accounts(ARRAY[id]) FROM accounts JOIN move_marks ON account_id = id
 WHERE permanent_id = %(id)s::uuid AND settled_at IS NOT NULL;
UPDATE accounts SET permanent_id = gen_random_uuid()
 WHERE permanent_id = %(id)s::uuid AND id IN (SELECT account_id FROM move_marks WHERE state = 'discarded')
"""
_LEFT_OWNERS: Final = """
SELECT x.permanent_id::text, split_part(address, '@', 2)
  FROM move_marks AS k JOIN addresses AS a USING (account_id) JOIN accounts AS x ON x.id = k.account_id
 WHERE k.settled_at IS NOT NULL AND address = make_domain_owner_address(split_part(address, '@', 2))
"""
_LEFT_IN_DOMAIN: Final = """
SELECT address, x.permanent_id::text
  FROM move_marks JOIN addresses USING (account_id) JOIN accounts AS x ON x.id = account_id
 WHERE state = 'left' AND settled_at IS NOT NULL AND split_part(address, '@', 2) = %(domain)s
   AND NOT starts_with(address, '(')
"""
# The lock makes a move back either wait, or change the mark first.
_DROP_LEFT_ADDRESSES: Final = """
SET LOCAL sora.is_moving = 'on';
SELECT FROM accounts WHERE id IN (SELECT account_id FROM addresses WHERE address = ANY (%(addresses)s::text[]))
 ORDER BY id FOR UPDATE;
DELETE FROM addresses AS a USING move_marks AS k
 WHERE k.account_id = a.account_id AND state = 'left' AND address = ANY (%(addresses)s::text[]) AND NOT is_primary;
SELECT discard_accounts(ARRAY(
    SELECT account_id FROM addresses JOIN move_marks USING (account_id) JOIN accounts AS x ON x.id = account_id
     WHERE state = 'left' AND address = ANY (%(addresses)s::text[]) AND permanent_id = ANY (%(deleted)s::uuid[])))
"""


@value
class LeftCopy:
    """An account whose rows a cell has, but does not serve."""

    account: int
    permanent_id: PermanentId
    address: str
    """The account's last primary address, which the copy may not have."""
    move: str
    has_left: bool
    """False for the copy in a move's target, which may be incomplete."""

    @property
    def is_owner(self) -> bool:
        """Whether the account owns the mailboxes of a domain."""
        return self.address.startswith(DOMAIN_OWNER_NAME)


async def list_open_marks(database: DatabaseClient) -> dict[str, dict[int, str]]:
    """Return the moves that have not ended in a cell, each with the states of its accounts."""
    moves: dict[str, dict[int, str]] = {}
    for move, state, account in await database.fetch(_OPEN_MARKS):
        moves.setdefault(move, {})[account] = state
    return moves


async def _find_accounts(
    database: DatabaseClient, accounts: Collection[int], *, moves: Collection[str] = (), with_left: bool = False
) -> set[int]:
    """Return those accounts that a cell serves, or has in one of some `moves`; `with_left`: also those that left."""
    values = {"accounts": format_integers(accounts), "moves": list(moves), "with_left": with_left}
    return {account for (account,) in await database.fetch(_FIND_ACCOUNTS, values)}


async def find_in_cells(databases: Mapping[str, DatabaseClient], accounts: Collection[int], **more: Any) -> set[int]:
    """Do as `_find_accounts`, in all cells."""
    return {account for database in databases.values() for account in await _find_accounts(database, accounts, **more)}


async def find_lost_copies(
    directory: CellDirectory, databases: Mapping[str, DatabaseClient], cell: str
) -> list[LeftCopy]:
    """Return a cell's copies of accounts that no cell has, and that no running move carries."""
    moves = {name_move(record) for record in await directory.list_moves()}
    copies = {row[0]: LeftCopy(*row) for row in await databases[cell].fetch(_COPIES, {"owner": DOMAIN_OWNER_NAME})}
    lost = copies.keys() - await find_in_cells(databases, copies, moves=moves)
    # The address of a copy may belong to another person by now.
    reports = await directory.read_last_reports([copies[one].permanent_id for one in lost]) if lost else {}
    for one in lost:
        if (report := reports.get(copies[one].permanent_id)) is not None and not report.is_deleted:
            copies[one] = attrs.evolve(copies[one], address=report.address)
    lost = {one for one in lost if copies[one].address}
    for name, database in databases.items():
        for one, deleted_at in await database.fetch(FIND_DELETED, {"accounts": format_integers(lost)}):
            copied_at = read_copy_time(copies[one].move)
            # A cell's own note may be from before a copy of unknown age.
            if deleted_at >= copied_at and (name != cell or copied_at):
                lost.discard(one)
        # A restored account has a new number. The owner of a domain's mailboxes has the same name in each cell.
        names = [copies[account].address for account in lost if name == cell or not copies[account].is_owner]
        addresses = {row[0] for row in await database.fetch(_SERVED_ADDRESSES, {"addresses": names})}
        ids = {row[0] for row in await database.fetch(_SERVED_IDS, {"ids": [copies[one].permanent_id for one in lost]})}
        lost = {one for one in lost if copies[one].address not in addresses and copies[one].permanent_id not in ids}
    return [copies[account] for account in sorted(lost)]


async def keep_only_copies(directory: CellDirectory, databases: Mapping[str, DatabaseClient], cell: str) -> list[str]:
    """Begin the grace period of a cell's copies anew if no cell has their accounts, and return these addresses."""
    lost = [copy for copy in await find_lost_copies(directory, databases, cell) if not copy.is_owner]
    if lost:
        accounts = format_integers([copy.account for copy in lost])
        await databases[cell].change(_RESTART_GRACE, {"accounts": accounts}, mailboxes=())
    return sorted(copy.address for copy in lost)


async def discard_left_copy(database: DatabaseClient, account: PermanentId) -> None:
    """End the grace period of the rows that an account has left, and free its permanent id for a restore."""
    await database.change(_DISCARD_LEFT_COPY, {"id": account}, mailboxes=())


async def discard_left_owner(database: DatabaseClient, domain: str) -> None:
    """End the grace period of the owner of a moved domain's mailboxes, whose mark refuses new accounts and groups."""
    await database.change(_DISCARD_LEFT_OWNER, {"domain": domain})


async def discard_owners_of_returned_domains(database: DatabaseClient, directory: CellDirectory, cell: str) -> None:
    """Repeat `discard_left_owner` for domains whose home a cell is again, because a restore may have undone it."""
    for owner, domain in await database.fetch(_LEFT_OWNERS, {}):
        placement = await directory.find_placement(domain)
        if placement is not None and placement.home == cell:
            location = (await directory.locate_accounts([owner])).get(owner)
            # The rows here must not be the only copy.
            if location is not None and location.cell != cell and not location.is_lost:
                await discard_left_owner(database, domain)


async def drop_left_addresses(database: DatabaseClient, directory: CellDirectory, domain: str) -> None:
    """Remove the addresses of a domain that only left rows still have, with the copies of deleted accounts."""
    owners: dict[str, PermanentId] = dict(await database.fetch(_LEFT_IN_DOMAIN, {"domain": domain}))
    holders = {address: await directory.locate_address(address) for address in owners}
    free = [address for address, holder in holders.items() if holder is None or holder.is_deleted]
    if free:
        locations = await directory.locate_accounts({owners[address] for address in free})
        deleted = [id for id, location in locations.items() if location.is_deleted]
        await database.change(_DROP_LEFT_ADDRESSES, {"addresses": free, "deleted": deleted})
