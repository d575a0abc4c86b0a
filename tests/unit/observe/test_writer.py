"""Tests of the background log writer: ordered, bounded, and non-blocking."""

import os
import socket
import threading
from collections.abc import Sequence
from pathlib import Path

from twisted.trial import unittest

from sora.core.system.log_output import LogDestination, LogOutput
from sora.observe import metrics, writer
from sora.observe.meters import read_value
from sora.observe.outlets import DatagramOutlet, FileOutlet, FramedTcpOutlet, StreamOutlet
from sora.observe.writer import LogWriter
from tests.support.waiting import wait_until

LIMIT = 60.0
"""Seconds that anything here may take."""


class BlockingOutlet:
    """An outlet that blocks until the test opens it."""

    def __init__(self) -> None:
        self.taken: list[bytes] = []
        self.open = threading.Event()
        self.asked = threading.Event()
        self.closed = False
        self.most = 1_000

    def write(self, records: Sequence[bytes]) -> int:
        """Take some."""
        self.asked.set()
        self.open.wait(LIMIT)
        self.taken += records[: self.most]
        return len(records[: self.most])

    def reopen_if_moved(self) -> None:
        """Nothing moves."""

    def close(self) -> None:
        """End."""
        self.closed = True


def format_loss_notice(count: int) -> bytes:
    return b"%d were lost" % count


class WriterTests(unittest.SynchronousTestCase):
    def writer(self, **options: int) -> tuple[BlockingOutlet, LogWriter]:
        gate = BlockingOutlet()
        made = LogWriter(gate, format_loss_notice, **options)
        self.addCleanup(gate.open.set)
        return gate, made

    def test_log_writer_without_a_thread_writes_synchronously(self) -> None:
        gate, made = self.writer()
        gate.open.set()
        made.write(b"a")
        self.assertEqual(gate.taken, [b"a"])

    def test_slow_log_destination_does_not_block_the_caller(self) -> None:
        gate, made = self.writer()
        made.start_thread()
        for number in range(5):
            made.write(b"%d" % number)
        self.assertEqual(gate.taken, [])
        gate.open.set()
        made.finish(LIMIT)
        self.assertEqual((gate.taken, gate.closed), ([b"0", b"1", b"2", b"3", b"4"], True))

    def test_records_are_written_although_the_thread_could_not_start(self) -> None:
        def refuse_start(_: threading.Thread) -> None:
            raise RuntimeError("can't start new thread")

        for later in ([], [b"b"]):
            gate, made = self.writer()
            gate.open.set()
            made.start_thread()
            shortage = self.patch(threading.Thread, "start", refuse_start)
            made.write(b"a")
            shortage.restore()
            for record in later:
                made.write(record)
            made.finish(LIMIT)
            self.assertEqual(gate.taken, [b"a", *later])

    def test_log_writer_drops_records_if_its_buffer_is_full_and_reports_how_many(self) -> None:
        gate, made = self.writer(waiting_max=4)
        before = read_value(metrics.LOG_DROPPED)
        made.start_thread()
        for record in (b"aa", b"bb", b"cc", b"dd"):
            made.write(record)
        self.assertEqual(read_value(metrics.LOG_DROPPED), before + 2)
        gate.open.set()
        made.finish(LIMIT)
        self.assertEqual(sorted(gate.taken), [b"2 were lost", b"aa", b"bb"])

    def test_log_writer_loses_no_lines_after_a_partial_write(self) -> None:
        self.patch(writer, "RETRY_DELAY", 0.0)
        gate, made = self.writer()
        gate.most = 2
        made.start_thread()
        made.write(b"a")
        self.assertTrue(gate.asked.wait(LIMIT))
        for record in (b"b", b"c", b"d", b"e"):
            made.write(record)
        gate.open.set()
        wait_until(lambda: len(gate.taken) == 5)
        made.finish(LIMIT)
        self.assertEqual(gate.taken, [b"a", b"b", b"c", b"d", b"e"])

    def test_rotated_log_file_is_reopened_without_waiting_for_a_write(self) -> None:
        gate, made = self.writer()
        looked = threading.Event()
        self.patch(gate, "reopen_if_moved", looked.set)
        made.start_thread()
        made.reopen_if_moved()
        self.assertTrue(looked.wait(LIMIT))
        made.finish(LIMIT)

    def test_log_line_is_written_directly_once_the_logging_thread_has_stopped(self) -> None:
        gate, made = self.writer()
        gate.open.set()
        made.start_thread()
        made.finish(LIMIT)
        made.write(b"last")
        self.assertEqual(gate.taken, [b"last"])


