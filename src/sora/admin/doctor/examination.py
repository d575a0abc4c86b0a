"""Runs the checks of `sora-admin doctor`, and prints their findings."""

import contextlib
import inspect
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from sora import aio
from sora.admin.command_audit import record_command
from sora.admin.invocation import Invocation
from sora.admin.terminal import print_json, print_text
from sora.administration.operations.health import Overview, get_health
from sora.aio import Reactor
from sora.app.command_storage import CommandStorage
from sora.app.control.client import find_server_problem
from sora.app.hostname import find_hostname
from sora.config.model import Configuration
from sora.core.errors import NothingKept, SoraError
from sora.host.checks.address_checks import check_addresses
from sora.host.checks.cell_checks import check_cells
from sora.host.checks.dns_checks import check_dns
from sora.host.checks.examined_service import (
    NO_DATABASE,
    ONLY_PROXIES,
    ONLY_TRIAL,
    DoctorFinding,
    ExaminedService,
    PartialCheck,
    SkippedCheck,
    make_failure,
)
from sora.host.checks.forward_checks import check_forwards
from sora.host.checks.host_probe import HostProbe
from sora.host.checks.journal_checks import check_journal
from sora.host.checks.mail_check import check_mail
from sora.host.checks.owner_checks import check_owners
from sora.host.checks.service_checks import (
    check_attachments,
    check_backups,
    check_certificates,
    check_clock,
    check_disk,
    check_ports,
    check_queue,
    check_relay,
    check_replication,
    check_server,
    check_settings,
    check_storage,
    check_user_directory,
)
from sora.host.checks.webhook_checks import check_webhooks
from sora.host.configuration_check import RemarkSeverity
from sora.host.setup.zone import find_public_addresses
from sora.net.dns_client import DnsClient

Check = Callable[[ExaminedService], list[DoctorFinding] | Awaitable[list[DoctorFinding]]]
CHECKS: Final[dict[str, Check]] = {
    "settings": check_settings,
    "server": check_server,
    "storage": check_storage,
    "replication": check_replication,
    "cells": check_cells,
    "directory": check_user_directory,
    "ports": check_ports,
    "certificates": check_certificates,
    "mail": check_mail,
    "dns": check_dns,
    "relay": check_relay,
    "addresses": check_addresses,
    "owners": check_owners,
    "forwards": check_forwards,
    "queue": check_queue,
    "webhooks": check_webhooks,
    "attachments": check_attachments,
    "disk": check_disk,
    "clock": check_clock,
    "journal": check_journal,
    "backups": check_backups,
}
"""All checks in the order in which they run. Functions that are not coroutines may block."""
BACKEND_CHECKS: Final = (check_mail, check_webhooks, check_attachments, check_journal, check_backups)
"""The checks that have nothing to examine on a proxy."""
MAIL_HOST_CHECKS: Final = (
    *(check_ports, check_certificates, check_mail, check_dns, check_relay, check_forwards),
    *(check_queue, check_attachments, check_disk, check_clock, check_backups),
)
"""The checks whose advice would change the computer, and that a trial therefore skips."""
TRIAL_NOTICE: Final = (
    "This is a trial: it exchanges no mail with other computers, so the checks of a mail host are skipped.\n"
    "For real mail, follow start/first-host.md of the manual."
)
DOMAINS_MAX: Final = 20
"""Domains that are examined if none is named."""
AUDIT_TIMEOUT: Final = 5.0
"""Seconds to wait until the command is in the audit log."""
_COLOURS: Final = {RemarkSeverity.ERROR: "red", RemarkSeverity.WARNING: "yellow"}


async def run_checks(
    invocation: Invocation,
    reactor: Reactor,
    checks: Sequence[str],
    *,
    domains: tuple[str, ...],
    dns_server: tuple[str, int] | None,
    as_json: bool,
) -> bool:
    """Run checks and print their findings; returns whether there were no errors."""
    counts: Counter[RemarkSeverity] = Counter()
    success = "everything works"
    open_storage = partial(_open_and_record, invocation, reactor)
    service = await examine_service(
        invocation.load_configuration(), invocation.config, reactor, open_storage, domains, dns_server
    )
    if service.is_trial:
        success = "the trial works"
    try:
        names = list(checks)
        for name in names:
            findings = await run_check(CHECKS[name], service)
            if NO_DATABASE in findings and service.storage_problem and "storage" not in names:
                # That check reports the reason as an error.
                names.append("storage")
            _print_findings(name, findings, as_json=as_json)
            if any(isinstance(finding, PartialCheck) for finding in findings):
                success = "everything that was tried works"
            counts.update(finding.severity for finding in findings if finding.severity in _COLOURS)
    finally:
        if service.storage is not None:
            await service.storage.close()
    if not as_json:
        problems = f"errors: {counts[RemarkSeverity.ERROR]}, warnings: {counts[RemarkSeverity.WARNING]}"
        print_text(f"\n{problems if counts else success}")
        if service.is_trial:
            print_text(TRIAL_NOTICE)
    return not counts[RemarkSeverity.ERROR]


