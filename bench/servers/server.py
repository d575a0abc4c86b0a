"""The base class of all measured servers, and the users that each of them has."""

import contextlib
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from enum import Enum
from pathlib import Path

from bench.page_cache import evict_files
from bench.processes import ProcessTree
from bench.slow_sync import SlowSync

HOST = "127.0.0.1"
PASSWORD = "correct-horse"  # noqa: S105  of temporary accounts
USER_COUNT = 81
"""The users that each server has from the start. Workloads with many clients create more."""
FILTER_SCRIPT = 'require "fileinto";\n' + "".join(
    f'if anyof (header :contains ["subject", "list-id"] "word{number}", address :is "from" "user{number}@example.net") '
    f'{{ fileinto "Archive"; stop; }}\n'
    for number in range(20)
)
"""A Sieve script of 20 rules, such as a settings page writes. No rule matches, so that the server tries all of them."""
_CACHED_PAGES_MAX = 0.01
"""The share of a server's pages that may remain in the page cache for a cold start."""
_STOP_TIMEOUT = 40.0


class ServerUnavailable(Exception):
    """Raised when a server is not installed or does not start, with the reason."""


class WorkloadSkipped(Exception):
    """Raised by a workload that cannot run on a server, with the reason."""


class RestartCaches(Enum):
    """The caches that a server finds after a restart."""

    ALL = "all"
    PAGE_CACHE = "page cache"
    """The kernel's page cache, but no caches and indexes of the server."""
    NONE = "none"


def make_address(number: int) -> str:
    """Return the address of a user, who also signs in with it. Numbers begin with 1."""
    return f"user{number:03d}@example.org"


def find_free_ports(count: int) -> list[int]:
    """Return ports on loopback that no program listens on."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for sock in sockets:
            sock.bind((HOST, 0))
        return [int(sock.getsockname()[1]) for sock in sockets]


def make_certificate(directory: Path) -> tuple[Path, Path]:
    """Write a P-256 certificate and its key into a directory; return both paths. Raises `ServerUnavailable`."""
    certificate, key = directory / "bench-cert.pem", directory / "bench-key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    command += ["-days", "30", "-subj", f"/CN={HOST}", "-out", str(certificate), "-keyout", str(key)]
    try:
        subprocess.run(command, check=True, capture_output=True, timeout=30)  # noqa: S603  our own arguments
    except (OSError, subprocess.SubprocessError) as error:
        raise ServerUnavailable(f"openssl cannot create a certificate: {error}") from None
    # Servers read the key under accounts of their own. It is deleted after the run.
    key.chmod(0o644)
    return certificate, key


class Server:
    """A mail server that the benchmark starts and stops as a child process, with its data in one directory."""

    name = ""
    process_groups: dict[str, str] = {}
    """The groups in which CPU time and memory are counted, by process name (`ProcessTree`)."""
    default_group = "server"
    quiet_seconds = 0.5
    """Seconds without work after which the server has no background work left."""
    idle_sessions_max = 10_000
    """The largest number of sessions in IDLE that the benchmark opens."""
    only_text_searches = False
    """Whether the server is measured only in the workloads that use a text index."""
    start_timeout = 60.0
    launcher: Sequence[str] = ()
    """The words that stand before the server's command."""
    slow_sync: SlowSync | None = None
    """The library that the server's processes preload; None: syncs take as long as the disk needs."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.version = ""
        self.imap_port, self.lmtp_port, self.imaps_port, self.pop3s_port = find_free_ports(4)
        self.prepared: set[str] = set()
        """Names of the mailboxes, users and indexes that workloads have already created on this server."""
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def imap(self) -> tuple[str, int]:
        """The address for IMAP."""
        return HOST, self.imap_port

    @property
    def imaps(self) -> tuple[str, int]:
        """The address for IMAP over TLS."""
        return HOST, self.imaps_port

    @property
    def pop3s(self) -> tuple[str, int]:
        """The address for POP3 over TLS. Raises `WorkloadSkipped`."""
        raise WorkloadSkipped(f"the benchmark does not configure POP3 for {self.name}")

    @property
    def lmtp(self) -> tuple[str, int]:
        """The address for LMTP."""
        return HOST, self.lmtp_port

    @property
    def processes(self) -> ProcessTree:
        """The processes of the running server."""
        assert self._process is not None  # noqa: S101  for the type
        return ProcessTree(self._process.pid, self.process_groups, self.default_group)

    @property
    def is_running(self) -> bool:
        """Whether the server has been started and has not ended."""
        return self._process is not None and self._process.poll() is None

    def set_up(self) -> None:
        """Configure the server, create its users and start it. Raises `ServerUnavailable`."""
        raise NotImplementedError

    def start(self) -> None:
        """Start the server, which has been set up, with its present data. Raises `ServerUnavailable`."""
        raise NotImplementedError

    def delete_caches(self) -> None:
        """Delete the caches and indexes that the stopped server can rebuild."""

    def add_users(self, first: int, last: int) -> None:
        """Create the users with the numbers from `first` to `last`."""
        raise NotImplementedError

    def follow_guides(self) -> None:
        """Give the first users `FILTER_SCRIPT`, and their domain a quota, if the benchmark can do that here."""

    def settle(self) -> None:
        """Bring delivered mail into the form in which the server keeps older mail. Raises `ServerUnavailable`."""

    def measure_stored_octets(self) -> dict[str, int]:
        """Return the size of the mail and its indexes for each place that holds them. Raises `WorkloadSkipped`."""
        raise WorkloadSkipped(f"the benchmark does not know where {self.name} stores mail")

    def restore(self) -> bool:
        """Start the server if it does not run with its original settings; return whether it was started."""
        if self.is_running:
            return False
        self.start()
        return True

    def restart(self, caches: RestartCaches = RestartCaches.ALL) -> None:
        """Stop the server, delete the other caches, and start it.

        Raises `ServerUnavailable`, also if the kernel keeps more than a hundredth of the files in its page cache.
        """
        self.stop()
        if caches is not RestartCaches.ALL:
            self.delete_caches()
        if caches is RestartCaches.NONE:
            remaining, pages = evict_files(self.directory)
            if remaining > _CACHED_PAGES_MAX * pages:
                raise ServerUnavailable(f"{remaining} of {pages} pages of {self.name}'s files stayed in the page cache")
        self.start()

    def start_process(self, command: Sequence[str]) -> None:
        """Run the server's program and wait until it accepts connections. Raises `ServerUnavailable`."""
        output = self.directory / "output.log"
        with output.open("ab") as log:
            self._process = subprocess.Popen(  # noqa: S603  our own arguments
                [*self.launcher, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env=None if self.slow_sync is None else self.slow_sync.environment,
                start_new_session=True,
            )
        deadline = time.monotonic() + self.start_timeout
        for address, has_greeting in ((self.imap, True), (self.lmtp, True), (self.imaps, False)):
            while True:
                with contextlib.suppress(OSError), socket.create_connection(address, timeout=5) as sock:
                    if not has_greeting or sock.recv(1):
                        break
                if not self.is_running or time.monotonic() > deadline:
                    raise ServerUnavailable(f"{self.name} did not start: {output.read_text('utf-8', 'replace')[-800:]}")
                time.sleep(0.05)
        if self.slow_sync is not None and self.processes.count_without_library(self.slow_sync.library):
            raise ServerUnavailable(f"some processes of {self.name} have not loaded {self.slow_sync.library}")

    def stop(self) -> None:
        """End the server with SIGTERM, or after a timeout with SIGKILL."""
        process, self._process = self._process, None
        if process is None or process.poll() is not None:
            return
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(_STOP_TIMEOUT)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
