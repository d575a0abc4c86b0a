"""Measures workloads on all servers: the servers take turns in each round."""

import contextlib
import time
from collections.abc import Sequence

from bench.driver import ClientScriptFailed, LoadDriver
from bench.figures import RoundFigures
from bench.machine import count_processors, read_busy_seconds
from bench.measurement import BenchmarkSizes, Measurement, wait_for_background_work
from bench.report import WorkloadRounds, print_line
from bench.servers.proxies import ProxyServer
from bench.servers.server import Server, ServerUnavailable, WorkloadSkipped
from bench.workloads.table import WORKLOADS

_QUIET_MACHINE_CPU_MAX = 0.10
"""The share of all processors that may be busy when a round begins."""
_QUIET_MACHINE_INTERVAL = 0.5
_QUIET_MACHINE_TIMEOUT = 5.0
"""Seconds after which a round begins on a busy machine. The report shows the CPU time of other programs."""


def measure_workloads(
    names: Sequence[str], servers: Sequence[Server], sizes: BenchmarkSizes, round_count: int
) -> dict[str, WorkloadRounds]:
    """Return the rounds of each workload on each server. Ctrl-C ends the measurement with the results so far."""
    driver = LoadDriver()
    results: dict[str, WorkloadRounds] = {}
    # Each round ends with such a wait too.
    wait_for_background_work([server for server in servers if server.is_running])
    for name in names:
        results[name] = {}
        start = time.monotonic()
        try:
            _measure_workload(name, servers, sizes, round_count, driver, results[name])
        except KeyboardInterrupt:
            print_line(f"interrupted in {name}")
            break
        print_line(f"{name} measured in {time.monotonic() - start:.0f} s")
    return results


def _measure_workload(
    name: str,
    servers: Sequence[Server],
    sizes: BenchmarkSizes,
    round_count: int,
    driver: LoadDriver,
    results: WorkloadRounds,
) -> None:
    """Add the rounds of one workload to `results`. A server that fails or skips a round gets no further ones."""
    workload = WORKLOADS[name]
    remaining = [
        server
        for server in servers
        if (workload.includes_proxies or not isinstance(server, ProxyServer))
        and (workload.uses_text_index or not server.only_text_searches)
    ]
    for _ in range(min(round_count, workload.round_count_max)):
        for server in tuple(remaining):
            _wait_for_quiet_machine()
            figures = _measure_round(name, server, sizes, driver)
            if figures is None:
                remaining.remove(server)
            else:
                results.setdefault(server.name, []).append(figures)


def _wait_for_quiet_machine() -> None:
    """Wait until other programs use little CPU time, at most `_QUIET_MACHINE_TIMEOUT`."""
    deadline = time.monotonic() + _QUIET_MACHINE_TIMEOUT
    while time.monotonic() < deadline:
        before = read_busy_seconds()
        time.sleep(_QUIET_MACHINE_INTERVAL)
        if read_busy_seconds() - before < _QUIET_MACHINE_CPU_MAX * count_processors() * _QUIET_MACHINE_INTERVAL:
            return


def _measure_round(name: str, server: Server, sizes: BenchmarkSizes, driver: LoadDriver) -> RoundFigures | None:
    """Return the figures of one round, or None if it failed or was skipped."""
    measurement, has_succeeded = Measurement(server, sizes, driver), False
    try:
        if not server.is_running:
            server.start()
        WORKLOADS[name].measure(measurement)
        measurement.figures.background_cpu = measurement.wait_for_background_work()
        has_succeeded = True
    except WorkloadSkipped as reason:
        print_line(f"{name} is skipped: {reason}")
    except (ClientScriptFailed, OSError, ServerUnavailable) as error:
        print_line(f"{name} on {server.name} failed: {error}")
    finally:
        measurement.close_connections()
        with contextlib.suppress(ServerUnavailable):
            if server.restore() or not has_succeeded:
                measurement.wait_for_background_work()
    return measurement.figures if has_succeeded else None
