"""Reads metrics of the test process."""

from sora.observe.metrics import REGISTRY


def read_metric(name: str, **labels: str) -> float:
    """Return the value of a counter, or the number of observations of a histogram; 0 without these labels."""
    family = REGISTRY.families[name]
    sample = f"{name}_count" if family.kind == "histogram" else name
    values = family.take_snapshot().items()
    return sum(value for series, value in values if series.name == sample and dict(series.labels) == labels)
