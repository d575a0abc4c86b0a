"""`python -m bench --installation`: what sora costs with the settings of the guides, beside Dovecot with mdbox.

The servers are restarted before each measurement, so every account is cold. Operations come at the pace of a real
host, so they share little work. CPU times are those of all processes, with later jobs, and less that of idling.
"""

import argparse
import contextlib
import imaplib
import mailbox
import math
import os
import re
import smtplib
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from bench.guide_settings import read_guide_settings
from bench.machine import measure_disk_usage
from bench.measurement import CLIENT_TLS
from bench.messages import make_message
from bench.report import print_line
from bench.servers.dovecot import DovecotMdboxServer
from bench.servers.server import HOST, PASSWORD, USER_COUNT, Server, ServerUnavailable, make_address
from bench.servers.sora import SoraServer

_PAUSE = 0.5
"""Seconds between two operations: the deliveries of 8,640 people with 20 messages a day."""
_QUIET_SECONDS = 16
"""Time for the later jobs, and for PostgreSQL to publish its counts."""
_IDLE_MINUTES = 4
_IDLE_SECONDS = 60
_LONE_POLLS = 7
_CLOSING_SECONDS = 0.1
"""Time for a server to close a connection."""
_NEWSLETTER_OCTETS = 60_000
_FAMILY_SIZE = 4
_MEGABYTE = 1e6

Figures = dict[str, dict[str, float]]
"""By the row of the table, and then by the name of the server."""


class GuidedSoraServer(SoraServer):
    """sora with quotas, a journal and a backup that follows it."""

    def __init__(self, directory: Path, workers: int | None, checkout: Path | None) -> None:
        super().__init__(directory, read_guide_settings(directory / "backup"), workers, checkout)
        # As under systemd, verified passwords survive a restart.
        self.auth_settings = f'cache_path = "{directory}"'

    def set_up(self) -> None:
        """Start the server, and run the commands of the guides."""
        super().set_up()
        self.run_command("backup")


def _deliver_message(server: Server, content: bytes, users: Sequence[int]) -> None:
    with smtplib.LMTP(*server.lmtp, "localhost", timeout=120) as client:
        refused = client.sendmail("bob@example.net", [make_address(user) for user in users], content)
        codes = [client.getreply()[0] for _ in users[1:]]
    if refused or set(codes) - {250}:
        raise ServerUnavailable(f"{server.name} has refused a message")


def _deliver_new_mail(server: Server, user: int) -> None:
    """Three messages in ten go to three people."""
    users = [(user + step) % USER_COUNT + 1 for step in range(3 if user % 10 < 3 else 1)]
    _deliver_message(server, make_message(1_000_000 + user, 6_000), users)


def _poll_inbox(server: Server, user: int) -> None:
    """Do what a phone does when it looks for new mail."""
    with imaplib.IMAP4_SSL(*server.imaps, ssl_context=CLIENT_TLS, timeout=120) as client:
        client.login(make_address(user), PASSWORD)
        client.capabilities = tuple(client.capability()[1][-1].decode().split())
        client.enable("CONDSTORE")
        client.list()
        client.select()
        if client.uid("FETCH", "*", "(FLAGS)")[0] != "OK":
            raise ServerUnavailable(f"{server.name} has refused a FETCH")


def _read_cpu_milliseconds(server: Server) -> float:
    return 1_000 * sum(server.processes.read_cpu().values())


def _read_counters(server: Server) -> dict[str, float]:
    counters = {"CPU ms": _read_cpu_milliseconds(server), "seconds": time.monotonic()}
    if isinstance(server, SoraServer):
        with server.open_database() as database:
            counters["transactions"] = database.count_transactions()
    return counters


@contextlib.contextmanager
def _count_work(servers: Sequence[Server]) -> Iterator[Figures]:
    """Yield a table that afterwards has the growth of each counter."""
    before = [_read_counters(server) for server in servers]
    growth: Figures = {}
    yield growth
    for server, former in zip(servers, before, strict=True):
        for counter, value in _read_counters(server).items():
            growth.setdefault(counter, {})[server.name] = value - former[counter]


def _measure_idling(servers: Sequence[Server]) -> Figures:
    """Return the growth of each counter in a second of the quietest of some minutes.

    The first ones have the work of autovacuum on the new mail, and any may have a job that runs rarely.
    """
    lowest: Figures = {}
    for _ in range(_IDLE_MINUTES):
        with _count_work(servers) as growth:
            time.sleep(_IDLE_SECONDS)
        seconds = growth.pop("seconds")
        for counter, row in growth.items():
            rates = lowest.setdefault(counter, {})
            for name, count in row.items():
                rates[name] = min(rates.get(name, math.inf), count / seconds[name])
    return lowest


def _measure_lone_message(servers: Sequence[Server]) -> Figures:
    """Return the cost of a minute in which a family gets one newsletter. A quiet minute precedes it."""
    content, waits = make_message(2_000_000, _NEWSLETTER_OCTETS), {}
    with _count_work(servers) as growth:
        for server in servers:
            began = time.monotonic()
            _deliver_message(server, content, [1])
            waits[server.name] = 1_000 * (time.monotonic() - began)
        time.sleep(_IDLE_SECONDS)
    del growth["seconds"]
    return growth | {"ms until its answer": waits}


def _measure_lone_poll(servers: Sequence[Server]) -> dict[str, float]:
    """Return the median CPU milliseconds of a poll after half a minute, in which unused database connections close.

    Only the poll itself is counted, because the cost of idling varies by more than a poll takes.
    """
    times: dict[str, list[float]] = {server.name: [] for server in servers}
    for user in range(1, _LONE_POLLS + 1):
        time.sleep(_IDLE_SECONDS / 2)
        for server in servers:
            before = _read_cpu_milliseconds(server)
            _poll_inbox(server, user)
            time.sleep(_CLOSING_SECONDS)
            times[server.name].append(_read_cpu_milliseconds(server) - before)
    return {name: statistics.median(values) for name, values in times.items()}


