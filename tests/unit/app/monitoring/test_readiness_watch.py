"""Tests of how a node's checks become its state."""

from typing import Any

from twisted.internet.defer import succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.app.monitoring.readiness_watch import WATCH_INTERVAL, ReadinessWatch, may_have_twins
from sora.config.load import parse_configuration
from sora.core.processes.readiness import READY, NodeState, Readiness


class ReadinessWatchTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.outages: list[str] = []
        self.impairment = ""
        self.announced: list[Readiness] = []
        self.watch = ReadinessWatch(
            self.clock,
            find_outage=lambda: succeed(self.outages.pop() if self.outages else ""),
            find_impairment=lambda: succeed(self.impairment),
            announce=self.announced.append,
        )
        self.watch.start()
        self.addCleanup(self.watch.stop)

    def test_single_failure_is_not_announced(self) -> None:
        self.outages = ["slow"]
        self.clock.pump([WATCH_INTERVAL] * 3)
        self.assertEqual(self.announced, [READY])

    def test_repeated_failure_and_the_recovery_are_each_announced_once(self) -> None:
        self.outages = ["away"] * 4
        self.clock.pump([WATCH_INTERVAL] * 6)
        self.assertEqual(self.announced, [READY, Readiness(NodeState.UNREADY, "away"), READY])

    def test_probe_reports_an_outage_before_an_impairment(self) -> None:
        self.impairment = "no bucket"
        self.clock.advance(WATCH_INTERVAL)
        self.outages = ["away"]
        states = [self.successResultOf(aio.start(self.watch.check_now())).state for _ in range(2)]
        self.assertEqual(states, [NodeState.UNREADY, NodeState.DEGRADED])

    def test_host_that_is_alone_makes_no_regular_checks(self) -> None:
        database = '[database]\nhosts = ["localhost"]\n'
        trust = '[server]\ntrusted_networks = ["10.0.0.5"]\n'
        results = [may_have_twins(parse_configuration(text)) for text in ("", database, trust, database + trust)]
        self.assertEqual(results, [False, False, False, True])
