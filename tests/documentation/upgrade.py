"""Upgrades the package of the previous release on a clean Debian, rolls back and upgrades again, all by the guides.

`python -m tests.documentation.upgrade [bookworm | trixie | FOLDER]`, as root. It tests the last commit.
With `--pip`, the previous release is installed by pip on Debian's Python instead.
"""

import argparse
import platform
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from shlex import quote
from typing import Final

from tests.documentation.clean_debian import CleanDebian
from tests.documentation.host_mail import PASSWORD, USER
from tests.documentation.pages import list_blocks
from tests.documentation.readme import HOST_PAGE, MAIL, SERVER_PID, list_own_blocks, require_programs, run_step
from tests.support.programs import CHECKOUT, ProgramFailed

PREVIOUS_RELEASE: Final = "bea3ad60"
UPGRADE_PAGE: Final = CHECKOUT / "docs/operate/upgrade.md"
ROLLBACK_PAGE: Final = CHECKOUT / "docs/operate/roll-back.md"
BACKUP_NAME: Final = re.compile(r"\d{8}T\d{6}Z")
CHECK_MAIL: Final = f"postqueue -f; {MAIL} expect $(cat /root/count); sora-admin check"
UPGRADE_SYSTEM: Final = """
. /etc/os-release; sed -i "s/$VERSION_CODENAME/{codename}/" /etc/apt/sources.list
apt-get update
apt-get full-upgrade -y -o Dpkg::Options::=--force-confold
apt-get autoremove -y
"""
SCENES: Final = ". tests/documentation/upgrade_scenes.sh"
INSTALL_WITH_PIP: Final = """
apt-get update
apt-get install -y --no-install-recommends gcc git libldap-dev libsasl2-dev make postfix postgresql \
    python3-dev python3-venv
make wheel
python3 -m venv /opt/sora
/opt/sora/bin/pip install "$(ls dist/sora-*.whl)[ldap,import]"
ln -s /opt/sora/bin/sora-admin /usr/local/bin/
"""


def run_while_mail_arrives(host: CleanDebian, title: str, script: str) -> None:
    """Run a script, and check that the account then has each message so far once."""
    start = f"rm -f /root/stop; {MAIL} receive /root/stop $(cat /root/count) > /root/new-count & sender=$!"
    end = "touch /root/stop; wait $sender; mv /root/new-count /root/count"
    run_step(host, title, f"trap 'touch /root/stop' EXIT\n{start}\n{script}\n{end}\n{CHECK_MAIL}")
    print(f"         {host.run('cat /root/count').strip()} messages, version {read_version(host)}", flush=True)


def read_version(host: CleanDebian) -> str:
    """Return the version of the installed program."""
    return host.run("sora-admin version").strip()


def set_up_previous_release(host: CleanDebian, installation: str, build: str) -> None:
    """Install and fill the previous release. The booted system has no network, so the new package is built first."""
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", CHECKOUT, host.root / "root/sora"], check=True)
    subprocess.run(["git", "checkout", "--quiet", PREVIOUS_RELEASE], cwd=host.root / "root/sora", check=True)
    _, quickstart = list_own_blocks(HOST_PAGE)
    downloads = "apt-get install -y --no-install-recommends --download-only rspamd redis-server unbound postsrsd"
    directory = "apt-get install -y --no-install-recommends slapd; systemctl mask slapd"
    run_step(host, "the previous release is installed", f"{installation}{downloads}; {directory}", has_network=True)
    run_step(host, "the new version is built", f"git checkout --quiet -; {build}", has_network=True)
    host.boot()
    run_step(host, "quickstart", quickstart.text, answers=quickstart.answers)
    host.run(f"echo {quote(PASSWORD)} | sora-admin accounts update --email {USER} --password-stdin")
    host.run("echo 0 > /root/count")
    run_while_mail_arrives(host, "the previous release takes mail", "sora-admin backup")


def upgrade_and_roll_back(host: CleanDebian, install: str) -> None:
    """Follow both guides, and then the first one again."""
    former = read_version(host)
    backup = max(BACKUP_NAME.findall(host.run("sora-admin backup; sora-admin restore --list")))
    host.run("cp -p /etc/sora.toml /root/")
    upgrade = f"{install}; dpkg --compare-versions $(sora-admin version) gt {former}"
    run_while_mail_arrives(host, UPGRADE_PAGE.name, upgrade)
    run_step(host, "quickstart runs again", "sora-admin quickstart example.org --yes")
    export, *later = (block.text for block in list_own_blocks(ROLLBACK_PAGE))
    for script in (export, "cp -p /root/sora.toml /etc/", *later):
        script = BACKUP_NAME.sub(backup, script).replace("VERSION_amd64", "*")
        run_step(host, f"{ROLLBACK_PAGE.name}: {script.splitlines()[0]}", script)
    check = f"test $(sora-admin version) = {former}; sora-admin restore --check"
    run_while_mail_arrives(host, "the previous release has all mail, and reads its backup", check)
    run_while_mail_arrives(host, f"{UPGRADE_PAGE.name} again", f"{upgrade}; sora-admin backup")


