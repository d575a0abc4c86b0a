"""A child as its parent sees it, without a process."""

from twisted.internet.testing import StringTransport
from twisted.trial import unittest

from sora.app.processes import process_channel
from sora.app.processes.child_process import ChildProcess
from sora.app.processes.supervisor import ChildFailed
from sora.core.errors import ConfigurationInvalid


class ChangesTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.line = ChildProcess("0", on_fact=lambda *_: None, on_exit=lambda _: None).channel
        self.transport = StringTransport()
        self.line.makeConnection(self.transport)

    def take_sent_bytes(self) -> bytes:
        """Return the bytes sent to the child since the last call."""
        sent = self.transport.value()
        self.transport.clear()
        return sent

    def test_parent_process_merges_change_notifications_while_a_child_is_not_reading_them(self) -> None:
        self.line.send_changes(b"7:2")
        self.assertEqual(self.take_sent_bytes(), b"\0\0\0\x0bCHANGED 7:2")
        self.assertIs(self.transport.producer, self.line)
        self.line.pauseProducing()
        for _ in range(3):
            self.line.send_changes(b"7:3")
        self.assertEqual(self.take_sent_bytes(), b"")
        self.line.resumeProducing()
        self.assertEqual(self.take_sent_bytes(), b"\0\0\0\x08CHANGED ")
        self.line.pauseProducing()
        self.line.resumeProducing()
        self.assertEqual(self.take_sent_bytes(), b"")


class EndTests(unittest.SynchronousTestCase):
    """A child has ended once its process has exited and its channel is closed."""

    def setUp(self) -> None:
        self.gone: list[ChildProcess] = []
        self.child = ChildProcess("0", on_fact=lambda *_: None, on_exit=self.gone.append)
        self.ended = self.child.exit_reason.wait()

    def test_child_process_counts_as_ended_only_after_it_exits_and_its_socket_closes(self) -> None:
        for first, second in (("end", "hung_up"), ("hung_up", "end")):
            with self.subTest(first=first):
                self.setUp()
                steps = {
                    "end": lambda: self.child.handle_exit("ended with status 3"),
                    "hung_up": self.child.handle_close,
                }
                steps[first]()
                self.assertNoResult(self.ended)
                self.assertEqual(self.gone, [])
                steps[second]()
                self.assertEqual(self.successResultOf(self.ended), "ended with status 3")
                self.assertEqual(self.gone, [self.child])

    def test_parent_learns_the_exit_status_of_a_child_process_that_dies_during_startup(self) -> None:
        ready = self.child.ready.wait()
        self.child.handle_exit("ended with status 3")
        self.child.handle_close()
        self.assertEqual(str(self.failureResultOf(ready, ChildFailed).value), "it ended with status 3")


class ChildMessageTests(unittest.SynchronousTestCase):
    """Handling of messages from a child."""

    def setUp(self) -> None:
        self.facts: list[tuple[bytes, bytes]] = []
        self.child = ChildProcess(
            "0",
            on_exit=lambda _: None,
            on_fact=lambda _, kind, content: self.facts.append((kind, content)),
        )
        self.transport = StringTransport()
        self.child.channel.makeConnection(self.transport)

    def test_parent_forwards_messages_from_one_worker_to_the_others(self) -> None:
        for kind in process_channel.WORKER_FACTS:
            self.child.handle_message(kind, b"content")
        self.assertEqual(self.facts, [(kind, b"content") for kind in process_channel.WORKER_FACTS])

    def test_parent_records_the_pid_when_a_child_process_reports_that_it_has_started(self) -> None:
        self.child.handle_message(process_channel.STARTED, b"4711")
        self.assertEqual(self.child.pid, 4711)

    def test_child_process_reports_readiness_or_its_config_errors_to_the_parent(self) -> None:
        ready = self.child.ready.wait()
        self.child.handle_message(process_channel.READY, b"")
        self.successResultOf(ready)
        self.child.handle_message(process_channel.FAILED, b'["too late"]')
        self.setUp()
        ready = self.child.ready.wait()
        self.child.handle_message(process_channel.FAILED, b'["servers.imap: wrong"]')
        self.assertEqual(self.failureResultOf(ready, ConfigurationInvalid).value.complaints, ["servers.imap: wrong"])

    def test_parent_waits_for_the_metrics_of_a_child_until_the_child_answers_or_exits(self) -> None:
        asked = self.child.request_metrics()
        self.assertNoResult(asked)
        self.child.handle_message(process_channel.METRICS, b"{}")
        self.successResultOf(asked)
        asked = self.child.request_metrics()
        self.child.handle_close()
        self.successResultOf(asked)
        self.successResultOf(self.child.request_metrics())

    def test_parent_matches_each_reply_of_a_child_process_to_the_request_with_the_same_id(self) -> None:
        first, second = (self.child.send_request({"errand": name}) for name in ("a", "b"))
        self.child.handle_message(process_channel.REQUEST, b'{"number": 1, "answer": "b"}')
        self.assertNoResult(first)
        self.assertEqual(self.successResultOf(second)["answer"], "b")
        self.child.handle_message(process_channel.REQUEST, b'{"number": 7, "answer": "nobody waits for it"}')
        self.child.handle_message(process_channel.REQUEST, b'{"number": 0, "answer": "a"}')
        self.assertEqual(self.successResultOf(first)["answer"], "a")
