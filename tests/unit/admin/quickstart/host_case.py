"""The bases of tests that run quickstart on an imitated host."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs

from sora.config import location
from sora.config.load import SecretRequirement, parse_configuration
from sora.config.model import Configuration
from sora.embedded.binaries import PostgresBinaries
from sora.host.setup import (
    certificate,
    configuration,
    filter_resolver,
    host,
    plan,
    postgresql,
    sender_rewriting,
    smarthost,
    spam_filter,
    unit,
)
from sora.host.setup.answers import MailSite
from sora.host.setup.plan import QuickstartPlan
from sora.host.setup.postfix import PostfixSettings
from tests.unit.admin.cli_case import CliTestCase

SOCKETS = Path("/var/spool/postfix/sora")
SITE = MailSite(
    domain="example.org",
    hostname="mail.example.org",
    email="ann@example.org",
    config=Path("/etc/sora.toml"),
    state=Path("/var/lib/sora"),
)
STOCK = {
    "inet_interfaces": "all",
    "mydestination": "$myhostname, example.org, localhost.example.org, localhost",
    "myhostname": "host.example.org",
    "smtp_tls_security_level": "may",
    "smtpd_tls_cert_file": "/etc/ssl/certs/ssl-cert-snakeoil.pem",
    "smtpd_tls_key_file": "/etc/ssl/private/ssl-cert-snakeoil.key",
    "smtpd_tls_security_level": "may",
}
"""The relevant defaults of Debian's Postfix package."""
SMTP = {"smtp/inet": "smtp inet n - y - - smtpd"}


def make_postfix_settings(settings: dict[str, str], services: dict[str, str] = SMTP) -> PostfixSettings:
    written = [one.strip() for one in settings.get("mydestination", "$myhostname").split(",")]
    meant = [one.replace("$myhostname", SITE.hostname) for one in written]
    return PostfixSettings(settings=settings, destinations=list(zip(written, meant, strict=True)), services=services)


def read_configuration() -> Configuration:
    text = configuration.make_text(SITE, SOCKETS)
    return parse_configuration(text, SITE.config, secrets=SecretRequirement.WHEN_NEEDED)


class QuickstartHostCase(CliTestCase):
    """A host with a fake Postfix."""

    def setUp(self) -> None:
        super().setUp()
        for name in ("CERTIFICATE_FILE", "KEY_FILE"):
            path = self.folder / "tls" / f"{name.lower()}.pem"
            for module in (configuration, certificate):
                self.patch(module, name, path)
        self.patch(certificate, "LETSENCRYPT", self.folder / "letsencrypt")
        self.patch(plan, "UNIT_FOLDER", self.folder)
        self.patch(configuration, "BACKUP_KEY", self.folder / "backup-key")
        self.patch(configuration, "AUTHORITY_CA_FILE", self.folder / "authority-ca.pem")
        self.patch(spam_filter, "_SETTINGS_FOLDER", self.folder / "rspamd")
        self.patch(filter_resolver, "SETTINGS_FILE", self.folder / "unbound.conf")
        self.patch(smarthost, "FILE", self.folder / "smarthost")
        self.patch(location, "DKIM_RECORD_FOLDER", self.folder / "dkim")
        for name in ("SETTINGS_FILE", "SECRET_FILE", "VERSION_2_FILE"):
            self.patch(sender_rewriting, name, self.folder / name.lower())
        self.patch(host, "has_program", lambda _: True)
        self.patch(host, "can_install", lambda _: True)
        self.used_ports: set[int] = set()
        self.patch(host, "is_port_used", lambda _, port: port in self.used_ports)
        fake_postfix: Any = SimpleNamespace(
            folder=self.folder,
            sockets=SOCKETS,
            group="postfix",
            read_settings=lambda _: make_postfix_settings(STOCK),
            apply_changes=lambda *_: [],
        )
        self.patch(plan, "Postfix", lambda: fake_postfix)
        self.system_postgresql: PostgresBinaries | None = PostgresBinaries(Path("/usr/lib/postgresql/15/bin"), 15)
        self.patch(postgresql, "find_system_binaries", lambda: self.system_postgresql)
        self.config.unlink()


class PackageHostCase(QuickstartHostCase):
    def setUp(self) -> None:
        super().setUp()
        self.site = attrs.evolve(SITE, config=self.config, state=self.folder / "state")
        self.patch(plan, "LOCAL_COMMAND", self.folder / "sora-admin")

    def make_plan(self, *, leaves_wheel: bool = False) -> QuickstartPlan:
        return plan.make_plan(self.site, None, unit.PACKAGE_PROGRAMS, leaves_wheel=leaves_wheel)