def upgrade_with_pip(host: CleanDebian) -> None:
    """Follow the guide for pip, and check that the extras have stayed."""
    check, install = (block.text for block in list_blocks(UPGRADE_PAGE.read_text()) if "sora-next" in block.text)
    host.run(f"cd /root/sora\n{check}", downloads=True)
    run_while_mail_arrives(
        host, "/opt/sora is made anew", f"{install}/opt/sora/bin/python -c 'import lz4, annotationlib'"
    )


def try_firms_servers(host: CleanDebian, title: str, python: str = "/usr/lib/sora/bin/python") -> None:
    """Sign in by LDAPS, and send to a relay. Only the host's certificates have the authority of both."""
    run_step(host, f"LDAPS and the relay are trusted {title}", f"{SCENES}; try_firms_servers {python}")


def try_own_runtime(host: CleanDebian) -> str:
    """Check which OpenSSL serves and what updates it, and that root's variables for Python have no effect."""
    return host.run(f"cd /root/sora\n{SCENES}; try_own_runtime", downloads=True)


def upgrade_debian(host: CleanDebian, codename: str) -> None:
    """Follow the guide to the next Debian, while sora runs."""
    _, rebuild = list_own_blocks(UPGRADE_PAGE)
    # After this, only sora's package keeps the former PostgreSQL from `autoremove`.
    host.run("pg_dropcluster --stop 15 main")
    pid = host.run(f"echo {SERVER_PID}").strip()
    host.run(UPGRADE_SYSTEM.format(codename=codename), downloads=True)
    # Debian leaves the former Postfix running, which cannot talk to its new programs.
    host.run("systemctl restart postfix")
    unchanged = f"test {SERVER_PID} = {pid}; grep -x 15 /var/lib/sora/postgres/data/PG_VERSION"
    run_while_mail_arrives(host, f"the system has {codename}, and sora goes on", unchanged)
    host.shut_down()
    host.boot()
    converted = "systemctl start sora; sora-admin backup; grep -vx 15 /var/lib/sora/postgres/data/PG_VERSION"
    run_while_mail_arrives(host, "the database is converted after a reboot", converted)
    try_firms_servers(host, "before the rebuild")
    host.run(f"cd /root/sora\n{rebuild.text}", downloads=True)
    removal = "apt-get remove -y postgresql-15; apt-get autoremove -y; systemctl restart sora"
    run_while_mail_arrives(host, "the former PostgreSQL is not needed", removal)
    try_firms_servers(host, "after the rebuild")


def main() -> None:
    """Run all steps on a new system; exit with the output of the first that fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("debian", nargs="?", default=platform.freedesktop_os_release()["VERSION_CODENAME"])
    parser.add_argument("--next-debian", metavar="CODENAME", help="then upgrade Debian 12 to this release")
    parser.add_argument("--pip", action="store_true", help="upgrade an installation with pip instead of the package")
    options = parser.parse_args()
    require_programs()
    build, install = list_own_blocks(UPGRADE_PAGE)[0].text.splitlines()
    with tempfile.TemporaryDirectory(prefix="sora-debian-") as folder:
        host = CleanDebian(Path(folder, "root"), options.debian)
        try:
            if options.pip:
                set_up_previous_release(host, INSTALL_WITH_PIP, "true")
                upgrade_with_pip(host)
            else:
                set_up_previous_release(host, list_own_blocks(HOST_PAGE)[0].text, build)
                upgrade_and_roll_back(host, install)
                try_own_runtime(host)
            run_step(host, "the firm's servers start", f"{SCENES}; start_firms_servers")
            try_firms_servers(host, "after the upgrade", *["/opt/sora/bin/python"] * options.pip)
            if options.next_debian:
                upgrade_debian(host, options.next_debian)
        except ProgramFailed as error:
            sys.exit(f"FAILS    {error}")
        finally:
            host.shut_down()


if __name__ == "__main__":
    main()
