"""Chooses the cell for the new accounts of a domain."""

from sora.app.cells.domain_rules import copy_domain_rules
from sora.app.wiring.cells import CellMaintenance
from sora.core.errors import Impossible
from sora.storage.postgres.moves.leftovers import discard_left_owner
from sora.storage.postgres.moves.obstacles import list_domain_ties


async def place_domain(cells: CellMaintenance, domain: str, cell: str) -> None:
    """Make a cell the home of a domain's new accounts. Raises `NoSuchCell`, and the errors of both homes."""
    placement = await cells.directory.find_placement(domain)
    if placement is not None and placement.home != cell:
        await cells.directory.find_cell(cell)
        source, target = [(await cells.open_cell(name)).store for name in (placement.home, cell)]
        if ties := await list_domain_ties(source.database, [domain], [f"@{domain}"]):
            raise Impossible(ties[0])
        await discard_left_owner(target.database, domain)
        await copy_domain_rules(source, target, domain)
    await cells.directory.place(cell, domains=[domain])
