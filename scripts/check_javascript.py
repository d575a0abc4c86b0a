"""Runs ESLint and tsc on the JavaScript files in src/sora and docs/site, except those in javascript/unchecked.txt.

Node is needed only if there is such a file. The tools are then installed into build/javascript-tools.
"""

import json
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Collection
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
SOURCES: Final = Path("src/sora")
SITE: Final = Path("docs/site")
SETTINGS: Final = Path("scripts/javascript")
UNCHECKED: Final = SETTINGS / "unchecked.txt"
TOOLS: Final = ROOT / "build/javascript-tools"


def list_scripts() -> set[Path]:
    """Return all JavaScript files of the product and of its site."""
    paths = (path for folder in (SOURCES, SITE) for path in (ROOT / folder).rglob("*"))
    return {path.relative_to(ROOT) for path in paths if path.suffix in (".js", ".mjs")}


def read_unchecked() -> set[Path]:
    """Return the files that are listed as unchecked."""
    return {SOURCES / line for line in (ROOT / UNCHECKED).read_text().splitlines() if not line.startswith("#")}


def select_new_scripts(scripts: set[Path], listed: set[Path]) -> list[Path]:
    """Return the scripts that are not listed, and are no listed file that has moved to another folder.

    If more files have appeared with a name than have vanished, the moved ones are unknown, and all count as new.
    """
    vanished = Counter(path.name for path in listed - scripts)
    appeared = Counter(path.name for path in scripts - listed)
    return sorted(path for path in scripts - listed if appeared[path.name] > vanished[path.name])


def find_deleted_names(scripts: set[Path], listed: set[Path]) -> list[str]:
    """Return the names that the list has more often than the sources. A new file could otherwise inherit the line."""
    return sorted(Counter(path.name for path in listed) - Counter(path.name for path in scripts))


def select_type_errors(output: str, unchecked: Collection[Path]) -> list[str]:
    """Return tsc's messages, except those about unchecked files, which it reads because new files import them."""
    messages = re.findall(r"^\S.*(?:\n .*)*", output, re.MULTILINE)
    return [message for message in messages if Path(message.partition("(")[0]) not in unchecked]


def install_tools() -> None:
    """Copy the settings of the tools, and install the versions of the lock file unless they are installed."""
    shutil.copytree(ROOT / SETTINGS, TOOLS, dirs_exist_ok=True)
    lock, installed = TOOLS / "package-lock.json", TOOLS / "node_modules/installed-lock.json"
    if not installed.exists() or installed.read_bytes() != lock.read_bytes():
        if subprocess.call(["npm", "ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=TOOLS):
            sys.exit("npm could not install ESLint and tsc")
        shutil.copy(lock, installed)


def run_eslint(scripts: Collection[Path]) -> bool:
    """Print ESLint's findings, and return whether it has none."""
    options = ["--config", str(TOOLS / "eslint.config.js"), "--max-warnings=0"]
    return subprocess.call([TOOLS / "node_modules/.bin/eslint", *options, *scripts], cwd=ROOT) == 0


def run_tsc(scripts: Collection[Path], unchecked: Collection[Path]) -> bool:
    """Print tsc's findings, and return whether it has none."""
    project = {"extends": "./tsconfig.base.json", "files": [str(ROOT / path) for path in scripts]}
    (TOOLS / "tsconfig.json").write_text(json.dumps(project))
    command = [str(TOOLS / "node_modules/.bin/tsc"), "--project", str(TOOLS), "--pretty", "false"]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    errors = select_type_errors(done.stdout, unchecked)
    for error in errors:
        print(error)
    has_crashed = done.returncode != 0 and not done.stdout
    return not (errors or has_crashed)


def main() -> None:
    """Check the new files, and exit with a message if that fails."""
    scripts, listed = list_scripts(), read_unchecked()
    if deleted := find_deleted_names(scripts, listed):
        sys.exit(f"remove the deleted files from {UNCHECKED}: {', '.join(deleted)}")
    new = select_new_scripts(scripts, listed)
    if not new:
        return
    if not (shutil.which("node") and shutil.which("npm")):
        sys.exit(f"ESLint and tsc must check {new[0]}: install Node.js 26 or newer, with npm")
    install_tools()
    if not all([run_eslint(new), run_tsc(new, scripts.difference(new))]):
        sys.exit("the JavaScript files have the faults above")


if __name__ == "__main__":
    main()
