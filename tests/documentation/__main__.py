"""Runs the commands of the guides as a person would paste them, and compares their output: `make test-docs`, as root.

They run in an isolated host (`tests.integration.clients.bare_host`) without a network and without systemd.
`scenes.sh` sets it up. docs/develop/manual.md explains the comments with which a page controls the test.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.documentation.pages import (
    CLEAN_DEBIAN,
    GUIDES,
    IN_CONTAINERS,
    ON_MACHINES,
    CodeBlock,
    has_shape,
    list_blocks,
    write_outputs,
)
from tests.documentation.terminal import run_with_answers
from tests.integration.clients.bare_host import make_isolated_command
from tests.support.programs import BIN, CHECKOUT, environment

SCENES: Final = Path(__file__).with_name("scenes.sh")
TIME_MAX: Final = 300.0
"""Seconds for one block."""
OTHER_NOTES: Final = {"not run", CLEAN_DEBIAN, IN_CONTAINERS, ON_MACHINES}
"""The notes of blocks that do not run on this host."""


class BlockFailed(Exception):
    """Commands have ended with another exit code than the page expects."""


def run_block(block: CodeBlock, folder: Path) -> str:
    """Run the scene of a block and its commands, and return their output. Raises `BlockFailed`."""
    if "test" in block.notes:
        run_checked(block.preparation, folder)
    if block.language != "sh":
        return ""
    return run_checked(block.text, folder, block.answers, int(block.notes.get("exit code", 0)))


def run_checked(script: str, folder: Path, answers: Sequence[str] | None = None, exit_code: int = 0) -> str:
    """Run a script, and return its output. Raises `BlockFailed`."""
    values = {**environment(folder), "BASH_ENV": str(SCENES), "PYTHONUNBUFFERED": "1"}
    values["PATH"] = f"{BIN}{os.pathsep}{values['PATH']}"
    done = run_with_answers(["bash", "-ec", script], answers, seconds=TIME_MAX, folder=folder, variables=values)
    if done.returncode != exit_code:
        raise BlockFailed(f"{script}\nended with exit code {done.returncode}:\n{done.stdout[-3000:]}")
    return done.stdout


def run_page(page: Path, folder: Path, *, may_write: bool) -> bool:
    """Run the blocks of a page on a fresh host, and tell whether all work as the page says."""
    blocks = [block for block in list_blocks(page.read_text()) if not OTHER_NOTES & block.notes.keys()]
    if not any(block.language == "sh" for block in blocks):
        return True
    changed: list[tuple[CodeBlock, str]] = []
    start, problems = time.monotonic(), []
    try:
        run_checked("reset_host", folder)
        for block in blocks:
            printed = run_block(block, folder) if block.language == "sh" or "test" in block.notes else ""
            if block.output is not None and not has_shape(printed, block.output.text):
                changed.append((block.output, printed))
                if not may_write:
                    problems.append(f"{block.text}printed:\n{printed}but the page shows:\n{block.output.text}")
    except BlockFailed as error:
        problems.append(str(error))
    if may_write:
        write_outputs(page, changed)
    verdict = "FAILS" if problems else "written" if changed else "works"
    print(f"{verdict:8} {page.name} ({time.monotonic() - start:.0f} s)", *problems, sep="\n", flush=True)
    return not problems


def main() -> int:
    """Run the chosen pages in a new host, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs="*", metavar="PAGE", help="the name of a guide, such as quotas; default: all")
    parser.add_argument("--write", action="store_true", help="write differing outputs into the pages")
    parser.add_argument("--home", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    guides = {page.stem: page for page in GUIDES}
    if unknown := set(options.pages) - guides.keys():
        parser.error(f"no guide is called {', '.join(sorted(unknown))}")
    if options.home is not None:
        run_checked("set_up_host", options.home)
        results = [run_page(guides[name], options.home, may_write=options.write) for name in options.pages or guides]
        return 0 if all(results) else 1
    if os.getuid() != 0:
        parser.error("only root can make a host")
    with tempfile.TemporaryDirectory(prefix="sora-docs-", ignore_cleanup_errors=True) as made:
        work = Path(made)
        work.chmod(0o755)
        home = work / "home"
        home.mkdir()
        inner = (sys.executable, "-m", "tests.documentation", "--home", str(home), *sys.argv[1:])
        return subprocess.run(make_isolated_command(work, *inner), cwd=CHECKOUT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
