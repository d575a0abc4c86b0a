"""A state directory as the server's first start leaves it, created once for a test run and copied for each test server.

Creating PostgreSQL's data and all tables takes longer than starting and stopping the server.
"""

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.once_per_run import make_once
from tests.support.programs import free_ports
from tests.support.server import start_sora, stop_sora

_CONFIGURATION = """
[process]
workers = 0
# The copies get no objects, so the database must not know a segment among them.
[catalogue]
enabled = false
[embedded]
state = "{state}"
[servers.pop3]
addr = "127.0.0.1:{port}"
"""


def make_state(place: Path) -> None:
    """Create a state directory with an embedded PostgreSQL and no accounts."""
    home = make_once("state", _run_first_start) / "state" / "postgres"
    (place / home.name).mkdir(parents=True, mode=0o700)
    for source in home.iterdir():
        target = place / home.name / source.name
        if source.name == "data":
            subprocess.run(["cp", "-a", source, target], check=True)
        elif source.name.startswith("binaries-"):
            subprocess.run(["cp", "-al", source, target], check=True)
    shutil.copystat(home, place / home.name)
    owner = home.stat()
    os.chown(place / home.name, owner.st_uid, owner.st_gid)


def _run_first_start(directory: Path) -> None:
    """Start and stop a server whose state directory is `state` in a directory."""
    [port] = free_ports(1)
    state, config, log = (directory / name for name in ("state", "sora.toml", "log"))
    config.write_text(_CONFIGURATION.format(state=state, port=port))
    stop_sora(start_sora(config, log, ports=[port]))