async def run_check(check: Check, service: ExaminedService) -> list[DoctorFinding]:
    """Run a check. If it fails itself, return that as its finding."""
    if check in BACKEND_CHECKS and service.is_on_proxy:
        return [ONLY_PROXIES]
    if check in MAIL_HOST_CHECKS and service.is_trial:
        return [ONLY_TRIAL]
    try:
        if inspect.iscoroutinefunction(check):
            return await check(service)  # type: ignore[no-any-return]
        return await service.run_in_thread(check, service)  # type: ignore[no-any-return]
    except (SoraError, OSError) as error:
        return [describe_failed_check(error)]


def describe_failed_check(error: Exception) -> DoctorFinding:
    """Return the finding of a check that has failed itself."""
    return make_failure(f"this check failed: {error}", "correct the reason, then run `sora-admin doctor` again")


async def read_health(configuration: Configuration, reactor: Reactor, storage: CommandStorage) -> Overview:
    """Run the operation `get_health` in this process."""
    from sora.admin.client.local_caller import make_local_caller

    return await make_local_caller(configuration, storage, reactor)(get_health)


def _print_findings(name: str, findings: list[DoctorFinding], *, as_json: bool) -> None:
    if as_json:
        for finding in findings:
            print_json({"check": name, **attrs.asdict(finding)})
        if not findings:
            print_json({"check": name, "severity": RemarkSeverity.INFO, "text": "works", "next_step": ""})
        return
    if not findings:
        print_text(f"ok       {name}", colour="green")
    for finding in findings:
        if isinstance(finding, SkippedCheck):
            print_text(f"skipped  {name}: {finding.text}")
            continue
        if finding.severity is RemarkSeverity.INFO:
            print_text(f"{'ok' if len(findings) == 1 else 'info':8} {name}: {finding.text}", colour="green")
            continue
        print_text(f"{finding.severity.value:8} {name}: {finding.text}", colour=_COLOURS.get(finding.severity))
        print_text(f"         next: {finding.next_step}")


async def _open_and_record(invocation: Invocation, reactor: Reactor) -> CommandStorage:
    """Open the storage, and record the command in the audit log."""
    storage = await invocation.open_storage(invocation.load_configuration(), reactor)
    # While no standby confirms commits this would not end, and the checks must say why.
    with contextlib.suppress(TimeoutError, SoraError):
        await aio.timeout(aio.start(record_command(storage.store)), AUDIT_TIMEOUT, reactor, TimeoutError)
    return storage


async def examine_service(
    configuration: Configuration,
    config: Path | None,
    reactor: Reactor,
    open_storage: Callable[[], Awaitable[CommandStorage]],
    domains: tuple[str, ...],
    dns_server: tuple[str, int] | None,
) -> ExaminedService:
    """Collect what the checks need. A server or a database that does not answer is no reason to stop."""
    storage: CommandStorage | None = None
    storage_problem = ""
    try:
        storage = await open_storage()
        if not domains:
            accounts = storage.store.accounts
            listed = [name for name, _ in await accounts.list_domains(limit=DOMAINS_MAX)]
            # The list also has domains whose accounts are all deleted.
            domains = tuple([name for name in listed if await accounts.has_domain(name)])
    except NothingKept:
        # The server has never run, which is a finding of its own.
        pass
    except (SoraError, OSError) as error:
        storage_problem = str(error)
    return ExaminedService(
        configuration=configuration,
        config=config,
        hostname=find_hostname(configuration),
        domains=domains,
        public_addresses=find_public_addresses(),
        server_problem=find_server_problem(configuration.embedded.state),
        storage=storage,
        storage_problem=storage_problem,
        read_health=partial(read_health, configuration, reactor),
        query_dns=DnsClient(reactor, dns_server),
        host=HostProbe(),
        # The command must be able to end while a disk hangs.
        run_in_thread=partial(aio.run_in_own_thread, reactor),
        clock=reactor,
    )
