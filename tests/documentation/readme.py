"""Runs the README's commands and the installation on a clean Debian, and then follows the package through its life.

`python -m tests.documentation.readme [bookworm | trixie | FOLDER]`, as root. It tests the last commit, and downloads
packages. `make test` is left to the continuous integration.
"""

import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from shlex import quote
from typing import Final

from tests.documentation.clean_debian import NEEDED_PROGRAMS, CleanDebian
from tests.documentation.host_mail import PASSWORD
from tests.integration.clients.programs import CHECKOUT, ProgramFailed

MAIL: Final = "python3 /root/sora/tests/documentation/host_mail.py"
SERVER_PID: Final = "$(systemctl show --property=MainPID --value sora)"
ANSWERS: Final = "--yes --hostname mail.example.org --email ann --password-stdin"
"""The options that stand for the answers to quickstart's questions."""

PREPARE_FOR_NO_NETWORK: Final = """
apt-get install -y --no-install-recommends lintian
apt-get install -y --no-install-recommends --download-only rspamd redis-server postsrsd
make .venv/.ready-to-run
mv dist /root/first
git -c user.name=test -c user.email=test@example.org commit --allow-empty --message 'A newer version'
make deb
"""
TRY_SERVER: Final = """
timeout 300 {command} > /root/run.log 2>&1 & server=$!
until grep -q demo@example.org /root/run.log; do kill -0 $server || {{ cat /root/run.log; exit 1; }}; sleep 1; done
kill $server; wait $server || true
"""
LIFE: Final = {
    "the server runs Debian's PostgreSQL": """
        readlink /proc/$(head -1 /var/lib/sora/postgres/data/postmaster.pid)/exe | grep ^/usr/lib/postgresql/
        systemctl show --property=FragmentPath sora | grep /lib/systemd/
    """,
    "mail goes out, signed": f"""
        postconf -e 'relayhost = [127.0.0.1]:2525' 'smtp_host_lookup = native'; postfix reload
        install -d -o postfix /run/sink
        systemd-run smtp-sink -u postfix -d /run/sink/ 127.0.0.1:2525 10
        {MAIL} send
        timeout 120 sh -c 'until grep -rqi "^DKIM-Signature" /run/sink; do sleep 1; done'
    """,
    "an upgrade loses none of the mail that arrives meanwhile": f"""
        {MAIL} receive /root/stop > /root/count & sender=$!
        pid={SERVER_PID} version=$(sora-admin version)
        apt-get install -y ./dist/sora_*.deb
        touch /root/stop; wait $sender; postqueue -f
        test $pid != {SERVER_PID}
        dpkg --compare-versions "$(sora-admin version)" gt "$version"
        {MAIL} expect $(cat /root/count)
    """,
    "an upgrade with a mistake in the configuration leaves the server running": f"""
        pid={SERVER_PID}
        cp /etc/sora.toml /root/; echo '[mistake]' >> /etc/sora.toml
        if dpkg --install ./dist/sora_*.deb; then exit 1; fi
        test $pid = {SERVER_PID}
        cp /root/sora.toml /etc/; dpkg --configure sora
    """,
    "an upgrade of PostgreSQL restarts the server": f"""
        pid={SERVER_PID}
        dpkg --install /var/cache/apt/archives/postgresql-[0-9]*.deb
        test $pid != {SERVER_PID}
    """,
    "the nightly backup works": "cd /; systemctl start sora-backup; sora-admin restore --check",
    "reboot": f"{MAIL} expect $(cat /root/count)",
    "a purge stops the server and leaves no program": """
        apt-get purge -y sora | tee /root/purge.log
        grep 'cp .*main.cf.old' /root/purge.log
        test -z "$(find /etc/systemd/system -name 'sora*' -xtype l)"
        test ! -e /usr/lib/sora
        test ! -e /var/lib/sora/postgres/data/postmaster.pid
    """,
    "the mail is there after a new installation": f"""
        apt-get install -y ./dist/sora_*.deb
        systemctl is-active sora sora-backup.timer
        {MAIL} expect $(cat /root/count)
    """,
}
"""Scripts that run one after the other on the host that the installation has set up."""


def list_commands() -> list[str]:
    """Return the README's commands, and those of the installation up to the first `quickstart`."""
    readme, install = (
        re.findall(r"(?m)^ {4}(\S.*)", (CHECKOUT / page).read_text())
        for page in ("README.md", "docs/start/first-host.md")
    )
    return readme + install[: install.index("sora-admin quickstart example.org") + 1]


def run_step(host: CleanDebian, title: str, script: str, *, has_network: bool = False) -> None:
    """Run a script in the checkout, and print its title and its duration."""
    start = time.monotonic()
    (host.run_with_network if has_network else host.run)(f"cd /root/sora\n{script}")
    print(f"works    {title} ({time.monotonic() - start:.0f} s)", flush=True)


def follow_readme(host: CleanDebian) -> None:
    """Run the documented commands: first those that download, and then the others on the booted system."""
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", CHECKOUT, host.root / "root/sora"], check=True)
    commands = [command for command in list_commands() if command != "make test"]
    starts = [command for command in commands if command.startswith(("make run", "sora-admin"))]
    for command in commands:
        if command not in starts:
            run_step(host, command, command, has_network=True)
    run_step(host, "a newer build", PREPARE_FOR_NO_NETWORK, has_network=True)
    run_step(host, "lintian finds no error", "lintian --fail-on error dist/sora_*.deb", has_network=True)
    host.boot()
    for command in starts:
        if command.startswith("sora-admin"):
            run_step(host, command, f"echo {quote(PASSWORD)} | {command} {ANSWERS}")
        else:
            # Another Python would need an environment of its own, and so the network.
            run_step(host, command, TRY_SERVER.format(command=re.sub(r" PYTHON=\S+", "", command)))


def main(source: str) -> None:
    """Run all steps on a new system; exit with the output of the first that fails."""
    if missing := [program for program in NEEDED_PROGRAMS if shutil.which(program) is None]:
        sys.exit(f"{', '.join(missing)} not found: apt-get install debootstrap git systemd-container")
    with tempfile.TemporaryDirectory(prefix="sora-debian-") as folder:
        host = CleanDebian(Path(folder, "root"), source)
        try:
            follow_readme(host)
            for title, script in LIFE.items():
                if title == "reboot":
                    host.shut_down()
                    host.boot()
                run_step(host, title, script)
        except ProgramFailed as error:
            sys.exit(f"FAILS    {error}")
        finally:
            host.shut_down()


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else platform.freedesktop_os_release()["VERSION_CODENAME"])
