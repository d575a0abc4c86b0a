"""Lets a real Prometheus evaluate etc/prometheus-alerts.yml on running servers."""

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support.programs import CHECKOUT, free_ports
from tests.support.waiting import wait_until


def list_active_alerts(targets: Sequence[str], *, rounds: int) -> list[str]:
    """Return the alerts that are pending or firing, and the rules that fail, after some scrapes of each HOST:PORT."""
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "1s"},
        "rule_files": [str(CHECKOUT / "etc/prometheus-alerts.yml")],
        "scrape_configs": [{"job_name": "sora", "static_configs": [{"targets": list(targets)}]}],
    }
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("w") as log:
        Path(folder, "prometheus.yml").write_text(json.dumps(settings))
        options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}")
        with subprocess.Popen(["prometheus", *options], cwd=folder, stdout=log, stderr=log) as process:
            try:
                # The offset lets the rules see the last of these scrapes.
                query = urlencode({"query": f"count_over_time(sora_ready[1h] offset 2s) >= {rounds}"})
                wait_until(
                    lambda: len(_ask_prometheus(port, f"query?{query}").get("result", ())) == len(targets),
                    "the scrapes",
                    timeout=120 + 5 * rounds,
                    details=Path(log.name).read_text,
                )
                rules = [rule for group in _ask_prometheus(port, "rules")["groups"] for rule in group["rules"]]
            finally:
                process.kill()
    failures = [f"{rule['name']} cannot be evaluated" for rule in rules if rule["health"] != "ok"]
    return failures + [f"{rule['name']}: {one['annotations']['summary']}" for rule in rules for one in rule["alerts"]]


def _ask_prometheus(port: int, path: str) -> Any:
    """Return the data of an answer, which is empty while Prometheus starts."""
    with contextlib.suppress(OSError), contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", f"/api/v1/{path}")
        if (answer := connection.getresponse()).status == 200:
            return json.load(answer)["data"]
    return {}
