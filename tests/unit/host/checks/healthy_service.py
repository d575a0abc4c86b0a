"""A healthy mail service for the doctor's tests. Each test breaks one part of it."""

from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from email import message_from_string
from email.message import Message
from functools import cache, partial
from ipaddress import ip_address
from pathlib import Path
from types import MappingProxyType
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred, succeed

from sora.admin.doctor.examination import CHECKS, read_health, run_check
from sora.config.load import parse_configuration
from sora.extraction import launcher
from sora.host.checks.examined_service import DoctorFinding, ExaminedService, PartialCheck, SkippedCheck
from sora.host.checks.host_probe import DiskSpace, ServedCertificate, WaitingMail
from sora.host.configuration_check import RemarkSeverity
from sora.host.setup.dkim_keys import DkimRecord
from sora.host.setup.self_test import MailTrial
from sora.net.dns_client import DnsUnavailable
from sora.recovery.backup.disks import DiskProbe, PlaceDistance
from sora.storage.interfaces.backups import BackupRecord
from tests.support import blocklists
from tests.unit.admin.cli_case import CliTestCase

GIB = 2**30
ADDRESS = "192.0.2.1"
HOST = "mail.example.org"
CONFIG = """
[process]
hostname = "mail.example.org"
[autoconfig]
services = ["submissions://mail.example.org"]
[relay]
type = "smtp"
smtp_host = "127.0.0.1:25"
[servers.imaps]
type = "imap"
addr = ":993"
tls = true
"""
RECORDS = {
    **{(name, "A"): addresses for name, addresses in blocklists.ENTRIES.items()},
    (HOST, "A"): [ADDRESS],
    ("1.2.0.192.in-addr.arpa", "PTR"): [HOST],
    ("example.org", "MX"): [f"10 {HOST}"],
    ("example.org", "TXT"): ["other=1", "v=spf1 mx ~all"],
    ("_dmarc.example.org", "TXT"): ["v=DMARC1; p=none"],
    ("_imaps._tcp.example.org", "SRV"): [f"5 0 993 {HOST}"],
    ("_submissions._tcp.example.org", "SRV"): [f"0 1 465 {HOST}"],
    ("_mta-sts.example.org", "TXT"): ["v=STSv1; id=1"],
}
_extract_document_once = cache(launcher.extract_document)
"""Each examination reads the same sample documents, which takes a new process for each of them."""


class HealthyHost:
    """Stands for `HostProbe`. Tests change its attributes."""

    own_dates: Mapping[str, date] = MappingProxyType({})

    def __init__(self, now: datetime) -> None:
        self.closed_ports: set[int] = set()
        self.certificate: dict[str, Any] = {
            "names": HOST,
            "is_for_host": True,
            "starts_at": now - timedelta(days=30),
            "ends_at": now + timedelta(days=60),
            "is_self_made": False,
        }
        self.submission_certificate: dict[str, Any] = {}
        """What differs in the certificate that Postfix shows."""
        self.uncertified_names: set[str] = set()
        self.is_contained = False
        self.hiding_address: str | None = None
        self.free = 50 * GIB
        self.synchronized = True
        self.queue: list[WaitingMail] = []
        self.policy: str | None = f"version: STSv1\nmode: enforce\nmx: {HOST}\nmax_age: 86400\n"
        self.message = message_from_string("DKIM-Signature: v=1; a=rsa-sha256; c=simple; d=example.org; s=one; b=\n\n")
        self.failure: Exception | None = None
        self.postfix = {"virtual_mailbox_domains": ["example.org"], "smtpd_milters": ["inet:127.0.0.1:11332"]}
        self.has_report_service = True
        self.takes_empty_sender: bool | None = True
        self.ip_versions = {4, 6}
        self.failed_units: set[str] = set()
        self.hides_secret = False
        self.dkim_records: list[DkimRecord] = []
        self.relay_host: str | None = None
        self.smarthost_failure: Exception | None = None
        self.forwards_challenges = True

    def find_connection_problem(self, _: str, port: int) -> str | None:
        return "Connection refused" if port in self.closed_ports else None

    def read_certificate(self, _: str, port: int, hostname: str) -> ServedCertificate:
        changes = self.submission_certificate if port == 465 else {}
        if hostname in self.uncertified_names:
            changes = {"is_for_host": False}
        return ServedCertificate(**self.certificate | changes)

    def measure_space(self, _: Path) -> DiskSpace:
        return DiskSpace(device=1, free=self.free, total=100 * GIB)

    def read_own_dates(self) -> dict[str, date]:
        return dict(self.own_dates)

    def is_clock_synchronized(self) -> bool:
        return self.synchronized

    def is_container(self) -> bool:
        return self.is_contained

    is_compose_host = is_container

    def find_web_server(self, _: str) -> str:
        return "172.18.0.1" if self.is_contained else "127.0.0.1"

    def find_hiding_address(self) -> str | None:
        return self.hiding_address

    def has_postfix(self) -> bool:
        return True

    has_systemctl = has_postfix

    def read_postfix_list(self, name: str) -> list[str]:
        return self.postfix.get(name, [])

    def list_dkim_records(self, _: str) -> list[DkimRecord]:
        return self.dkim_records

    def find_relay_host(self) -> str | None:
        return self.relay_host

    def try_smarthost(self, _: str) -> bool | None:
        if self.smarthost_failure is not None:
            raise self.smarthost_failure
        return self.takes_empty_sender

    def passes_challenges(self, _: str) -> bool:
        return self.forwards_challenges

    def is_rewriting_secret_hidden(self) -> bool:
        return self.hides_secret

    def sends_by_ip_version(self, version: int) -> bool:
        return version in self.ip_versions

    def has_unit_failed(self, unit: str) -> bool:
        return unit in self.failed_units

    def holds_reports(self) -> bool:
        return self.has_report_service

    def read_queue(self) -> list[WaitingMail]:
        return self.queue

    def read_transport_policy(self, _: str) -> str | None:
        return self.policy

    def try_incoming(self, _: MailTrial) -> Message:
        if self.failure is not None:
            raise self.failure
        return self.message

    try_submission = try_incoming


