"""Gives the operations of the HTTP API the services of each cell."""

from collections.abc import Callable

import attrs

from sora.administration.caller import ApiServices
from sora.app.wiring.storage import CellStores, OpenStorage
from sora.core.errors import Impossible
from sora.storage.postgres.moves.leftovers import drop_left_addresses


class ServicesOfCells:
    """`administration.caller.CellServices` on the cells of a configuration."""

    def __init__(
        self,
        cells: CellStores,
        own: str,
        own_services: ApiServices,
        make_services: Callable[[str, OpenStorage], ApiServices],
    ) -> None:
        """`own_services` are those of the cell `own`; `make_services` builds those of another cell."""
        self._cells = cells
        self._directory = cells.router.directory
        self._own = own
        self._make_services = make_services
        self.own_services = attrs.evolve(own_services, cells=self)
        self._services_by_cell = {own: self.own_services}

    async def find_services(self, name: str, *, is_new: bool = False) -> ApiServices:
        directory, router = self._directory, self._cells.router
        if not is_new:
            await router.refresh()
            return await self._open_services(await router.find_cell(name) or self._own)
        cell = await directory.find_reservation(name)
        if cell is None:
            placement = await directory.find_placement(name.rpartition("@")[2])
            cell = await directory.choose_open_cell() if placement is None else placement.home
        if cell is None:
            raise Impossible("no cell is open for new domains: run `sora-admin cells open` or `cells place`")
        return await self._open_services(cell)

    async def list_services(self, domain: str | None) -> list[ApiServices]:
        if domain is None:
            names = [cell.name for cell in await self._directory.list_cells()]
        else:
            placement = await self._directory.find_placement(domain)
            names = [self._own] if placement is None else sorted({placement.home, *placement.cells})
        return [await self._open_services(name) for name in names]

    async def drop_left_addresses(self, domain: str) -> None:
        for cell in await self._directory.list_cells():
            database = await self._cells.reach_database(cell.name)
            await drop_left_addresses(database, self._directory, domain)

    async def _open_services(self, cell: str) -> ApiServices:
        if cell not in self._services_by_cell:
            services = self._make_services(cell, await self._cells.reach_cell(cell))
            self._services_by_cell[cell] = attrs.evolve(services, cells=self)
        return self._services_by_cell[cell]
