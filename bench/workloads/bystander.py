"""A bystander's NOOP on a worker that one neighbour floods with requests, or that many clients keep busy."""

import base64
import contextlib
import itertools
import select
import socket
import ssl
import threading
from collections.abc import Iterator
from statistics import median

import attrs

from bench.driver import ClientScript, ClientScriptFailed, ScriptedConnection
from bench.measurement import CLIENT_TLS, Measurement
from bench.scripts import SENDER, make_command, make_login
from bench.servers.server import HOST, PASSWORD, WorkloadSkipped, make_address
from bench.servers.sora import SoraServer
from bench.workloads.users import BUSY_USERS, NEIGHBOUR_USER, PING_USER

_INBOX_SIZE = 50
_BUSY_CLIENT_COUNT = 200
_NOOP_PAUSE = 0.005
_BLOCK_SIZE = 1 << 17
_SOCKET_TIMEOUT = 10.0
_STOP_CHECK_INTERVAL = 0.1


@attrs.frozen
class Flood:
    """What a neighbour sends without waiting for answers."""

    port: str
    """The attribute of `SoraServer` that has the port."""
    request: str
    """Is repeated without end."""
    opening: str = ""
    """Is sent once for each connection."""
    tls: bool = False


_ADDRESS = make_address(NEIGHBOUR_USER)
_PLAIN = base64.b64encode(f"\0{_ADDRESS}\0{PASSWORD}".encode()).decode()
_BASIC = base64.b64encode(f"{_ADDRESS}:{PASSWORD}".encode()).decode()
_GET_ICON = f"GET /icon.svg HTTP/1.1\r\nHost: {HOST}\r\n\r\n"
_GET_SESSION = f"GET /.well-known/jmap HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Basic {_BASIC}\r\n\r\n"
_DELIVERY = f"MAIL FROM:<{SENDER}>\r\nRCPT TO:<{make_address(1)}>\r\nDATA\r\nSubject: a flood\r\n\r\ntext\r\n.\r\n"

FLOODS = {
    "imap": Flood("imap_port", "a NOOP\r\n"),
    "imap-signed-in": Flood(
        "imap_port", "a FETCH 1:* (FLAGS ENVELOPE)\r\n", f"a LOGIN {_ADDRESS} {PASSWORD}\r\na SELECT INBOX\r\n"
    ),
    "pop3": Flood("pop3_port", "CAPA\r\n"),
    "pop3-signed-in": Flood("pop3_port", "UIDL\r\n", f"USER {_ADDRESS}\r\nPASS {PASSWORD}\r\n"),
    "lmtp": Flood("lmtp_port", "NOOP\r\n"),
    "lmtp-delivering": Flood("lmtp_port", _DELIVERY, "LHLO client.example.net\r\n"),
    "managesieve": Flood("managesieve_port", "CAPABILITY\r\n"),
    "managesieve-signed-in": Flood(
        "managesieve_port", 'CHECKSCRIPT "keep;"\r\n', f'AUTHENTICATE "PLAIN" "{_PLAIN}"\r\n'
    ),
    "http": Flood("jmap_port", _GET_ICON),
    "http-signed-in": Flood("jmap_port", _GET_SESSION),
    "https": Flood("https_port", _GET_ICON, tls=True),
    "https-signed-in": Flood("https_port", _GET_SESSION, tls=True),
}


class Neighbour(threading.Thread):
    """Sends a flood and reads the answers until `stopping` is set. It connects again if the server closes."""

    def __init__(self, server: SoraServer, flood: Flood) -> None:
        super().__init__(daemon=True)
        self._address = HOST, getattr(server, flood.port)
        self._flood = flood
        self.stopping = threading.Event()
        self.received_octets = 0
        self.connection_count = 0

    def run(self) -> None:
        while not self.stopping.is_set():
            with contextlib.suppress(OSError), socket.create_connection(self._address, _SOCKET_TIMEOUT) as plain:
                self.connection_count += 1
                with CLIENT_TLS.wrap_socket(plain) if self._flood.tls else plain as sock:
                    self._send_and_read(sock)

    def _send_and_read(self, sock: socket.socket) -> None:
        block = self._flood.request.encode() * (_BLOCK_SIZE // len(self._flood.request))
        unsent = self._flood.opening.encode() + block
        sock.setblocking(False)
        poller = select.poll()
        poller.register(sock, select.POLLIN | select.POLLOUT)
        while not self.stopping.is_set():
            for _, event in poller.poll(1000 * _STOP_CHECK_INTERVAL):
                with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    if event == select.POLLOUT:
                        unsent = unsent[sock.send(unsent) :] or block
                    elif data := sock.recv(_BLOCK_SIZE):
                        self.received_octets += len(data)
                    else:
                        return


def _use_one_worker(measurement: Measurement) -> SoraServer:
    if not isinstance(server := measurement.server, SoraServer):
        raise WorkloadSkipped(f"{server.name} has a process for each session")
    server.set_workers(1)
    return server


def _open_bystander(measurement: Measurement) -> tuple[ScriptedConnection, Iterator[ClientScript]]:
    (connection,) = measurement.open_imap(first_user=PING_USER, mailbox="INBOX")
    return connection, ([attrs.evolve(make_command("NOOP"), pause=_NOOP_PAUSE)] for _ in itertools.count())


def wait_beside_neighbour(measurement: Measurement, *, flood: Flood) -> None:
    """Measure NOOP while one other connection sends as fast as it can."""
    neighbour = Neighbour(_use_one_worker(measurement), flood)
    measurement.fill_inboxes([NEIGHBOUR_USER], _INBOX_SIZE)
    bystander = _open_bystander(measurement)
    neighbour.start()
    try:
        result = measurement.measure([bystander])
    finally:
        neighbour.stopping.set()
        neighbour.join()
    if not neighbour.received_octets:
        raise ClientScriptFailed("the neighbour got no answer")
    measurement.figures.values |= {
        "answers to the neighbour, KB/s": neighbour.received_octets / 1000 / result.seconds,
        "connections of the neighbour": neighbour.connection_count,
    }


def wait_beside_busy_clients(measurement: Measurement) -> None:
    """Measure NOOP while each of 200 clients sends its next FETCH as soon as it has the answer."""
    server = _use_one_worker(measurement)
    measurement.fill_inboxes(BUSY_USERS, _INBOX_SIZE)
    fetch = [make_command("FETCH 1:20 (FLAGS BODY.PEEK[HEADER])")]
    clients = [measurement.add_connection(server.imap) for _ in range(_BUSY_CLIENT_COUNT)]
    for first in range(0, len(clients), len(BUSY_USERS)):
        measurement.prepare(
            (client, [make_login(make_address(user), "INBOX"), fetch])
            for client, user in zip(clients[first:], BUSY_USERS, strict=False)
        )
    waits: list[list[float]] = [[] for _ in clients]
    for client, latencies in zip(clients, waits, strict=True):
        client.latencies = latencies
    measurement.measure([_open_bystander(measurement), *((client, itertools.repeat(fetch)) for client in clients)])
    measurement.figures.values |= {
        "a busy client's wait, median, ms": 1000 * median(itertools.chain(*waits)),
        "most served / least served": max(map(len, waits)) / min(map(len, waits)),
    }
