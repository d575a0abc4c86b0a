"""Five servers on five hosts are partitioned, reconnected, killed and restarted while users sign in and out."""

import contextlib
import os
import select
import signal
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from twisted.trial import unittest

from sora.app.control.client import ServerNotRunning, send_control_request
from sora.core.processes.process_requests import CLUSTER_STATUS, CONNECTIONS_KICK
from tests.faults.network_hosts import NetworkHosts, can_create_hosts
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.server import launch_cold, start_sora
from tests.support.waiting import wait_until

CHECKOUT: Final = Path(__file__).resolve().parents[2]
PORT, BACKEND_PORT = 1143, 1430
START_LIMIT: Final = 300.0
LIMIT: Final = 60.0
"""Seconds to wait for each step. The test prints the real durations."""
TEXT: Final = """
[process]
workers = {workers}
hostname = "{name}"
[embedded]
state = "{state}"
[servers.imap_proxy]
addr = "127.0.0.1:1143"
remote_addrs = ["127.0.0.1:1430"]
max_connections_per_user = 5
[servers.imap_proxy.auth_rate_limit]
exempt_networks = []
delay_start_threshold = 0
max_attempts_per_ip_username = 3
[cluster]
enabled = true
node_id = "{name}"
peers = ["10.77.0.1", "10.77.0.2", "10.77.0.5"]
secret_key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
"""


class BackendHandler(socketserver.StreamRequestHandler):
    """An IMAP backend that accepts only the password `good`."""

    def handle(self) -> None:
        self.wfile.write(b"* OK [CAPABILITY IMAP4rev1] ready\r\n")
        with contextlib.suppress(OSError):
            for line in self.rfile:
                tag, command, *rest = line.split()
                if command.upper() == b"LOGOUT":
                    self.wfile.write(b"* BYE\r\n" + tag + b" OK bye\r\n")
                    return
                if command.upper() == b"CAPABILITY":
                    self.wfile.write(b"* CAPABILITY IMAP4rev1\r\n")
                good = command.upper() != b"LOGIN" or rest[-1].strip(b'"') == b"good"
                self.wfile.write(tag + (b" OK done\r\n" if good else b" NO [AUTHENTICATIONFAILED] no\r\n"))


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True


