"""Servers and commands do not trust the addresses of another cell that may be an old copy."""

from unittest import mock

import attrs
from twisted.internet.defer import fail, maybeDeferred
from twisted.logger import capturedLogs

from sora import aio
from sora.admin.client.local_caller import make_local_caller
from sora.administration.operations.forwards import set_forward
from sora.app.cells.cell_lookups import AllCellsLookup, AllCellsSignIns, CellQueries
from sora.app.wiring.storage import open_for_administration
from sora.auth.claimed_accounts import ClaimedAccounts
from sora.auth.claims import SignInClaim
from sora.core.errors import AddressPassesOn, ObjectStoreUnavailable
from sora.host.checks.cell_checks import check_cells
from sora.host.checks.host_probe import HostProbe
from sora.recovery.journal.fence import JournalFence
from sora.recovery.state_gate import CELL_CHECK_LIFETIME
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.cells.move_case import RestoredCellCase
from tests.integration.recovery.installation import RESTART_POSTGRESQL
from tests.support.long import long_test

EVE = "eve@two.example"


class UnreviewedCellTests(RestoredCellCase):
    async def start_node(self, *, has_journal: bool = True) -> None:
        """Give `two` an account, and look at it as a node of `one` does."""
        await self.two.accounts.create(EVE, HASH, FIRST)
        self.node = await self.open_cells(serving=True)
        stores = self.node.stores
        catalogue = attrs.evolve(stores.configuration.catalogue, enabled=has_journal)
        stores.configuration = attrs.evolve(stores.configuration, catalogue=catalogue)
        queries = CellQueries(stores, "one", self.one, aio.get_reactor())
        self.lookup, self.sign_ins = AllCellsLookup(queries), AllCellsSignIns(queries, self.one.accounts)

    def let_checks_expire(self) -> None:
        reactor = aio.get_reactor()
        read_clock = reactor.seconds
        self.patch(reactor, "seconds", lambda: read_clock() + CELL_CHECK_LIFETIME)

    async def restart_postgresql(self) -> None:
        await self.write_journal("two")
        self.sql("two", RESTART_POSTGRESQL)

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

    @long_test
    async def test_certificates_and_lookups_wait_until_a_restore_is_ruled_out_and_the_log_names_the_cell(self) -> None:
        await self.start_node()
        await self.restart_postgresql()
        with capturedLogs() as events:
            await self.assert_held()
        [why] = [event["why"] for event in events if event.get("event") == "mail-held"]
        self.assertIn("the cell two", why)
        await self.cells.check_cells_for_set_back()
        await self.assert_open()

    @long_test
    async def test_restore_that_ends_no_connection_holds_them_until_it_has_ended(self) -> None:
        await self.start_node()
        await self.assert_open()
        await self.set_back("two", is_reviewed=False)
        self.let_checks_expire()
        await self.assert_fails(AddressPassesOn, self.lookup.find_recipients([EVE]))
        await self.assert_fails(AddressPassesOn, self.sign_ins.find_login_account(EVE))
        await self.set_back("two")
        await self.assert_open()

    @long_test
    async def test_only_the_cell_itself_can_do_without_its_journal(self) -> None:
        await self.start_node(has_journal=False)
        await self.restart_postgresql()
        objects = (await self.cells.open_cell("two")).objects
        await objects.delete([key for key, _, _ in await objects.list_keys(prefix="journal/")])
        await self.node.check_cells_for_set_back()
        await self.assert_held()
        self.patch(objects, "list_keys", lambda **_: fail(ObjectStoreUnavailable("it is away")))
        with self.assertRaises(ObjectStoreUnavailable):
            await JournalFence(self.two, objects).check()
        await JournalFence(self.two, objects, needs_journal=False).check()
        await self.assert_open()

    @long_test
    async def test_command_adds_no_member_from_such_a_cell_whether_it_selects_the_cell_or_not(self) -> None:
        await self.two.accounts.create(EVE, HASH, FIRST)
        await self.restart_postgresql()
        objects = (await self.cells.open_cell("two")).objects
        await objects.delete([key for key, _, _ in await objects.list_keys(prefix="journal/")])
        configuration = self.make_configuration(self.write_node("one") + "[catalogue]\nenabled = false\n")
        for chosen, text in ((configuration, "the cell two"), (configuration.select_cell("two"), "store lacks")):
            storage = await open_for_administration(chosen, aio.get_reactor())
            self.addCleanup(aio.returns_deferred(storage.close))
            storage.doubt_addresses()
            api = make_local_caller(chosen, storage, aio.get_reactor())
            await self.assert_fails(AddressPassesOn, api(set_forward, email="all@two.example", targets=[EVE]), text)

    @long_test
    async def test_doctor_names_the_cell(self) -> None:
        await self.restart_postgresql()
        service = mock.Mock(
            configuration=self.cells.configuration,
            clock=aio.get_reactor(),
            host=HostProbe(),
            run_in_thread=maybeDeferred,
        )
        self.assertIn("the mail of two waits", str(await check_cells(service)))
