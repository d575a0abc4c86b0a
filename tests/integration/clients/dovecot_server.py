"""A real Dovecot with a throw-away configuration, which accepts one password for all users."""

import os
import pwd
import signal
import time
from collections.abc import Mapping
from pathlib import Path
from subprocess import DEVNULL, run

from twisted.trial.unittest import TestCase

from tests.faults.dovecot_process import require_dovecot
from tests.integration.serving import HOST, TIMEOUT
from tests.support.needs import require

PASSWORD = "secret"
CONFIGURATION = """
base_dir = {here}/run
state_dir = {here}/state
log_path = {here}/log
protocols = imap lmtp pop3 sieve
listen = {host}
ssl = no
disable_plaintext_auth = no
login_trusted_networks = 127.0.0.0/8
mail_uid = {uid}
mail_gid = {gid}
first_valid_uid = 1
first_valid_gid = 1
mail_home = {here}/mail/%u
mail_location = {mail}
passdb {{
  driver = static
  args = password={password}
}}
userdb {{
  driver = static
  args = uid={uid} gid={gid} home={here}/mail/%u allow_all_users=yes
}}
service anvil {{
  chroot =
}}
service stats {{
  chroot =
}}
"""
LISTENER = """
service {service} {{
  {chroot}
  inet_listener {name} {{
    address = {host}
    port = {port}
  }}
}}
"""
CLOSED = """
service {service} {{
  inet_listener {name} {{
    port = 0
  }}
}}
"""
SERVICES = {"imap": "imap-login", "pop3": "pop3-login", "managesieve": "managesieve-login", "lmtp": "lmtp"}


def start(
    test: TestCase,
    here: Path,
    ports: Mapping[str, int],
    host: str = HOST,
    more: str = "",
    *,
    mail: str = "maildir:~/Maildir",
) -> Path:
    """Start Dovecot in a world-readable folder, on a port for each protocol; return its configuration file.

    `more` is put before the configuration, so a passdb in it is asked first.
    """
    require("dovecot", "root")
    require_dovecot()
    owner = pwd.getpwnam("mail")
    (here / "mail").mkdir(parents=True)
    os.chown(here / "mail", owner.pw_uid, owner.pw_gid)
    for folder in (here.parent, here):
        folder.chmod(0o755)
    text = more + CONFIGURATION.format(
        here=here, host=host, mail=mail, uid=owner.pw_uid, gid=owner.pw_gid, password=PASSWORD
    )
    for protocol, service in SERVICES.items():
        name, chroot = {"managesieve": "sieve"}.get(protocol, protocol), "" if service == "lmtp" else "chroot ="
        text += LISTENER.format(service=service, chroot=chroot, name=name, host=host, port=ports[protocol])
    text += CLOSED.format(service="imap-login", name="imaps") + CLOSED.format(service="pop3-login", name="pop3s")
    configuration = here / "dovecot.conf"
    configuration.write_text(text)
    run(["dovecot", "-c", str(configuration)], check=True, stdout=DEVNULL, stderr=DEVNULL, timeout=TIMEOUT)
    process, ends = here / "run" / "master.pid", time.monotonic() + TIMEOUT
    # Dovecot writes the PID file only after it has gone into the background.
    while not (process.exists() and process.read_text().endswith("\n")):
        if time.monotonic() > ends:
            raise AssertionError((here / "log").read_text())
        time.sleep(0.02)
    test.addCleanup(os.kill, int(process.read_text()), signal.SIGTERM)
    return configuration
