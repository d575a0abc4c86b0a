"""Writes the results of the benchmark as tables and JSON, and its progress to standard error."""

import math
import sys
from collections.abc import Collection, Mapping, Sequence
from itertools import product
from statistics import median
from typing import Any

import attrs

from bench.figures import RoundFigures, RoundRatio, compare_rounds, compute_spread, summarize_rounds

WorkloadRounds = dict[str, list[RoundFigures]]
"""The rounds of a workload by server."""
Results = Mapping[str, WorkloadRounds]
"""The rounds of all workloads by name."""
_REFERENCES = ("dovecot", "dovecot-mdbox", "dovecot-xapian")
"""The setups of Dovecot that sync as by default."""
_SYNCING_REFERENCE = "dovecot-fsync"
_PROXY_REFERENCE = "dovecot-proxy"
_PROXIES = ("sora-proxy", "haproxy", _PROXY_REFERENCE)
_RESULT_HEADINGS = (
    "workload", "server", "per s", "p50 ms", "p99 ms", "CPU µs", "Python", "PostgreSQL", "later", "rate ×", "CPU ×",
    "rate × fsync", "",
)  # fmt: skip
_CONDITION_HEADINGS = ("workload", "server", "rounds per s", "client % of server", "others % of machine", "sync ms")
_COMPARISON_HEADINGS = ("workload", "server", "rate × of each run", "difference", "CPU × of each run", "difference")
_OVERVIEW_HEADINGS = ("sora beside", "kind", "workloads", "ahead in", "median rate ×", "weakest", "best")
_WORKLOAD_KINDS = (("changes, sign-ins and first questions", False), ("repeated questions", True))
_VALUE_TEXTS = {
    "message octets": "octets per message",
    "stored octets": "stored",
    "connected a second": "new sessions per s",
    "KiB a session": "KiB per session",
    "MiB before": "MiB without the sessions",
    "% CPU idle": "% CPU without work",
    "transactions/s idle": "transactions per s without work",
    "of which without them": "transactions per s without the sessions",
    "ms until all 5 heard": "ms until all 5 sessions of a user are notified",
    "asked ms": "ms for NOOP or STATUS of another session",
    "ms the longest NOOP of another": "ms for the slowest NOOP of another user",
    "NOOPs above 50 ms": "NOOPs slower than 50 ms",
    "turns above 50 ms": "reactor turns longer than 50 ms",
    "ms of them together": "ms in these turns",
    "octets a message at most": "octets of memory per message at the maximum",
    "octets a message after": "octets of memory per message afterwards",
}
"""What the table shows for the names in `RoundFigures.values`. The JSON report has the names themselves."""


def print_line(text: str) -> None:
    """Write a line to standard error at once."""
    sys.stderr.write(text + "\n")
    sys.stderr.flush()


def format_number(value: float) -> str:
    """Return a number with three significant digits; an empty text for NaN."""
    if math.isnan(value):
        return ""
    if value == 0:
        return "0"
    digits = max(0, 2 - math.floor(math.log10(abs(value))))
    return f"{value:,.{min(digits, 4)}f}"


def find_reference(rounds: WorkloadRounds, server: str) -> str | None:
    """Return the Dovecot with the highest rate in a workload, for a proxy Dovecot's proxy; None for Dovecot itself."""
    names = (_PROXY_REFERENCE,) if server in _PROXIES else _REFERENCES
    measured = [] if server in (*names, _SYNCING_REFERENCE) else [name for name in names if name in rounds]
    return max(measured, key=lambda name: median(figures.rate for figures in rounds[name]), default=None)


def compare_with_reference(rounds: WorkloadRounds, server: str) -> tuple[RoundRatio | None, RoundRatio | None]:
    """Return the ratios of a server's rate and of its total CPU time per item to those of its reference."""
    reference = find_reference(rounds, server)
    if reference is None:
        return None, None
    return (
        compare_rounds([figures.rate for figures in rounds[server]], [figures.rate for figures in rounds[reference]]),
        compare_rounds(
            [figures.total_cpu_per_item for figures in rounds[server]],
            [figures.total_cpu_per_item for figures in rounds[reference]],
        ),
    )


def compare_with_syncing(rounds: WorkloadRounds, server: str) -> RoundRatio | None:
    """Return the ratio of sora's rate to that of the Dovecot that waits for the disk after each change."""
    if not server.startswith("sora") or server in _PROXIES or _SYNCING_REFERENCE not in rounds:
        return None
    return compare_rounds(*([figures.rate for figures in rounds[name]] for name in (server, _SYNCING_REFERENCE)))


def _format_result(name: str, server: str, rounds: WorkloadRounds) -> list[str]:
    """Return the table row of a workload on one server."""
    summary = summarize_rounds(rounds[server])
    rate_ratio, cpu_ratio = compare_with_reference(rounds, server)
    cells = [""] * 7
    if not math.isnan(summary.p50):
        python, postgres = (1000 * summary.groups.get(group, math.nan) for group in ("python", "postgres"))
        numbers = (summary.rate, summary.p50, summary.p99, 1000 * summary.cpu, python, postgres, 1000 * summary.later)
        cells = [format_number(value) for value in numbers]
    remarks = [f"{format_number(value)} {_VALUE_TEXTS.get(key, key)}" for key, value in summary.values.items()]
    if summary.failures:
        remarks.append(f"{summary.failures} failed")
    ratios = rate_ratio, cpu_ratio, compare_with_syncing(rounds, server)
    return [name, server, *cells, *(str(ratio or "") for ratio in ratios), ", ".join(remarks)]


