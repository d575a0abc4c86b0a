"""Sessions in IDLE: the time until they are notified of a delivery, and the memory and CPU time that they need."""

import contextlib
import resource
import select
import ssl
import time
from collections.abc import Iterable, Sequence
from statistics import median

from bench.driver import ClientScriptFailed, ScriptedConnection
from bench.measurement import Measurement
from bench.messages import make_message
from bench.processes import ProcessTree, subtract_cpu
from bench.scripts import make_delivery, make_idle, make_login
from bench.servers.server import Server, WorkloadSkipped, make_address
from bench.servers.sora import SoraServer
from bench.servers.sora_database import SoraDatabase
from bench.workloads.users import FIRST_IDLE_USER, NOTIFIED_USER

_LISTENER_COUNT = 4
_CONNECTION_ATTEMPTS = 64
"""Connections that are opened to get some in different workers."""
_DELIVERY_COUNT = 100
_DELIVERY_PAUSE = 0.05
_NOTIFICATION_TIMEOUT = 5.0
_SESSIONS_PER_USER = 5
_FIRST_SESSION_COUNT = 100
"""Sessions that are opened before the memory is measured, because the server allocates some memory only once."""
_CONNECTIONS_AT_ONCE = 50
_OTHER_FILE_COUNT = 1_500
"""Open files of the server and the client that are not connections of idle sessions."""
_TRANSACTION_COUNT_DELAY = 11.0
"""Seconds until PostgreSQL has counted the transactions of connections that are idle now."""
_OBSERVATION_SECONDS = 10.0
_NOTIFIED_USER_COUNT = 20


def notify_listeners(measurement: Measurement, *, worker_count: int) -> None:
    """Deliver single messages; the latency is the time from the end of a message until all listeners got EXISTS.

    With two workers, the listeners are in one worker of sora and the LMTP client in the other.
    """
    server, figures = measurement.server, measurement.figures
    if isinstance(server, SoraServer):
        server.set_workers(worker_count)
    elif worker_count > 1:
        raise WorkloadSkipped(f"{server.name} has a process for each session, see idle-notify")
    measurement.fill_inboxes([NOTIFIED_USER], 10)
    has_one_worker = worker_count == 1
    listeners = _open_idle_sessions(
        measurement, [NOTIFIED_USER] * (_LISTENER_COUNT if has_one_worker else _CONNECTION_ATTEMPTS)
    )
    senders = measurement.open_lmtp(1 if has_one_worker else _CONNECTION_ATTEMPTS)
    sender = senders[0]
    if not has_one_worker:
        listeners, sender = _select_different_workers(server.processes, listeners, senders)
    measurement.wait_for_background_work()
    start, cpu_before = time.monotonic(), server.processes.read_cpu()
    for _ in range(_DELIVERY_COUNT):
        if time.monotonic() - start > 2 * measurement.sizes.seconds:
            break
        seconds = _time_notification(sender, NOTIFIED_USER, listeners)
        if seconds is None:
            figures.failures += 1
        else:
            figures.latencies.append(seconds)
            figures.items += 1
        time.sleep(_DELIVERY_PAUSE)
    figures.seconds = time.monotonic() - start
    figures.add_cpu(subtract_cpu(server.processes.read_cpu(), cpu_before))


def _open_idle_sessions(
    measurement: Measurement, users: Sequence[int], *, tls: bool = True
) -> list[ScriptedConnection]:
    """Return IMAP connections in IDLE, one for each element of `users`."""
    address = measurement.server.imaps if tls else measurement.server.imap
    connections = [measurement.add_connection(address) for _ in users]
    measurement.prepare(
        (connection, [[*make_login(make_address(user), "INBOX"), make_idle()[0]]])
        for user, connection in zip(users, connections, strict=True)
    )
    return connections


def _select_different_workers(
    processes: ProcessTree, listeners: Iterable[ScriptedConnection], senders: Iterable[ScriptedConnection]
) -> tuple[list[ScriptedConnection], ScriptedConnection]:
    """Return some listeners of one worker and a sender of another; close the other listeners."""
    by_worker: dict[int | None, list[ScriptedConnection]] = {}
    for listener in listeners:
        by_worker.setdefault(_find_worker(processes, listener), []).append(listener)
    worker = max(by_worker, key=lambda pid: len(by_worker[pid]))
    selected = by_worker[worker][:_LISTENER_COUNT]
    sender = next((sender for sender in senders if _find_worker(processes, sender) not in (worker, None)), None)
    if worker is None or sender is None:
        raise WorkloadSkipped("all connections are in the same worker")
    for listener in listeners:
        if listener not in selected:
            listener.close()
    return selected, sender


def _find_worker(processes: ProcessTree, connection: ScriptedConnection) -> int | None:
    assert connection.sock is not None  # noqa: S101  for the type
    return processes.find_connection_owner(connection.address[1], connection.sock.getsockname()[1])


