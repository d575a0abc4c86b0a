"""Compares a released commit with the checkout: `python -m tests.compatible [--calls PATTERN] [COMMIT]`."""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.compatible.differences import read_accepted, report_differences
from tests.compatible.installations import FIRST_RELEASE
from tests.documentation.upgrade import PREVIOUS_RELEASE
from tests.support.host_guard import CHECKOUT, install_guard

RELEASES: Final = CHECKOUT / "build/releases"
"""Keeps a clone of each release, and the last recordings."""


def install_release(name: str) -> Path:
    """Return a clone of a commit with its virtual environment. The folder's name is the commit's id."""
    command = ["git", "rev-parse", "--quiet", "--verify", f"{name}^{{commit}}"]
    if not (commit := subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()):
        sys.exit(f"this repository has no commit {name}; a shallow clone needs `git fetch --unshallow`")
    clone = RELEASES / commit
    if not clone.exists():
        subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", CHECKOUT, clone], check=True)
    subprocess.run(["git", "checkout", "--quiet", commit], cwd=clone, check=True)
    subprocess.run(["make", "--silent", ".venv/.ready-to-run"], cwd=clone, check=True)
    return clone


def install_first_release(release: Path) -> Path | None:
    """Return a clone of the release that fills the upgraded installation; None if the compared one is older."""
    command = ["git", "merge-base", "--is-ancestor", FIRST_RELEASE, release.name]
    return None if subprocess.run(command, check=False).returncode else install_release(FIRST_RELEASE)


def compare_with_release(release: Path, first: Path | None, pattern: str) -> int:
    """Record both versions side by side, print their differences, and return how many are not accepted."""
    outputs = {release: release.with_suffix(".old.json"), CHECKOUT: release.with_suffix(".new.json")}
    published = release / "tests/published/interface.txt"
    command = [sys.executable, "-m", "tests.compatible.recording"]
    recorders = [
        subprocess.Popen([*command, checkout, published, output, pattern, first or ""])
        for checkout, output in outputs.items()
    ]
    if any(recorder.wait() for recorder in recorders):
        sys.exit("a version could not be recorded")
    old, new = (json.loads(output.read_text()) for output in outputs.values())
    if not any(": " in name for name in old):
        sys.exit(f"no call matches {pattern}")
    return report_differences(old, new, read_accepted(release.name))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.compatible", description=__doc__)
    parser.add_argument("--calls", default="*", help="a shell pattern for the calls, such as 'firm: operator: *alias*'")
    parser.add_argument("commit", nargs="?", default=PREVIOUS_RELEASE, help="the release (the previous one)")
    options = parser.parse_args()
    release = install_release(options.commit)
    first = install_first_release(release)
    install_guard()
    return 1 if compare_with_release(release, first, options.calls) else 0


if __name__ == "__main__":
    sys.exit(main())