class OutletTests(unittest.SynchronousTestCase):
    def test_rotated_log_file_is_recreated(self) -> None:
        path = Path(self.mktemp())
        file = FileOutlet(str(path))
        self.addCleanup(file.close)
        file.write([b"a\n"])
        path.rename(path.with_suffix(".1"))
        file.reopen_if_moved()
        file.write([b"b\n", b"c\n"])
        self.assertEqual((path.with_suffix(".1").read_bytes(), path.read_bytes()), (b"a\n", b"b\nc\n"))

    def test_old_log_file_stays_in_use_if_a_new_one_cannot_be_created(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        file = FileOutlet(str(folder / "log"))
        self.addCleanup(file.close)
        moved = folder.rename(folder.with_suffix(".1"))
        file.reopen_if_moved()
        file.write([b"a\n"])
        self.assertEqual((moved / "log").read_bytes(), b"a\n")

    def test_log_writer_starts_a_new_line_after_an_incomplete_write(self) -> None:
        path = Path(self.mktemp())
        file = FileOutlet(str(path))
        self.addCleanup(file.close)
        write = os.write
        self.patch(os, "write", lambda descriptor, data: write(descriptor, data[:6]))
        self.assertEqual(file.write([b"one\n", b"two\n"]), 1)
        self.patch(os, "write", write)
        self.assertEqual(file.write([b"two\n"]), 1)
        self.assertEqual(path.read_bytes(), b"one\ntw\ntwo\n")

    def test_logger_writes_whole_lines_to_a_pipe_in_chunks_small_enough_to_be_atomic(self) -> None:
        reading, writing = os.pipe()
        self.addCleanup(os.close, reading)
        pieces = []
        with open(writing, "w") as stream:
            write = os.write
            self.patch(os, "write", lambda descriptor, data: pieces.append(data) or write(descriptor, data))
            StreamOutlet(stream).write([b"x" * 1_500 + b"\n"] * 5)
        self.assertEqual([len(piece) for piece in pieces], [3_002, 3_002, 1_501])

    def test_syslog_datagrams_reach_a_restarted_syslog_daemon(self) -> None:
        path = self.mktemp()
        outlet = DatagramOutlet(LogOutput(LogDestination.UNIX, os.path.relpath(path)))
        self.addCleanup(outlet.close)
        self.assertRaises(OSError, outlet.write, [b"a"])
        for records in ([b"a", b"b"], [b"c"]):
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
                listener.bind(os.path.relpath(path))
                listener.settimeout(LIMIT)
                self.assertEqual(outlet.write(records), len(records))
                self.assertEqual([listener.recv(10) for _ in records], records)
            os.unlink(path)

    def test_syslog_over_tcp_uses_octet_counting_and_reconnects(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(LIMIT)
            outlet = FramedTcpOutlet(LogOutput(LogDestination.TCP, host="127.0.0.1", port=listener.getsockname()[1]))
            self.addCleanup(outlet.close)
            for _ in range(2):
                self.assertEqual(outlet.write([b"one", b"three"]), 2)
                accepted, _ = listener.accept()
                with accepted:
                    self.assertEqual(accepted.recv(100), b"3 one5 three")
