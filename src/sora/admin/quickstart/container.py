"""The steps of the container's entry point: `prepare` before the supervisor runs, then `start`, or `guard` a command.

Only the first start runs quickstart. A later run would bring back a removed domain, or undo the operator's changes.
"""

import os
import re
import secrets
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from sora.admin.terminal import print_text
from sora.core.errors import Impossible, SoraError
from sora.core.system.file_status import is_folder, is_present
from sora.host.container import volumes
from sora.host.container.image_settings import update_settings
from sora.host.container.variables import HostVariables, follow_variables, read_variables, record_variables
from sora.host.setup import filter_resolver, host, postfix_domains, sender_rewriting, spam_filter, unit
from sora.host.setup.container_engine import EXEC_COMMAND
from sora.storage.disk.root_access import write_file_safely

PASSWORD_FILE: Final = Path("/etc/sora-host/first-password")
"""The first account's password, which must not be in the container's log."""
_DISABLED_FOLDER: Final = Path("/etc/sora-host/disabled")
"""`systemctl disable` puts a file with the service's name here."""
_PULL_SERVICE_FILE: Final = Path("/etc/sora-host/services/sora-pull.conf")
"""`systemctl enable sora-pull` writes this file."""
_RSPAMD_PAGE_FILE: Final = "etc/rspamd/local.d/worker-controller.inc"
_POSTFIX_FILES: Final = ("etc/postfix/main.cf", "etc/postfix/master.cf")
_ROOT: Final = Path("/")
_FAILURE_LINES_MAX: Final = 20


def prepare_volumes() -> None:
    """Make the volumes fit for this image, without a trace that `volumes` would take for a host."""
    volumes.require_mounts(Path("/proc/mounts").read_text("utf-8", "replace"))
    update_settings()
    # A directory of the engine's machine has the owner and the umask of whoever made it.
    for name in ("settings", "queue"):
        host.make_folder(Path(volumes.MOUNT_POINTS[name]), owner="root", group="root", mode=0o755)
    host.make_folder(spam_filter.KEY_FOLDER.parent, owner=spam_filter.GROUP, group=spam_filter.GROUP, mode=0o750)
    if not is_present(sender_rewriting.SECRET_FILE):
        host.write_secret(sender_rewriting.SECRET_FILE, f"{secrets.token_urlsafe(24)}\n", group=unit.ACCOUNT)


def guard_command() -> None:
    """Keep the command of `docker compose run` from putting an empty database in place of a lost one."""
    volumes.guard_mail_volume(_ROOT)


def check_variables() -> None:
    """Raise `Impossible` if a start would refuse the variables."""
    read_variables(os.environ)


def start_host() -> None:
    """Set a new host up, start all services, and say how to go on."""
    variables = read_variables(os.environ)
    is_new = volumes.needs_quickstart(_ROOT)
    volumes.record_host_start(_ROOT)
    _open_rspamd_page()
    if is_new:
        _run_quickstart(variables)
        record_variables(variables, _ROOT)
    else:
        for step in follow_variables(variables, _ROOT):
            print_text(step)
    has_spam_filter = _has_spam_filter()
    if has_spam_filter and not spam_filter.is_running():
        _prepare_spam_filter()
    if failed := _start_services(has_spam_filter=has_spam_filter):
        _print_failures()
        print_text(f"The host runs without {' and '.join(failed)}: `{EXEC_COMMAND} journalctl` says more.", err=True)
        return
    [hostname] = host.read_postfix_list("myhostname")
    if is_new:
        print_text(f"\nPut `{EXEC_COMMAND}` before each command.")
        print_text(f"Sign in at https://{hostname}/ as {variables.email}: `cat {PASSWORD_FILE}` prints the password.")
    else:
        has_domain = not postfix_domains.find_refused_domains([variables.email])
        print_text(describe_later_start(variables, hostname, has_domain=has_domain))


def describe_later_start(variables: HostVariables, hostname: str, *, has_domain: bool) -> str:
    """Return the last words of a start. If `.env` and the host differ, the operator may have changed either."""
    admin = f"{EXEC_COMMAND} sora-admin"
    if has_domain and hostname == variables.hostname:
        return f"{hostname} has started. `{admin} dns {variables.domain}` prints its records."
    difference = f"is {hostname}, not {variables.hostname}" if has_domain else f"has no domain {variables.domain}"
    lines = [
        f"This host {difference}. If that is right, correct .env.",
        "Only the first start reads its names. To apply the present ones, run:",
        f"    {admin} quickstart {variables.domain} --hostname {variables.hostname} --email {variables.email}",
    ]
    if not has_domain:
        lines.append(f"    {admin} administrators set --email {variables.email} --everything")
        lines.append("The former domain stays until you remove it, as docs/operate/domains.md says.")
    return "\n".join(lines)


