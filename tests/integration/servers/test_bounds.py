"""Resource limits for slow readers (L10) and login storms (L13), over TCP and PostgreSQL."""

import socket
import threading

import bcrypt
from twisted.internet.threads import deferToThread

from sora.aio import gather
from sora.core import limits
from sora.net.buffered_connection import BufferedConnection
from tests.integration.serving import ANNA, HOST, PASSWORD, TIMEOUT, RunningServer, ServiceTests, in_thread, message
from tests.support.long import long_test

STORM = 60
LARGE = 900_000
COUNT = 60
KERNEL_MAX = 12_000_000
"""Octets that the two ends' socket buffers may hold between them."""


class SlowReader:
    """A client that sends commands and reads only on request."""

    def __init__(self, answers: RunningServer) -> None:
        self.socket = socket.socket()
        # Set before connecting, so that the window is small from the start.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8_192)
        self.socket.settimeout(TIMEOUT)
        self.socket.connect((HOST, answers.ports["imap"]))
        self.say(f'a LOGIN {ANNA} "{PASSWORD}"\r\nb SELECT INBOX\r\n'.encode())
        self.until(b"\r\nb OK")

    def say(self, data: bytes) -> None:
        """Send, as far as the server takes it."""
        self.socket.sendall(data)

    def until(self, end: bytes) -> int:
        """Read until `end` arrives and return the number of bytes read."""
        size, tail = 0, b""
        while end not in tail:
            data = self.socket.recv(262_144)
            assert data, "the server hung up"
            size += len(data)
            tail = tail[-len(end) :] + data
        return size


class SlowReaderTests(ServiceTests):
    """A server that counts what it writes."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.written = 0
        flush = BufferedConnection.flush

        def counted(conversation: BufferedConnection[object]) -> None:
            self.written += conversation._output_size
            flush(conversation)

        self.patch(BufferedConnection, "flush", counted)
        self.sora, self.answers = await self.serve()

    async def wait_for_writes_to_stop(self) -> int:
        """Wait until the server writes no more and return how much it has written."""
        before = -1
        while before != self.written:
            before = self.written
            await self.pause(0.3)
        return before

    # Covers L10 of docs/develop/test-cases.md.
    @long_test
    async def test_server_pauses_output_until_a_slow_client_catches_up(self) -> None:
        await in_thread(self.answers.deliver, message("large", LARGE))
        client = await deferToThread(SlowReader, self.answers)
        self.addCleanup(client.socket.close)
        self.written = 0
        numbers = "FETCH 1 BODY.PEEK[]\r\n"
        client.say("".join(f"c{number} {numbers}" for number in range(COUNT)).encode())
        self.assertLess(await self.wait_for_writes_to_stop(), KERNEL_MAX)
        self.assertLess(KERNEL_MAX, LARGE * COUNT)
        size = await deferToThread(client.until, f"c{COUNT - 1} OK".encode())
        self.assertGreater(size, LARGE * COUNT)

    # Covers L10 of docs/develop/test-cases.md.
    @long_test
    async def test_server_stops_reading_commands_if_client_does_not_read(self) -> None:
        client = await deferToThread(SlowReader, self.answers)
        self.addCleanup(client.socket.close)
        self.written = 0
        client.socket.settimeout(2)
        command = b"c CAPABILITY\r\n" * 1_000
        sent = 0
        try:
            while sent < 4 * KERNEL_MAX:
                await deferToThread(client.say, command)
                sent += len(command)
        except TimeoutError:
            pass
        # Answers are ten times as long as the commands: the server stopped listening long before the client stopped.
        self.assertLess(sent, 4 * KERNEL_MAX)
        self.assertLess(await self.wait_for_writes_to_stop(), KERNEL_MAX)

    # Covers L10 of docs/develop/test-cases.md.
    @long_test
    async def test_large_fetch_response_is_written_in_pieces(self) -> None:
        await in_thread(self.answers.deliver, message("large", 10 * LARGE))
        client = await deferToThread(SlowReader, self.answers)
        self.addCleanup(client.socket.close)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        self.patch(limits, "WRITE_PIECE_MAX", 65_536)
        self.written = 0
        client.say(b"c FETCH 1 BODY.PEEK[]\r\n")
        self.assertLess(await self.wait_for_writes_to_stop(), 10 * LARGE)
        await deferToThread(client.until, b"c OK")


class LoginStormTests(ServiceTests):
    """Everyone signs in at once, as after a proxy's restart."""

    # Covers L13 of docs/develop/test-cases.md.
    @long_test
    async def test_burst_of_logins_is_queued_and_does_not_block_the_event_loop(self) -> None:
        small = "[auth]\nhashing_threads = 1\nhashing_queue = 8\nthrottle = false\n"
        _, answers = await self.start(self.text().replace("[auth]\n", small))
        hashing_threads: set[int] = set()
        check_password = bcrypt.checkpw
        answered = threading.Event()
        self.addCleanup(answered.set)

        def record_thread(password: bytes, hashed: bytes) -> bool:
            hashing_threads.add(threading.get_ident())
            # The queue fills up however fast hashing is.
            answered.wait(TIMEOUT)
            return check_password(password, hashed)

        self.patch(bcrypt, "checkpw", record_thread)
        logins = [in_thread(_sign_in, answers, number) for number in range(STORM)]
        said = await gather([login.addBoth(lambda result: answered.set() or result) for login in logins])
        # One hash takes longer than a reactor turn may, so hashing must run in another thread.
        self.assertNotEqual(hashing_threads, set())
        self.assertNotIn(threading.get_ident(), hashing_threads)
        self.assertEqual(set(said), {b"[AUTHENTICATIONFAILED]", b"[INUSE]"})
        # Logins that do not fit into the queue are refused at once; the others are checked.
        self.assertGreaterEqual(said.count(b"[AUTHENTICATIONFAILED]"), 9)


def _sign_in(answers: RunningServer, number: int) -> bytes:
    with socket.create_connection((HOST, answers.ports["imap"]), TIMEOUT) as client:
        client.sendall(b"a LOGIN %s wrong%d\r\n" % (ANNA.encode(), number))
        file = client.makefile("rb")
        file.readline()
        return file.readline().split()[2]
