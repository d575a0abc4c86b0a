"""Starts `make run`, delivers a message by LMTP, and reads it by IMAP, POP3 and JMAP, which the webmail uses.

`python3 -m tests.ci.first_mail [--beside-others]`. The option chooses free ports and a temporary state directory.
"""

import base64
import imaplib
import json
import poplib
import smtplib
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Final

from tests.support.programs import TIMEOUT, free_ports

HOST: Final = "127.0.0.1"
ADDRESS: Final = "demo@example.org"
DEFAULT_PORTS: Final = {"lmtp": 2003, "imap": 1143, "pop3": 1110, "http": 1080}
TEXT: Final = "The first message has arrived."
START_TIME_MAX: Final = 900.0
"""Seconds for the installation and the start."""


def read_by_imap(port: int, password: str) -> bytes:
    """Return the newest message."""
    with imaplib.IMAP4(HOST, port, timeout=TIMEOUT) as client:
        client.login(ADDRESS, password)
        client.select()
        return client.fetch("*", "BODY[]")[1][0][1]


def read_by_pop3(port: int, password: str) -> bytes:
    """Return the newest message."""
    client = poplib.POP3(HOST, port, timeout=TIMEOUT)
    client.user(ADDRESS)
    client.pass_(password)
    lines = client.retr(client.stat()[0])[1]
    client.quit()
    return b"\r\n".join(lines)


def read_by_jmap(port: int, password: str) -> bytes:
    """Load the webmail's page, and return the previews of all messages."""
    credentials = base64.b64encode(f"{ADDRESS}:{password}".encode()).decode()
    headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def fetch(url: str, body: bytes | None = None) -> bytes:
        with opener.open(urllib.request.Request(url, body, headers), timeout=TIMEOUT) as response:
            return response.read()

    fetch(f"http://{HOST}:{port}/")
    session = json.loads(fetch(f"http://{HOST}:{port}/.well-known/jmap"))
    account = {"accountId": session["primaryAccounts"]["urn:ietf:params:jmap:mail"]}
    found = {"#ids": {"resultOf": "a", "name": "Email/query", "path": "/ids"}, "properties": ["preview"]}
    calls = [["Email/query", account, "a"], ["Email/get", account | found, "b"]]
    return fetch(session["apiUrl"], json.dumps({"using": list(session["capabilities"]), "methodCalls": calls}).encode())


def exchange_mail(ports: dict[str, int], password: str) -> None:
    """Deliver a message, and end the program unless each protocol returns it."""
    with smtplib.LMTP(HOST, ports["lmtp"], timeout=TIMEOUT) as client:
        client.sendmail("you@example.org", ADDRESS, f"Subject: first\r\n\r\n{TEXT}\r\n")
    for name, read_message in (("imap", read_by_imap), ("pop3", read_by_pop3), ("http", read_by_jmap)):
        if TEXT.encode() not in (answer := read_message(ports[name], password)):
            sys.exit(f"the port {name} does not return the message, but {answer!r}")


def try_server(folder: Path, *, is_beside_others: bool) -> None:
    """Run `make run` for one message, and print its output."""
    ports, state, log, command = DEFAULT_PORTS, Path("var"), folder / "log", ["make", "run"]
    if is_beside_others:
        names = [*DEFAULT_PORTS, "admin", "imaps", "managesieve"]
        ports, state = dict(zip(names, free_ports(len(names)), strict=True)), folder / "state"
        command += [f"STATE={state}", "PORTS=" + " ".join(f"{name}={port}" for name, port in ports.items())]
    deadline = time.monotonic() + START_TIME_MAX
    with log.open("wb") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        while "# Deliver a message" not in log.read_text():
            if server.poll() is not None or time.monotonic() > deadline:
                sys.exit("the server has not started")
            time.sleep(0.5)
        exchange_mail(ports, (state / "demo-password").read_text().strip())
    finally:
        server.terminate()
        server.wait(TIMEOUT)
        print(log.read_text())
    if 'File "' in log.read_text():
        sys.exit("the server has printed a stack trace")
    print("A message went in by LMTP, and came out by IMAP, POP3 and JMAP.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="sora-first-mail-") as made:
        # Under root, PostgreSQL runs as another account.
        Path(made).chmod(0o755)
        try_server(Path(made), is_beside_others="--beside-others" in sys.argv)