class DoctorTestCase(CliTestCase):
    """Examines a service that works, except for what a test breaks."""

    def setUp(self) -> None:
        super().setUp()
        self.create("ann@example.org")
        self.run_ok(
            "accounts",
            "update",
            "-c",
            str(self.config),
            "--email",
            "ann@example.org",
            "--add-alias",
            "postmaster@example.org",
        )
        self.storage.store.mark_as_checked()
        self.now = datetime.fromtimestamp(self.clock.seconds(), UTC)
        self.successResultOf(self.storage.store.backups.record(BackupRecord(self.now, "/srv/backup", 1)))
        self.patch(DiskProbe, "find_distance", lambda *_: succeed(self.distance))
        self.patch(launcher, "extract_document", _extract_document_once)
        self.distance = PlaceDistance.ELSEWHERE
        self.host = HealthyHost(self.now)
        self.records = {**RECORDS, ("one._domainkey.example.org", "TXT"): ["v=DKIM1; p=AA"]}
        self.failing_names: set[str] = set()
        self.config_text = CONFIG
        self.service: dict[str, Any] = {"server_problem": None, "storage": self.storage, "domains": ("example.org",)}

    async def _query_dns(self, name: str, type: str) -> list[str]:
        if name in self.failing_names:
            raise DnsUnavailable(f"no answer about {name}")
        return self.records.get((name, type), [])

    def examine(self, *names: str) -> list[DoctorFinding]:
        """Return the findings of the named checks, or of all that start no process.

        Skipped checks and sound backups have none.
        """
        values: dict[str, Any] = {
            "configuration": parse_configuration(self.config_text, self.config).with_state_directory(self.folder),
            "config": Path("/etc/sora.toml"),
            "hostname": HOST,
            "public_addresses": (ip_address(ADDRESS),),
            "storage_problem": "",
            "query_dns": self._query_dns,
            "host": self.host,
            "run_in_thread": maybeDeferred,
            "clock": self.clock,
            **self.service,
        }
        service = ExaminedService(read_health=partial(read_health, values["configuration"], values["clock"]), **values)
        found: list[DoctorFinding] = []
        for name in names or [name for name in CHECKS if name != "attachments"]:
            found += self.successResultOf(Deferred.fromCoroutine(run_check(CHECKS[name], service)))
        findings = [one for one in found if one.next_step or "if this host vanished" not in one.text]
        return [finding for finding in findings if not isinstance(finding, SkippedCheck | PartialCheck)]

    def assert_next_step(self, step: str, *, about: str, severity: RemarkSeverity = RemarkSeverity.ERROR) -> None:
        """Check that all checks together have one finding, about the given text and with the given next step."""
        found = self.examine()
        self.assertEqual(len(found), 1, found)
        self.assertIn(about, found[0].text)
        self.assertIn(step, found[0].next_step)
        self.assertIs(found[0].severity, severity)
