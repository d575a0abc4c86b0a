"""The benchmark's arithmetic."""

import math

from bench.figures import (
    RoundFigures,
    compare_rounds,
    compute_percentile,
    compute_spread,
    fit_slope,
    summarize_rounds,
)
from twisted.trial import unittest


class ComputePercentileTests(unittest.SynchronousTestCase):
    """The percentile is one of the values: the nearest rank."""

    def test_median_of_three_values_is_the_middle_one(self) -> None:
        self.assertEqual(compute_percentile([3.0, 1.0, 2.0], 0.5), 2.0)

    def test_benchmark_computes_99_as_the_99th_percentile_of_the_numbers_1_to_100(self) -> None:
        self.assertEqual(compute_percentile([float(n) for n in range(1, 101)], 0.99), 99.0)

    def test_benchmark_takes_the_largest_of_three_values_as_their_99th_percentile(self) -> None:
        self.assertEqual(compute_percentile([1.0, 5.0, 2.0], 0.99), 5.0)

    def test_benchmark_computes_the_smallest_value_as_the_0th_percentile(self) -> None:
        self.assertEqual(compute_percentile([4.0, 1.0], 0.0), 1.0)

    def test_percentile_of_no_values_is_nan(self) -> None:
        self.assertTrue(math.isnan(compute_percentile([], 0.5)))


class RoundFiguresTests(unittest.SynchronousTestCase):
    """Rates and costs of a round, and the medians of several rounds."""

    def test_benchmark_reports_the_cpu_time_per_operation_separately_for_python_and_postgres(self) -> None:
        figures = RoundFigures(items=100, seconds=2.0)
        figures.add_cpu({"python": 0.1, "postgres": 0.05})
        figures.add_cpu({"python": 0.1})
        self.assertEqual(figures.rate, 50.0)
        self.assertAlmostEqual(figures.compute_cpu_per_item("python"), 2.0)
        self.assertAlmostEqual(figures.compute_cpu_per_item("postgres"), 0.5)
        self.assertAlmostEqual(figures.compute_cpu_per_item(), 2.5)

    def test_benchmark_reports_zero_throughput_and_cpu_cost_if_no_operation_was_completed(self) -> None:
        self.assertEqual((RoundFigures().rate, RoundFigures(cpu={"server": 1.0}).total_cpu_per_item), (0.0, 0.0))

    def test_benchmark_includes_background_work_in_the_total_cpu_time(self) -> None:
        figures = RoundFigures(items=10, cpu={"a": 0.01}, background_cpu={"a": 0.02, "b": 0.01})
        self.assertAlmostEqual(figures.total_cpu_per_item, 4.0)

    def test_benchmark_reports_the_median_of_all_rounds(self) -> None:
        rounds = [
            RoundFigures(items=10, seconds=1.0, latencies=[0.001] * 9, values={"KiB": 3.0}),
            RoundFigures(items=20, seconds=1.0, latencies=[0.002], values={"KiB": 1.0}),
            RoundFigures(items=90, seconds=1.0, latencies=[0.009], failures=2),
        ]
        summary = summarize_rounds(rounds)
        self.assertEqual((summary.rate, summary.failures, summary.values), (20.0, 2, {"KiB": 2.0}))
        self.assertAlmostEqual(summary.p50, 2.0)


class CompareRoundsTests(unittest.SynchronousTestCase):
    """Ratios are computed for each round."""

    def test_benchmark_comparison_gives_the_median_and_the_range_of_the_ratios(self) -> None:
        ratio = compare_rounds([10.0, 40.0, 90.0], [10.0, 20.0, 30.0])
        assert ratio is not None
        self.assertEqual((ratio.middle, ratio.low, ratio.high), (2.0, 1.0, 3.0))
        self.assertEqual(str(ratio), "2.00 [1.00-3.00]")

    def test_benchmark_ratio_is_omitted_if_the_baseline_is_zero(self) -> None:
        self.assertIsNone(compare_rounds([1.0], [0.0]))
        self.assertIsNone(compare_rounds([], []))

    def test_benchmark_computes_the_spread_as_the_relative_gap_between_minimum_and_maximum(self) -> None:
        self.assertAlmostEqual(compute_spread([1.0, 1.1, 1.05]), 0.1)
        self.assertEqual(compute_spread([]), float("inf"))


class FitSlopeTests(unittest.SynchronousTestCase):
    """The slope per hour and its standard error."""

    def test_linear_regression_in_the_benchmark_finds_the_exact_slope_of_a_straight_line(self) -> None:
        slope = fit_slope([0.0, 10.0, 20.0, 30.0], [5.0, 6.0, 7.0, 8.0])
        self.assertAlmostEqual(slope.per_hour, 360.0)
        self.assertAlmostEqual(slope.error, 0.0)

    def test_benchmark_computes_a_flat_trend_for_values_that_rise_and_fall_symmetrically(self) -> None:
        slope = fit_slope([0.0, 1.0, 2.0, 3.0], [1.0, 2.0, 2.0, 1.0])
        self.assertAlmostEqual(slope.per_hour, 0.0)
        self.assertGreater(slope.error, 100.0)

    def test_benchmark_reports_infinite_uncertainty_for_a_trend_with_only_two_samples(self) -> None:
        self.assertEqual(fit_slope([0.0, 1.0], [0.0, 9.0]).error, float("inf"))
