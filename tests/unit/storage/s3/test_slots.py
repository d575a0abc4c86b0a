"""Tests of S3 request slots: limited, fair, and never all taken by writers."""

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial import unittest

from sora.storage.s3.slots import RequestSlots


class SlotsTests(unittest.SynchronousTestCase):
    """Four slots, of which writers may use three."""

    def setUp(self) -> None:
        self.slots = RequestSlots(4, 3)
        self.let_in: list[str] = []

    def enter(self, name: str, *, reads: bool) -> "Deferred[None] | None":
        wait = self.slots.enter(reads=reads)
        if wait is None:
            self.let_in.append(name)
        else:
            wait.addCallback(lambda _: self.let_in.append(name))
        return wait

    def test_s3_writes_leave_one_connection_free_for_reads(self) -> None:
        for number in range(5):
            self.enter(f"w{number}", reads=False)
        self.enter("r", reads=True)
        self.assertEqual(self.let_in, ["w0", "w1", "w2", "r"])

    def test_s3_client_may_use_all_connections_of_its_pool_for_reading(self) -> None:
        for number in range(5):
            self.enter(f"r{number}", reads=True)
        self.assertEqual(len(self.let_in), 4)
        self.slots.leave(reads=True)
        self.assertEqual(self.let_in[4:], ["r4"])

    def test_waiting_s3_requests_get_connections_in_order_of_arrival(self) -> None:
        for number in range(4):
            self.enter(f"r{number}", reads=True)
        for name in ("w0", "r4", "w1", "w2", "w3", "r5"):
            self.enter(name, reads=name[0] == "r")
        for _ in range(4):
            self.slots.leave(reads=True)
        self.assertEqual(self.let_in[4:], ["w0", "r4", "w1", "w2"])
        self.slots.leave(reads=True)
        self.assertEqual(self.let_in[8:], ["r5"])
        self.slots.leave(reads=False)
        self.assertEqual(self.let_in[9:], ["w3"])

    def test_s3_request_that_is_cancelled_while_queued_gets_no_connection(self) -> None:
        for number in range(4):
            self.enter(f"r{number}", reads=True)
        first, _ = self.enter("gone", reads=True), self.enter("next", reads=True)
        assert first is not None
        first.cancel()
        self.failureResultOf(first, CancelledError)
        self.slots.leave(reads=True)
        self.assertEqual(self.let_in[4:], ["next"])

    def test_s3_connection_limiter_serves_thousands_of_waiters_without_a_stack_overflow(self) -> None:
        for _ in range(4):
            self.slots.enter(reads=True)
        for _ in range(5000):
            wait = self.slots.enter(reads=False)
            assert wait is not None
            wait.addCallback(lambda _: self.slots.leave(reads=False))
        self.slots.leave(reads=True)
        self.assertIs(self.slots.enter(reads=False), None)
