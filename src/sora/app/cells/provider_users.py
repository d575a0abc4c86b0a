"""Asks the other cells for the user of an OpenID provider, who may have only one account in all of them."""

from collections.abc import Collection

import attrs

from sora import aio
from sora.aio import Reactor
from sora.core.errors import DatabaseUnavailable
from sora.storage.interfaces.accounts import LoginAccount
from sora.storage.interfaces.single_sign_on import ProviderLink
from sora.storage.postgres.cells.router import CellRouter
from sora.storage.postgres.store import StoreOpener


@attrs.frozen
class ProviderUsersOfCells:
    """The links with providers in other cells."""

    pools: Collection[str]
    """The other pools whose databases the configuration names. Some may not be cells yet."""
    router: CellRouter
    reach_store: StoreOpener
    reactor: Reactor

    async def is_linked(self, login: LoginAccount, link: ProviderLink, issued_before: float) -> bool:
        """Return whether the user has another account in one of the cells. Raises temporary errors."""
        if not self.pools:
            return False

        async def ask_cell(name: str) -> bool:
            return await (await self.reach_store(name)).accounts.has_other_account(login, link, issued_before)

        for cell in await self.router.ask(self.router.directory.list_cells):
            if cell.name in self.pools and await aio.timeout(
                aio.start(ask_cell(cell.name)),
                self.router.settings.timeout,
                self.reactor,
                lambda: DatabaseUnavailable("another cell does not answer, try again later"),
            ):
                return True
        return False
