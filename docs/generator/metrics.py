"""Makes `docs/reference/metrics.md` from the registered metrics."""

import re
from collections.abc import Iterable
from typing import Final

from docs.generator.markdown import make_table

# Some modules are only imported here because the import registers their metrics.
from sora.observe import metrics, server_metrics, storage_metrics, tenant_metrics  # noqa: F401
from sora.observe.meters import MetricFamily

_LEADING_VERB: Final = re.compile(r"^(?:Counts the|Counts|Shows|Measures|Is) (\w)")
"""The start of a help text, which only repeats the metric's type."""
_HEAD: Final = """\
# Metrics

What `GET /metrics` of a [metrics server](../operate/monitor.md#metrics) returns.

* Values are the sums of all processes of the server, including ended ones; where *highest* is given, the highest value.
* `process_*` and `python_*` follow, as prometheus-client defines them, for the process that answers; then the metrics
  that plugins register in prometheus-client's default registry.

`make docs` writes this page from `src/sora/observe`.
"""


def make_metrics_page() -> str:
    """Return the text of `docs/reference/metrics.md`."""
    registry = metrics.REGISTRY
    lines = _HEAD.splitlines()
    parts = sorted(registry.parts, key=lambda part: part.title)
    apart = {name for part in parts for name in part.families}
    lines += _write_chapter("The server", "", [one for name, one in registry.families.items() if name not in apart])
    for part in parts:
        lines += _write_chapter(part.title, part.remark, part.families.values())
    return "\n".join(lines) + "\n"


def _write_chapter(title: str, remark: str, families: Iterable[MetricFamily]) -> list[str]:
    rows = [
        (
            f"`{family.name}`",
            family.kind + ", *highest*" * family.highest,
            ", ".join(f"`{label}`" for label in family.label_names),
            _LEADING_VERB.sub(lambda found: found[1].upper(), family.text),
        )
        for family in families
    ]
    table = make_table(("metric", "type", "labels", "meaning"), rows)
    return ["", f"## {title}", *(["", remark] if remark else []), "", *table]


PAGES: Final = {"docs/reference/metrics.md": make_metrics_page}
"""The function that makes the text of each page."""
