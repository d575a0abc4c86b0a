"""The cell directory with two cells: cells, ids, reservations, routes and their cache, quotas, moves."""

# ruff: noqa: S608  the values are constants of the tests

import json
from functools import partial
from typing import Any

from sora import aio
from sora.aio import get_reactor, returns_deferred
from sora.app.wiring.cells import CellMaintenance
from sora.core.errors import (
    AccountExists,
    AccountMoved,
    ConfigurationInvalid,
    DatabaseUnavailable,
    Impossible,
    NoSuchCell,
)
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.cells.own_cell import OwnCell
from tests.integration.cells.cells import CellTests
from tests.integration.serving import in_thread
from tests.support import warm
from tests.support.long import long_test

INBOX = [NewMailbox("INBOX")]


class DirectoryTests(CellTests):
    async def create(self, cell: str, address: str, *aliases: str) -> Any:
        return await (await self.cells.open_cell(cell)).store.accounts.create(address, None, INBOX, aliases=aliases)

    async def open_following(self, settings: str = "") -> CellMaintenance:
        """Return the cells of a server that has loaded the routes, and reads changes only when it is asked to."""
        cells = await self.open_cells(f'refresh_interval = "1h"\n{settings}', serving=True)
        while not cells.router.cached_count:
            await aio.sleep(get_reactor(), 0.01)
        return cells

    def take_directory_away(self) -> None:
        self.sql("directory", "UPDATE directory_state SET is_ready = false")


class CellRegistrationTests(DirectoryTests):
    adds_cells = False

    @long_test
    @returns_deferred
    async def test_adding_a_second_cell_is_refused_if_its_database_already_has_accounts(self) -> None:
        for cell, address in (("one", "ann@a.example"), ("two", "ben@b.example")):
            self.sql(cell, f"INSERT INTO accounts DEFAULT VALUES; INSERT INTO addresses VALUES ('{address}', 1, true)")
        with self.assertRaisesRegex(DatabaseUnavailable, "cells init"):
            await self.cells.router.find_cell("ann@a.example")
        await self.cells.create_directory("one")
        self.assertEqual(await self.cells.directory.find_reservation("ann@a.example"), "one")
        with self.assertRaisesRegex(Impossible, "must start empty"):
            await self.cells.add_cell("two")
        self.assertEqual(self.sql("two", "SELECT * FROM own_cell"), [])

    @returns_deferred
    async def test_database_with_another_schema_version_cannot_become_a_cell(self) -> None:
        await self.cells.create_directory("one")
        self.sql("two", "INSERT INTO schema_version VALUES (9999, 14)")
        try:
            with self.assertRaisesRegex(Impossible, "has schema 9999"):
                await self.cells.add_cell("two")
        finally:
            self.sql("two", "DELETE FROM schema_version WHERE version = 9999")
        with self.assertRaisesRegex(ConfigurationInvalid, "is not a cell yet"):
            await self.cells.open_cell("two")
        self.sql("two", "INSERT INTO own_cell VALUES (true, 'other', 5)")
        with self.assertRaisesRegex(Impossible, "is the cell other"):
            await self.cells.add_cell("two")
        with self.assertRaisesRegex(ConfigurationInvalid, "is the cell other"):
            await self.cells.open_cell("two")
        with self.assertRaises(NoSuchCell):
            await self.cells.directory.place("two", domains=["a.example"])


class CellCommandTests(DirectoryTests):
    adds_cells = False
    timeout = 300

    async def admin(self, *words: str, code: int = 0) -> str:
        config = self.home / "admin.toml"
        config.write_text(f'{self.write_cells()}[embedded]\nstate = "{self.home / "state"}"\n')
        done = await in_thread(partial(warm.run, "sora-admin", *words, "--config", str(config), expect=code))
        return str(done.stdout)

    @long_test
    @returns_deferred
    async def test_cli_creates_an_account_in_the_cell_that_is_assigned_to_its_domain(self) -> None:
        await self.admin("cells", "init", "one")
        await self.admin("cells", "add", "two")
        await self.admin("cells", "place", "B.example", "two")
        await self.admin("accounts", "create", "--email", "ben@b.example", "--password", "correct horse battery")
        self.assertEqual(self.sql("two", "SELECT address FROM addresses"), [("ben@b.example",)])
        self.assertIn("ben@b.example", await self.admin("accounts", "list"))
        self.assertNotIn("ben@b.example", await self.admin("accounts", "list", "--cell", "one"))
        listed = map(json.loads, (await self.admin("cells", "list", "--json", "--seconds", "0.01")).splitlines())
        self.assertEqual([(cell["name"], cell["accounts"]) for cell in listed], [("one", 0), ("two", 1)])


