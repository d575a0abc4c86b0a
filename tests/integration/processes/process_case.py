"""The base of tests that run the server as a process of its own."""

import imaplib
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.trial import unittest

from tests.support.programs import CHECKOUT, free_ports
from tests.support.server import TWISTD_WITH_LOGGER, launch_cold, start_sora, stop_sora
from tests.support.waiting import wait_until
from tests.support.warm import Program, Started

SERVERS = (
    '[auth]\nbcrypt_cost = 10\n[servers.imap]\naddr = "127.0.0.1:{imap}"\n[servers.lmtp]\naddr = "127.0.0.1:{lmtp}"\n'
)
DEMO = "demo@example.org"
LIMIT = 150.0
"""Timeout in seconds, generous enough for a busy machine."""


class ProcessTests(unittest.SynchronousTestCase):
    """A directory for a server's state, and a way to run it."""

    def setUp(self) -> None:
        made = tempfile.TemporaryDirectory(prefix="sora-process-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        self.directory = Path(made.name)
        # Under root, PostgreSQL runs as another user and must be able to reach its directory.
        self.directory.chmod(0o755)
        self.state = self.directory / "state"
        self.config = self.directory / "sora.toml"
        self.output = self.directory / "output"
        self.log = self.directory / "log"
        self.imap, self.lmtp = free_ports(2)
        self.configure("")

    def configure(self, *tables: str) -> None:
        """Write the configuration: two servers on free ports, and what is given."""
        text = f'[embedded]\nstate = "{self.state}"\n' + SERVERS.format(imap=self.imap, lmtp=self.lmtp)
        self.config.write_text(text + "".join(tables))

    def twistd(
        self,
        name: str = "sora",
        *options: str,
        ports: tuple[int, ...] | None = None,
        start: tuple[str, ...] = TWISTD_WITH_LOGGER,
        is_warm: bool = True,
        folder: Path = CHECKOUT,
    ) -> Started:
        """Start the server and wait until its ports answer. Unless it `is_warm`, it imports everything itself."""
        process = start_sora(
            self.config,
            self.log,
            *options,
            ports=(self.imap, self.lmtp) if ports is None else ports,
            command=(*start, name, "--try"),
            output=self.output,
            cwd=folder,
            launch=Program if is_warm else launch_cold,
        )
        self.addCleanup(stop_sora, process)
        return process

    def until(self, condition: Callable[[], Any], what: str = "a condition") -> Any:
        """Return the first true result of a condition. A failure shows the server's log."""
        return wait_until(condition, what, timeout=LIMIT, details=self.log.read_text)

    def wait_for_log(self, text: str, log: Path | None = None) -> None:
        """Wait until the server has logged something."""
        file = log or self.log
        self.until(lambda: file.exists() and text in file.read_text(), text)

    def wait_for_output(self, wanted: str) -> str:
        """Wait until the standard output contains a text, and return all of it."""
        self.until(lambda: wanted in self.output.read_text(), wanted)
        return self.output.read_text()

    def password(self) -> str:
        """Return the demonstration account's password."""
        return (self.state / "demo-password").read_text().strip()

    def inbox(self) -> list[tuple[bytes, bytes]]:
        """Return UIDs with flags, and bytes, of the demonstration account's messages."""
        with imaplib.IMAP4("127.0.0.1", self.imap, timeout=LIMIT) as client:
            client.login(DEMO, self.password())
            client.select("INBOX", readonly=True)
            return [part for part in client.uid("FETCH", "1:*", "(FLAGS BODY.PEEK[])")[1] if isinstance(part, tuple)]

    def inbox_soon(self) -> list[tuple[bytes, bytes]]:
        """Return the same as `inbox`, which the server may refuse for a few seconds."""
        deadline = time.monotonic() + LIMIT
        while True:
            try:
                return self.inbox()
            except imaplib.IMAP4.error as error:
                self.assertIn("UNAVAILABLE", str(error))
                self.assertLess(time.monotonic(), deadline, self.log.read_text())
                time.sleep(0.1)
