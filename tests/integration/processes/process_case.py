"""The base of tests that run the server as a process of its own."""

import contextlib
import imaplib
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from twisted.trial import unittest

from tests.support.programs import BIN, CHECKOUT, die_with_parent, free_ports, wait_until_listening
from tests.support.warm import Program, Started

START = ("twistd", "--nodaemon", "--pidfile=", "--logger", "sora.observe.log.observer")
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
        start: tuple[str, ...] = START,
        is_warm: bool = True,
        folder: Path = CHECKOUT,
    ) -> Started:
        """Start the server and wait until its ports answer. Unless it `is_warm`, it imports everything itself."""
        words = (name, "--try", "--config", str(self.config), *options)
        with self.output.open("ab") as output, self.log.open("ab") as log:
            process: Started
            if not is_warm:
                process = subprocess.Popen(
                    [str(BIN / start[0]), *start[1:], *words],
                    cwd=folder,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=log,
                    start_new_session=True,
                    preexec_fn=die_with_parent,  # noqa: PLW1509  calls nothing that takes a lock
                )
            else:
                process = Program(*start, *words, stdout=output, stderr=log, cwd=folder)
        self.addCleanup(stop_sora, process)
        for port in ports if ports is not None else (self.imap, self.lmtp):
            wait_until_listening(port, process, self.log)
        return process

    def wait_for_log(self, text: str, log: Path | None = None) -> None:
        """Wait until the server has logged something."""
        file = log or self.log
        deadline = time.monotonic() + LIMIT
        while not file.exists() or text not in file.read_text():
            self.assertLess(time.monotonic(), deadline, self.log.read_text())
            time.sleep(0.05)

    def wait_for_output(self, wanted: str) -> str:
        """Wait until the standard output contains a text, and return all of it."""
        deadline = time.monotonic() + LIMIT
        while wanted not in self.output.read_text():
            self.assertLess(time.monotonic(), deadline, self.log.read_text())
            time.sleep(0.02)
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


def stop_sora(process: Started) -> int:
    """Stop a server as a supervisor does."""
    if process.poll() is None:
        process.send_signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(LIMIT)
    if process.poll() is None:
        process.kill()
    return process.wait()
