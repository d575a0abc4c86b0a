"""Runs the checks and all tests, first with only what the README names: `.ci/run`."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.contained import FAILED_LOGS
from tests.documentation.clean_debian import CleanDebian
from tests.support.needs import NEEDS, list_packages
from tests.support.programs import CHECKOUT, ProgramFailed

RELEASE: Final = "bookworm"
"""Debian 12 has the oldest Python that sora supports."""
README_PACKAGES: Final = "git make python3 python3-venv"
USER: Final = "newcomer"
CLONE: Final = f"/home/{USER}/a clone/sora"
"""The space finds commands that do not quote a path."""
INSTALL: Final = "apt-get install -qq --no-install-recommends"
FIRST_MAIL: Final = "python3 -m tests.ci.first_mail"
STEP_TIME_MAX: Final = "65m"


class StepRunner:
    """Runs one step after the other, and adds up their results."""

    def __init__(self) -> None:
        self.failed_steps: list[str] = []
        self.remarks: list[str] = []
        self._counts: Counter[str] = Counter()

    def run_step(self, title: str, command: Sequence[str]) -> None:
        """Run a command, and pass its output on."""
        print(f"\n### {title}", flush=True)
        start, limited = time.monotonic(), ["timeout", "--foreground", "--kill-after=1m", STEP_TIME_MAX, *command]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(limited, errors="replace", **streams) as process:
            try:
                for line in process.stdout:
                    print(line, end="", flush=True)
                    if line.startswith("failed: "):
                        self.remarks.append(line.rstrip())
                    if line.startswith(("PASSED (", "FAILED (")):
                        self._counts.update({name: int(count) for name, count in re.findall(r"(\w+)=(\d+)", line)})
                process.wait()
            finally:
                process.terminate()
        print(f"### {'failed' if process.returncode else 'passed'} after {time.monotonic() - start:.0f} s", flush=True)
        if process.returncode:
            self.failed_steps.append(title)

    def print_summary(self) -> None:
        """Print the remarks, the failed tests and steps, and the sum of trial's closing lines."""
        print(*self.remarks, sep="\n")
        for title in self.failed_steps:
            print(f"This step failed: {title}")
        counts = self._counts
        passed, failed = counts["successes"] + counts["expectedFailures"], counts["failures"] + counts["errors"]
        print(f"{passed} passed, {failed} failed, {counts['skips']} skipped")


def install_host_programs() -> None:
    """Install what makes the minimal Debian, and what `make check` needs, if this process may do that."""
    packages = {"debootstrap": "debootstrap", "systemd-nspawn": "systemd-container", "npm": "npm"}
    missing = [package for program, package in packages.items() if shutil.which(program) is None]
    if missing and os.geteuid() == 0 and shutil.which("apt-get"):
        script = f"apt-get update -qq; DEBIAN_FRONTEND=noninteractive {INSTALL} {' '.join(missing)}"
        subprocess.run(["sh", "-c", script], stdout=subprocess.DEVNULL, check=False)


def make_minimal_debian(root: Path) -> CleanDebian:
    """Return a Debian with a clone. Raises `ProgramFailed` or `OSError` if none can be made."""
    if os.geteuid() != 0:
        raise PermissionError("that needs root")
    if not (CHECKOUT / ".git").exists():
        raise FileNotFoundError("that needs a git repository to clone")
    debian = CleanDebian(root, RELEASE, is_bootable=False)
    debian.check_nspawn()
    clone = root / CLONE.lstrip("/")
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", CHECKOUT, clone], check=True)
    if changes := subprocess.check_output(["git", "diff-index", "--binary", "HEAD"]):
        subprocess.run(["git", "apply"], input=changes, cwd=clone, check=True)
    return debian


def run_on_debian(steps: StepRunner, debian: CleanDebian) -> None:
    """Run the README's commands as the ordinary user and, if they work, all tests as root with all programs."""

    def run_script(title: str, script: str, user: str = "root") -> None:
        steps.run_step(title, debian.make_command(f"cd '{CLONE}'; {script}", user))
        if (logs := debian.root / CLONE.lstrip("/") / FAILED_LOGS).is_dir():
            shutil.copytree(logs, FAILED_LOGS, dirs_exist_ok=True)

    run_script(f"install {README_PACKAGES}", f"{INSTALL} {README_PACKAGES} >/dev/null")
    run_script("add an ordinary user", f"useradd {USER}; chown -R {USER}: ~{USER}")
    run_script("make run, as an ordinary user", FIRST_MAIL, USER)
    run_script("make test, as an ordinary user", "make test", USER)
    if steps.failed_steps:
        return
    packages, libraries = (" ".join(names) for names in list_packages(NEEDS))
    installation = f"chown -R root: ..; {INSTALL} {packages} >/dev/null; .venv/bin/pip install --quiet {libraries}"
    run_script("install the optional programs", installation)
    for target in ("test", "test-long"):
        run_script(f"make {target}, as root with all programs", f"make {target} ARGS=--no-skips")


def run_directly(steps: StepRunner) -> None:
    """Run the README's commands and the long tests with the programs that this machine has."""
    steps.remarks.append("No minimal Debian could be made, so this run has not tested the README's requirements.")
    steps.run_step("make run", [*FIRST_MAIL.split(), "--beside-others"])
    for target in ("test", "test-long"):
        steps.run_step(f"make {target}", ["make", target])


def main() -> int:
    """Run all steps, and return the exit status."""
    steps = StepRunner()
    install_host_programs()
    with tempfile.TemporaryDirectory(prefix="sora-ci-", dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        print(f"### make a minimal Debian ({RELEASE})", flush=True)
        try:
            debian = make_minimal_debian(Path(folder, "root"))
        except (ProgramFailed, OSError) as error:
            print(f"No minimal Debian can be made here: {error}\nThe commands run directly on this machine instead.")
            run_directly(steps)
        else:
            run_on_debian(steps, debian)
    steps.run_step("make check", ["make", "check"])
    steps.print_summary()
    return 1 if steps.failed_steps else 0


if __name__ == "__main__":
    # An exception lets the running step end, and removes the Debian.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    sys.exit(main())
