"""The breaker: closed, open, one trial."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import ObjectStoreUnavailable
from sora.core.toolkit.breaker import BreakerState, CircuitBreaker


class BreakerTests(unittest.SynchronousTestCase):
    """Three failures open it for ten seconds."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.breaker = CircuitBreaker(clock=self.clock.seconds, failures_max=3, pause=10.0, pause_max=15.0)

    def fail_times(self, times: int) -> None:
        for _ in range(times):
            self.breaker.enter()
            self.breaker.record_failure()

    def test_circuit_breaker_opens_only_after_consecutive_failures(self) -> None:
        self.fail_times(2)
        self.breaker.record_success()
        self.fail_times(2)
        self.breaker.enter()
        self.fail_times(1)
        self.assertRaises(ObjectStoreUnavailable, self.breaker.enter)

    def test_each_refusal_is_a_new_exception_because_its_traceback_keeps_the_request(self) -> None:
        self.fail_times(3)
        first, second = (self.assertRaises(ObjectStoreUnavailable, self.breaker.enter) for _ in range(2))
        self.assertIsNot(first, second)

    def test_circuit_breaker_closes_after_a_successful_trial_request(self) -> None:
        self.fail_times(3)
        self.clock.advance(9.9)
        self.assertRaises(ObjectStoreUnavailable, self.breaker.enter)
        self.clock.advance(0.2)
        self.breaker.enter()
        self.breaker.enter()
        self.clock.advance(1)
        self.assertRaises(ObjectStoreUnavailable, self.breaker.enter)
        self.breaker.record_success()
        self.breaker.enter()
        self.assertIs(self.breaker.state, BreakerState.CLOSED)

    def test_circuit_breaker_waits_longer_after_a_failed_trial_request(self) -> None:
        self.fail_times(3)
        for pause in (10.0, 15.0, 15.0):
            self.clock.advance(pause - 0.1)
            self.assertRaises(ObjectStoreUnavailable, self.breaker.enter)
            self.clock.advance(0.2)
            self.breaker.enter()
            self.breaker.record_failure()

    def test_circuit_breaker_allows_a_new_trial_request_if_the_previous_one_was_abandoned(self) -> None:
        self.fail_times(3)
        self.clock.advance(10)
        self.breaker.enter()
        self.breaker.record_abandoned()
        self.breaker.enter()
        self.assertIs(self.breaker.state, BreakerState.TRIAL)
