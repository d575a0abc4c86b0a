"""One time of day for the test, sora, PostgreSQL, slapd and the object store, which the test can move forward.

Monotonic clocks do not move, so no timeout expires because days have passed.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

VARIABLE = "SORA_TEST_CLOCK"
DAY = 86_400


def restart_with_movable_clock() -> None:
    """Start this program again with `clock.c` preloaded, unless it has that already. Its children inherit it."""
    if VARIABLE in os.environ:
        return
    folder = Path(tempfile.mkdtemp(prefix="sora-clock-"))
    folder.chmod(0o755)
    changes = build_movable_clock(folder) | {"AWS_EC2_METADATA_DISABLED": "true"}
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | changes)  # noqa: S606


def build_movable_clock(folder: Path) -> dict[str, str]:
    """Compile `clock.c` in a folder, and return the variables that give a process this clock."""
    library, offset = folder / "clock.so", folder / "offset"
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    offset.write_bytes(bytes(8))
    offset.chmod(0o644)
    return {"LD_PRELOAD": str(library), VARIABLE: str(offset)}


def set_clock_offset(path: str, seconds: int) -> None:
    """Set the difference to the true time for the processes whose `VARIABLE` is `path`."""
    with open(path, "r+b", buffering=0) as file:
        file.write(seconds.to_bytes(8, sys.byteorder, signed=True))


def advance_clock(seconds: int) -> None:
    """Move the time of day of all processes forward."""
    path = os.environ[VARIABLE]
    set_clock_offset(path, int.from_bytes(Path(path).read_bytes(), sys.byteorder, signed=True) + seconds)
