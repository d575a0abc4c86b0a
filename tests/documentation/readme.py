"""Follows the first pages of the manual on a clean Debian, and then the package through its life.

`python -m tests.documentation.readme [bookworm | trixie | FOLDER]`, as root. It tests the last commit, and downloads
packages. The README has the same commands as these pages.
"""

import argparse
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from typing import Final

from tests.documentation.clean_debian import NEEDED_PROGRAMS, CleanDebian
from tests.documentation.host_mail import PASSWORD
from tests.documentation.machines import follow_guides
from tests.documentation.pages import CLEAN_DEBIAN, ON_MACHINES, CodeBlock, has_shape, list_blocks, write_outputs
from tests.support.programs import CHECKOUT, ProgramFailed

MAIL: Final = "python3 /root/sora/tests/documentation/host_mail.py"
SERVER_PID: Final = "$(systemctl show --property=MainPID --value sora)"
TRIAL_PAGE: Final = CHECKOUT / "docs/start/try-it.md"
DOMAIN_PAGE: Final = CHECKOUT / "docs/operate/domains.md"
RESTORE_PAGE: Final = CHECKOUT / "docs/operate/restore-host.md"
MOVE_PAGE: Final = CHECKOUT / "docs/operate/move-host.md"
HOST_PAGE: Final = CHECKOUT / "docs/start/first-host.md"

PREPARE_FOR_NO_NETWORK: Final = """
apt-get install -y --no-install-recommends lintian
apt-get install -y --no-install-recommends --download-only rspamd redis-server unbound postsrsd
make .venv/.ready-to-run
"""
CHECK_LINKS: Final = r"""
mkdir /root/unpacked; dpkg-deb --extract dist/sora_*.deb /root/unpacked; cd /root/unpacked/usr/share/doc/sora
ls README.md CHANGELOG.md
grep -rPo --include='*.md' '\]\(\K[^):# ]+(?=[#)])' . | while IFS=: read -r page link; do ls "${page%/*}/$link"; done
"""
TRY_SERVER: Final = """
timeout 300 {command} > /root/run.log 2>&1 & server=$!
until grep -q demo@example.org /root/run.log; do kill -0 $server || {{ cat /root/run.log; exit 1; }}; sleep 1; done
sleep 3; cat /root/run.log
kill $server; wait $server || true
"""
EMPTY_HOST: Final = """
cd /; cp /etc/sora/backup-key /root/
systemctl disable --now sora sora-backup.timer sora-doctor.timer
cp /etc/postfix/main.cf.old /etc/postfix/main.cf; cp /etc/postfix/master.cf.old /etc/postfix/master.cf
rm -r /etc/sora.toml /etc/sora /var/lib/sora /var/lib/rspamd/dkim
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
    "mail comes in": f"touch /root/stop; {MAIL} receive /root/stop > /root/count; {MAIL} expect $(cat /root/count)",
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
        systemctl is-active sora sora-backup.timer sora-doctor.timer
        {MAIL} expect $(cat /root/count)
    """,
}
"""Scripts that run one after the other on the host that the installation has set up."""


def run_step(
    host: CleanDebian, title: str, script: str, *, has_network: bool = False, answers: Sequence[str] | None = None
) -> str:
    """Run a script in the checkout, print its title and its duration, and return its output."""
    start, script = time.monotonic(), f"cd /root/sora\n{script}"
    printed = host.run_with_network(script) if has_network else host.run(script, answers)
    print(f"works    {title} ({time.monotonic() - start:.0f} s)", flush=True)
    return printed


def list_own_blocks(page: Path) -> list[CodeBlock]:
    """Return the blocks of a page that are to run here."""
    return [block for block in list_blocks(page.read_text()) if CLEAN_DEBIAN in block.notes]


def compare_output(page: Path, printed: str, *, may_write: bool) -> None:
    """Compare an output with that of a page's last block for this test. Raises `ProgramFailed`."""
    shown = list_own_blocks(page)[-1].output
    assert shown is not None
    if has_shape(printed, shown.text):
        return
    if not may_write:
        raise ProgramFailed(f"{page.name}: the command printed:\n{printed}but the page shows:\n{shown.text}")
    write_outputs(page, [(shown, printed)])


