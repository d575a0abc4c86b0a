"""The quick part of `etc/host/bin/check-health`: ends with 0 if all services run and the server is ready.

Its arguments are the services that the host does not need.

It runs twice a minute, so it avoids the imports of `supervisorctl`, `xmlrpc` and `sora-admin`. After a failure, the
script asks those programs, which decide and explain.
"""

import socket
import sys
from collections.abc import Container
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

from sora.app.control.client import ANSWER_TIMEOUT, find_server_problem

_CALL: Final = b"<methodCall><methodName>supervisor.getAllProcessInfo</methodName></methodCall>"
# The account is that of supervisord.conf.
_REQUEST: Final = b"POST /RPC2 HTTP/1.0\r\nAuthorization: Basic cm9vdDpyb290\r\nContent-Length: %d\r\n\r\n%b"


def are_all_running(answer: bytes, unneeded: Container[str] = ()) -> bool:
    """Tell whether the supervisor's HTTP answer lists services, and all except the unneeded ones run."""
    document = ET.fromstring(answer.partition(b"\r\n\r\n")[2])  # noqa: S314  only root can write to that socket
    states = {
        service.findtext("member[name='statename']/value/string")
        for service in document.iterfind(".//struct")
        if service.findtext("member[name='name']/value/string", "") not in unneeded
    }
    return states == {"RUNNING"}


def _ask_supervisor() -> bytes:
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as answer:
        connection.settimeout(ANSWER_TIMEOUT)
        connection.connect("/run/supervisor.sock")
        connection.sendall(_REQUEST % (len(_CALL), _CALL))
        return answer.read()


if __name__ == "__main__":
    is_running = are_all_running(_ask_supervisor(), sys.argv[1:])
    sys.exit(not is_running or find_server_problem(Path("/var/lib/sora")) is not None)
