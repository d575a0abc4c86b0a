"""A whole server inside the test process, on a database of its own and free ports, and blocking clients for it.

The clients run in threads; everything else is the server as `twistd sora` builds it from a configuration's text.
"""

import functools
import imaplib
import smtplib
import socket
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import bcrypt
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.threads import deferToThread

from sora.app.processes import memory_tuning
from sora.app.processes.parsing_pool import ProcessStarter
from sora.app.single_process import SingleProcessServer
from sora.config.load import parse_configuration
from sora.core.network.listening import TcpAddress
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.protocols.sasl.passwords import hash_password
from tests.integration.database import DatabaseTests
from tests.support import warm
from tests.support.waiting import poll_until

ANNA = "anna@example.org"
PASSWORD = "a secret"
PASSWORD_HASH = hash_password(PASSWORD, cost=10)
HOST = "127.0.0.1"
TIMEOUT = 60.0
_CACHED_BCRYPT = {name: functools.cache(getattr(bcrypt, name)) for name in ("checkpw", "hashpw")}
"""Functions of bcrypt that remember their results, because each new server verifies the same few passwords."""

SERVERS = """
[process]
hostname = "localhost"
shutdown_timeout = "5s"

[auth]
bcrypt_cost = 10

[uploader]
wake_interval = "0.1s"
pack_delay = "0.4s"

[servers.imap]
addr = "127.0.0.1:0"

[servers.imaps]
type = "imap"
addr = "127.0.0.1:0"
tls = true

[servers.lmtp]
addr = "127.0.0.1:0"
"""


