"""Dovecot 2.3 with its own configuration and data directory, on free ports.

Mail is stored as Maildir or mdbox, and each account has a quota. Processes are reused, as Dovecot's documentation
recommends for busy servers. The configuration, mail and processes of an installed Dovecot are not touched.
"""

import grp
import os
import pwd
import re
import shutil
import subprocess
from pathlib import Path

from bench.guide_settings import read_account_quota
from bench.machine import count_processors, measure_disk_usage
from bench.servers.server import (
    FILTER_SCRIPT,
    HOST,
    PASSWORD,
    USER_COUNT,
    Server,
    ServerUnavailable,
    WorkloadSkipped,
    make_address,
    make_certificate,
)

LOGIN_CONFIGURATION = """
base_dir = {directory}/run
state_dir = {directory}/state
log_path = {directory}/dovecot.log
import_environment = TZ LD_PRELOAD
listen = {host}
ssl = yes
ssl_cert = <{certificate}
ssl_key = <{key}
disable_plaintext_auth = no
default_internal_user = {internal_user}
default_login_user = {login_user}
default_client_limit = 40000
mail_max_userip_connections = 0
service imap-login {{
  chroot =
  service_count = 0
  client_limit = 40000
  process_limit = {cores}
  process_min_avail = {cores}
  inet_listener imap {{
    address = {host}
    port = {imap}
  }}
  inet_listener imaps {{
    address = {host}
    port = {imaps}
    ssl = yes
  }}
}}
service anvil {{
  chroot =
}}
service stats {{
  chroot =
}}
"""
"""The settings that the mail server and the proxy share, without the protocols and the users."""
_CONFIGURATION = (
    LOGIN_CONFIGURATION
    + """
protocols = imap lmtp{protocols}
default_internal_group = {internal_group}
default_process_limit = 20000
mail_uid = {mail_user}
mail_gid = {mail_group}
first_valid_uid = 1
first_valid_gid = 1
mail_home = {directory}/mail/%u
mail_location = {mail_location}
verbose_proctitle = no
mail_plugins = quota
plugin {{
  quota = count:User quota
  quota_vsizes = yes
  quota_rule = *:storage={quota}
}}
{settings}
passdb {{
  driver = passwd-file
  args = scheme=PLAIN username_format=%u {directory}/users
}}
userdb {{
  driver = static
  args = uid={mail_user} gid={mail_group} home={directory}/mail/%u
}}
namespace inbox {{
  inbox = yes
  separator = /
  mailbox Archive {{
    auto = create
  }}
  mailbox Drafts {{
    auto = create
  }}
  mailbox Junk {{
    auto = create
  }}
  mailbox Sent {{
    auto = create
  }}
  mailbox Trash {{
    auto = create
  }}
}}
service imap {{
  service_count = 1024
  process_limit = 20000
  process_min_avail = 8
}}
service lmtp {{
  service_count = 0
  process_limit = 100
  process_min_avail = 8
  inet_listener lmtp {{
    address = {host}
    port = {lmtp}
  }}
}}
{pop3}
{sieve}
"""
)
_POP3 = """
service pop3-login {{
  chroot =
  service_count = 0
  client_limit = 20000
  process_limit = {cores}
  process_min_avail = {cores}
  inet_listener pop3 {{
    port = 0
  }}
  inet_listener pop3s {{
    address = {host}
    port = {port}
    ssl = yes
  }}
}}
service pop3 {{
  service_count = 1024
  process_limit = 20000
  process_min_avail = 8
}}
"""
_SIEVE = """
protocol lmtp {
  mail_plugins = $mail_plugins sieve
}
plugin {
  sieve = file:~/sieve;active=~/.dovecot.sieve
}
"""
_XAPIAN = """
mail_plugins = $mail_plugins fts fts_xapian
plugin {
  fts = xapian
  fts_xapian = partial=3 full=20
  fts_enforced = body
}
service indexer-worker {
  vsz_limit = 2G
}
"""
_LIBRARY_FOLDERS = (Path("/usr/lib/dovecot"), Path("/usr/libexec/dovecot"))
_XAPIAN_PLUGIN = "modules/lib21_fts_xapian_plugin.so"
_POP3_PROGRAM = "pop3-login"
_SIEVE_PLUGIN = "modules/lib90_sieve_plugin.so"


def find_dovecot() -> str:
    """Return the path of the program `dovecot`. Raises `ServerUnavailable`."""
    program = shutil.which("dovecot", path=f"{os.environ.get('PATH', '')}:/usr/sbin:/usr/local/sbin")
    if program is None:
        raise ServerUnavailable("dovecot is not installed (Debian: dovecot-imapd dovecot-lmtpd)")
    return program


def find_dovecot_users() -> tuple[pwd.struct_passwd, pwd.struct_passwd]:
    """Return the system users for Dovecot's internal and login processes. Without root, both are the current user."""
    if os.geteuid() != 0:
        current_user = pwd.getpwuid(os.geteuid())
        return current_user, current_user
    try:
        return pwd.getpwnam("dovecot"), pwd.getpwnam("dovenull")
    except KeyError as error:
        raise ServerUnavailable(f"the system users of Dovecot's package are missing: {error}") from None


def _is_installed(file: str) -> bool:
    return any((folder / file).exists() for folder in _LIBRARY_FOLDERS)


