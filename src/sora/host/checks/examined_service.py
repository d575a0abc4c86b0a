"""The mail service that the checks of `sora-admin doctor` examine, and the findings that they return."""

from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs

from sora.config.host_role import HostRole, find_host_role
from sora.config.location import DEMO_PASSWORD_FILE, format_config_option
from sora.config.model import Configuration
from sora.core.system.file_status import is_present
from sora.host.configuration_check import RemarkSeverity
from sora.host.setup.sender_rewriting import REVERSE_MAP

if TYPE_CHECKING:
    from sora.administration.operations.health import Overview
    from sora.aio import Reactor
    from sora.app.command_storage import CommandStorage
    from sora.host.checks.host_probe import HostProbe
    from sora.net.dns_client import DnsQuery


@attrs.frozen
class DoctorFinding:
    """Something that an operator should change."""

    severity: RemarkSeverity
    text: str
    next_step: str


@attrs.frozen
class SkippedCheck(DoctorFinding):
    """The result of a check that had nothing to examine, and so proves nothing."""


@attrs.frozen
class PartialCheck(DoctorFinding):
    """Says what a check has tried, if that does not prove that the whole works."""


@attrs.frozen
class FailedCheck(DoctorFinding):
    """The error of a check that could not examine everything, so that further findings may be missing."""


@attrs.frozen
class UnmailedFinding(DoctorFinding):
    """A finding that reports leave out, because it puts no mail at risk and a daily check has it too."""


NO_DATABASE: Final = SkippedCheck(RemarkSeverity.INFO, "this host has no database that can be opened", "")
ONLY_TRIAL: Final = SkippedCheck(RemarkSeverity.INFO, "a trial does not need that", "")
ONLY_PROXIES: Final = SkippedCheck(RemarkSeverity.INFO, "this host runs only proxies: check that on a backend", "")


def skip_check(reason: str) -> list[DoctorFinding]:
    """Return the findings of a check that cannot run."""
    return [SkippedCheck(RemarkSeverity.INFO, reason, "")]


def make_error(text: str, next_step: str) -> DoctorFinding:
    """Return a finding about something that does not work."""
    return DoctorFinding(RemarkSeverity.ERROR, text, next_step)


def make_failure(text: str, next_step: str) -> DoctorFinding:
    """Return a finding about a check that has not got an answer."""
    return FailedCheck(RemarkSeverity.ERROR, text, next_step)


def make_warning(text: str, next_step: str) -> DoctorFinding:
    """Return a finding about something that works, but not well or not for long."""
    return DoctorFinding(RemarkSeverity.WARNING, text, next_step)


@attrs.frozen(kw_only=True)
class ExaminedService:
    """A mail service as this host sees it."""

    configuration: Configuration
    config: Path | None
    """The configuration file; None: the server runs without one."""
    hostname: str
    """The name by which others know this host."""
    domains: Sequence[str]
    """The mail domains to examine."""
    public_addresses: Sequence[IPv4Address | IPv6Address]
    """The public addresses of this host; none if it is behind a router with NAT."""
    server_problem: str | None
    """Why the server does not serve; None if it does."""
    storage: CommandStorage | None
    """The database and the object store; None if they cannot be opened."""
    storage_problem: str
    """Why the storage cannot be opened; empty if no server has ever used it."""
    read_health: Callable[[CommandStorage], Awaitable[Overview]]
    """Returns the overview that the admin page shows."""
    query_dns: DnsQuery
    host: HostProbe
    run_in_thread: Callable[..., Awaitable[Any]]
    """Runs a function that blocks."""
    clock: Reactor

    def rewrites_senders(self) -> bool:
        """Tell whether Postfix uses postsrsd as quickstart sets it up. Blocks, and raises `HostCommandFailed`."""
        last_map = REVERSE_MAP.rpartition(",")[2]
        return self.host.has_postfix() and last_map in self.host.read_postfix_list("recipient_canonical_maps")

    @property
    def is_on_proxy(self) -> bool:
        """Whether this host runs only proxies, and lacks a store."""
        return find_host_role(self.configuration) is not HostRole.STORE

    @property
    def is_trial(self) -> bool:
        """Whether this is the server of `make run`, which is not meant to be a mail host."""
        return self.config is None and is_present(self.configuration.embedded.state / DEMO_PASSWORD_FILE)

    def format_command(self, words: str) -> str:
        """Return a command line of `sora-admin` that uses the same configuration file."""
        return f"`sora-admin {words}{format_config_option(self.config)}`"
