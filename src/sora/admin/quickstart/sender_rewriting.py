"""Sets up postsrsd for quickstart: it rewrites the envelope sender of forwarded mail, so that the mail passes SPF.

Only mail that sora hands to Postfix is rewritten, and only if its sender is not in a domain of this server. The new
sender is at the host's name, where Postfix accepts only addresses that postsrsd can turn back.
"""

import re
from pathlib import Path
from typing import Final

from sora.admin.quickstart import host
from sora.admin.quickstart.answers import MailSite
from sora.admin.quickstart.files import TextFile

PACKAGE: Final = "postsrsd"
SETTINGS_FILE: Final = Path("/etc/default/postsrsd")
"""The settings of version 1, which Debian 12 and 13 have."""
VERSION_2_FILE: Final = Path("/etc/postsrsd.conf")
RELAY_ADDRESS: Final = "127.0.0.1:10525"
"""Where Postfix accepts sora's outgoing mail."""
FORWARD_MAP: Final = "tcp:127.0.0.1:10001"
REVERSE_MAP: Final = "pipemap:{regexp:{{/^(SRS[01][=+-].*)/ $${1}}},tcp:127.0.0.1:10002}"
"""Only rewritten addresses are looked up, so that other mail arrives while postsrsd is down."""
_DOMAIN_LINE: Final = re.compile(r"^SRS_DOMAIN=.*\n?", re.MULTILINE)


def find_obstacle(site: MailSite) -> str | None:
    """Return why senders cannot be rewritten on this host, or None."""
    if site.hostname == site.domain:
        return "the host has the name of its mail domain"
    if VERSION_2_FILE.exists():
        return "quickstart sets up only version 1 of postsrsd"
    if not (host.has_program(PACKAGE) or host.can_install(PACKAGE)):
        return "postsrsd cannot be installed from this host's packages"
    return None


def list_missing_packages() -> list[str]:
    """Return the packages to install."""
    return [] if host.has_program(PACKAGE) else [PACKAGE]


def make_file(hostname: str) -> TextFile:
    """Return postsrsd's settings: the present ones, with the host's name as the domain of new senders."""
    present = TextFile(path=SETTINGS_FILE, text="").read_present() or ""
    line = f"SRS_DOMAIN={hostname}\n"
    text, count = _DOMAIN_LINE.subn(line, present)
    return TextFile(path=SETTINGS_FILE, text=text if count else line + present)