class DovecotServer(Server):
    """Dovecot with Maildir, IMAP and LMTP, and with POP3 if it is installed."""

    name = "dovecot"
    idle_sessions_max = 400  # each session is a process of half a megabyte
    mail_location = "maildir:~/Maildir"
    settings = ""
    """Further lines of the configuration."""
    cache_files: tuple[str, ...] = ("dovecot.index", "dovecot.index.cache", "dovecot.index.log", "dovecot.index.log.2")
    """The files that Dovecot can rebuild."""

    def set_up(self) -> None:
        """Configure Dovecot with its users and start it."""
        program = find_dovecot()
        version = subprocess.run([program, "--version"], check=False, capture_output=True, text=True, timeout=30)  # noqa: S603
        self.version = version.stdout.split(" ")[0].strip()
        if not re.match(r"2\.3\.", self.version):
            raise ServerUnavailable(f"the benchmark can configure Dovecot 2.3, not {self.version or 'this version'}")
        for protocol in ("imap", "lmtp"):
            if not _is_installed(protocol):
                raise ServerUnavailable(f"Dovecot's {protocol} is not installed (Debian: dovecot-{protocol}d)")
        self._configuration_file = self.directory / "dovecot.conf"
        self._command = [program, "-F", "-c", str(self._configuration_file)]
        self._configure()
        self.start()

    @property
    def pop3s(self) -> tuple[str, int]:
        """The address for POP3 over TLS. Raises `WorkloadSkipped`."""
        if not _is_installed(_POP3_PROGRAM):
            raise WorkloadSkipped("Dovecot's POP3 server is not installed (Debian: dovecot-pop3d)")
        return HOST, self.pop3s_port

    def start(self) -> None:
        """Start Dovecot."""
        self.start_process(self._command)

    def _configure(self) -> None:
        internal_user, login_user = find_dovecot_users()
        mail_user = pwd.getpwnam("nobody") if os.geteuid() == 0 else internal_user
        certificate, key = make_certificate(self.directory)
        has_pop3 = _is_installed(_POP3_PROGRAM)
        text = _CONFIGURATION.format(
            certificate=certificate,
            key=key,
            imaps=self.imaps_port,
            directory=self.directory,
            host=HOST,
            imap=self.imap_port,
            lmtp=self.lmtp_port,
            cores=count_processors(),
            protocols=" pop3" if has_pop3 else "",
            pop3=_POP3.format(cores=count_processors(), host=HOST, port=self.pop3s_port) if has_pop3 else "",
            sieve=_SIEVE if _is_installed(_SIEVE_PLUGIN) else "",
            internal_user=internal_user.pw_name,
            internal_group=grp.getgrgid(internal_user.pw_gid).gr_name,
            login_user=login_user.pw_name,
            mail_user=mail_user.pw_name,
            mail_group=mail_user.pw_gid,
            mail_location=self.mail_location,
            quota=read_account_quota().upper().removesuffix("B"),
            settings=self.settings,
        )
        self._configuration_file.write_text(text, "utf-8")
        self.add_users(1, USER_COUNT)
        self.directory.chmod(0o755)
        mail = self.directory / "mail"
        mail.mkdir()
        if os.geteuid() == 0:
            os.chown(mail, mail_user.pw_uid, mail_user.pw_gid)

    def add_users(self, first: int, last: int) -> None:
        """Add the users to Dovecot's password file."""
        with (self.directory / "users").open("a", encoding="utf-8") as file:
            file.writelines(f"{make_address(number)}:{{PLAIN}}{PASSWORD}::::::\n" for number in range(first, last + 1))

    def follow_guides(self) -> None:
        """Write the script into the home directory of each user and compile it. Raises `ServerUnavailable`."""
        if not _is_installed(_SIEVE_PLUGIN):
            raise ServerUnavailable("Dovecot's Pigeonhole is not installed (Debian: dovecot-sieve)")
        for number in range(1, USER_COUNT + 1):
            home = self.directory / "mail" / make_address(number)
            home.mkdir(exist_ok=True)
            script = home / ".dovecot.sieve"
            script.write_text(FILTER_SCRIPT, "utf-8")
            command = ["sievec", "-c", str(self._configuration_file), str(script)]
            subprocess.run(command, check=True, capture_output=True, timeout=30)  # noqa: S603
            owner = (self.directory / "mail").stat()
            for path in (home, *home.glob(".dovecot.*")):
                os.chown(path, owner.st_uid, owner.st_gid)

    def measure_stored_octets(self) -> dict[str, int]:
        """Return the size of the home directories, which have the mail and its indexes."""
        return {"files": measure_disk_usage(self.directory / "mail")}

    def delete_caches(self) -> None:
        """Delete indexes and caches. The list of UIDs stays, because Dovecot cannot rebuild it."""
        for folder, _, files in os.walk(self.directory / "mail"):
            for name in files:
                if name in self.cache_files:
                    (Path(folder) / name).unlink()


class DovecotMdboxServer(DovecotServer):
    """Dovecot with its own format, which has many messages in a file."""

    name = "dovecot-mdbox"
    mail_location = "mdbox:~/mdbox"
    cache_files = ("dovecot.index.cache",)  # only the indexes have the flags


class DovecotSyncingServer(DovecotMdboxServer):
    """Dovecot with mdbox, which waits for the disk after each change, as sora does. By default, flags do not wait."""

    name = "dovecot-fsync"
    settings = "mail_fsync = always"


class DovecotXapianServer(DovecotMdboxServer):
    """Dovecot with mdbox and a text index, which it builds during the first search of a mailbox."""

    name = "dovecot-xapian"
    settings = _XAPIAN
    only_text_searches = True

    def set_up(self) -> None:
        """Configure Dovecot with its users and start it."""
        if not _is_installed(_XAPIAN_PLUGIN):
            raise ServerUnavailable("Dovecot's text index is not installed (Debian: dovecot-fts-xapian)")
        super().set_up()
