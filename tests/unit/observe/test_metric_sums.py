"""Adding up what several processes counted."""

from twisted.trial import unittest

from sora.observe.meters import MetricRegistry, Series, Snapshot
from sora.observe.metric_sums import add_snapshots, decode_changes, encode_changes, render_metrics, select_lasting


class SumTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.registry = MetricRegistry()

    def make_snapshot(self, logins: int, oldest: float, waits: tuple[float, ...] = ()) -> Snapshot:
        """Return what a process has counted."""
        registry = self.registry = MetricRegistry()
        registry.add_counter("t_logins_total", "Sign-ins.", ("outcome",)).labels("ok").inc(logins)
        registry.add_gauge("t_oldest_seconds", "The oldest.", highest=True).set(oldest)
        registry.add_gauge("t_open", "Open ones.").set(2)
        histogram = registry.add_histogram("t_wait_seconds", "Waits.", buckets=(1.0, 1_048_576))
        for wait in waits:
            histogram.observe(wait)
        return registry.take_snapshot()

    def lines(self, *snapshots: Snapshot) -> list[str]:
        return render_metrics(add_snapshots(snapshots, self.registry), self.registry).decode().splitlines()

    def test_large_histogram_bucket_bounds_are_written_without_an_exponent(self) -> None:
        self.assertIn('t_wait_seconds_bucket{le="1048576.0"} 1.0', self.lines(self.make_snapshot(0, 0.0, (2.0,))))

    def test_metrics_from_several_processes_are_summed(self) -> None:
        lines = self.lines(self.make_snapshot(3, 1.0, (0.5,)), self.make_snapshot(4, 1.0, (0.5, 2.0)))
        self.assertIn('t_logins_total{outcome="ok"} 7.0', lines)
        self.assertIn("t_open 4.0", lines)
        self.assertIn('t_wait_seconds_bucket{le="1.0"} 2.0', lines)
        self.assertIn('t_wait_seconds_bucket{le="+Inf"} 3.0', lines)
        self.assertIn("t_wait_seconds_count 3.0", lines)
        self.assertIn("t_wait_seconds_sum 3.0", lines)

    def test_age_metrics_of_several_processes_are_combined_by_taking_the_maximum(self) -> None:
        for ages in ((5.0, 9.0), (9.0, 5.0)):
            self.assertIn("t_oldest_seconds 9.0", self.lines(*(self.make_snapshot(0, age) for age in ages)))

    def test_metric_samples_with_different_labels_are_not_merged(self) -> None:
        self.registry.add_gauge("t_cpu", "Time.", ("slot",))
        lines = self.lines(*({Series("t_cpu", "t_cpu", (("slot", slot),)): 1.0} for slot in "01"))
        self.assertEqual(lines[2:4], ['t_cpu{slot="0"} 1.0', 't_cpu{slot="1"} 1.0'])

    def test_only_changed_metric_values_are_sent_to_the_parent_process(self) -> None:
        first, second = self.make_snapshot(3, 1.0, (0.5,)), self.make_snapshot(4, 1.0, (0.5,))
        self.assertEqual(list(decode_changes(encode_changes({}, first)).items()), list(first.items()))
        logins = Series("t_logins_total", "t_logins_total", (("outcome", "ok"),))
        self.assertEqual(decode_changes(encode_changes(first, second)), {logins: 4})

    def test_metrics_keep_the_counters_and_histograms_of_an_exited_process_but_not_its_gauges(self) -> None:
        self.assertEqual(
            {series.family for series in select_lasting(self.make_snapshot(3, 1.0), self.registry)},
            {"t_logins_total", "t_wait_seconds"},
        )

    def test_metrics_merged_from_several_processes_have_one_type_line_per_metric(self) -> None:
        lines = self.lines(self.make_snapshot(1, 1.0), self.make_snapshot(1, 1.0))
        self.assertEqual(lines.count("# TYPE t_logins_total counter"), 1)
        self.assertEqual(len(lines), len(set(lines)))

    def test_unknown_metrics_are_ignored_when_the_metrics_of_the_workers_are_summed(self) -> None:
        mine = self.make_snapshot(1, 1.0, (0.5,))
        others: Snapshot = {**self.make_snapshot(2, 1.0), Series("t_news", "t_news"): 1.0}
        lines = self.lines(mine, others)
        self.assertIn('t_logins_total{outcome="ok"} 3.0', lines)
        self.assertNotIn("t_news", "\n".join(lines))
