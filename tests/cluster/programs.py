"""Finds the programs of a cell. `make cluster` runs this file before it installs anything."""

import shutil
import sys
from pathlib import Path
from typing import Final

_INSTALLATION: Final = {
    "etcd": "apt-get install etcd-server",
    "patroni": "apt-get install patroni python3-etcd",
    "openssl": "apt-get install openssl",
    "weed": "micromamba create -p ~/weed -c conda-forge seaweedfs, and add ~/weed/bin to PATH"
    " (micromamba is a single file from https://github.com/mamba-org/micromamba-releases)",
}


def find_postgres_programs() -> Path | None:
    """Return the folder with PostgreSQL's programs: Debian's newest, or that of the `pg_ctl` in PATH."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"), key=lambda path: float(path.parts[-3]))
    program = found[-1] if found else shutil.which("pg_ctl")
    return Path(program).resolve().parent if program else None


def list_missing_programs() -> list[str]:
    """Return a line for each program that is not installed, with the way to get it."""
    missing = {name: way for name, way in _INSTALLATION.items() if not shutil.which(name)}
    if find_postgres_programs() is None:
        missing["PostgreSQL"] = "apt-get install postgresql"
    return [f"{name} is missing: {way}" for name, way in missing.items()]


if __name__ == "__main__":
    sys.exit("\n".join(list_missing_programs()) or None)
