"""The steps of the container's entry point: `prepare` before the supervisor runs, then `start`, or `guard` a command.

Only the first start runs quickstart. A later run would bring back a removed domain, or undo the operator's changes.
"""

import os
import secrets
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, TypeVar

import attrs

from sora.admin.terminal import print_text
from sora.core.errors import Impossible, SoraError
from sora.host.container import volumes
from sora.host.container.image_settings import update_settings
from sora.host.setup import answers, host, postfix_domains, sender_rewriting, spam_filter, unit
from sora.storage.disk.root_access import write_file_safely

T = TypeVar("T")
PASSWORD_FILE: Final = Path("/etc/sora-host/first-password")
"""The first account's password, which must not be in the container's log."""
_DISABLED_FOLDER: Final = Path("/etc/sora-host/disabled")
"""`systemctl disable` puts a file with the service's name here."""
_ROOT: Final = Path("/")
_IN_CONTAINER: Final = "docker compose exec mail"
_FAILURE_LINES_MAX: Final = 20


@attrs.frozen(kw_only=True)
class HostVariables:
    """The values of the file `.env`."""

    domain: str
    hostname: str
    email: str
    options: list[str]
    """Further options of quickstart."""


def read_variables(environment: Mapping[str, str]) -> HostVariables:
    """Return the checked variables. Raises `Impossible` with one sentence about the first wrong one."""

    def read_variable(name: str, parse: Callable[[str], T], default: str | None = None) -> T:
        text = environment.get(name, "").strip() or default
        if text is None:
            raise Impossible(f"{name} is missing: set it in the file .env")
        try:
            return parse(text)
        except ValueError as error:
            raise Impossible(f"correct {name} in the file .env: {error}") from None

    domain = read_variable("SORA_DOMAIN", answers.parse_domain)
    return HostVariables(
        domain=domain,
        hostname=read_variable("SORA_HOSTNAME", answers.parse_domain),
        email=read_variable("SORA_EMAIL", lambda text: answers.parse_email(text, domain), "postmaster"),
        options=read_variable("SORA_QUICKSTART_OPTIONS", shlex.split, ""),
    )


def prepare_volumes() -> None:
    """Make the volumes fit for this image, without a trace that `volumes` would take for a host."""
    volumes.require_mounts(Path("/proc/mounts").read_text("utf-8", "replace"))
    update_settings()
    # A directory of the engine's machine has the owner and the umask of whoever made it.
    for name in ("settings", "queue"):
        host.make_folder(Path(volumes.MOUNT_POINTS[name]), owner="root", group="root", mode=0o755)
    host.make_folder(spam_filter.KEY_FOLDER.parent, owner=spam_filter.GROUP, group=spam_filter.GROUP, mode=0o750)
    if not sender_rewriting.SECRET_FILE.exists():
        host.write_secret(sender_rewriting.SECRET_FILE, f"{secrets.token_urlsafe(24)}\n", group=unit.ACCOUNT)


def guard_command() -> None:
    """Keep the command of `docker compose run` from putting an empty database in place of a lost one."""
    volumes.guard_mail_volume(_ROOT)


def start_host() -> None:
    """Set a new host up, start all services, and say how to go on."""
    variables = read_variables(os.environ)
    is_new = volumes.needs_quickstart(_ROOT)
    volumes.record_host_start(_ROOT)
    if is_new:
        _run_quickstart(variables)
    if failed := _start_services():
        _print_failures()
        print_text(f"The host runs without {' and '.join(failed)}: `{_IN_CONTAINER} journalctl` says more.", err=True)
        return
    [hostname] = host.read_postfix_list("myhostname")
    if is_new:
        print_text(f"\nPut `{_IN_CONTAINER}` before each command.")
        print_text(f"Sign in at https://{hostname}/ as {variables.email}: `cat {PASSWORD_FILE}` prints the password.")
    else:
        has_domain = not postfix_domains.find_refused_domains([variables.email])
        print_text(describe_later_start(variables, hostname, has_domain=has_domain))


def describe_later_start(variables: HostVariables, hostname: str, *, has_domain: bool) -> str:
    """Return the last words of a start. If `.env` and the host differ, the operator may have changed either."""
    admin = f"{_IN_CONTAINER} sora-admin"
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


def _run_quickstart(variables: HostVariables) -> None:
    unfinished = _ROOT / volumes.UNFINISHED_FILE
    write_file_safely(unfinished, b"", 0o600)
    if not PASSWORD_FILE.exists():
        write_file_safely(PASSWORD_FILE, f"{secrets.token_urlsafe(18)}\n".encode(), 0o600)
    command = ["sora-admin", "quickstart", variables.domain, "--yes", "--password-stdin"]
    command += [f"--hostname={variables.hostname}", f"--email={variables.email}", *variables.options]
    if subprocess.run(command, input=PASSWORD_FILE.read_bytes(), check=False).returncode:  # noqa: S603  no shell
        # The container ends, so nobody could ask for its logs.
        _print_failures()
        raise Impossible("quickstart has failed for the reason above, and the next start runs it again")
    unfinished.unlink()


def _print_failures() -> None:
    log = host.run_program("journalctl", "--grep", f"{host.START_FAILURE_TEXT}|fatal:")
    print_text("\n".join(log.splitlines()[-_FAILURE_LINES_MAX:]))


def _start_services() -> list[str]:
    """Start those that do not run, and return those that fail. The container stays, so that they can be corrected."""
    failed = []
    # A host whose queue was lost goes on with an empty one.
    host.make_folder(Path(volumes.MOUNT_POINTS["queue"], "sora"), owner=unit.ACCOUNT, group="postfix", mode=0o2750)
    for name in ("redis-server", "rspamd", "postsrsd", "sora", "postfix", unit.BACKUP_TIMER, unit.DOCTOR_TIMER):
        if (_DISABLED_FOLDER / name).exists():
            print_text(f"{name} is disabled: `{_IN_CONTAINER} systemctl enable --now {name}` starts it.", err=True)
            continue
        if name == "postfix":
            # Mail would pass unfiltered and unsigned.
            host.wait_until(spam_filter.is_running, spam_filter.START_TIME_MAX)
        try:
            host.run_program("systemctl", "start", name)
        except host.HostCommandFailed as error:
            print_text(str(error), err=True)
            failed.append(name)
    return failed


if __name__ == "__main__":
    steps = {"prepare": prepare_volumes, "start": start_host, "guard": guard_command}
    try:
        steps[sys.argv[1]]()
    except (SoraError, OSError) as failure:
        sys.exit(f"sora: {failure}")
