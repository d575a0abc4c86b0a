"""`sora-admin describe`: renews descriptions of messages that an earlier version has made."""

import sys

import attrs
import click

from sora.admin.audit_rules import ACCOUNT_TEXT
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.command_audit import get_command_record
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import parse_listed_address
from sora.admin.terminal import TerminalProgress, json_option, print_json, print_text
from sora.administration.operations.descriptions import count_outdated, describe_bodies


@attrs.define
class _DescribeReport:
    """The totals of a run."""

    bodies: int
    """The number of bodies with an outdated description."""
    described: int = 0
    unread: int = 0


@click.command()
@click.option("--all", "everything", is_flag=True, help="All stored mail.")
@click.option("--account", "address", help="The mail of one account, by any of its addresses.", type=ACCOUNT_TEXT)
@json_option
@pass_invocation
def describe(invocation: Invocation, *, everything: bool, address: str | None, as_json: bool) -> None:
    """Renew descriptions of messages that were made by an earlier version.

    Searching, sorting and previews use these descriptions. After an upgrade with a better parser, the server renews
    them in the background; this command does it at once. Messages keep their UIDs and flags. It may run beside the
    server, and can be interrupted and repeated. Exit code 1 if some messages could not be read.
    """
    if everything is (address is not None):
        raise click.UsageError("use either --all or --account ADDRESS")

    account = None if address is None else parse_listed_address(address)

    async def work(api: OperationCaller) -> _DescribeReport:
        with TerminalProgress("bodies") as progress:
            report = await _describe_all(api, account, progress)
        get_command_record().has_problems = bool(report.unread)
        return report

    report = invocation.run_with_api(work, is_heavy=True)
    if as_json:
        print_json(report)
    else:
        unread = f", {report.unread} could not be read" if report.unread else ""
        print_text(f"{report.described} descriptions renewed{unread}")
    if report.unread:
        sys.exit(REFUSED)


async def _describe_all(api: OperationCaller, account: str | None, progress: TerminalProgress) -> _DescribeReport:
    report = _DescribeReport((await api(count_outdated, account=account)).bodies)
    after: int | None = 0 if report.bodies else None
    while after is not None:
        part = await api(describe_bodies, after=after, account=account)
        for body in part.unread:
            print_text(f"body {body.id} ({body.object_key}): {body.reason}", err=True)
        report.described += part.described
        report.unread += len(part.unread)
        progress.show(report.described + report.unread, report.bodies)
        after = part.next_after
    return report