def _measure_doctor(server: SoraServer) -> float:
    """Return the CPU milliseconds of the command that a timer runs every five minutes: the least of three runs."""
    # The first run has findings. Its report and its queries must not leave the benchmark.
    (server.directory / "sendmail").symlink_to("/bin/true")
    times = []
    for _ in range(3):
        before = os.times()
        server.run_command("doctor", "--report", "--dns-server", f"{HOST}:{server.imap_port}")
        after = os.times()
        times.append(after.children_user + after.children_system - before.children_user - before.children_system)
    return 1_000 * min(times)


def _subtract_idling(growth: Figures, idling: Figures, count: int) -> Figures:
    """Return the growth of each counter for one of `count` operations."""
    seconds = growth.pop("seconds")
    return {
        counter: {name: (row[name] - idling[counter][name] * seconds[name]) / count for name in row}
        for counter, row in growth.items()
    }


def _measure_cold(servers: Sequence[Server], operation: Callable[[Server, int], None], idling: Figures) -> Figures:
    """Return the growth of each counter for one operation. The family goes first, and lets the programs warm up."""
    for server in servers:
        server.restart()
        for user in range(1, _FAMILY_SIZE + 1):
            operation(server, user)
    time.sleep(_QUIET_SECONDS)
    users = range(_FAMILY_SIZE + 1, USER_COUNT + 1)
    with _count_work(servers) as growth:
        for user in users:
            for server in servers:
                operation(server, user)
            time.sleep(_PAUSE)
        time.sleep(_QUIET_SECONDS)
    return _subtract_idling(growth, idling, len(users))


def _iterate_family_mail(mbox: Path | None) -> Iterator[bytes]:
    if mbox is None:
        yield from (make_message(number, 6_000 if number % 12 else 300_000) for number in range(400))
        return
    with contextlib.closing(mailbox.mbox(mbox, create=False)) as messages:
        yield from (re.sub(rb"\r?\n", b"\r\n", messages.get_bytes(key)) for key in messages.iterkeys())


def _fill_accounts(server: Server, mbox: Path | None) -> None:
    server.follow_guides()
    for number, content in enumerate(_iterate_family_mail(mbox)):
        _deliver_message(server, content, [number % _FAMILY_SIZE + 1])
    for user in range(1, USER_COUNT + 1):
        _deliver_message(server, make_message(500_000 + user, 6_000), [user])
        _poll_inbox(server, user)
    server.settle()


def _measure_disk(server: Server) -> dict[str, float]:
    """Return megabytes, without the backup. sora has had a checkpoint, as every 15 minutes."""
    if not isinstance(server, SoraServer):
        return {"disk, MB": sum(server.measure_stored_octets().values()) / _MEGABYTE}
    with server.open_database() as database:
        database.execute("CHECKPOINT")
    folders = {"disk, MB": server.state}
    for name in ("objects", "objects/objects/journal+", "postgres/data/base", "postgres/data/pg_wal", "cache"):
        folders[f"disk, MB: {name}"] = server.state / name
    return {row: measure_disk_usage(folder) / _MEGABYTE for row, folder in folders.items()}


def _measure_everything(servers: Sequence[Server]) -> Figures:
    idling = _measure_idling(servers)
    figures = {f"idle, {counter} a second": row for counter, row in idling.items()}
    figures |= {f"a minute with one message, {name}": row for name, row in _measure_lone_message(servers).items()}
    for server in servers:
        memory = sum(sum(server.processes.read_memory(field).values()) for field in ("Pss_Anon", "Pss_Shmem"))
        for row, value in ({"idle, MB of memory": memory / _MEGABYTE} | _measure_disk(server)).items():
            figures.setdefault(row, {})[server.name] = value
    figures["lone poll, CPU ms"] = _measure_lone_poll(servers)
    soras = [server for server in servers if isinstance(server, SoraServer)]
    figures["doctor's timer, CPU ms"] = {server.name: _measure_doctor(server) for server in soras}
    for name, operation in (("cold delivery", _deliver_new_mail), ("cold poll", _poll_inbox)):
        print_line(name)
        figures |= {f"{name}, {counter}": row for counter, row in _measure_cold(servers, operation, idling).items()}
    return figures


def run_installation_benchmark(options: argparse.Namespace) -> int:
    """Print the table. With `--checkout`, that sora is measured beside this one."""
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True)))
        root.chmod(0o755)
        candidates = [GuidedSoraServer(root / "sora", options.workers, None), DovecotMdboxServer(root / "dovecot")]
        if options.checkout is not None:
            candidates.append(GuidedSoraServer(root / "other", options.workers, options.checkout))
            candidates[-1].name = "other sora"
        servers = []
        for server in candidates:
            server.directory.mkdir()
            stack.callback(server.stop)
            try:
                server.set_up()
                _fill_accounts(server, options.mbox)
                servers.append(server)
            except ServerUnavailable as error:
                print_line(f"{server.name} is left out: {error}")
        if candidates[0] not in servers:
            return 1
        figures = _measure_everything(servers)
    names = [server.name for server in servers]
    sys.stdout.write(f"| | {' | '.join(names)} |\n{'|---' * (len(names) + 1)}|\n")
    for label, row in figures.items():
        cells = (f"{row[name]:.1f}" if name in row else "" for name in names)
        sys.stdout.write(f"| {label} | {' | '.join(cells)} |\n")
    return 0