def format_results(results: Results) -> str:
    """Return a Markdown table with the medians of each workload on each server."""
    rows = [
        _format_result("" if index else name, server, rounds)
        for name, rounds in results.items()
        for index, server in enumerate(rounds)
    ]
    return format_table(_RESULT_HEADINGS, rows, number_columns=range(2, 9))


def format_overview(results: Results, repeated: Collection[str]) -> str:
    """Return a Markdown table with the median, weakest and best of sora's ratios; `repeated` workloads apart."""
    measured = {name: rounds for name, rounds in results.items() if "sora" in rounds}
    by_reference = {
        "the fastest Dovecot": {name: compare_with_reference(rounds, "sora")[0] for name, rounds in measured.items()},
        "mail_fsync = always": {name: compare_with_syncing(rounds, "sora") for name, rounds in measured.items()},
    }
    rows = []
    for (reference, ratios), (kind, is_repeated) in product(by_reference.items(), _WORKLOAD_KINDS):
        ranked = sorted((one.middle, name) for name, one in ratios.items() if one and (name in repeated) == is_repeated)
        if ranked:
            counts = str(len(ranked)), str(sum(ratio > 1 for ratio, _ in ranked))
            extremes = [f"{ratio:.2f} {name}" for ratio, name in (ranked[0], ranked[-1])]
            rows.append([reference, kind, *counts, f"{median(ratio for ratio, _ in ranked):.2f}", *extremes])
    return format_table(_OVERVIEW_HEADINGS, rows, number_columns=(2, 3, 4))


def format_conditions(results: Results, processor_count: int) -> str:
    """Return a Markdown table with the rate of each round, and with the load and the disk during the measurement."""
    rows = []
    for name, workload in results.items():
        for index, (server, all_rounds) in enumerate(workload.items()):
            rounds = [figures for figures in all_rounds if figures.cpu and figures.sync_seconds]
            if not rounds:
                continue
            server_cpu = sum(sum(figures.cpu.values()) for figures in rounds)
            client_share = sum(figures.client_cpu for figures in rounds) / max(1e-9, server_cpu)
            machine_cpu = processor_count * sum(figures.seconds for figures in rounds)
            other_share = sum(figures.other_cpu for figures in rounds) / machine_cpu
            rates = ", ".join(format_number(figures.rate) for figures in rounds)
            syncs = ", ".join(f"{1000 * figures.sync_seconds:.2f}" for figures in rounds)
            percentages = f"{100 * client_share:.0f}", f"{100 * other_share:.0f}"
            rows.append(["" if index else name, server, rates, *percentages, syncs])
    return format_table(_CONDITION_HEADINGS, rows)


def format_table(headings: Sequence[str], rows: Sequence[Sequence[str]], number_columns: Sequence[int] = ()) -> str:
    """Return a Markdown table whose columns are also aligned as plain text."""
    widths = [max(map(len, cells)) for cells in zip(headings, *rows, strict=True)]

    def format_row(cells: Sequence[str]) -> str:
        aligned = [
            cell.rjust(width) if column in number_columns else cell.ljust(width)
            for column, (cell, width) in enumerate(zip(cells, widths, strict=True))
        ]
        return "| " + " | ".join(aligned) + " |"

    separator = "|" + "|".join("-" * (width + 2) for width in widths) + "|"
    return "\n".join([format_row(headings), separator, *map(format_row, rows)])


def compare_runs(runs: Sequence[Results], difference_max: float) -> tuple[str, list[str]]:
    """Return a table of the ratios in complete runs, and a line for each ratio that differs by more than allowed."""
    rows, differing = [], []
    for name, workload in runs[0].items():
        for server in workload:
            ratios = [compare_with_reference(run[name], server) for run in runs if server in run.get(name, {})]
            row = [name, server]
            for kind, kind_ratios in zip(("rate", "CPU"), zip(*ratios, strict=True), strict=True):
                medians = [ratio.middle for ratio in kind_ratios if ratio is not None]
                if not medians:
                    break
                difference = compute_spread(medians)
                row += [" ".join(f"{value:.2f}" for value in medians), f"{100 * difference:.0f} %"]
                if difference > difference_max or len(medians) < len(runs):
                    differing.append(
                        f"{name} on {server}: {kind} of {len(medians)} runs, {100 * difference:.0f} % apart"
                    )
            if len(row) == len(_COMPARISON_HEADINGS):
                rows.append(row)
    return format_table(_COMPARISON_HEADINGS, rows, number_columns=(3, 5)), differing


def make_json(results: Results, machine: Mapping[str, Any]) -> dict[str, Any]:
    """Return all results for a JSON file, without the latencies of single requests."""
    workloads: dict[str, Any] = {}
    for name, workload in results.items():
        workloads[name] = {}
        for server, rounds in workload.items():
            rate_ratio, cpu_ratio = compare_with_reference(workload, server)
            summary = attrs.asdict(summarize_rounds(rounds))
            workloads[name][server] = {
                "summary": {
                    key: None if isinstance(value, float) and math.isnan(value) else value
                    for key, value in summary.items()
                },
                "reference": find_reference(workload, server),
                "rate_ratio": attrs.asdict(rate_ratio) if rate_ratio else None,
                "cpu_ratio": attrs.asdict(cpu_ratio) if cpu_ratio else None,
                "rounds": [
                    {
                        "items": figures.items,
                        "seconds": figures.seconds,
                        "failures": figures.failures,
                        "cpu": figures.cpu,
                        "later": figures.background_cpu,
                        "driver": figures.client_cpu,
                        "others": figures.other_cpu,
                        "sync": figures.sync_seconds,
                        "values": figures.values,
                    }
                    for figures in rounds
                ],
            }
    return {"machine": dict(machine), "workloads": workloads}