def follow_pages(host: CleanDebian, *, may_write: bool) -> None:
    """Run the documented commands: first those that download, and then the others on the booted system."""
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", CHECKOUT, host.root / "root/sora"], check=True)
    (trial,), (installation, _) = list_own_blocks(TRIAL_PAGE), list_own_blocks(HOST_PAGE)
    for command in installation.text.splitlines():
        run_step(host, command, command, has_network=True)
    run_step(host, "the downloads for later steps", PREPARE_FOR_NO_NETWORK, has_network=True)
    run_step(host, "lintian finds no error", "lintian --fail-on error dist/sora_*.deb", has_network=True)
    run_step(host, "the links of the packaged pages have targets", CHECK_LINKS, has_network=True)
    host.boot()
    printed = run_step(host, TRIAL_PAGE.name, TRY_SERVER.format(command=trial.text.strip()))
    compare_output(TRIAL_PAGE, printed, may_write=may_write)
    set_up_host(host, may_write=may_write)


def set_up_host(host: CleanDebian, *, may_write: bool) -> None:
    """Run quickstart for two domains on the booted system."""
    quickstart = list_own_blocks(HOST_PAGE)[-1]
    printed = run_step(host, HOST_PAGE.name, quickstart.text, answers=quickstart.answers)
    compare_output(HOST_PAGE, printed, may_write=may_write)
    for block in list_own_blocks(DOMAIN_PAGE):
        run_step(host, DOMAIN_PAGE.name, block.text, answers=block.answers)
    host.run(f"echo {quote(PASSWORD)} | sora-admin accounts update --email ann@example.org --password-stdin")


def restore_host(host: CleanDebian, *, may_write: bool) -> None:
    """Take everything except its backups from the host, and restore it."""
    run_step(host, "the host is lost", f"systemctl start sora-backup{EMPTY_HOST}")
    (block,) = list_own_blocks(RESTORE_PAGE)
    compare_output(
        RESTORE_PAGE, run_step(host, RESTORE_PAGE.name, block.text, answers=block.answers), may_write=may_write
    )
    # The restore has started this backup, which would refuse that of the next guide.
    run_step(host, "the restored host is backed up", "systemctl start sora-backup")


def move_host(host: CleanDebian) -> None:
    """Follow the guide for a move, up to its restore. The same system serves as the new host."""
    for block in list_blocks(MOVE_PAGE.read_text()):
        if CLEAN_DEBIAN in block.notes:
            run_step(host, "the new host is empty", EMPTY_HOST)
            run_step(host, MOVE_PAGE.name, block.text, answers=block.answers)
            break
        if block.language == "sh" and ON_MACHINES not in block.notes:
            host.run(block.text)
    run_step(host, "the move has lost no mail", f"{MAIL} expect $(cat /root/count)")


def require_programs() -> None:
    """Exit unless this machine can make a clean Debian."""
    if missing := [program for program in NEEDED_PROGRAMS if shutil.which(program) is None]:
        sys.exit(f"{', '.join(missing)} not found: apt-get install debootstrap git systemd-container")


def main(source: str, *, may_write: bool) -> None:
    """Run all steps on a new system; exit with the output of the first that fails."""
    require_programs()
    with tempfile.TemporaryDirectory(prefix="sora-debian-") as folder:
        host = CleanDebian(Path(folder, "root"), source)
        try:
            follow_pages(host, may_write=may_write)
            for title, script in LIFE.items():
                if title == "reboot":
                    host.shut_down()
                    host.boot()
                run_step(host, title, script)
            restore_host(host, may_write=may_write)
            move_host(host)
            host.shut_down()
            follow_guides(Path(folder), source, next(host.root.glob("root/sora/dist/sora_*.deb")))
        except ProgramFailed as error:
            sys.exit(f"FAILS    {error}")
        finally:
            host.shut_down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("debian", nargs="?", default=platform.freedesktop_os_release()["VERSION_CODENAME"])
    parser.add_argument("--write", action="store_true", help="write differing outputs into the pages")
    options = parser.parse_args()
    main(options.debian, may_write=options.write)
