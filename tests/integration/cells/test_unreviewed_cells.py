"""A server does not trust the addresses of another cell that may be an old copy."""

import attrs
from twisted.logger import capturedLogs

from sora import aio
from sora.app.wiring.cell_lookups import AllCellsLookup, AllCellsSignIns, CellQueries
from sora.auth.claimed_accounts import ClaimedAccounts
from sora.auth.claims import SignInClaim
from sora.core.errors import AddressPassesOn
from sora.mail.catalogue_writer import CatalogueWriter
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.admin.test_possible_copies import AGE_MARK
from tests.integration.cells.test_settled_moves import RestoredCellCase

EVE = "eve@two.example"
END_CONNECTIONS = """
SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
 WHERE datname = current_database() AND application_name = 'sora of another cell'
"""


class UnreviewedCellTests(RestoredCellCase):
    async def start_node(self, *, has_catalogue: bool = True) -> None:
        """Give `two` an account, and look at it as a node of `one` does."""
        await self.two.accounts.create(EVE, HASH, FIRST)
        stores = (await self.open_cells(serving=True)).stores
        catalogue = attrs.evolve(stores.configuration.catalogue, enabled=has_catalogue)
        stores.configuration = attrs.evolve(stores.configuration, catalogue=catalogue)
        queries = CellQueries(stores, "one", self.one, aio.get_reactor())
        self.lookup, self.sign_ins = AllCellsLookup(queries), AllCellsSignIns(queries, self.one.accounts)

    async def restart_postgresql(self) -> None:
        await CatalogueWriter(self.two, (await self.cells.open_cell("two")).objects).confirm_origin()
        self.addCleanup(self.sql, "two", "DELETE FROM keys WHERE name = 'catalogue state'")
        self.sql("two", AGE_MARK)

    async def present_certificate(self, address: str) -> object:
        claims = ClaimedAccounts(self.sign_ins, None, lambda _: None, accept_alias_claims=False)
        return getattr(await claims.find_for_certificate(address, SignInClaim(""), b""), "address", None)

    async def assert_held(self) -> None:
        await self.assert_fails(AddressPassesOn, self.present_certificate(EVE))
        await self.assert_fails(AddressPassesOn, self.lookup.find_recipients([EVE]))
        self.assertTrue((await self.sign_ins.find_login_account(EVE)).credentials)
        self.assertEqual(await self.present_certificate(ADDRESS), ADDRESS)

    async def assert_open(self) -> None:
        self.assertEqual(await self.present_certificate(EVE), EVE)
        self.assertIn(EVE, await self.lookup.find_recipients([EVE]))

    async def test_certificates_and_lookups_wait_until_a_restore_is_ruled_out_and_the_log_names_the_cell(self) -> None:
        await self.start_node()
        await self.restart_postgresql()
        with capturedLogs() as events:
            await self.assert_held()
        [why] = [event["why"] for event in events if event.get("event") == "mail-held"]
        self.assertIn("the cell two", why)
        await self.cells.check_cells_for_set_back()
        await self.assert_open()

    async def test_restore_under_a_running_server_holds_them_until_the_review(self) -> None:
        await self.start_node()
        await self.assert_open()
        await self.set_back("two", is_reviewed=False)
        self.sql("two", END_CONNECTIONS)
        await self.assert_held()
        await self.two.catalogue.finish_review([])
        await self.assert_open()

    async def test_without_a_catalogue_only_a_known_restore_holds_them(self) -> None:
        await self.start_node(has_catalogue=False)
        await self.restart_postgresql()
        await self.assert_open()
        await self.set_back("two", is_reviewed=False)
        self.sql("two", END_CONNECTIONS)
        await self.assert_held()
