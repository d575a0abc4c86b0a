"""Stacks the layers that answer "who has this address?". Each wraps the one before it.

1. `DatabaseLookup` reads the rows of this database, and caches recipients.
2. `CellLookup`, with `[cells]`, lets the cell directory decide which of these rows count.
3. `UserDirectoryLookup`, with `[directory]`, gives a person without an account one.
4. `StateGate` lets mail and changes wait after a possible restore. `wiring/storage.py` adds it, except for
   the commands that repair or examine a database.

The account store passes every such question to this stack, so no caller can leave a layer out. `ServerServices` adds:

5. `LoginAccountCache` remembers the answers for sign-ins.
6. `AllCellsLookup` and `AllCellsSignIns`, for Postfix and proxies that verify passwords, ask the address's cell.

An installation imports only the layers that it uses.
"""

from typing import TYPE_CHECKING

from sora.storage.postgres.store import PostgresStore

if TYPE_CHECKING:
    from sora.directory.user_directory import UserDirectory


def stack_lookups(store: PostgresStore, users: "UserDirectory | None") -> None:
    """Put the cells and the user directory on the lookup of a store that was just opened."""
    lookup = store.accounts.lookup
    if store.cell is not None:
        from sora.storage.postgres.cells.cell_lookup import CellLookup
        from sora.storage.postgres.cells.own_cell import OwnCell

        lookup = CellLookup(lookup, store.cell, OwnCell(store.database))
    if users is not None:
        from sora.directory.lookup import UserDirectoryLookup

        lookup = UserDirectoryLookup(lookup, users)
    store.accounts.lookup, store.user_directory = lookup, users