class CellPlacementTests(DirectoryTests):
    @returns_deferred
    async def test_cells_use_separate_id_ranges_but_the_same_secret_keys(self) -> None:
        self.assertEqual(await self.create("one", "ann@a.example"), 1)
        self.assertEqual(await self.create("two", "ben@b.example"), 2**40 + 1)
        low = f"SELECT sequencename FROM pg_sequences WHERE coalesce(last_value, 0) < {2**40} AND max_value > {2**48}"
        self.assertEqual(self.sql("two", low), [])
        keys = "SELECT name, value::text FROM keys WHERE NOT starts_with(name, 'catalogue') ORDER BY 1"
        self.assertEqual(self.sql("one", keys), self.sql("two", keys))

    @returns_deferred
    async def test_two_database_cells_cannot_use_the_same_address(self) -> None:
        ann = await self.create("one", "ann@a.example", "sales@a.example")
        ben = await self.create("two", "ben@b.example")
        one, two = [(await self.cells.open_cell(name)).store.accounts for name in ("one", "two")]
        with self.assertRaisesRegex(AccountExists, "in the cell one"):
            await two.add_alias(ben, "sales@a.example")
        with self.assertRaisesRegex(Impossible, "belong in the cell one"):
            await self.create("two", "cy@a.example")
        with self.assertRaises(AccountExists):
            await self.create("one", "cy@a.example", "ann@a.example")
        self.assertIsNone(await self.cells.directory.find_reservation("cy@a.example"))
        await one.remove_alias(ann, "sales@a.example")
        await two.add_alias(ben, "sales@a.example")
        await one.set_status(ann, AccountStatus.DELETED)
        await one.release_addresses(["ann@a.example"])
        await two.add_alias(ben, "ann@a.example")
        with self.assertRaisesRegex(AccountExists, "in the cell two"):
            await one.set_status(ann, AccountStatus.ACTIVE)

    @long_test
    @returns_deferred
    async def test_recipient_lookup_recognizes_an_address_that_belongs_to_another_cell(self) -> None:
        await self.create("one", "ann@a.example", "*@c.example")
        one = (await (await self.open_following()).open_cell("one")).store.accounts
        await self.create("two", "ben@b.example", "ben@a.example", "ben@c.example")
        asked = ["ben@a.example", "nobody@a.example", "*@a.example", "ben@c.example", "any@c.example", "*@c.example"]
        found = {name: row.is_elsewhere for name, row in (await one.find_recipients(asked)).items()}
        self.assertEqual(found, {"ben@a.example": True, "ben@c.example": True, "*@c.example": False})
        self.assertIsNone(await one.find_login_account("nobody@a.example"))
        with self.assertRaises(AccountMoved):
            await one.find_login_account("ben@b.example")
        self.take_directory_away()
        found = {name: row.is_elsewhere for name, row in (await one.find_recipients(asked)).items()}
        self.assertEqual(list(found.values()).count(True), 3)
        self.assertNotIn("any@c.example", found)
        with self.assertRaises(AccountMoved):
            await one.find_login_account("nobody@a.example")

    @long_test
    @returns_deferred
    async def test_addresses_are_routed_from_the_cache_while_the_cell_directory_is_down(self) -> None:
        await self.create("one", "ann@a.example")
        router = (await self.open_following()).router
        names = ("ann@a.example", "other@a.example", "ben@b.example", "other@unknown.example")

        async def find_cells() -> list[str | None]:
            await router.refresh()
            return [await router.find_cell(name) for name in names]

        await self.create("two", "ben@b.example", "*@a.example")
        self.assertEqual(await find_cells(), ["one", "two", "two", None])
        ben = await OwnCell((await self.cells.open_cell("two")).store.database).find_accounts(["ben@b.example"])
        await self.cells.directory.place("one", accounts=ben, domains=["b.example"])
        self.assertEqual(await find_cells(), ["one", "one", "one", None])
        self.take_directory_away()
        self.assertEqual(await find_cells(), ["one", "one", "one", None])
        self.assertEqual((await router.find_serving_cell(names[3]), router.cached_count), ("one", 3))

    @long_test
    @returns_deferred
    async def test_cache_of_the_cell_directory_stays_within_its_size_limit(self) -> None:
        await self.create("two", *(f"ben@d{number}.example" for number in range(8)))
        router = (await self.open_following("cache_size = 4")).router
        for number in range(12):
            self.assertEqual(await router.find_cell(f"x@d{number}.example"), "two" if number < 8 else None)
        self.assertEqual(router.cached_count, 4)
        self.take_directory_away()
        self.assertIsNone(await router.find_cell("x@d11.example"))
        with self.assertRaises(DatabaseUnavailable):
            await router.find_serving_cell("x@d0.example")

    @long_test
    @returns_deferred
    async def test_lost_cell_directory_is_rebuilt_from_the_accounts_in_each_cell(self) -> None:
        await self.create("one", "ann@a.example")
        await self.create("two", "ben@b.example", "ben@a.example")
        await self.cells.directory.place("two", domains=["gone.example"])
        router = (await self.open_following()).router
        self.sql("directory", "DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        with self.assertRaisesRegex(Impossible, "must start with cell 0"):
            await self.cells.create_directory("two")
        cells = await self.cells.create_directory("one")
        self.assertEqual([(cell.name, cell.number) for cell in cells], [("one", 0), ("two", 1)])
        self.assertTrue(await router.refresh())
        found = [await router.find_cell(name) for name in ("ann@a.example", "ben@a.example", "gone.example")]
        self.assertEqual(found, ["one", "two", None])

    @long_test
    @returns_deferred
    async def test_adding_a_cell_again_releases_its_expired_address_reservations(self) -> None:
        await self.create("one", "ann@a.example")
        await self.cells.directory.reserve_addresses("one", ["old@a.example"])
        self.sql("directory", "UPDATE addresses SET reserved_at = now() - interval '1 hour'")
        await self.cells.directory.reserve_addresses("one", ["new@a.example"])
        await self.cells.add_cell("one")
        listed = await self.cells.directory.list_addresses("one", after="", limit=10)
        self.assertEqual(listed, ["ann@a.example", "new@a.example"])

    @long_test
    @returns_deferred
    async def test_quota_usage_of_a_domain_is_summed_over_all_database_cells(self) -> None:
        await self.create("one", "ann@a.example")
        await self.cells.directory.place("two", domains=["a.example"])
        await self.create("two", "ben@a.example")
        self.sql("one", "UPDATE mailboxes SET size = 300")
        self.sql("two", "UPDATE mailboxes SET size = 500")
        one, two = [(await self.cells.open_cell(name)).store.quotas for name in ("one", "two")]
        await one.set_domain_limits("a.example", QuotaLimits(storage=1000))
        for quotas in (two, two, one, one):
            await quotas.count_domains(older=0.0)
        for quotas in (one, two):
            usage = await quotas.read_domain_usage("a.example")
            self.assertEqual((usage.limits.storage, usage.storage), (1000, 800))
        await one.set_domain_limits("a.example", None)
        await two.count_domains(older=0.0)
        self.assertIsNone((await two.read_domain_usage("a.example")).limits.storage)

    @returns_deferred
    async def test_cell_directory_starts_no_second_move_of_a_domain_while_the_first_is_unfinished(self) -> None:
        directory = self.cells.directory
        move = await directory.begin_move("a.example", "one", "two", "copying")
        await directory.update_move(move.id, "paused", {"round": 3})
        again = await directory.begin_move("a.example", "two", "one", "copying")
        self.assertEqual((again.id, again.target, again.phase, again.details), (move.id, "two", "paused", {"round": 3}))
        await directory.update_move(move.id, "done", {}, has_ended=True)
        self.assertEqual(await directory.list_moves(), [])
        self.assertEqual(len(await directory.list_moves(subject="a.example", with_ended=True)), 1)
