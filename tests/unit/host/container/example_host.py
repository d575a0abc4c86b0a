"""The configuration of a new mail host."""

from pathlib import Path

from sora.host.setup.answers import MailSite
from sora.host.setup.configuration import ServiceParts, make_text

SITE = MailSite(
    domain="example.org",
    hostname="mail.example.org",
    email="ann@example.org",
    config=Path("/etc/sora.toml"),
    state=Path("/var/lib/sora"),
    autoconfig_domains=("example.org",),
)


def make_host_text(*, has_web_server: bool) -> str:
    """Return the text that quickstart writes."""
    parts = ServiceParts(has_web_ports=not has_web_server, has_web_server=has_web_server, has_letsencrypt=True)
    return make_text(SITE, Path("/var/spool/postfix/sora"), parts)
