"""Facts about the machine around the container. `etc/host/web-server.yaml` has the engine's side."""

import os
import re
from pathlib import Path
from typing import Final

WEB_SERVER_VARIABLE: Final = "SORA_WEB_SERVER"
WEB_SERVER_PLACES: Final = ("none", "machine", "container")
WEB_SERVER_STEP: Final = (
    f"write {WEB_SERVER_VARIABLE}=machine into .env (or =container, if the web server runs in one), "
    "and run `docker compose up --wait`"
)
SHARED_CERTIFICATES: Final = Path("/var/lib/sora-host/tls")
"""The copies for a web server. The folder has the same path on the machine; `etc/host/bin/run-service` fills it."""
EXEC_COMMAND: Final = "docker compose exec mail"
WEB_SERVER_ADVICE: Final = (
    f"`{EXEC_COMMAND} sora-admin web-server nginx` (or caddy, or traefik) prints the web server's settings, "
    "and the commands that install them."
)
NAME_SERVER_STEP: Final = "correct the machine's DNS servers and run `docker compose restart`"
"""The engine writes the container's `/etc/resolv.conf`."""
_NETWORK_ALIAS: Final = "sora-mail"
_DOCKER_NAME_SERVER: Final = "127.0.0.11"


def find_web_server_place() -> str:
    """Return where the web server runs according to `.env`: one of `WEB_SERVER_PLACES`."""
    return os.environ.get(WEB_SERVER_VARIABLE) or "none"


def format_upstream(address: str) -> str:
    """Return where the web server reaches the server that listens at an address of this container."""
    name = _NETWORK_ALIAS if find_web_server_place() == "container" else "127.0.0.1"
    return f"{name}:{address.rpartition(':')[2]}"


def find_name_server() -> str:
    """Return the address of the engine's name server, which knows the names of containers."""
    found = re.search(r"(?m)^nameserver\s+([\d.]+)\s*$", Path("/etc/resolv.conf").read_text("utf-8", "replace"))
    return found[1] if found else _DOCKER_NAME_SERVER
