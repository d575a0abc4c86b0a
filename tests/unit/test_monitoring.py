"""Tests that the alerts and the dashboard in etc/ use only existing metrics and labels."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.trial import unittest

from sora import aio
from sora.app.monitoring.process_metrics import DiskFigures, ProcessFigures, read_process_metrics
from sora.config.load import parse_configuration
from sora.observe import metric_sums, metrics
from tests.support.long import long_test
from tests.support.needs import require

ETC = Path(__file__).resolve().parents[2] / "etc"
ALERTS = ETC / "prometheus-alerts.yml"
DASHBOARD = ETC / "grafana-dashboard.json"
SERVERS = ("imap", "lmtp", "managesieve", "pop3", "socketmap", "policy", "dovecot_auth")
SELECTED = re.compile(r"\b(sora_\w+)(?:\{([^}]*)\})?")
MATCHER = re.compile(r'(\w+)(=~?)"([^"]*)"')
OF_PROMETHEUS = frozenset({"job", "instance"})


def collect_metric_labels() -> dict[str, list[dict[str, str]]]:
    """Return the labels of all samples that a server with several processes exports, by metric name."""
    configuration = parse_configuration(f'[embedded]\nstate = "{ETC}"\n[local_cache]\npath = "{ETC}"\n')
    counters: Any = SimpleNamespace(round_trips=0, waits=0, connected=0, lost=0, rolled_back=0, cancelled=0)
    pool = SimpleNamespace(
        connections=(), settings=SimpleNamespace(max_connections=8), in_use_count=0, waiting_count=0, counters=counters
    )
    store = SimpleNamespace(pool=pool, standby=pool, feed=SimpleNamespace(is_connected=True))
    storage: Any = SimpleNamespace(store=store)
    authenticator = SimpleNamespace(update_metrics=lambda hostname: None)
    servers: Any = SimpleNamespace(
        server_kinds=SERVERS,
        find_factories=lambda *_: (),
        pools={},
        affinities={},
        timer_wheel=SimpleNamespace(member_count=0),
        configuration=configuration,
        authenticator=authenticator,
        hostname="mx",
    )
    DiskFigures(configuration).update_metrics()
    aio.start(read_process_metrics(aio.get_reactor(), ProcessFigures("0"), storage, servers))
    everything = metrics.REGISTRY.take_snapshot()
    found: dict[str, list[dict[str, str]]] = {}
    for name, family in metrics.REGISTRY.families.items():
        labels = [dict(series.labels) for series in everything if series.family == name]
        for suffix in ("_bucket", "_sum", "_count") if family.kind == "histogram" else ("",):
            found[name + suffix] = labels
    return found


def find_unknown_selectors(expression: str, program: dict[str, list[dict[str, str]]]) -> Iterator[str]:
    """Yield the metrics and labels in an expression that do not exist."""
    for name, selector in SELECTED.findall(expression):
        if name not in program:
            yield name
            continue
        for label, how, value in MATCHER.findall(selector):
            values = {labels.get(label) for labels in program[name]}
            wanted = value.split("|") if how == "=~" else [value]
            if label not in OF_PROMETHEUS and not values.issuperset(wanted) and not has_dynamic_label(name, label):
                yield f"{name}{{{label}{how}{value}}}"


def has_dynamic_label(name: str, label: str) -> bool:
    """Return whether a metric has a label whose values appear only at run time."""
    family = metrics.REGISTRY.families.get(re.sub("_(bucket|sum|count)$", "", name))
    return family is not None and label in (*family.label_names, "le") and not family.take_snapshot()


def expressions(panels: list[dict[str, Any]]) -> list[str]:
    """Return what the panels of a dashboard ask for."""
    return [target["expr"] for panel in panels for target in panel.get("targets", ())]


class MonitoringTests(unittest.SynchronousTestCase):
    def test_prometheus_alert_rules_refer_only_to_existing_metrics_and_labels(self) -> None:
        text = ALERTS.read_text()
        self.assertGreater(len(SELECTED.findall(text)), 15)
        self.assertEqual(list(find_unknown_selectors(text, collect_metric_labels())), [])

    def test_every_prometheus_alert_says_what_the_operator_should_do(self) -> None:
        alerts = ALERTS.read_text().split("- alert: ")[1:]
        self.assertGreater(len(alerts), 10)
        for alert in alerts:
            self.assertRegex(alert, r'(?m)^ +action: "[A-Za-z].+\."$')

    def test_dashboard_uses_only_existing_metrics_and_labels(self) -> None:
        asked = expressions(json.loads(DASHBOARD.read_text())["panels"])
        self.assertGreater(len(asked), 20)
        program = collect_metric_labels()
        self.assertEqual([mistake for one in asked for mistake in find_unknown_selectors(one, program)], [])

    def test_linter_for_alerts_and_dashboards_detects_an_unknown_metric_or_label(self) -> None:
        wrong = 'sora_nothing > 0 or sora_logins_total{outcome=~"ok|lost"} or sora_children'
        self.assertEqual(
            list(find_unknown_selectors(wrong, collect_metric_labels())),
            ["sora_nothing", "sora_logins_total{outcome=~ok|lost}"],
        )

    @long_test
    def test_dashboard_counts_a_dead_sora_and_no_other_program(self) -> None:
        require("promtool")
        [query] = [one for one in expressions(json.loads(DASHBOARD.read_text())["panels"]) if "up{" in one]
        series = {
            'up{job="node",instance="printer"}': "0x300",
            'up{job="mail",instance="a"}': "1x20 0x280",
            'sora_process_start_seconds{job="mail",instance="a"}': "5x20",
        }
        expected = [
            {
                "expr": re.sub(r"\$\w+", ".+", query),
                "eval_time": time,
                "exp_samples": [{"labels": "{}", "value": count}],
            }
            for time, count in (("10m", 0), ("5h", 1))
        ]
        inputs = [{"series": name, "values": values} for name, values in series.items()]
        path = Path(self.mktemp())
        path.write_text(
            json.dumps({"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": expected}]})
        )
        checked = subprocess.run(["promtool", "test", "rules", path], capture_output=True, check=False)
        self.assertEqual(checked.returncode, 0, (checked.stdout + checked.stderr).decode())

    @long_test
    def test_alert_rules_and_exported_metrics_pass_promtool(self) -> None:
        require("promtool")
        collect_metric_labels()
        text = metric_sums.render_metrics(metrics.REGISTRY.take_snapshot(), metrics.REGISTRY)
        for words, given in (
            (("check", "rules", ALERTS), b""),
            (("test", "rules", Path(__file__).with_name("alerts.yml")), b""),
            (("check", "metrics"), text),
        ):
            checked = subprocess.run(["promtool", *words], input=given, capture_output=True, check=False)
            self.assertEqual(checked.returncode, 0, (checked.stdout + checked.stderr).decode())
