"""`sora-admin cells`: creates the cell directory, adds and lists cells, and places domains in them."""

import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import attrs
import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.command_audit import get_command_record, record_command
from sora.admin.invocation import REFUSED, TEMPORARY, Invocation, pass_invocation
from sora.admin.terminal import format_octets, json_option, print_json, print_note, print_rows, print_text
from sora.core.addressing.address import normalize_domain_name, parse_recipient
from sora.core.errors import SoraError
from sora.storage.interfaces.cells import CellRow, OutdatedAccount

if TYPE_CHECKING:
    from sora.aio import Reactor
    from sora.app.wiring.cells import CellMaintenance


@attrs.frozen
class CellReport:
    """The size and load of a cell. The figures are None if its database cannot be used, and `problem` says why."""

    name: str
    number: int
    is_open: bool
    accounts: int | None = None
    messages: int | None = None
    size: int | None = None
    database_size: int | None = None
    connections: int | None = None
    transactions_per_second: int | None = None
    problem: str = ""


async def _record_in_cell(storages: CellMaintenance, cell: str, failure: SoraError | None = None) -> None:
    try:
        await record_command((await storages.open_cell(cell)).store, get_command_record().find_status(failure))
    except SoraError as error:
        if failure is None:
            print_note(f"the change is not in the audit log of {cell}: {error}")


def _run[T](invocation: Invocation, work: Callable[[CellMaintenance, Reactor], Awaitable[T]], audit_in: str = "") -> T:
    """Run `work` with the open directory, and then record the command in the audit log of the cell `audit_in`."""

    async def main(reactor: Reactor) -> T:
        from sora.app.wiring.cells import open_cells

        async with open_cells(invocation.load_configuration(), reactor) as storages:
            try:
                result = await work(storages, reactor)
            except SoraError as error:
                if audit_in and not error.temporary:
                    await _record_in_cell(storages, audit_in, error)
                raise
            if audit_in:
                await _record_in_cell(storages, audit_in)
            return result

    return invocation.run_coroutine(main)


@click.group()
def cells() -> None:
    """Manage several databases: the cells, and the directory of their domains."""


@cells.command()
@click.argument("name", type=RECORDED_TEXT)
@pass_invocation
def init(invocation: Invocation, name: str) -> None:
    """Create the cell directory, with the pool NAME as cell 0. Its nodes keep running.

    The same command updates the directory's schema, and rebuilds a lost directory from the cells.
    """
    rows = _run(invocation, lambda storages, _: storages.create_directory(name), name)
    print_text(f"the directory is ready; its cells are {', '.join(row.name for row in rows)}")


@cells.command()
@click.argument("name", type=RECORDED_TEXT)
@pass_invocation
def add(invocation: Invocation, name: str) -> None:
    """Make the empty database of the pool NAME a cell. Start its nodes afterwards."""

    async def add_cell(storages: CellMaintenance, _: Reactor) -> CellRow:
        # This fails unless the directory is ready: an incomplete one would assign a number twice.
        await storages.directory.read_routes(())
        first = min(await storages.directory.list_cells(), key=lambda cell: cell.number)
        added = await storages.add_cell(name)
        try:
            is_customer = await (await storages.open_cell(first.name)).store.domains.is_customer_by_default()
            if is_customer is not None:
                await (await storages.open_cell(name)).store.domains.set_default_owner(is_customer=is_customer)
        except SoraError as error:
            print_note(f"warning: if you have run `organisations set-default`, repeat it for the new cell: {error}")
        return added

    row = _run(invocation, add_cell, name)
    print_text(f"{name} is cell {row.number}; `sora-admin cells open {name}` lets it take new domains")


@cells.command("open")
@click.argument("name", type=RECORDED_TEXT)
@pass_invocation
def open_cell(invocation: Invocation, name: str) -> None:
    """Let a cell take new domains. Each goes to the open cell with the fewest addresses."""
    _run(invocation, lambda storages, _: storages.directory.set_open(name, is_open=True), name)
    print_text(f"{name} takes new domains")


@cells.command("close")
@click.argument("name", type=RECORDED_TEXT)
@pass_invocation
def close_cell(invocation: Invocation, name: str) -> None:
    """Give a cell no new domains. Its present domains still get new accounts."""
    _run(invocation, lambda storages, _: storages.directory.set_open(name, is_open=False), name)
    print_text(f"{name} takes no new domains")


@cells.command()
@click.argument("domain", type=RECORDED_TEXT)
@click.argument("name", type=RECORDED_TEXT)
@pass_invocation
def place(invocation: Invocation, domain: str, name: str) -> None:
    """Create the new accounts of DOMAIN in the cell NAME. Its present accounts stay where they are."""
    from sora.admin.move.placement import place_domain

    _run(invocation, lambda storages, _: place_domain(storages, normalize_domain_name(domain), name), name)
    print_text(f"new accounts of {domain} are created in {name}")


