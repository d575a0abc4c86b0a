"""A node for `bench.cluster` in a process of its own: sora's cluster code with simulated connections and sign-ins.

It reads commands from standard input, one a line, and writes events to standard output as lines of JSON.
"""

import json
import os
import random
import sys
import time
from typing import Any, Final

from bench.processes import read_resident_size

_CHANGES_PER_SECOND: Final = 20
"""Connections that are opened each second. As many are closed."""
_CHANGE_INTERVAL: Final = 0.1
_LEADER_CHECK_INTERVAL: Final = 0.02
_KEY: Final = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
_ATTACKER: Final = "192.0.2.1"
_FAILURES_UNTIL_BLOCK: Final = 3
_CONFIGURATION: Final = """
[embedded]
state = "{state}"
[servers.imap]
addr = ":1143"
[cluster]
enabled = true
node_id = "n{number}"
bind_addr = "127.0.0.1"
bind_port = {port}
peers = ["127.0.0.1:{first_port}", "127.0.0.1:{second_port}"]
secret_key = "{key}"
"""


def write_event(name: str, **details: object) -> None:
    """Write an event with its time on the monotonic clock, which all processes share."""
    sys.stdout.write(json.dumps({"event": name, "at": time.monotonic(), **details}) + "\n")
    sys.stdout.flush()


async def _ignore_request(request: dict[str, Any]) -> list[Any]:
    return []


class BenchmarkNode:
    """A node of the cluster with simulated connections and sign-ins."""

    def __init__(self, reactor: Any, number: int, first_port: int, state: str) -> None:
        from sora.auth.throttle import SignInThrottle, ThrottleRules
        from sora.config.load import parse_configuration

        # The memory of the cluster code includes its modules, so they are imported after this.
        self._memory_before = read_resident_size(os.getpid())
        from sora.app.shared_state.nodes import ClusterNodes

        text = _CONFIGURATION.format(
            state=state,
            number=number,
            port=first_port + number,
            first_port=first_port,
            second_port=first_port + 1,
            key=_KEY,
        )
        self._reactor = reactor
        self._nodes = ClusterNodes(
            parse_configuration(text, None, {}),
            reactor,
            run_in_processes=_ignore_request,
            forward_fact=self._handle_fact,
        )
        self._throttle = SignInThrottle(
            clock=reactor.seconds,
            rules=ThrottleRules(max_attempts_per_ip=_FAILURES_UNTIL_BLOCK, delay_start_threshold=0),
            tell=self._nodes.publish_sign_in,
            key=self._nodes.sign_in_key,
        )
        self._connection_counts: dict[str, int] = {}
        """The connections by protocol, account and client address, in the form of `ConnectionTally`."""
        self._leader = ""

    def start(self, connection_count: int) -> None:
        """Join the cluster with so many connections."""
        self._nodes.start()
        self._open_connections(connection_count)
        self._change_connections()
        self._report_new_leader()

    def _open_connections(self, count: int) -> None:
        """Add connections of random accounts, of which most have few connections and some have many."""
        for _ in range(count):
            account = int(random.paretovariate(1.2) * 1_000) % 5_000
            self._change_count(f"imap\t{account}\t192.0.2.{account % 200}", 1)

    def _change_connections(self) -> None:
        """Close some connections and open as many, and repeat this forever."""
        self._reactor.callLater(_CHANGE_INTERVAL, self._change_connections)
        changes = round(_CHANGES_PER_SECOND * _CHANGE_INTERVAL)
        for source in random.sample(sorted(self._connection_counts), changes):
            self._change_count(source, -1)
        self._open_connections(changes)

    def _change_count(self, source: str, change: int) -> None:
        count = self._connection_counts.pop(source, 0) + change
        if count:
            self._connection_counts[source] = count
        self._nodes.connection_tally.update_process("", {source: count})

    def _report_new_leader(self) -> None:
        """Write an event when this node learns of a new leader."""
        self._reactor.callLater(_LEADER_CHECK_INTERVAL, self._report_new_leader)
        node = self._nodes.node
        if node is not None and node.membership.leader != self._leader:
            self._leader = node.membership.leader
            write_event("leader", leader=self._leader)

    def _handle_fact(self, kind: bytes, fact: Any, source: str | None = None) -> None:
        from sora.app.processes.process_channel import SIGN_IN
        from sora.auth.throttle import ThrottleFact

        if kind == SIGN_IN:
            self._throttle.apply_fact(ThrottleFact.from_list(fact))
            if self._throttle.is_blocked(_ATTACKER):
                write_event("block received")

    def run_command(self, command: str) -> None:
        """Run a command of `bench.cluster`."""
        if command == "block":
            for number in range(_FAILURES_UNTIL_BLOCK):
                digest = self._throttle.make_digest(b"wrong")
                self._throttle.record_failure(f"{number}@example.org", _ATTACKER, digest)
            write_event("blocked")
        elif command == "unblock":
            self._throttle.clear_entries()
        elif command == "report":
            self._write_report()

    def _write_report(self) -> None:
        from sora.observe import metrics
        from sora.observe.meters import read_value

        write_event(
            "report",
            sent=read_value(metrics.CLUSTER_OCTETS_SENT),
            received=read_value(metrics.CLUSTER_OCTETS_RECEIVED),
            memory=read_resident_size(os.getpid()) - self._memory_before,
            other_nodes=self._nodes.other_node_count,
            cpu=time.process_time(),
        )


def run_node(number: int, first_port: int, state: str, connection_count: int) -> None:
    """Run a node until standard input ends."""
    from twisted.internet import reactor, stdio
    from twisted.protocols.basic import LineOnlyReceiver

    from sora.app.processes.monotonic_clock import use_monotonic_clock

    running_reactor: Any = reactor
    use_monotonic_clock(running_reactor)
    node = BenchmarkNode(running_reactor, number, first_port, state)

    class CommandReceiver(LineOnlyReceiver):
        delimiter = b"\n"

        def lineReceived(self, line: bytes) -> None:
            node.run_command(line.decode())

        def connectionLost(self, reason: object = None) -> None:
            running_reactor.stop()

    stdio.StandardIO(CommandReceiver())  # type: ignore[no-untyped-call]
    running_reactor.callWhenRunning(node.start, connection_count)
    running_reactor.run()


if __name__ == "__main__":
    run_node(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3], int(sys.argv[4]))
