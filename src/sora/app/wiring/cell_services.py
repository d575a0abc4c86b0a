"""Gives the operations of the HTTP API the services of each cell."""

from collections.abc import Callable, Sequence

import attrs

from sora.administration.caller import ApiServices
from sora.app.cells.domain_rules import copy_domain_rules
from sora.app.wiring.storage import CellStores, OpenStorage
from sora.core.errors import Busy, Impossible
from sora.storage.interfaces.cells import CellDomain, DomainPlacement
from sora.storage.postgres.moves.leftovers import discard_left_owner, drop_left_addresses
from sora.storage.postgres.moves.organisation_records import FORGET_RECORD, copy_record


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
            cell = await self._choose_open_cell() if placement is None else placement.home
        return await self._open_services(cell)

    async def list_services(self, domain: str | None) -> list[ApiServices]:
        if domain is None:
            names = [cell.name for cell in await self._directory.list_cells()]
        else:
            placement = await self._directory.find_placement(domain)
            names = [self._own] if placement is None else sorted({placement.home, *placement.cells})
        return [await self._open_services(name) for name in names]

    async def gather_domains(self, domains: Sequence[str]) -> ApiServices | None:
        placements = {domain: await self._directory.find_placement(domain) for domain in domains}
        placed = [one for one in placements.values() if one is not None]
        used = {cell for one in placed if await self._is_in_use(one) for cell in (one.home, *one.cells)}
        if len(used) > 1:
            return None
        home = next(iter(used), None) or (placed[0].home if placed else await self._choose_open_cell())
        for domain, placement in placements.items():
            if placement is None:
                # Of two simultaneous orders, the first one decides.
                await self._directory.record_domains(home, [CellDomain(domain, is_tied=True)])
                if (found := await self._directory.find_placement(domain)) is None or found.home != home:
                    raise Busy(f"{domain} has just been placed in another cell, try again")
            elif placement.home != home:
                await self._move_unused_domain(placement, home)
        return await self._open_services(home)

    async def _is_in_use(self, placement: DomainPlacement) -> bool:
        """Tell whether a domain has addresses, groups, shared mailboxes or other domains, which keep it in its home."""
        if placement.cells:
            return True
        store = await self._cells.reach_store(placement.home)
        organisation = await store.domains.find_organisation(placement.domain)
        return organisation is not None and bool(
            len(organisation.all_domains) > 1
            or await store.grants.list_groups(placement.domain)
            or any(row.mailboxes for row in await store.accounts.list_accounts(domain=placement.domain))
        )

    async def _move_unused_domain(self, placement: DomainPlacement, home: str) -> None:
        source, target = [await self._cells.reach_store(name) for name in (placement.home, home)]
        await discard_left_owner(target.database, placement.domain)
        await copy_record(source.database, target.database, placement.domain)
        await copy_domain_rules(source, target, placement.domain)
        await self._directory.place(home, domains=[placement.domain])
        await source.database.change(FORGET_RECORD, {"domain": placement.domain})

    async def _choose_open_cell(self) -> str:
        cell = await self._directory.choose_open_cell()
        if cell is None:
            raise Impossible("no cell is open for new domains: run `sora-admin cells open` or `cells place`")
        return cell

    async def drop_left_addresses(self, domain: str) -> None:
        for cell in await self._directory.list_cells():
            database = await self._cells.reach_database(cell.name)
            await drop_left_addresses(database, self._directory, domain)

    async def _open_services(self, cell: str) -> ApiServices:
        if cell not in self._services_by_cell:
            services = self._make_services(cell, await self._cells.reach_cell(cell))
            self._services_by_cell[cell] = attrs.evolve(services, cells=self)
        return self._services_by_cell[cell]
