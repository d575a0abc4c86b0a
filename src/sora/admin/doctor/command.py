"""`sora-admin doctor`: tests the mail service of this host, and names the next step for each finding."""

import os
import sys

import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.command_group import import_quickly
from sora.admin.invocation import MISUSED, REFUSED, Invocation, exit_refused, pass_invocation
from sora.admin.parameters import dns_server_option, domain_callback
from sora.admin.terminal import json_option, print_note
from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import is_present
from sora.host.setup.unit import CONFIG


@click.command()
@click.argument("checks", nargs=-1, metavar="[CHECK]...", type=RECORDED_TEXT)
@click.option("--domain", "domains", multiple=True, callback=domain_callback, help="A domain to check (repeatable).")
@dns_server_option
@click.option("--report", is_flag=True, help="For a timer: run the checks that are due, and mail what is new.")
@click.option("--test-report", is_flag=True, help="The same, but send a message even if nothing is new.")
@json_option
@pass_invocation
def doctor(
    invocation: Invocation,
    /,
    *,
    checks: tuple[str, ...],
    domains: tuple[str, ...],
    dns_server: tuple[str, int] | None,
    report: bool,
    test_report: bool,
    as_json: bool,
) -> None:
    """Test the mail service of this host from end to end, and say what to do.

    It sends mail through Postfix to this server and reads it, and checks the DNS, certificates, ports, queues, disk
    space, clock and backups. CHECK: only settings, server, storage, replication, cells, directory, ports, certificates,
    mail, dns, relay, addresses, owners, forwards, queue, attachments, disk, clock, journal or backups.
    Without --config it uses /etc/sora.toml, if there is one.
    The exit code is 1 if anything does not work; warnings do not count.
    """
    # These imports take most of a second, and `--help` does not need them.
    with import_quickly():
        from sora.admin.doctor.examination import CHECKS, run_checks
        from sora.admin.doctor.report import report_findings

    if unknown := [check for check in checks if check not in CHECKS]:
        raise click.BadParameter(f"{unknown[0]!r} is not one of {', '.join(CHECKS)}", param_hint="CHECK")
    if (report or test_report) and (checks or domains or as_json):
        raise click.UsageError("--report and --test-report cannot be combined with checks, domains or --json")
    if invocation.config is None and is_present(CONFIG):
        invocation.config = CONFIG
    if report and not test_report:
        _report_if_invalid(invocation, dns_server)
    state = invocation.load_configuration().embedded.state
    if is_present(state) and not os.access(state, os.X_OK):
        exit_refused(f"only root and the server's account may look into {state}: run this with sudo")
    if report or test_report:
        invocation.run_coroutine(
            lambda reactor: report_findings(invocation, reactor, dns_server=dns_server, is_test=test_report)
        )
        return
    works = invocation.run_coroutine(
        lambda reactor: run_checks(
            invocation, reactor, checks or list(CHECKS), domains=domains, dns_server=dns_server, as_json=as_json
        )
    )
    if not works:
        sys.exit(REFUSED)


def _report_if_invalid(invocation: Invocation, dns_server: tuple[str, int] | None) -> None:
    """End the command with a report if the configuration is invalid: nobody reads the output of a timer."""
    from sora.admin.doctor.report import report_invalid_configuration
    from sora.config.load import SecretRequirement, load_configuration

    try:
        load_configuration(invocation.find_config(), secrets=SecretRequirement.WHEN_NEEDED)
    except ConfigurationInvalid as error:
        for complaint in error.complaints:
            print_note(complaint)
        invocation.run_coroutine(
            lambda reactor: report_invalid_configuration(invocation, reactor, dns_server=dns_server)
        )
        sys.exit(MISUSED)
