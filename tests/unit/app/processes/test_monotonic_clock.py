"""Tests that timers ignore changes of the wall clock."""

import time

from twisted.internet.base import ReactorBase
from twisted.trial import unittest

from sora.app.processes.monotonic_clock import use_monotonic_clock


class MinimalReactor(ReactorBase):
    """A reactor that waits for nothing."""

    def installWaker(self) -> None:  # noqa: N802  Twisted's name
        """None is needed."""


class MonotonicClockTests(unittest.SynchronousTestCase):
    """The clock of a reactor."""

    def setUp(self) -> None:
        self.reactor = MinimalReactor()
        self.wall, self.since_start = 1_000_000.0, 50.0
        self.patch(ReactorBase, "seconds", lambda _: self.wall)
        self.patch(time, "monotonic", lambda: self.since_start)
        self.made: list[float] = []

    def advance_time(self, seconds: float) -> None:
        """Advance both clocks and run the due calls."""
        self.wall += seconds
        self.since_start += seconds
        self.reactor.runUntilCurrent()

    def test_setting_the_system_clock_back_does_not_delay_timers(self) -> None:
        self.assertTrue(use_monotonic_clock(self.reactor))
        self.reactor.callLater(10, self.made.append, 1)
        self.wall -= 3600
        self.advance_time(11)
        self.assertEqual(self.made, [1])

    def test_setting_the_clock_forward_does_not_fire_timers_early(self) -> None:
        self.assertTrue(use_monotonic_clock(self.reactor))
        self.reactor.callLater(10, self.made.append, 1)
        self.wall += 3600
        self.advance_time(9)
        self.assertEqual(self.made, [])
        self.advance_time(2)
        self.assertEqual(self.made, [1])

    def test_unmodified_twisted_reactor_delays_timers_when_the_system_clock_is_set_back(self) -> None:
        self.reactor.callLater(10, self.made.append, 1)
        self.wall -= 3600
        self.advance_time(11)
        self.assertEqual(self.made, [])

    def test_reactor_does_not_switch_to_the_monotonic_clock_if_timers_are_pending(self) -> None:
        self.reactor.callLater(10, self.made.append, 1)
        self.assertFalse(use_monotonic_clock(self.reactor))
        self.advance_time(11)
        self.assertEqual(self.made, [1])
