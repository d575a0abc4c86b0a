"""One round of a workload on one server: connections, preparation, and the measured run of scripts."""

import contextlib
import math
import resource
import ssl
import time
from collections.abc import Iterable, Iterator, Sequence

import attrs

from bench.driver import (
    ClientScript,
    ConnectionScripts,
    DriverResult,
    LoadDriver,
    PeriodicCall,
    ScriptedConnection,
    Step,
)
from bench.figures import RoundFigures
from bench.machine import measure_sync_seconds, read_busy_seconds
from bench.messages import make_message
from bench.processes import subtract_cpu
from bench.scripts import make_command, make_delivery, make_lmtp_greeting, make_login
from bench.servers.server import Server, WorkloadSkipped, make_address

_CPU_CHECK_INTERVAL = 0.25
_QUIET_CPU_MAX = 0.03
"""The share of one processor that a server without work may use. An idle sora uses far less."""
_BACKGROUND_WORK_TIMEOUT = 60.0
"""Seconds after which a measurement begins even if a server still works."""
_PREPARATION_TIMEOUT = 600.0


def _make_tls_context() -> ssl.SSLContext:
    """Return a context that does not verify certificates, because the benchmark makes them itself."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # Phones offer this group. A host may prefer P-384, whose handshake costs more than the rest of a session.
    # The Python of Debian 12 cannot name the group, so it offers what the host's OpenSSL prefers.
    with contextlib.suppress(ssl.SSLError):
        context.set_ecdh_curve("X25519")
    return context


CLIENT_TLS = _make_tls_context()


@attrs.frozen
class BenchmarkSizes:
    """The number of messages in the mailboxes of the workloads, and how much is measured in one round."""

    big_mailbox: int = 10_000
    bulk_mailbox: int = 1_000
    select_again_mailbox: int = 100_000
    growing_mailbox: int = 100_000
    large_mailbox: int = 500_000
    searched_account: int = 50_000
    clicked_inbox: int = 100_000
    day_folder: int = 50_000
    day_header_octets: int = 4_096
    idle_sessions: int = 10_000
    repetitions: int = 8
    """How often a bulk command is measured."""
    seconds: float = 3.0
    """The duration of a measured run."""

    def count_requests(self, rate: float) -> int:
        """Return the number of requests to prepare for one run. `rate` per second is more than any server reaches."""
        return max(4, int(rate * self.seconds))


def wait_for_background_work(servers: Sequence[Server]) -> list[dict[str, float]]:
    """Wait until the servers have no background work left; return the CPU time that each has used meanwhile."""
    deadline = time.monotonic() + _BACKGROUND_WORK_TIMEOUT
    initial = [server.processes.read_cpu() for server in servers]
    readings = [[cpu] for cpu in initial]  # of the last `quiet_seconds` of each server, oldest first
    working = list(range(len(servers)))
    while working and time.monotonic() < deadline:
        time.sleep(_CPU_CHECK_INTERVAL)
        for index in tuple(working):
            checks = math.ceil(servers[index].quiet_seconds / _CPU_CHECK_INTERVAL)
            recent = readings[index]
            recent.append(servers[index].processes.read_cpu())
            if len(recent) > checks:
                del recent[: -checks - 1]
                if sum(subtract_cpu(recent[-1], recent[0]).values()) < _QUIET_CPU_MAX * checks * _CPU_CHECK_INTERVAL:
                    working.remove(index)
    return [subtract_cpu(recent[-1], before) for before, recent in zip(initial, readings, strict=True)]


def _read_own_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


@attrs.define
class Measurement:
    """One round of a workload on one server. Only `measure` and `measure_steps` add to the figures."""

    server: Server
    sizes: BenchmarkSizes
    driver: LoadDriver
    figures: RoundFigures = attrs.Factory(RoundFigures)
    _connections: list[ScriptedConnection] = attrs.Factory(list)

    def add_connection(self, address: tuple[str, int], *, reconnects: bool = False) -> ScriptedConnection:
        """Return a connection that opens with its first script and is closed after the round."""
        tls = address[1] in (self.server.imaps_port, self.server.pop3s_port)
        connection = ScriptedConnection(address, reconnects=reconnects, tls=CLIENT_TLS if tls else None)
        self._connections.append(connection)
        return connection

    def open_imap(self, count: int = 1, *, first_user: int, mailbox: str | None = None) -> list[ScriptedConnection]:
        """Return IMAP connections, signed in as successive users, with a mailbox selected if one is given."""
        connections = [self.add_connection(self.server.imaps) for _ in range(count)]
        self.prepare(
            (connection, [make_login(make_address(user), mailbox)])
            for user, connection in enumerate(connections, first_user)
        )
        return connections

    def open_lmtp(self, count: int) -> list[ScriptedConnection]:
        """Return LMTP connections that are ready for a delivery."""
        connections = [self.add_connection(self.server.lmtp) for _ in range(count)]
        self.prepare((connection, [make_lmtp_greeting()]) for connection in connections)
        return connections

    def prepare(self, work: Iterable[ConnectionScripts]) -> DriverResult:
        """Run scripts without measuring them."""
        return self.driver.run(work, seconds=_PREPARATION_TIMEOUT)

    def run_script(self, connection: ScriptedConnection, *steps: Step) -> None:
        """Run the steps, if there are any, without measuring them."""
        self.prepare([(connection, [steps] if steps else [])])

    def run_commands(self, connection: ScriptedConnection, *commands: str) -> None:
        """Run IMAP commands without measuring them."""
        self.run_script(connection, *map(make_command, commands))

    def measure(
        self,
        work: Sequence[ConnectionScripts],
        *,
        items: int = 1,
        seconds: float = 0.0,
        periodic_call: PeriodicCall | None = None,
    ) -> DriverResult:
        """Run scripts and add the results to the figures. Each script handles `items` items."""
        processes = self.server.processes
        if not self.figures.sync_seconds:
            slow_sync = self.server.slow_sync
            least_seconds = 0.0 if slow_sync is None else slow_sync.seconds
            self.figures.sync_seconds = max(least_seconds, measure_sync_seconds(self.server.directory))
        server_before, client_before, machine_before = processes.read_cpu(), _read_own_cpu(), read_busy_seconds()
        result = self.driver.run(work, seconds=seconds or self.sizes.seconds, periodic_call=periodic_call)
        client_cpu, machine_cpu = _read_own_cpu() - client_before, read_busy_seconds() - machine_before
        server_cpu = subtract_cpu(processes.read_cpu(), server_before)
        self.figures.add_cpu(server_cpu)
        self.figures.client_cpu += client_cpu
        self.figures.other_cpu += max(0.0, machine_cpu - client_cpu - sum(server_cpu.values()))
        self.figures.items += items * len(result.latencies)
        self.figures.seconds += result.seconds
        self.figures.latencies += result.latencies
        self.figures.octets += result.octets
        return result

    def measure_steps(self, connection: ScriptedConnection, steps: Iterable[Step], *, items: int = 1) -> None:
        """Measure single steps, each as a script, for half of the usual time. The first step is not measured."""
        scripts = ([step] for step in steps)
        self.prepare([(connection, [next(scripts)])])
        self.measure([(connection, scripts)], items=items, seconds=self.sizes.seconds / 2)

    def wait_for_background_work(self) -> dict[str, float]:
        """Wait until the server has no background work left; return the CPU time that it has used for it."""
        return wait_for_background_work([self.server])[0]

    def require_capability(self, capability: str) -> None:
        """Raise `WorkloadSkipped` if the server does not announce an IMAP capability after sign-in."""
        (connection,) = self.open_imap(first_user=1)
        self.run_commands(connection, "CAPABILITY")
        if capability.encode() not in connection.answer.upper().split():
            raise WorkloadSkipped(f"{self.server.name} has no {capability}")

    def fill_inboxes(self, users: Iterable[int], message_count: int) -> None:
        """Deliver so many messages to each user, unless an earlier round did. No other workload may deliver to them."""
        missing = [user for user in users if f"inbox of {user}" not in self.server.prepared]
        if not missing:
            return
        # Each user has one connection. Simultaneous deliveries to one mdbox can crash Dovecot 2.3 by a deadlock.
        waiting_users = iter(missing)

        def make_scripts() -> Iterator[ClientScript]:
            for user in waiting_users:
                for number in range(message_count):
                    yield make_delivery(make_message(number, 2048), make_address(user))

        self.prepare((connection, make_scripts()) for connection in self.open_lmtp(8))
        self.server.settle()
        self.wait_for_background_work()
        self.server.prepared.update(f"inbox of {user}" for user in missing)

    def close_connections(self) -> None:
        """Close all connections of the round."""
        for connection in self._connections:
            connection.close()
        self._connections.clear()
