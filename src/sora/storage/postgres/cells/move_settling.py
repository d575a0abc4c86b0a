"""Ends moves without their command: those whose command has died, and those that only the cells know of."""

from collections.abc import Iterable, Mapping
from typing import Final

from sora.storage.interfaces.cells import CellDirectory, MovePhase, MoveRow, name_move
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.postgres.cells.comparison import DatabaseOpener
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.moves.leftovers import find_in_cells, list_open_marks
from sora.storage.postgres.moves.marks import SourceMarks, TargetMarks
from sora.storage.postgres.moves.obstacles import read_contents

_LATEST_HOLDER: Final = 2**63 - 1
"""Takes over from every run of the command."""


def _list_moved_domains(addresses: Iterable[str]) -> list[str]:
    """Only the move of a whole domain includes the owner of its mailboxes. Its alias domains follow in `place`."""
    return [address.rpartition("@")[2] for address in addresses if address.startswith(DOMAIN_OWNER_NAME)]


async def switch_cells(directory: CellDirectory, record: MoveRow, leaving: SourceMarks, arriving: TargetMarks) -> None:
    """Let the target serve the accounts that have left, and the directory name it. Any process may do this."""
    accounts = await OwnCell(leaving.database).read_accounts(await leaving.read_states())
    # Proxies that follow the new route at once find the accounts ready.
    await arriving.activate(leaving)
    domains = _list_moved_domains(account.address for account in accounts)
    await directory.place(record.target, accounts=accounts, domains=domains, move=record.id)


async def settle_move(
    directory: CellDirectory, reach_database: DatabaseOpener, record: MoveRow, *, timeout: float
) -> MovePhase | None:
    """Finish a move whose accounts have left, or undo one whose command has been silent for `timeout` seconds.

    Returns how the move has ended; None if it has not.
    """
    move = name_move(record)
    leaving = SourceMarks(await reach_database(record.source), move, record.domain)
    is_switched = record.phase == MovePhase.SETTLING
    if is_switched or "left" in (await leaving.read_states()).values():
        if not is_switched:
            arriving = TargetMarks(await reach_database(record.target), move, record.domain)
            await switch_cells(directory, record, leaving, arriving)
            await directory.update_move(record.id, MovePhase.SETTLING, record.details)
        await leaving.settle()
        await directory.update_move(record.id, MovePhase.DONE, record.details, has_ended=True)
        return MovePhase.DONE
    if record.silence < timeout:
        return None
    databases = {cell: await reach_database(cell) for cell in (record.source, record.target)}
    # The record ends first, so that no command can continue the move meanwhile.
    if not await directory.end_silent_move(record.id, timeout):
        return None
    await end_unrecorded_moves(directory, databases, only=move)
    return MovePhase.UNDONE


async def end_unrecorded_moves(
    directory: CellDirectory, databases: Mapping[str, DatabaseClient], *, only: str | None = None
) -> None:
    """Finish or undo the moves that have marks but no record, as after a restore or in a new directory."""
    marks = {cell: await list_open_marks(database) for cell, database in databases.items()}
    # A move is recorded before its first mark, so the marks are read first.
    running = {name_move(record) for record in await directory.list_moves()}
    for move in sorted({move for moves in marks.values() for move in moves if only in (None, move)} - running):
        states = {cell: moves[move] for cell, moves in marks.items() if move in moves}
        await _end_move(directory, databases, move, states)


async def _end_move(
    directory: CellDirectory, databases: Mapping[str, DatabaseClient], move: str, marks: Mapping[str, Mapping[int, str]]
) -> None:
    """End a move, whose accounts have the states of `marks` in its one or two cells."""
    target = next((cell for cell, states in marks.items() if "arriving" in states.values()), None)
    source = next((cell for cell in marks if cell != target), None)
    first = source or next(iter(marks))
    accounts = set(marks[first])
    names = (await read_contents(databases[first], accounts, None)).addresses
    domains = _list_moved_domains(names)
    leaving = SourceMarks(databases[first], move, None)
    arriving = TargetMarks(databases[target or first], move, next(iter(domains), None))
    leaving.holder = arriving.holder = _LATEST_HOLDER
    if "left" in marks[first].values():
        if target is not None:
            moved = await OwnCell(databases[first]).read_accounts(accounts)
            await directory.place(target, accounts=moved, domains=domains)
            await arriving.activate(leaving)
        if await find_in_cells(databases, accounts) == accounts:
            await leaving.settle()
        return
    if source is not None:
        await leaving.release()
    if target is not None and await find_in_cells(databases, marks[target], with_left=True) == set(marks[target]):
        await arriving.discard()
