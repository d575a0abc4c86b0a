"""A clean Debian in a folder, which systemd-nspawn runs: either with the network, or booted and without it."""

import os
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.documentation.terminal import run_with_answers
from tests.support.programs import ProgramFailed, die_with_parent

NEEDED_PROGRAMS: Final = ("debootstrap", "git", "systemd-nspawn")
TIME_MAX: Final = 1800.0
"""Seconds for one script."""
BOOT_TIME_MAX: Final = 180.0
_CERTIFICATES: Final = "/etc/host-certificates.crt"
_ENVIRONMENT: Final = (
    *("env", "-i", "HOME=/root", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"),
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "AWS_EC2_METADATA_DISABLED=true",
    # A mirror of packages may have a certificate that only this host trusts.
    f"PIP_CERT={_CERTIFICATES}",
)
_SHELL: Final = ("bash", "-o", "pipefail", "-ec")


class CleanDebian:
    """A minimal Debian. It has systemd if it is bootable."""

    def __init__(self, root: Path, source: str, *, is_bootable: bool = True) -> None:
        """`source` is the code name of a release, or a folder that debootstrap has filled."""
        self.root = root
        self._name = f"sora-{os.getpid()}-{root.name}"
        self._container: subprocess.Popen[bytes] | None = None
        self.pid = ""
        """The process of its systemd."""
        if Path(source).is_absolute():
            _run("cp", "-a", source, str(root))
        else:
            additions = ["--include=systemd-sysv,dbus,ca-certificates"] if is_bootable else []
            _run("debootstrap", "--variant=minbase", *additions, source, str(root))
        if not is_bootable:
            # Packages must not start their services, because the network is that of the host.
            (root / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
            (root / "usr/sbin/policy-rc.d").chmod(0o755)
            (root / "etc/hosts").write_text(f"{Path('/etc/hosts').read_text()}\n127.0.1.1 {self._name}\n")
        shutil.copyfile("/etc/ssl/certs/ca-certificates.crt", root / _CERTIFICATES.lstrip("/"))
        (root / "etc/dpkg/dpkg.cfg.d/without-sync").write_text("force-unsafe-io\n")
        (root / "etc/hostname").write_text("mail.example.org\n")

    @property
    def _nspawn(self) -> list[str]:
        machine = f"--machine={self._name}"
        return ["systemd-nspawn", "--quiet", f"--directory={self.root}", machine, "--register=no", "--keep-unit"]

    def check_nspawn(self) -> None:
        """Raise `ProgramFailed` if this machine cannot run containers at all."""
        _run(*self._nspawn, "--console=pipe", "true")

    def make_command(self, script: str, user: str = "root") -> list[str]:
        """Return the command that runs a script with the network, while the system is not booted."""
        # As on a real machine, /tmp is on the disk, /dev/shm has half of the memory, and no system call is filtered.
        switches = ["env", "SYSTEMD_NSPAWN_TMPFS_TMP=0", "SYSTEMD_SECCOMP=0"]
        options = ["--tmpfs=/dev/shm:mode=1777", "--capability=CAP_NET_ADMIN", "--as-pid2", "--console=pipe"]
        home = [] if user == "root" else [f"HOME=/home/{user}"]
        return [*switches, *self._nspawn, *options, f"--user={user}", *_ENVIRONMENT, *home, *_SHELL, script]

    def run_with_network(self, script: str) -> str:
        """Run a script as root while the system is not booted, and return its output. Raises `ProgramFailed`."""
        return _run(*self.make_command(script))

    def run(self, script: str, answers: Sequence[str] | None = None, *, downloads: bool = False) -> str:
        """Run a script as root in the booted system, and return its output. Raises `ProgramFailed`.

        `downloads`: the script has the network, but the services that it starts do not.
        """
        spaces = ["--mount", "--uts", "--ipc", "--pid", "--cgroup"] if downloads else ["--all"]
        return _run("nsenter", "--target", self.pid, *spaces, *_ENVIRONMENT, *_SHELL, script, answers=answers)

    def boot(self) -> None:
        """Start systemd in a network of its own, and wait until it has started the services."""
        self._container = subprocess.Popen(
            [*self._nspawn, "--private-network", "--console=passive", "--boot"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            preexec_fn=self._prepare_boot,  # noqa: PLW1509  calls nothing that takes a lock
        )
        children = Path(f"/proc/{self._container.pid}/task/{self._container.pid}/children")
        deadline = time.monotonic() + BOOT_TIME_MAX
        while True:
            try:
                self.pid = (children.read_text().split() or ["0"])[-1]
                self.run("systemctl is-active --quiet multi-user.target")
            except ProgramFailed:
                if time.monotonic() > deadline:
                    raise
                time.sleep(1)
            else:
                return

    def _list_control_groups(self) -> list[Path]:
        """Return groups below ours for this system. Two systemds in one group would end each other's services."""
        ours = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        mounts = (("", ""), ("unified", ""), ("systemd", "name=systemd"))
        groups = [Path(f"/sys/fs/cgroup/{mount}{ours[name]}") for mount, name in mounts if name in ours]
        return [group / self._name for group in groups if (group / "cgroup.procs").exists()]

    def _prepare_boot(self) -> None:
        die_with_parent()
        for group in self._list_control_groups():
            group.mkdir(exist_ok=True)
            (group / "cgroup.procs").write_text("0")

    def shut_down(self) -> None:
        """Shut the booted system down in order."""
        if self._container is not None:
            self._container.terminate()
            self._container.wait(BOOT_TIME_MAX)
            self._container = None
            for group in self._list_control_groups():
                for folder, _, _ in os.walk(group, topdown=False):
                    Path(folder).rmdir()


def _run(*command: str, answers: Sequence[str] | None = None) -> str:
    done = run_with_answers(command, answers, seconds=TIME_MAX)
    if done.returncode != 0:
        raise ProgramFailed(f"{command[-1]}\nended with status {done.returncode}:\n{done.stdout[-4000:]}")
    return done.stdout