def message(subject: str, size: int = 0) -> bytes:
    """Return a message with a body of about `size` octets."""
    lines = (f"{number:08} {subject}\r\n" for number in range(size // (len(subject) + 11) + 1))
    header = f"From: bob@example.net\r\nDate: Mon, 5 Jan 2026 10:00:00 +0000\r\nSubject: {subject}\r\n"
    return f"{header}\r\n{''.join(lines)}".encode()


class RunningServer:
    """The ports of a running server, and blocking client operations on them."""

    def __init__(self, sora: SingleProcessServer) -> None:
        assert sora.roles.servers is not None
        self.sora = sora
        self.ports: dict[str, int] = {}
        for name, listener in sora.roles.servers.listeners.items():
            assert isinstance(listener.bound_address, TcpAddress)
            self.ports[name] = listener.bound_address.port

    def deliver(self, data: bytes, *recipients: str) -> dict[str, tuple[int, bytes]]:
        """Deliver by LMTP and return the refused recipients."""
        with smtplib.LMTP(HOST, self.ports["lmtp"], local_hostname="client.example") as client:
            client.sock.settimeout(TIMEOUT)
            client.ehlo()
            client.mail("bob@example.net", [f"size={len(data)}"])
            answers = [(address, client.rcpt(address)) for address in recipients or [ANNA]]
            taken = [address for address, (code, _) in answers if code == 250]
            refused = {address: answer for address, answer in answers if answer[0] != 250}
            # smtplib's own sendmail reads the answer for the first recipient only.
            first = client.data(data) if taken else None
            for number, address in enumerate(taken):
                code, text = client.getreply() if number else first or (0, b"")
                if code != 250:
                    refused[address] = (code, text)
            return refused

    def connect(self) -> imaplib.IMAP4:
        """Sign in to IMAP."""
        client = imaplib.IMAP4(HOST, self.ports["imap"], timeout=TIMEOUT)
        client.login(ANNA, PASSWORD)
        return client

    def inbox(self) -> list[bytes]:
        """Return all messages of the inbox, each without what the delivery put before it."""
        with self.connect() as client:
            client.select("INBOX", readonly=True)
            return [without_trace(data) for data in fetched(client)]


def fetched(client: imaplib.IMAP4) -> list[bytes]:
    """Return the octets of every message of the selected mailbox."""
    return [part[1] for part in client.fetch("1:*", "(BODY.PEEK[])")[1] if isinstance(part, tuple)]


def without_trace(data: bytes) -> bytes:
    """Return a message as it was sent: from its first own header field on."""
    return data[data.index(b"From: bob") :]


class Idler:
    """An IMAP client in IDLE."""

    def __init__(self, answers: RunningServer) -> None:
        self.client = answers.connect()
        self.client.select("INBOX")
        self.client.send(b"idle IDLE\r\n")
        assert self.client.readline().startswith(b"+ ")

    def next(self) -> bytes:
        """Wait for the next line."""
        return self.client.readline().rstrip(b"\r\n")

    def next_exists(self) -> int:
        """Wait for an EXISTS response and return its count."""
        while not (line := self.next()).endswith(b" EXISTS"):
            assert line, "the server hung up"
        return int(line.split()[1])

    def rest(self) -> list[bytes]:
        """Return the lines until the server hangs up."""
        lines = []
        while line := self.next():
            lines.append(line)
        return lines

    def close(self) -> None:
        """Hang up."""
        # A thread that waits for a line holds the file, and closing that would wait for the thread.
        with suppress(OSError):
            self.client.sock.shutdown(socket.SHUT_RDWR)
        self.client.shutdown()


class ServiceTests(DatabaseTests):
    """A test with a migrated database, an account in it, and a directory for a server's state."""

    timeout = 300
    forks_parsers = True
    """Whether parsing processes are forked from the template of `warm.py`, instead of importing their modules."""

    def setUp(self) -> Deferred[None]:
        for name, function in _CACHED_BCRYPT.items():
            self.patch(bcrypt, name, function)
        if self.forks_parsers:
            # Waiting for the template's start must not block a running server.
            warm.connect_to_template()
            self.patch(ProcessStarter, "start", lambda _, channel: warm.start_parser(channel))
        return super().setUp()

    async def _set_up(self) -> None:
        await super()._set_up()
        made = tempfile.TemporaryDirectory(prefix="sora-service-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        self.state = Path(made.name)
        self.account = await self.store.accounts.create(ANNA, PASSWORD_HASH, DEFAULT_MAILBOXES)

    def text(self, *tables: str, state: Path | None = None) -> str:
        """Return the text of a configuration for this test's database."""
        database = f'[database]\nhosts = ["{self.settings.socket_dir}"]\nport = {self.settings.port}\n'
        database += f'name = "{self.settings.name}"\nallow_unsafe = true\n'
        return "\n".join((SERVERS, f'[embedded]\nstate = "{state or self.state}"\n', database, *tables))

    async def serve(self, *tables: str, state: Path | None = None) -> tuple[SingleProcessServer, RunningServer]:
        """Start a server; it is stopped after the test if the test does not."""
        return await self.start(self.text(*tables, state=state))

    async def start(self, text: str) -> tuple[SingleProcessServer, RunningServer]:
        """Start a server of any configuration."""
        # Freezing would exclude every object created by earlier tests from garbage collection.
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        sora = SingleProcessServer(parse_configuration(text), reactor=reactor)
        self.addCleanup(lambda: sora.stopService() if sora.running else None)
        sora.startService()
        await sora.ready
        return sora, RunningServer(sora)

    async def until(self, question: Callable[[], bool], limit: float = TIMEOUT) -> None:
        """Poll until a condition is true."""
        await poll_until(question, timeout=limit)

    async def pause(self, seconds: float) -> None:
        """Let the server go on for a while."""
        done: Deferred[None] = Deferred()
        reactor.callLater(seconds, done.callback, None)  # type: ignore[attr-defined]
        await done

    async def idle(self, answers: RunningServer) -> Idler:
        """Return a client in IDLE on the inbox."""
        idler: Idler = await deferToThread(Idler, answers)
        self.addCleanup(idler.close)
        return idler

    async def wait_for_uploads(self) -> None:
        """Wait until nothing is staged any more."""
        await self.until(lambda: self.sql("SELECT count(*) FROM staged_bodies") == [(0,)])


def in_thread(function: Callable[..., Any], *arguments: Any) -> Deferred[Any]:
    """Run a blocking client."""
    return deferToThread(function, *arguments)
