"""The result of the soak test."""

from typing import Any

from bench.soak import find_growth
from twisted.trial import unittest


class FindGrowthTests(unittest.SynchronousTestCase):
    """Which figures grow by more than their limit."""

    def make_sample(self, seconds: float, memory: float) -> dict[str, Any]:
        return {
            "seconds": seconds,
            "python allocated MiB": memory,
            "threads": 9,
            "done": {},
            "tables MiB": {"messages": 3.0},
        }

    def test_soak_test_reports_steadily_growing_memory(self) -> None:
        samples = [self.make_sample(n * 10.0, 100.0 + n) for n in range(60)]
        self.assertEqual(find_growth(samples)[1], ["python allocated MiB"])

    def test_soak_test_ignores_memory_growth_during_warm_up(self) -> None:
        samples = [self.make_sample(n * 10.0, min(100.0 + n, 115.0)) for n in range(60)]
        self.assertEqual(find_growth(samples)[1], [])

    def test_soak_test_needs_two_samples_to_report_memory_growth(self) -> None:
        self.assertEqual(find_growth([self.make_sample(0.2, 100.0)])[1], [])
        self.assertEqual(find_growth([]), ([], []))