@reads_only()
@cells.command()
@click.argument("name", metavar="ADDRESS|DOMAIN")
@json_option
@pass_invocation
def show(invocation: Invocation, name: str, *, as_json: bool) -> None:
    """Show which cell answers for an address or a domain, and which cells have addresses of the domain."""

    async def find(storages: CellMaintenance, _: Reactor) -> dict[str, Any]:
        canonical = str(parse_recipient(name)) if "@" in name else normalize_domain_name(name)
        placement = await storages.directory.find_placement(canonical.rpartition("@")[2])
        return {
            "name": canonical,
            "cell": await storages.router.find_cell(canonical),
            "home": None if placement is None else placement.home,
            "cells": () if placement is None else placement.cells,
        }

    found = _run(invocation, find)
    if as_json:
        print_json(found)
    elif found["cell"] is None:
        print_text(f"no cell has the domain of {found['name']}")
    else:
        print_text(f"{found['name']} is routed to {found['cell']}")
        print_text(f"the domain has addresses in: {', '.join(found['cells']) or 'no cell'}")
        print_text(f"its new accounts are created in: {found['home']}")


@cells.command()
@pass_invocation
def sync(invocation: Invocation) -> None:
    """Compare the directory with the addresses of all cells now, and correct it. Reports addresses in two cells.

    It also settles moves whose command has died, gives up restored copies of moved accounts, and brings back moved
    accounts that their new cell has lost.
    """

    async def sync_cells(storages: CellMaintenance, _: Reactor) -> tuple[list[str], list[str]]:
        await storages.check_cells_for_set_back()
        lines = []
        for move in await storages.directory.list_moves():
            if outcome := await storages.settle_move(move):
                print_text(f"the move of {move.subject} to {move.target} is {outcome} now")
            elif move.is_hanging:
                lines.append(f"{move.describe_hanging()}: run `sora-admin accounts move` again, with --to or --abort")
        found = await storages.recover_accounts(_print_suspension)
        for address, cell in found.revived.items():
            print_text(f"{address} was lost after its move; {cell} serves it again, as it was then")
        for address in found.suspended:
            _print_suspension(OutdatedAccount(address))
        for address, cell in found.lost.items():
            lines.append(f"{address} is in no cell; restore it from a backup of {cell}, which keeps a copy until then")
        lines += await storages.compare_cells(_print_suspension)
        unreviewed = await storages.list_unreviewed_cells()
        get_command_record().has_problems = bool(lines or unreviewed)
        for row in await storages.directory.list_cells():
            if row.name not in unreviewed:
                await _record_in_cell(storages, row.name)
        return lines, unreviewed

    conflicts, unreviewed = _run(invocation, sync_cells)
    remarks = [
        f"{cell} may have been restored: until one of its nodes has compared the database with its object store,"
        " its mail waits, and it keeps the routes of addresses that it lacks"
        for cell in unreviewed
    ]
    for line in [*remarks, *conflicts] or ["the directory agrees with all cells"]:
        print_text(line)
    if conflicts:
        sys.exit(REFUSED)


@reads_only()
@cells.command("list")
@click.option("--seconds", type=click.FloatRange(0.01, 3_600), default=2.0, help="How long to measure the load.")
@json_option
@pass_invocation
def list_cells(invocation: Invocation, *, seconds: float, as_json: bool) -> None:
    """List the cells with their size and load. The exit code is 75 if a cell does not answer."""

    async def measure_cells(storages: CellMaintenance, reactor: Reactor) -> list[CellReport]:
        from sora import aio

        rows = await storages.directory.list_cells()
        return await aio.gather([aio.start(_measure_cell(storages, row, seconds, reactor)) for row in rows])

    reports = _run(invocation, measure_cells)
    heads = (
        "cell",
        "number",
        "new domains",
        "accounts",
        "messages",
        "mail",
        "database",
        "connections",
        "transactions/s",
    )
    print_rows(reports, heads, _format_report, as_json=as_json, right=(1, *range(3, 9)))
    for report in reports:
        if report.problem:
            print_note(f"{report.name}: {report.problem}")
    if any(report.problem for report in reports):
        sys.exit(TEMPORARY)


async def _measure_cell(storages: CellMaintenance, row: CellRow, seconds: float, reactor: Reactor) -> CellReport:
    from sora import aio
    from sora.storage.postgres.cells.own_cell import OwnCell

    report = CellReport(row.name, row.number, row.is_open)
    try:
        own_cell = OwnCell((await storages.open_cell(row.name)).store.database)
        size, before = await own_cell.measure_size(), await own_cell.read_activity()
        await aio.sleep(reactor, seconds)
        after = await own_cell.read_activity()
    except SoraError as error:
        return attrs.evolve(report, problem=str(error))
    rate = max(after.transactions - before.transactions, 0) / max(after.at - before.at, seconds)
    return attrs.evolve(
        report, **attrs.asdict(size), connections=after.connections, transactions_per_second=round(rate)
    )


def _format_report(report: CellReport) -> list[object]:
    sizes = [None if size is None else format_octets(size) for size in (report.size, report.database_size)]
    figures = (report.accounts, report.messages, *sizes, report.connections, report.transactions_per_second)
    state = "open" if report.is_open else "closed"
    return [report.name, report.number, state, *("-" if figure is None else figure for figure in figures)]


def _print_suspension(account: OutdatedAccount) -> None:
    print_text(f"{account.address} is {account.state}: {account.write_advice()}")
