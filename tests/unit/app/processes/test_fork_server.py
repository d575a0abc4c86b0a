"""Tests of the fork server, with children that report their state."""

import errno
import gc
import json
import os
import select
import signal
import socket
import sys
from pathlib import Path

from twisted.trial import unittest

from sora.app.processes import fork_server as template
from sora.app.processes.parsing_process import ANSWER_FORMAT, ParsingOutcome

LIMIT = 30.0


def main(descriptors: list[int], template: socket.socket) -> None:
    """Run as a child: report to the parent, then exit as ordered or request a parsing process."""
    line = socket.socket(fileno=descriptors[0])
    title = Path("/proc/self/cmdline").read_bytes().rstrip(b"\0").decode()
    files = [os.path.realpath(f"/proc/self/fd/{name}") for name in os.listdir("/proc/self/fd")]
    told = {"title": title, "open": files, "collects": gc.isenabled()}
    line.sendall(json.dumps(told).encode())
    order = line.recv(10)
    if order == b"parser":
        socket.send_fds(template, [order], [line.fileno()])
    else:
        os.kill(os.getpid(), int(order))


class ForkServerTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(template, "CHILD_MODULE", __name__)
        self.foreign = os.open(__file__, os.O_RDONLY)
        self.addCleanup(os.close, self.foreign)
        os.set_inheritable(self.foreign, True)
        self.start_template()

    def start_template(self) -> None:
        """Start a fork server."""
        self.template = template.start_fork_server([])
        self.addCleanup(gc.unfreeze)
        self.addCleanup(self.template.orders.close)
        self.template.orders.settimeout(LIMIT)
        self.answers = self.template.orders.makefile("rb")
        self.addCleanup(self.answers.close)
        self.assertEqual(self.answers.readline(), b"ready\n")

    def child(self, order: bytes) -> socket.socket:
        """Have a child started, and return our end of its channel."""
        ours, theirs = socket.socketpair()
        self.addCleanup(ours.close)
        ours.settimeout(LIMIT)
        with theirs:
            socket.send_fds(self.template.orders, [order], [theirs.fileno()])
        return ours

    def test_forked_worker_has_a_process_title_and_inherits_no_open_files(self) -> None:
        line = self.child(b"7 0")
        told = json.loads(line.recv(4_096))
        self.assertEqual((told["title"], told["collects"]), ("sora worker 0", True))
        self.assertNotIn(os.path.realpath(__file__), told["open"])
        line.sendall(b"0")
        self.assertEqual(self.answers.readline(), b"7 0\n")

    def test_fork_server_reports_the_exit_status_of_each_child(self) -> None:
        lines = {number: self.child(b"%d jobs" % number) for number in (1, 2)}
        for line in lines.values():
            self.assertEqual(json.loads(line.recv(4_096))["title"], "sora jobs")
        self.template.orders.shutdown(socket.SHUT_WR)
        lines[2].sendall(b"%d" % signal.SIGKILL)
        self.assertEqual(self.answers.readline(), b"2 -9\n")
        lines[1].sendall(b"%d" % signal.SIGTERM)
        # The fork server ignores SIGTERM, and so does a child until it installs a handler.
        self.assertEqual(self.answers.readline(), b"1 0\n")
        self.assertEqual((self.answers.read(), self.template.wait()), (b"", 0))

    def test_fork_server_starts_a_parsing_process_without_notifying_the_parent_process(self) -> None:
        line = self.child(b"1 0")
        line.recv(4_096)
        line.sendall(b"parser")
        outcome, pid = ANSWER_FORMAT.unpack(line.recv(ANSWER_FORMAT.size, socket.MSG_WAITALL))
        self.assertEqual(outcome, ParsingOutcome.STARTED)
        self.assertEqual(Path(f"/proc/{pid}/cmdline").read_bytes().rstrip(b"\0"), b"sora parser")
        self.assertEqual(self.answers.readline(), b"1 0\n")
        self.template.orders.shutdown(socket.SHUT_WR)
        line.close()
        self.assertEqual((self.answers.read(), self.template.wait()), (b"", 0))

    def test_fork_server_exits_cleanly_if_the_parent_disconnects_without_reading_a_reply(self) -> None:
        line = self.child(b"1 0")
        line.sendall(b"%d" % signal.SIGKILL)
        while line.recv(4_096):
            pass
        select.select([self.template.orders], [], [], LIMIT)
        self.answers.close()
        self.template.orders.close()
        self.assertEqual(self.template.wait(), 0)

    def test_failed_fork_is_reported_and_the_next_fork_succeeds(self) -> None:
        real, failures = os.fork, [False, True, False]

        def fork() -> int:
            if failures.pop(0):
                raise OSError(errno.EAGAIN, "no room (as the test wants it)")
            return real()

        self.patch(os, "fork", fork)
        self.start_template()
        self.assertEqual(self.child(b"1 0").recv(10), b"")
        self.assertEqual(self.answers.readline(), b"1 1\n")
        line = self.child(b"2 0")
        self.assertIn(b"sora worker 0", line.recv(4_096))
        line.sendall(b"0")
        self.assertEqual(self.answers.readline(), b"2 0\n")


class TriedModulesTests(unittest.SynchronousTestCase):
    def test_fork_server_keeps_no_modules_loaded_after_checking_that_they_can_be_imported(self) -> None:
        before = set(sys.modules)
        template._try_modules(["tests.unit.app.monitoring.test_metrics_servers"])
        self.assertEqual(set(sys.modules), before)

    def test_fork_server_fails_if_a_module_cannot_be_imported(self) -> None:
        self.patch(template.traceback, "print_exc", lambda: None)
        with self.assertRaisesRegex(ImportError, "sora.missing cannot be imported"):
            template._try_modules(["sora.missing"])
