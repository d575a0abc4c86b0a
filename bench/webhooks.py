"""`python -m bench --webhooks`: the delay of events, deliveries beside a dead receiver, and the sending of its backlog.

The rate of deliveries is compared with that of a second server without a receiver, which `--checkout` can name.
"""

import argparse
import json
import smtplib
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from tests.support.webhook_sink import WebhookSink

from bench.driver import LoadDriver
from bench.figures import compute_percentile
from bench.measurement import BenchmarkSizes, Measurement, wait_for_background_work
from bench.messages import make_message
from bench.report import format_table, print_line
from bench.servers.server import HOST, find_free_ports, make_address
from bench.servers.sora import SoraServer, wait_for_work
from bench.workloads.deliveries import DELIVERY_USERS, SMALL, deliver, message_numbers

_BACKLOG = 100_000
_PACED_RATE, _PACED_COUNT, _CONNECTIONS = 100, 2_000, 8
_MULTIPLY_EVENT = f"""
INSERT INTO webhook_events (webhook_id, type, data, trace)
SELECT webhook_id, type, data, trace FROM (TABLE webhook_events LIMIT 1) AS e, generate_series(1, {_BACKLOG})
"""  # noqa: S608  a constant


def _deliver_paced(server: SoraServer, count: int) -> dict[str, float]:
    """Deliver messages at an even pace, and return the time of each 250 by the message's sender."""
    acknowledged: dict[str, float] = {}
    messages = [make_message(next(message_numbers), SMALL) for _ in range(count)]
    start = time.monotonic()

    def send_share(first: int) -> None:
        with smtplib.LMTP(*server.lmtp, local_hostname="bench") as client:
            for number in range(first, count, _CONNECTIONS):
                time.sleep(max(0.0, start + number / _PACED_RATE - time.monotonic()))
                sender = f"{number}@example.net"
                client.sendmail(sender, make_address(DELIVERY_USERS[first]), messages[number])
                acknowledged[sender] = time.monotonic()

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        list(pool.map(send_share, range(_CONNECTIONS)))
    return acknowledged


def _measure_delay(server: SoraServer, sink: WebhookSink) -> dict[str, float]:
    print_line("measuring the delay")
    acknowledged = _deliver_paced(server, _PACED_COUNT)
    wait_for_work(lambda: _PACED_COUNT - len(sink.list_data()), "events")
    delays = [one.arrived_at - acknowledged[json.loads(one.body)["data"]["sender"]] for one in sink.requests]
    return {
        "paced deliveries a second": _PACED_COUNT / (max(acknowledged.values()) - min(acknowledged.values())),
        "seconds from the 250 to the request, median": median(delays),
        "seconds from the 250 to the request, 99 %": compute_percentile(delays, 0.99),
    }


def _measure_dead_receiver(server: SoraServer, peer: SoraServer, rounds: int) -> dict[str, float]:
    print_line("measuring deliveries")
    server.run_command("webhooks", "set", "bench", "--url", f"http://{HOST}:{find_free_ports(1)[0]}/")
    _deliver_paced(server, _CONNECTIONS)
    with server.open_database() as database:
        database.execute(_MULTIPLY_EVENT)
    rates: dict[SoraServer, list[float]] = {server: [], peer: []}
    for one in [server, peer] * rounds:
        wait_for_background_work([server, peer])
        measurement = Measurement(one, BenchmarkSizes(), LoadDriver())
        deliver(measurement, octets=SMALL, connection_count=_CONNECTIONS)
        measurement.close_connections()
        rates[one].append(measurement.figures.rate)
    return {
        "deliveries a second, with a dead receiver": median(rates[server]),
        "deliveries a second, without a receiver": median(rates[peer]),
    }


def _measure_backlog(server: SoraServer, sink: WebhookSink) -> dict[str, float]:
    print_line("sending the backlog")
    wait_for_background_work([server])
    sink.requests.clear()
    sizes = [server.processes.read_memory()["python"]]

    def count_unsent() -> int:
        sizes.append(server.processes.read_memory()["python"])
        return max(0, _BACKLOG - len(sink.requests))

    server.run_command("webhooks", "set", "bench", "--url", sink.url)
    wait_for_work(count_unsent, "events")
    return {
        "waiting events sent a second": _BACKLOG
        / (sink.requests[_BACKLOG - 1].arrived_at - sink.requests[0].arrived_at),
        "more memory of sora meanwhile, MB": (max(sizes) - sizes[0]) / 1e6,
    }


def run_webhook_benchmark(options: argparse.Namespace) -> int:
    """Print the figures of webhooks."""
    with ExitStack() as stack:

        def start_server(checkout: Path | None) -> SoraServer:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True))
            server = SoraServer(Path(folder), workers=options.workers, checkout=checkout)
            stack.callback(server.stop)
            server.set_up()
            return server

        sink, server, peer = stack.enter_context(WebhookSink()), start_server(None), start_server(options.checkout)
        server.run_command("webhooks", "add", "bench", sink.url)
        results = _measure_delay(server, sink)
        results |= _measure_dead_receiver(server, peer, options.rounds or 5)
        results |= _measure_backlog(server, sink)
    rows = [[name, f"{value:,.2f}"] for name, value in results.items()]
    sys.stdout.write(format_table(["webhooks", "result"], rows, range(1, 2)) + "\n")
    if options.json is not None:
        options.json.write_text(json.dumps(results, indent=1) + "\n", "utf-8")
    return 0