def _open_rspamd_page() -> None:
    """Let the machine reach Rspamd's page with a random password, unless the operator has settings for it."""
    path = _ROOT / _RSPAMD_PAGE_FILE
    # A host with a full disk must still start.
    with suppress(OSError):
        if is_folder(path.parent) and not is_present(path):
            text = f'bind_socket = "0.0.0.0:11334";\npassword = "{secrets.token_urlsafe(18)}";\n'
            host.write_secret(path, text, group=spam_filter.GROUP)


def _run_quickstart(variables: HostVariables) -> None:
    unfinished = _ROOT / volumes.UNFINISHED_FILE
    write_file_safely(unfinished, b"", 0o600)
    if not is_present(PASSWORD_FILE):
        write_file_safely(PASSWORD_FILE, f"{secrets.token_urlsafe(18)}\n".encode(), 0o600)
    command = ["sora-admin", "quickstart", variables.domain, "--yes", "--password-stdin"]
    command += [f"--hostname={variables.hostname}", f"--email={variables.email}", *variables.options]
    command += ["--web-server"] if variables.has_web_server else []
    if subprocess.run(command, input=PASSWORD_FILE.read_bytes(), check=False).returncode:  # noqa: S603  no shell
        # The container ends, so nobody could ask for its logs.
        _print_failures()
        raise Impossible("quickstart has failed for the reason above, and the next start runs it again")
    unfinished.unlink()


def _print_failures() -> None:
    log = host.run_program("journalctl", "--grep", f"{host.START_FAILURE_TEXT}|fatal:")
    print_text("\n".join(log.splitlines()[-_FAILURE_LINES_MAX:]))


def _has_spam_filter() -> bool:
    """Tell whether Postfix passes mail to Rspamd. `etc/host/bin/check-health` asks in the same way."""
    texts = [path.read_bytes() for name in _POSTFIX_FILES if is_present(path := _ROOT / name)]
    return any(re.search(rb"(?m)^[^#\n]*:%d" % spam_filter.MILTER_PORT, text) for text in texts)


def _prepare_spam_filter() -> None:
    """Choose Rspamd's resolver, and bring the settings that nobody has changed up to date."""
    try:
        if is_present(_DISABLED_FOLDER / filter_resolver.PACKAGE):
            filter_resolver.choose_resolver(has_unbound=False)
        else:
            filter_resolver.set_up_resolver(print_text)
        spam_filter.update_checks()
    except OSError as error:
        # A host with a full disk must still start.
        print_text(f"Rspamd keeps its former settings: {error}", err=True)


def _start_services(*, has_spam_filter: bool) -> list[str]:
    """Start those that do not run, and return those that fail. The container stays, so that they can be corrected."""
    failed = []
    # A host whose queue was lost goes on with an empty one.
    host.make_folder(Path(volumes.MOUNT_POINTS["queue"], "sora"), owner=unit.ACCOUNT, group="postfix", mode=0o2750)
    pull = ["sora-pull"] if is_present(_PULL_SERVICE_FILE) else []
    filters = ["redis-server", "rspamd"] if has_spam_filter else []
    for name in (*filters, "postsrsd", "sora", "postfix", unit.BACKUP_TIMER, unit.DOCTOR_TIMER, *pull):
        if is_present(_DISABLED_FOLDER / name):
            print_text(f"{name} is disabled: `{EXEC_COMMAND} systemctl enable --now {name}` starts it.", err=True)
            continue
        if name == "postfix" and has_spam_filter:
            # Mail would pass unfiltered and unsigned.
            host.wait_until(spam_filter.is_running, spam_filter.START_TIME_MAX)
        try:
            host.run_program("systemctl", "start", name)
        except host.HostCommandFailed as error:
            print_text(str(error), err=True)
            failed.append(name)
    return failed


if __name__ == "__main__":
    steps = {"prepare": prepare_volumes, "start": start_host, "guard": guard_command, "check": check_variables}
    try:
        steps[sys.argv[1]]()
    except (SoraError, OSError) as failure:
        sys.exit(f"sora: {failure}")
