"""Tests of the registry of metrics, and of the text that a scrape returns."""

import re

import prometheus_client
from docs.generator.metrics import make_metrics_page
from twisted.trial import unittest

from sora.observe import metrics
from sora.observe.meters import MetricRegistry, read_value, set_total
from sora.observe.metric_sums import add_snapshots, render_metrics


class MeterTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.registry = MetricRegistry()

    def lines(self) -> list[str]:
        """Return all samples as Prometheus reads them."""
        text = render_metrics(self.registry.take_snapshot(), self.registry).decode()
        return [line for line in text.splitlines() if line.startswith("t_")]

    def test_counter_has_one_sample_for_each_label_combination(self) -> None:
        counter = self.registry.add_counter("t_total", "Things.", ("kind",))
        counter.labels("a").inc(3)
        counter.labels('b"').inc(0.5)
        self.assertEqual(self.lines(), ['t_total{kind="a"} 3.0', 't_total{kind="b\\""} 0.5'])

    def test_histogram_exports_cumulative_buckets_together_with_the_count_and_the_sum(self) -> None:
        histogram = self.registry.add_histogram("t_seconds", "Waits.", buckets=(0.1, 1))
        for value in (0.1, 0.5, 0.5, 7.0):
            histogram.observe(value)
        buckets = [
            't_seconds_bucket{le="0.1"} 1.0',
            't_seconds_bucket{le="1.0"} 3.0',
            't_seconds_bucket{le="+Inf"} 4.0',
        ]
        self.assertEqual(self.lines(), [*buckets, "t_seconds_count 4.0", "t_seconds_sum 8.1"])

    def test_gauge_whose_name_ends_in_total_is_exported_as_an_untyped_metric(self) -> None:
        self.registry.add_gauge("t_things_total", "Things.").set(2)
        text = render_metrics(self.registry.take_snapshot(), self.registry)
        self.assertIn(b"# TYPE t_things_total untyped\nt_things_total 2.0\n", text)

    def test_percentage_metric_is_computed_from_the_summed_counters_of_all_processes(self) -> None:
        known, new = (
            self.registry.add_counter("t_known_total", "Known."),
            self.registry.add_counter("t_new_total", "New."),
        )
        self.registry.add_gauge("t_rate", "How many were known.")
        self.registry.show_percentage("t_rate", of="t_known_total", others="t_new_total")
        self.assertIn("t_rate 0.0", self.lines())
        new.inc(3)
        one = self.registry.take_snapshot()
        known.inc(3)
        self.assertIn("t_rate 50.0", self.lines())
        both = add_snapshots([one, self.registry.take_snapshot()], self.registry)
        self.assertIn(b"t_rate 33.3", render_metrics(both, self.registry))

    def test_counter_metric_can_be_defined_as_the_sum_of_other_counters(self) -> None:
        counter = self.registry.add_counter("t_total", "Things.", ("end",))
        other = self.registry.add_counter("t_other_total", "Things.", ("result",))
        self.registry.show_sum(other.labels("success"), of=[counter.labels("stored"), counter.labels("known")])
        counter.labels("stored").inc(2)
        self.assertIn('t_other_total{result="success"} 2.0', self.lines())
        counter.labels("known").inc()
        self.assertIn('t_other_total{result="success"} 3.0', self.lines())

    def test_gauge_can_be_set_to_a_lower_value_but_a_counter_never_decreases(self) -> None:
        meters = self.registry.add_gauge("t_open", "Open ones."), self.registry.add_counter("t_total", "All.")
        for meter in meters:
            set_total(meter, 5)
            set_total(meter, 3)
        self.assertEqual([read_value(meter) for meter in meters], [3, 5])

    def test_duplicate_metric_name_is_refused(self) -> None:
        self.registry.add_gauge("t", "Things.")
        self.assertRaises(ValueError, self.registry.add_chapter("More").add_gauge, "t", "Others.")


class MetricsTests(unittest.SynchronousTestCase):
    """The registry of the process."""

    def test_every_metric_has_the_sora_prefix_and_a_help_text(self) -> None:
        for name, family in metrics.REGISTRY.families.items():
            self.assertRegex(name, r"\Asora_[a-z0-9_]+\Z")
            self.assertRegex(family.text, r"\A[A-Z0-9][^\n]+\.\Z", name)
            self.assertEqual(name.endswith("_total"), family.kind in ("counter", "untyped"), name)
            self.assertGreaterEqual(len(family.text.split()), 5, name)

    def test_metrics_export_includes_plugin_metrics_and_has_no_duplicates(self) -> None:
        counter = prometheus_client.Counter("t_plugin_greetings", "Greetings.")
        self.addCleanup(prometheus_client.REGISTRY.unregister, counter)
        self.assertIn("| `sora_logins_total` | counter | `outcome` |", make_metrics_page())
        text = render_metrics(metrics.REGISTRY.take_snapshot(), metrics.REGISTRY)
        names = re.findall(r"(?m)^# TYPE (\S+) ", text.decode())
        self.assertEqual(len(names), len(set(names)))
        self.assertLessEqual({"sora_logins_total", "process_cpu_seconds_total", "t_plugin_greetings_total"}, set(names))