class LoginAttempt:
    """A connection that has sent LOGIN; `answer` is the tagged response."""

    def __init__(self, name: str, password: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", PORT), 20.0)
        self.file = self.socket.makefile("rb")
        self.file.readline()
        self.answer = self.ask(f"LOGIN {name} {password}")

    def ask(self, command: str) -> str:
        self.socket.sendall(f"a {command}\r\n".encode())
        for line in self.file:
            if line.startswith(b"a "):
                return line.decode()
        return ""

    @property
    def ended(self) -> bool:
        """Whether the server has sent BYE, its only unsolicited response."""
        return bool(select.select([self.socket], [], [], 0)[0])

    def close(self) -> None:
        self.file.close()
        self.socket.close()


@long_test
class ClusterPartitionTests(unittest.TestCase):
    """Five hosts as network namespaces."""

    timeout = 900

    def setUp(self) -> None:
        require("ip", "root")
        if not can_create_hosts():
            raise unittest.SkipTest("no network namespaces can be made here")
        self.hosts = NetworkHosts("gs", 5)
        self.addCleanup(self.hosts.close)
        made = tempfile.TemporaryDirectory()
        self.addCleanup(made.cleanup)
        self.state = Path(made.name)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        for number in self.hosts.numbers:
            behind = self.hosts.run_on(number, Server, ("127.0.0.1", BACKEND_PORT), BackendHandler)
            threading.Thread(target=behind.serve_forever, daemon=True).start()
            self.addCleanup(behind.shutdown)
            self.start(number)
        self.addCleanup(self.end)

    def start(self, number: int) -> None:
        """Start a server on its host."""
        name, config = f"node-{number}", self.state / f"{number}.toml"
        config.write_text(TEXT.format(name=name, state=self.state / name, workers=int(number == 2)))
        launch = partial(launch_cold, prefix=("ip", "netns", "exec", self.hosts.make_name(number)))
        self.processes[number] = start_sora(config, self.state / f"{number}.log", cwd=CHECKOUT, launch=launch)

    def end(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(60)

    def status(self, number: int) -> dict[str, Any]:
        """Return the cluster status of a server, or placeholders while it does not run."""
        try:
            return dict(send_control_request(self.state / f"node-{number}", CLUSTER_STATUS, {})[0])
        except ServerNotRunning, ValueError:
            return {"others": -1, "leader": ""}

    def agree_on_members(self, **sides: tuple[int, ...]) -> bool:
        """Return whether the servers of each side know exactly each other, and the same leader."""
        return all(
            (found["others"], found["leader"]) == (len(side) - 1, f"node-{min(side)}")
            for side in sides.values()
            for found in map(self.status, side)
        )

    def until(self, met: Callable[[], bool], limit: float) -> float:
        began, logs = time.monotonic(), sorted(self.state.glob("*.log"))
        wait_until(met, timeout=limit, details=lambda: "".join(log.read_text()[-3_000:] for log in logs))
        return time.monotonic() - began

    def client(self, number: int, name: str = "ann@example.org", password: str = "good") -> LoginAttempt:
        found = self.hosts.run_on(number, LoginAttempt, name, password)
        self.addCleanup(found.close)
        return found

    def print_duration(self, what: str, seconds: float) -> None:
        """Print a measured duration."""
        sys.stderr.write(f"\n    {what}: {seconds:.1f} s")

    def generate_logins(self, ending: threading.Event) -> None:
        """Sign in and out on all hosts."""
        turn = 0
        while not ending.is_set():
            turn += 1
            with contextlib.suppress(OSError):
                self.hosts.run_on(1 + turn % 5, LoginAttempt, f"user{turn % 50}@example.org", "good").close()

    def test_cluster_can_still_limit_and_close_user_connections_during_a_network_partition(self) -> None:
        everybody = (1, 2, 3, 4, 5)
        self.print_duration(
            "all know each other after", self.until(lambda: self.agree_on_members(all=everybody), START_LIMIT)
        )
        ending = threading.Event()
        load = threading.Thread(target=self.generate_logins, args=(ending,))
        load.start()
        self.addCleanup(load.join)
        self.addCleanup(ending.set)

        inside = {number: self.client(number) for number in everybody}
        self.assertEqual({one.answer[:4] for one in inside.values()}, {"a OK"})

        def full(number: int) -> bool:
            one = self.client(number)
            one.close()
            return "[LIMIT]" in one.answer

        for number in everybody:
            self.until(lambda number=number: full(number), LIMIT)

        self.hosts.separate((3, 4, 5))
        self.print_duration(
            "both sides of a cut know who is left after",
            self.until(lambda: self.agree_on_members(a=(1, 2), b=(3, 4, 5)), LIMIT),
        )
        # Each side allows as many new connections as it lost with the other side, and no more.
        further = [self.client(4) for _ in range(2)]
        self.assertEqual({one.answer[:4] for one in further}, {"a OK"})
        self.until(lambda: full(3), LIMIT)

        send_control_request(self.state / "node-1", CONNECTIONS_KICK, {"name": "ann@example.org"})
        self.until(lambda: inside[1].ended and inside[2].ended, LIMIT)
        self.assertFalse(inside[3].ended)
        later = self.client(1)
        self.hosts.separate(())
        self.print_duration("healed after", self.until(lambda: self.agree_on_members(all=everybody), LIMIT))
        self.until(lambda: all(one.ended for one in (*further, inside[3], inside[4], inside[5])), LIMIT)
        self.assertFalse(later.ended, "who came after the kick was not meant")

        for number in range(3):
            self.client(5, "bob@example.org", f"wrong{number}").close()
        began = time.monotonic()

        def blocked() -> bool:
            one = self.client(2, "bob@example.org")
            one.close()
            return one.answer.startswith("a NO") and "[LIMIT]" not in one.answer

        self.until(blocked, LIMIT)
        self.print_duration("a block holds on another host after", time.monotonic() - began)

        killed = self.processes[1]
        os.kill(killed.pid, signal.SIGKILL)
        killed.wait()
        self.print_duration(
            "the leader is killed; the next leads after",
            self.until(lambda: self.agree_on_members(rest=(2, 3, 4, 5)), LIMIT),
        )
        self.start(1)
        self.print_duration("it is back after", self.until(lambda: self.agree_on_members(all=everybody), START_LIMIT))
