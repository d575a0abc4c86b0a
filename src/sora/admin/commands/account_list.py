"""`sora-admin accounts list`: all accounts, with the answers to an administrator's regular questions."""

from collections.abc import Sequence

import attrs
import click

from sora.admin.audit_rules import UnrecordedOption, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.commands.accounts import PAGE_SIZE, print_account
from sora.admin.csv_output import CsvTable
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import domain_callback
from sora.admin.terminal import TerminalTable, format_octets, json_option
from sora.administration.operations.overview import CSV_HEADINGS, AccountOverview, list_csv_cells, list_overview
from sora.core.formats.units import format_size
from sora.storage.interfaces.accounts import AccountStatus


def _format_cells(overview: AccountOverview) -> Sequence[str]:
    account, details = overview.account, overview.details
    hold = "" if account.held_since is None else "on hold"
    cells = account.email, account.state.value, f"{account.messages} messages", format_size(account.size), hold
    if details is None:
        return (*cells, "", "", "")
    sign_in = f"signed in {details.last_sign_in:%Y-%m-%d}" if details.last_sign_in else ""
    remarks = (
        "second factor" if details.has_second_factor else "",
        f"app password of {details.oldest_app_password:%Y-%m-%d}" if details.oldest_app_password else "",
        f"mail leaves by {' and '.join(details.mail_leaves_by)}" if details.mail_leaves_by else "",
        f"{format_octets(details.deleted_size)} of deleted mail" if details.deleted_size else "",
    )
    return (
        *cells,
        "no quota" if details.quota is None else f"quota {format_size(details.quota)}",
        sign_in or f"not since {details.not_since:%Y-%m-%d}",
        ", ".join(filter(None, remarks)),
    )


@reads_only()
@click.command(name="list")
@click.option("--domain", callback=domain_callback, help="Only accounts of this domain.")
@click.option("--status", type=click.Choice([account.value for account in AccountStatus]), help="Only these.")
@click.option("--search", metavar="TEXT", help="Only those with this text in a present or former address.")
@click.option("--held", is_flag=True, help="Only those on hold.")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV, for a spreadsheet.", cls=UnrecordedOption)
@json_option
@pass_invocation
def list_(
    invocation: Invocation,
    *,
    domain: str | None,
    status: str | None,
    search: str | None,
    held: bool,
    as_csv: bool,
    as_json: bool,
) -> None:
    """List accounts with storage, last sign-in and outside forwards.

    `(shared)@DOMAIN` has the mailboxes of a domain. With --json one object a line.
    """
    if as_csv and as_json:
        raise click.UsageError("--csv cannot be combined with --json")
    table, sheet = TerminalTable(*[""] * 8, right=(2, 3)), CsvTable(CSV_HEADINGS) if as_csv else None

    def print_page(page: Sequence[AccountOverview]) -> None:
        if not (as_json or as_csv):
            table.add_rows(map(_format_cells, page))
        for one in page:
            if sheet is not None:
                sheet.add_row(list_csv_cells(one))
            elif as_json:
                print_account(one.account, name=one.name, details=one.details and attrs.asdict(one.details))

    async def work(api: OperationCaller) -> None:
        after: str | None = ""
        while after is not None:
            page = await api(list_overview, after=after, limit=PAGE_SIZE, domain=domain, search=search)
            chosen = [one for one in page.accounts if status in (None, one.account.status.value)]
            print_page([one for one in chosen if not held or one.account.held_since is not None])
            after = page.next_after

    invocation.run_with_api(work)
