"""Asks git which files a change has touched. `tests.ci` uses this before anything is installed."""

import subprocess
import sys

from tests.support.programs import CHECKOUT


def _ask_git(*words: str) -> str:
    """Return what git prints, which is nothing if it fails."""
    done = subprocess.run(["git", *words], cwd=CHECKOUT, capture_output=True, text=True, check=False)
    return "" if done.returncode else done.stdout.strip()


def find_base(name: str = "") -> str:
    """Return the commit from which a change starts. Ends the program if git does not know it.

    Without a name, the change is all that has not been pushed. If there is nothing, it is the last commit.
    """
    if name:
        return _ask_git("merge-base", "HEAD", name) or sys.exit(f"git finds no commit that HEAD and {name} share")
    pushed = _ask_git("merge-base", "HEAD", "@{upstream}") or find_base("HEAD")
    return pushed if list_changed_files(pushed) else _ask_git("rev-parse", "HEAD~") or pushed


def list_changed_files(base: str) -> list[str]:
    """Return the paths that differ from a commit, also new and deleted ones, relative to the checkout."""
    tracked = _ask_git("diff", "-z", "--name-only", "--no-renames", base)
    untracked = _ask_git("ls-files", "-z", "--others", "--exclude-standard")
    return sorted(filter(None, f"{tracked}\0{untracked}".split("\0")))


def count_commits() -> int:
    """Return the number of commits up to HEAD, or 0 without git's history."""
    return int(_ask_git("rev-list", "--count", "HEAD") or 0)
