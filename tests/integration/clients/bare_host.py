"""Runs a command in an isolated host: `python -m tests.integration.clients.bare_host FOLDER COMMAND ...`, as root.

The host has its own processes and a network with only a loopback interface. Writes to `/etc`, `/var`, `/run` and
`/home` go to FOLDER. All its processes end with the command.
"""

import fcntl
import os
import signal
import socket
import struct
import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.support.host_guard import HOST_PATH, PROGRAMS_VARIABLE

UNSHARE: Final = (
    "unshare",
    "--mount",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
    "--propagation=private",
)
OVERLAID: Final = ("/etc", "/var")
EMPTY: Final = ("/run",)
_SIOCSIFFLAGS: Final = 0x8914
_IFF_UP: Final = 1


def make_isolated_command(folder: Path, *command: str) -> list[str]:
    """Return the command line that runs a command in an isolated host."""
    return [*UNSHARE, sys.executable, "-m", "tests.integration.clients.bare_host", str(folder), *command]


def prepare_host(folder: Path) -> None:
    """Mount the writable overlays and bring up the loopback interface."""
    layers = folder / "layers"
    layers.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", layers], check=True)
    for path in OVERLAID:
        upper, work = (layers / f"{path.strip('/')}-{kind}" for kind in ("upper", "work"))
        upper.mkdir()
        work.mkdir()
        options = f"lowerdir={path},upperdir={upper},workdir={work}"
        subprocess.run(["mount", "-t", "overlay", "overlay", "-o", options, path], check=True)
    for path in EMPTY:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", path], check=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as loopback:
        fcntl.ioctl(loopback, _SIOCSIFFLAGS, struct.pack("16sh", b"lo", _IFF_UP) + bytes(22))


if __name__ == "__main__":
    # This host is the test's own, so it may use all programs.
    os.environ["PATH"] = HOST_PATH
    os.environ.pop(PROGRAMS_VARIABLE, None)
    prepare_host(Path(sys.argv[1]))
    if os.path.exists("/etc/sora.toml"):
        # An overlay shows the files that the guard has hidden.
        sys.exit("sora is set up on this machine")
    # The first process of the host must reap orphans, or `service` waits for them to end. A child does the work.
    child = os.posix_spawnp(sys.argv[2], sys.argv[2:], os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    while (ended := os.wait())[0] != child:
        pass
    sys.exit(os.waitstatus_to_exitcode(ended[1]))