def _time_notification(
    sender: ScriptedConnection, recipient: int, listeners: Iterable[ScriptedConnection]
) -> float | None:
    """Deliver a message; return the seconds until all listeners got EXISTS, or None after a timeout."""
    envelope, content = make_delivery(make_message(time.time_ns() % 10**12, 2048), make_address(recipient))
    assert sender.sock is not None  # noqa: S101  for the type
    sender.sock.settimeout(_NOTIFICATION_TIMEOUT)
    sender.sock.sendall(envelope.request)
    _read_lmtp_replies(sender, envelope.line_count)
    waiting = {listener.sock.fileno(): listener for listener in listeners if listener.sock is not None}
    received = dict.fromkeys(waiting, b"")
    with contextlib.closing(select.epoll()) as epoll:
        for descriptor in waiting:
            epoll.register(descriptor, select.EPOLLIN)
        start = time.perf_counter()
        sender.sock.sendall(content.request)
        while waiting and time.perf_counter() - start < _NOTIFICATION_TIMEOUT:
            for descriptor, _ in epoll.poll(_NOTIFICATION_TIMEOUT):
                received[descriptor] += _receive_notification(waiting[descriptor])
                if b" EXISTS\r\n" in received[descriptor]:
                    epoll.unregister(descriptor)
                    del waiting[descriptor]
        seconds = time.perf_counter() - start
    _read_lmtp_replies(sender, 1)
    return None if waiting else seconds


def _receive_notification(connection: ScriptedConnection) -> bytes:
    assert connection.sock is not None  # noqa: S101  for the type
    try:
        chunk = connection.sock.recv(65536)
    except ssl.SSLWantReadError:
        return b""
    if not chunk:
        raise ClientScriptFailed("the server closed a connection in IDLE")
    return chunk


def _read_lmtp_replies(connection: ScriptedConnection, line_count: int) -> None:
    """Read so many lines from a blocking socket. Raises `ClientScriptFailed` unless the last one is positive."""
    assert connection.sock is not None  # noqa: S101  for the type
    replies = b""
    while replies.count(b"\n") < line_count:
        chunk = connection.sock.recv(65536)
        if not chunk:
            raise ClientScriptFailed("the server closed the LMTP connection")
        replies += chunk
    if replies.splitlines()[-1][:1] not in (b"2", b"3"):
        raise ClientScriptFailed(f"a delivery was answered with {replies[-200:]!r}")


def hold_idle_sessions(measurement: Measurement, *, tls: bool) -> None:
    """Open many sessions in IDLE, measure the memory and CPU time that they need, and deliver to some of them.

    The server is restarted first, because memory that earlier work left free would hide the need of the sessions.
    """
    server, values = measurement.server, measurement.figures.values
    open_files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    session_count = min(measurement.sizes.idle_sessions, server.idle_sessions_max, open_files_max - _OTHER_FILE_COUNT)
    users = [FIRST_IDLE_USER + index // _SESSIONS_PER_USER for index in range(_FIRST_SESSION_COUNT + session_count)]
    if "idle users" not in server.prepared:
        server.add_users(users[0], users[-1])
        server.prepared.add("idle users")
    server.restart()
    with contextlib.ExitStack() as stack:
        database = None
        if isinstance(server, SoraServer):
            database = stack.enter_context(contextlib.closing(SoraDatabase(server.state)))
        connections = _open_in_batches(measurement, users[:_FIRST_SESSION_COUNT], tls=tls)
        measurement.wait_for_background_work()
        _, transaction_rate_before = _observe_idle_server(server, database)
        memory_before = sum(server.processes.read_memory().values())
        start = time.perf_counter()
        connections += _open_in_batches(measurement, users[_FIRST_SESSION_COUNT:], tls=tls)
        values["sessions"] = session_count
        values["connected a second"] = session_count / (time.perf_counter() - start)
        measurement.wait_for_background_work()
        memory = sum(server.processes.read_memory().values())
        values["KiB a session"] = (memory - memory_before) / 1024 / session_count
        values["MiB before"] = memory_before / 2**20
        values["% CPU idle"], transaction_rate = _observe_idle_server(server, database)
        if database is not None:
            values["transactions/s idle"] = transaction_rate
            values["of which without them"] = transaction_rate_before
        _notify_some_users(measurement, connections)


def _open_in_batches(measurement: Measurement, users: Sequence[int], *, tls: bool) -> list[ScriptedConnection]:
    return [
        connection
        for start in range(0, len(users), _CONNECTIONS_AT_ONCE)
        for connection in _open_idle_sessions(measurement, users[start : start + _CONNECTIONS_AT_ONCE], tls=tls)
    ]


def _observe_idle_server(server: Server, database: SoraDatabase | None) -> tuple[float, float]:
    """Return the CPU use of a server without work in percent of one processor, and its transactions per second."""
    if database is not None:
        time.sleep(_TRANSACTION_COUNT_DELAY)
    transactions_before = database.count_transactions() if database is not None else 0
    cpu_before, start = server.processes.read_cpu(), time.monotonic()
    time.sleep(_OBSERVATION_SECONDS)
    seconds = time.monotonic() - start
    cpu_percent = 100 * sum(subtract_cpu(server.processes.read_cpu(), cpu_before).values()) / seconds
    transactions = database.count_transactions() - transactions_before if database is not None else 0
    return cpu_percent, transactions / seconds


def _notify_some_users(measurement: Measurement, connections: Sequence[ScriptedConnection]) -> None:
    """Deliver a message to some of the users, and add the median time until all sessions of the user got EXISTS."""
    (sender,) = measurement.open_lmtp(1)
    user_count = len(connections) // _SESSIONS_PER_USER
    latencies = []
    for number in range(_NOTIFIED_USER_COUNT):
        index = number * user_count // _NOTIFIED_USER_COUNT
        sessions = connections[index * _SESSIONS_PER_USER : (index + 1) * _SESSIONS_PER_USER]
        seconds = _time_notification(sender, FIRST_IDLE_USER + index, sessions)
        if seconds is None:
            measurement.figures.failures += 1
        else:
            latencies.append(seconds)
        time.sleep(_DELIVERY_PAUSE)
    if latencies:
        measurement.figures.values["ms until all 5 heard"] = 1000 * median(latencies)
