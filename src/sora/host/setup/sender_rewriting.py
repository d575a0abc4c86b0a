"""Sets up postsrsd for quickstart: it rewrites the envelope sender of forwarded mail, so that the mail passes SPF.

Only mail that sora hands to Postfix is rewritten, and only if its sender is not in a domain of this server. The new
sender is at the host's name, where Postfix accepts only addresses that postsrsd can turn back.
"""

import re
import stat
from pathlib import Path
from typing import Final

from sora.core.system.file_status import is_present
from sora.host.setup import host
from sora.host.setup.answers import MailSite
from sora.host.setup.files import TextFile
from sora.host.setup.unit import ACCOUNT
from sora.storage.disk.root_access import read_file_safely, write_file_safely

PACKAGE: Final = "postsrsd"
SETTINGS_FILE: Final = Path("/etc/default/postsrsd")
"""The settings of version 1, which Debian 12 and 13 have."""
VERSION_2_FILE: Final = Path("/etc/postsrsd.conf")
SECRET_FILE: Final = Path("/etc/postsrsd.secret")
"""Where Debian's package has the secret that signs new senders. Without it, their bounces are refused."""
RELAY_PORT: Final = 10525
RELAY_ADDRESS: Final = f"127.0.0.1:{RELAY_PORT}"
"""Where Postfix accepts sora's outgoing mail."""
FORWARD_PORT: Final = 10001
FORWARD_MAP: Final = f"tcp:127.0.0.1:{FORWARD_PORT}"
REVERSE_MAP: Final = "pipemap:{regexp:{{/^(SRS[01][=+-].*)/ $${1}}},tcp:127.0.0.1:10002}"
"""Only rewritten addresses are looked up, so that other mail arrives while postsrsd is down."""
_SECRET_MAX: Final = 65_536
_SECRET_LINE: Final = re.compile(r"""^SRS_SECRET=["']?(/[^\s"'$]+)["']?\s*(?:#.*)?$""", re.MULTILINE)
_DOMAIN_LINE: Final = re.compile(r"^SRS_DOMAIN=.*\n?", re.MULTILINE)


def find_obstacle(site: MailSite) -> str | None:
    """Return why senders cannot be rewritten on this host, or None."""
    if site.hostname == site.domain:
        return "the host has the name of its mail domain, and postsrsd needs them to differ"
    if is_present(VERSION_2_FILE):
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


def find_secret_file() -> Path:
    """Return the file with the secret, as postsrsd's settings name it."""
    try:
        named = _SECRET_LINE.findall(SETTINGS_FILE.read_text("utf-8", "replace"))
    except OSError:
        return SECRET_FILE
    return Path(named[-1]) if named else SECRET_FILE


def is_secret_hidden() -> bool:
    """Tell whether there is a secret that the server's account, which makes the backups, cannot read."""
    try:
        status = find_secret_file().stat()
    except OSError:
        return False
    is_of_group = host.has_account() and status.st_gid == host.find_owner("root", ACCOUNT).gid
    return not status.st_mode & (stat.S_IROTH | (stat.S_IRGRP if is_of_group else 0))


def share_secret() -> None:
    """Let the server's account read the secret. postsrsd reads it as root."""
    path = find_secret_file()
    write_file_safely(path, read_file_safely(path, _SECRET_MAX)[0], 0o640, host.find_owner("root", ACCOUNT))
