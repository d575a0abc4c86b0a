"""Destinations of log records. All methods may block and raise `OSError`; `writer` calls them in a thread."""

import contextlib
import errno
import os
import select
import socket
import sys
from collections.abc import Sequence
from typing import Final, Protocol, TextIO

from sora.core.system.log_output import LogDestination, LogOutput

DEV_LOG: Final = "/dev/log"
JOURNAL: Final = "/run/systemd/journal/socket"
SEND_MAX: Final = 10.0
"""Maximum seconds to send to a socket."""


class LogOutlet(Protocol):
    """A destination of log records."""

    def write(self, records: Sequence[bytes]) -> int:
        """Write records, and return how many were written. A full destination accepts fewer, or raises `OSError`."""

    def reopen_if_moved(self) -> None:
        """Open a log file again if it was renamed."""

    def close(self) -> None:
        """Close the destination."""


class StreamOutlet:
    """Standard error or standard output, to which other processes may write too."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, records: Sequence[bytes]) -> int:
        """Write all records, joined into pieces that a pipe keeps together if possible (`PIPE_BUF`, pipe(7))."""
        try:
            descriptor = self._stream.fileno()
        except OSError:
            # The stream has no file descriptor, as in tests.
            self._stream.write(b"".join(records).decode("utf-8", "replace"))
            return len(records)
        piece = b""
        for record in records:
            if piece and len(piece) + len(record) > select.PIPE_BUF:
                _write_all(descriptor, piece)
                piece = b""
            piece += record
        _write_all(descriptor, piece)
        return len(records)

    def reopen_if_moved(self) -> None:
        """Do nothing: a stream has no file name."""

    def close(self) -> None:
        """Do nothing: the stream belongs to the process."""


def _write_all(descriptor: int, data: bytes) -> None:
    while data:
        try:
            data = data[os.write(descriptor, data) :]
        except BlockingIOError:
            # Another program has made the shared terminal non-blocking.
            select.select((), (descriptor,), ())


class FileOutlet:
    """A log file; after it was renamed, further records go into a new file."""

    def __init__(self, path: str) -> None:
        """Open the file. Raises `OSError`."""
        self.path = path
        self._descriptor = self._open()
        self._is_record_torn = False
        """Whether the last record was written only in part, because the disk was full."""

    def _open(self) -> int:
        return os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o666)

    def write(self, records: Sequence[bytes]) -> int:
        """Write all records at once; on a full disk, as many as fit."""
        data = b"".join(records)
        if self._is_record_torn:
            data = b"\n" + data
        written = os.write(self._descriptor, data)
        if written == len(data):
            self._is_record_torn = False
            return len(records)
        record_count = 0
        octets_left = written - self._is_record_torn
        for record in records:
            if octets_left < len(record):
                break
            octets_left -= len(record)
            record_count += 1
        self._is_record_torn = octets_left > 0
        return record_count

    def reopen_if_moved(self) -> None:
        """Open a new file if this one was renamed; if that fails, continue with the old one."""
        try:
            at_path, opened = os.stat(self.path), os.fstat(self._descriptor)
            if (at_path.st_dev, at_path.st_ino) == (opened.st_dev, opened.st_ino):
                return
        except FileNotFoundError:
            pass
        except OSError:
            return
        with contextlib.suppress(OSError):
            before, self._descriptor = self._descriptor, self._open()
            self._is_record_torn = False
            os.close(before)

    def close(self) -> None:
        """Close the file."""
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


class _SocketOutlet:
    """A socket that the first record opens."""

    def __init__(self, output: LogOutput) -> None:
        self._output = output
        self._socket: socket.socket | None = None

    def reopen_if_moved(self) -> None:
        """Do nothing: `write` notices a restarted daemon."""

    def close(self) -> None:
        """Close the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None


class DatagramOutlet(_SocketOutlet):
    """A socket of syslog or journald that takes one record in each datagram."""

    def _connect(self) -> socket.socket:
        output = self._output
        family: socket.AddressFamily
        address: object
        if output.kind is LogDestination.UDP:
            ((family, kind, protocol, _, address), *_) = socket.getaddrinfo(
                output.host, output.port, type=socket.SOCK_DGRAM
            )
        else:
            family, kind, protocol = socket.AF_UNIX, socket.SOCK_DGRAM, 0
            address = {LogDestination.SYSLOG: DEV_LOG, LogDestination.JOURNALD: JOURNAL}.get(output.kind, output.path)
        new_socket = socket.socket(family, kind, protocol)
        try:
            new_socket.settimeout(SEND_MAX)
            new_socket.connect(address)
        except BaseException:
            new_socket.close()
            raise
        return new_socket

    def write(self, records: Sequence[bytes]) -> int:
        """Send the records one by one; connect again if the daemon was restarted."""
        for count, record in enumerate(records):
            fresh = self._socket is None
            socket_to_log = self._socket = self._socket or self._connect()
            try:
                socket_to_log.send(record)
            except OSError as error:
                if error.errno == errno.EMSGSIZE:
                    continue  # the kernel will never accept a record of this size
                self.close()
                if fresh or count:
                    return count
                return self.write(records)
        return len(records)


class FramedTcpOutlet(_SocketOutlet):
    """A TCP connection to a syslog server, each record preceded by its length (RFC 6587 3.4.1)."""

    def write(self, records: Sequence[bytes]) -> int:
        """Send all records at once; if a kept connection was lost, send them again on a new one."""
        fresh = self._socket is None
        if self._socket is None:
            self._socket = socket.create_connection((self._output.host, self._output.port), SEND_MAX)
        try:
            # Syslog servers send nothing, so reading shows only whether the server has closed the connection.
            self._socket.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                if not self._socket.recv(1_024):
                    raise ConnectionResetError("the syslog server has closed the connection")
            self._socket.settimeout(SEND_MAX)
            self._socket.sendall(b"".join(b"%d %b" % (len(record), record) for record in records))
        except OSError:
            self.close()
            if fresh:
                raise
            return self.write(records)
        return len(records)


def open_outlet(output: LogOutput) -> LogOutlet | None:
    """Return the outlet for a configured destination; None for standard error. Raises `OSError`."""
    if output.kind is LogDestination.STDERR:
        return None
    if output.kind is LogDestination.STDOUT:
        return None if sys.__stdout__ is None else StreamOutlet(sys.__stdout__)
    if output.kind is LogDestination.FILE:
        return FileOutlet(output.path)
    return FramedTcpOutlet(output) if output.kind is LogDestination.TCP else DatagramOutlet(output)
