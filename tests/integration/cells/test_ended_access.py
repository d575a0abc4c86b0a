"""Access ends with its reason, and no operation acts on another person, although the account is in another cell."""

import imaplib

from twisted.internet.defer import ensureDeferred

from sora.admin.move.mover import find_subject
from sora.aio import get_reactor, returns_deferred
from sora.app.wiring.storage import open_for_administration
from sora.core.errors import AddressInherited
from sora.storage.interfaces.masters import NewMaster
from tests.integration.cells.routing_case import ANN, BEN, PASSWORD, RoutingTestCase
from tests.integration.serving import in_thread
from tests.support.long import long_test
from tests.support.waiting import poll_until

KIM, INFO = "kim@b.example", "info@a.example"


class EndedAccessTests(RoutingTestCase):
    """All calls go to the node of Ann's cell."""

    async def assert_commands_refuse(self, alias: str) -> None:
        """Read Ann's account by an alias, as a move and an export do."""
        await self.assertFailure(ensureDeferred(find_subject(self.cells, alias)), AddressInherited)
        storage = await open_for_administration(self.make_configuration(self.write_node("one")), get_reactor())
        try:
            await self.assertFailure(storage.store.accounts.read_account(alias), AddressInherited)
            self.assertIn(alias, (await storage.store.accounts.read_account(ANN)).aliases)
        finally:
            await storage.close()

    @long_test
    @returns_deferred
    async def test_removed_master_is_closed_behind_the_proxy_and_its_namesake_is_named(self) -> None:
        await self.call_ok("POST", "/masters", {"name": "help", "password": PASSWORD})
        one, two = (self.nodes[cell].roles.storage.store.masters for cell in ("one", "two"))
        await two.add(NewMaster(name="help", hash=(await one.find("help")).hash, domains=("b.example",)))
        clients = []
        for address in (ANN, BEN):
            clients.append(await in_thread(imaplib.IMAP4, "127.0.0.1", self.proxy["imap"], 60))
            self.addCleanup(clients[-1].shutdown)
            await in_thread(clients[-1].login, f"{address}*help", PASSWORD)
        self.assertIn("another cell has a master help", await in_thread(self.read_notices, "DELETE", "/masters/help"))
        self.assertIn(b"* BYE", await in_thread(clients[0].readline))
        self.assertEqual((await in_thread(clients[1].noop))[0], "OK")
        await two.remove("help")
        self.assertIn(b"* BYE", await in_thread(clients[1].readline))

    @long_test
    @returns_deferred
    async def test_leaving_names_the_lists_of_all_cells_and_the_return_closes_the_folders(self) -> None:
        await self.call_ok("POST", "/accounts", {"email": KIM})
        await self.call_ok("PUT", f"/forwards/{INFO}", {"targets": [ANN, BEN]})
        leave = "POST", f"/accounts/{BEN}/leave"
        self.assertEqual((await in_thread(self.call_api, *leave, {"successor": ANN, "open_folders": True}))[0], 409)
        notice = await in_thread(self.read_notices, *leave, {"successor": KIM, "open_folders": True})
        self.assertEqual(notice, f"ended for good: membership of {INFO}")
        await poll_until(lambda: self.sql("two", "SELECT FROM audit_events WHERE action = 'end rights'"))
        self.assertTrue((await self.call_ok("GET", f"/profiles/{KIM}"))["received_shares"])
        await self.call_ok("PATCH", f"/accounts/{BEN}", {"status": "active"})
        self.assertEqual((await self.call_ok("GET", f"/profiles/{KIM}"))["received_shares"], [])

    @long_test
    @returns_deferred
    async def test_restore_keeps_the_lock(self) -> None:
        await self.call_ok("PATCH", f"/accounts/{BEN}", {"status": "suspended"})
        await self.call_ok("DELETE", f"/accounts/{BEN}")
        self.assertEqual((await self.call_ok("POST", f"/accounts/{BEN}/restore"))["status"], "suspended")
        self.assertTrue((await self.call_ok("GET", f"/profiles/{BEN}"))["is_locked"])

    @long_test
    @returns_deferred
    async def test_alias_that_a_deleted_account_of_another_cell_had_opens_no_mail(self) -> None:
        await self.call_ok("POST", "/accounts", {"email": KIM})
        await self.call_ok("DELETE", f"/accounts/{BEN}")
        notice = await in_thread(self.read_notices, "PUT", f"/accounts/{ANN}/aliases/{BEN}")
        self.assertIn(f"{BEN} belonged to a deleted account", notice)
        status, problem = await in_thread(self.call_api, "GET", f"/accounts/{BEN}/messages")
        self.assertEqual(status, 409, problem)
        self.assertIn(f"names {ANN} now", problem["detail"])
        await self.assert_commands_refuse(BEN)

    @long_test
    @returns_deferred
    async def test_alias_that_a_leaver_of_another_cell_had_opens_no_mail(self) -> None:
        await self.call_ok("PUT", f"/accounts/{BEN}/aliases/{KIM}")
        await self.call_ok("POST", f"/accounts/{BEN}/leave", {})
        await self.call_ok("DELETE", f"/accounts/{BEN}/aliases/{KIM}")
        await self.call_ok("PUT", f"/accounts/{ANN}/aliases/{KIM}")
        status, problem = await in_thread(self.call_api, "GET", f"/accounts/{KIM}/messages")
        self.assertEqual(status, 409, problem)
        await self.assert_commands_refuse(KIM)

    @long_test
    @returns_deferred
    async def test_successor_in_another_cell_is_refused_by_an_inherited_alias_and_accepted_by_its_own(self) -> None:
        await self.call_ok("POST", "/accounts", {"email": KIM})
        await self.call_ok("DELETE", f"/accounts/{KIM}")
        for alias in (KIM, INFO):
            await self.call_ok("PUT", f"/accounts/{ANN}/aliases/{alias}")
        status, problem = await in_thread(self.call_api, "POST", f"/accounts/{BEN}/leave", {"successor": KIM})
        self.assertEqual(status, 409, problem)
        self.assertIn(f"names {ANN} now", problem["detail"])
        profile = await self.call_ok("POST", f"/accounts/{BEN}/leave", {"successor": INFO})
        self.assertEqual(profile["forward"]["targets"], [ANN])

    @long_test
    @returns_deferred
    async def test_domain_with_only_aliases_of_an_ended_customer_is_not_served(self) -> None:
        await self.call_ok("PUT", "/default-owner", {"is_customer": True})
        await self.call_ok("PUT", f"/accounts/{BEN}/aliases/ben@brand.example")
        self.assertTrue((await in_thread(self.look_up, "domains brand.example")).startswith("OK"))
        await self.call_ok("PATCH", "/organisations/b.example", {"state": "ended"})
        self.assertEqual(await in_thread(self.look_up, "domains brand.example"), "NOTFOUND")
