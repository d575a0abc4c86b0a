"""Builds the images with Podman, and follows the guides for containers: `make test-image`, as root.

Only the build has the network. The guides run in namespaces of their own, which `container_scenes.sh` fills with
another machine that plays the internet. No registry is needed: debootstrap makes the base image.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from tests.documentation.pages import GUIDES, IN_CONTAINERS, follow_block, list_blocks
from tests.documentation.terminal import run_with_answers
from tests.documentation.upgrade import PREVIOUS_RELEASE
from tests.support.programs import CHECKOUT, ProgramFailed

SCENES: Final = Path(__file__).with_name("container_scenes.sh")
PAGES: Final = {page.stem: page for page in GUIDES if f"<!-- {IN_CONTAINERS} -->" in page.read_text()}
TIME_MAX: Final = 3600.0
"""Seconds for one script."""
NEEDED_PROGRAMS: Final = (
    "debootstrap",
    "podman",
    "docker-compose",
    "dkimverify",
    "dnsmasq",
    "pebble",
    "smtp-sink",
    "rsync",
    "nginx",
    "caddy",
)
PACKAGES: Final = (
    "debootstrap podman runc netavark aardvark-dns iptables catatonit python3-dkim dnsmasq-base pebble postfix curl"
    " rsync nginx caddy"
)


def run_script(engine: Path, folder: Path, script: str, answers: Sequence[str] | None = None) -> str:
    """Run a script in a folder, print its duration, and return its output. Raises `ProgramFailed`."""
    start = time.monotonic()
    variables = {name: os.environ[name] for name in ("PATH", "TMPDIR") if name in os.environ}
    variables |= {"ENGINE": str(engine), "HOME": str(engine), "CHECKOUT": str(CHECKOUT), "BASH_ENV": str(SCENES)}
    variables |= {"PREVIOUS_RELEASE": PREVIOUS_RELEASE, "PYTHON": sys.executable}
    done = run_with_answers(["bash", "-eEc", script], answers, seconds=TIME_MAX, folder=folder, variables=variables)
    if done.returncode != 0:
        raise ProgramFailed(f"{script}\nended with status {done.returncode}:\n{done.stdout[-8000:]}")
    print(f"works    {script.splitlines()[0][:90]} ({time.monotonic() - start:.0f} s)", flush=True)
    return done.stdout


def follow_pages(engine: Path, names: Sequence[str]) -> None:
    """Follow some guides, each without containers and volumes at first. Raises `ProgramFailed`."""
    run_script(engine, engine, "set_up_machines")
    run = partial(run_script, engine, Path("/srv/clone"))
    for name in names:
        try:
            for block in list_blocks(PAGES[name].read_text()):
                if IN_CONTAINERS in block.notes:
                    follow_block(block, run)
            print(run("print_sizes"), end="")
        except ProgramFailed:
            print(run("print_logs"), end="")
            raise
        finally:
            run("remove_containers")


def main() -> int:
    """Build the images, run the chosen pages, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs="*", metavar="PAGE", help=f"{' or '.join(PAGES)}; default: all")
    parser.add_argument("--engine", type=Path, help="a folder that keeps the images for the next run")
    parser.add_argument("--no-build", action="store_true", help="use the images in that folder as they are")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.pages) - PAGES.keys():
        parser.error(f"no guide for containers is called {', '.join(sorted(unknown))}")
    if os.getuid() != 0:
        parser.error("only root can run the containers")
    if missing := [program for program in NEEDED_PROGRAMS if shutil.which(program) is None]:
        parser.error(f"{', '.join(missing)} not found: install Docker Compose 2 or newer, and {PACKAGES}")
    if options.inside:
        follow_pages(options.engine, options.pages or list(PAGES))
        return 0
    engine = (options.engine or Path(tempfile.mkdtemp())).absolute()
    engine.mkdir(exist_ok=True)
    if not options.no_build:
        run_script(engine, CHECKOUT, "unshare --mount bash -eEc build_images")
    inner = [sys.executable, "-m", __spec__.name, "--inside", "--engine", str(engine), *options.pages]
    namespaces = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "catatonit", "--"]
    return subprocess.run([*namespaces, *inner], cwd=CHECKOUT, check=False).returncode


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ProgramFailed as error:
        sys.exit(f"FAILS    {error}")
