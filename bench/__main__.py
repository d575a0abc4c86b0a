"""`python -m bench` measures workloads on sora and other mail servers, and prints the results as tables."""

import argparse
import json
import resource
import signal
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

import attrs

from bench.duties import run_duty_benchmark
from bench.installation import run_installation_benchmark
from bench.instructions import run_instruction_count
from bench.machine import count_processors, describe_machine, read_load_averages
from bench.measurement import BenchmarkSizes
from bench.report import (
    Results,
    compare_runs,
    format_conditions,
    format_overview,
    format_results,
    make_json,
    print_line,
)
from bench.rounds import measure_workloads
from bench.servers.selection import OTHER_SORA, SERVER_NAMES, ServerSelection, start_servers
from bench.soak import run_soak_test
from bench.webhooks import run_webhook_benchmark
from bench.workloads.table import WORKLOAD_GROUPS, WORKLOADS

_QUICK_SIZES = BenchmarkSizes(
    big_mailbox=2_000,
    bulk_mailbox=500,
    searched_account=5_000,
    clicked_inbox=5_000,
    day_folder=5_000,
    select_again_mailbox=20_000,
    growing_mailbox=20_000,
    large_mailbox=20_000,
    idle_sessions=1_000,
    repetitions=5,
    seconds=1.5,
)
_BIG_MAILBOX_LIMITS = 100, 1_000_000
_RATIO_DIFFERENCE_MAX = 0.10
"""The share by which the ratios of complete runs may differ."""
_OPEN_FILES = 20_000
_SYNC_MS_MAX = 1_000
_COUNTING_OPTIONS = ("instructions", "blocked_senders", "only", "settings", "checkout", "json")


def _parse_arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench", description="Measure sora beside other mail servers.")
    parser.add_argument(
        "--only", action="append", metavar="WORKLOAD", help="name, beginning of names, or everyday; repeatable"
    )
    parser.add_argument("--servers", default=",".join(SERVER_NAMES), help="comma-separated (default: %(default)s)")
    parser.add_argument("--rounds", type=int, help="rounds of each workload (default: 5, with --quick 1)")
    parser.add_argument("--quick", action="store_true", help="use small mailboxes and short rounds")
    parser.add_argument("--messages", type=int, help="messages in the big mailbox (default: 10000, with --quick 2000)")
    parser.add_argument("--searched", type=int, help="messages in the searched account (default: 50000)")
    parser.add_argument("--clicked", type=int, help="messages in the inbox of the click workloads (default: 100000)")
    parser.add_argument("--seconds", type=float, help="duration of each measurement (default: 3, with --quick 1.5)")
    parser.add_argument(
        "--sync-ms", type=float, default=0.0, metavar="MS", help="let each sync of all servers take at least so long"
    )
    parser.add_argument("--workers", type=int, help="worker processes of sora (default: sora's own default)")
    parser.add_argument("--settings", type=Path, metavar="FILE", help="TOML whose tables replace those of the guides")
    parser.add_argument(
        "--agree",
        type=int,
        metavar="N",
        help="run everything N times and check that the ratios differ by at most 10 %%",
    )
    parser.add_argument(
        "--soak", type=float, metavar="MINUTES", help="run sora at half load and report what grows, such as memory"
    )
    parser.add_argument(
        "--checkout", type=lambda name: Path(name).absolute(), metavar="DIR", help="measure the sora in DIR/.venv"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to a file")
    parser.add_argument("--list", action="store_true", help="list the workloads")
    distance = parser.add_argument_group("a distant object store and database")
    distance.add_argument("--distance", action="store_true", help="measure this; --only and --list apply to its rows")
    distance.add_argument("--sealing", action="store_true", help="encrypt the objects")
    distance.add_argument(
        "--s3",
        metavar="URL",
        help="use http://HOST:PORT/BUCKET, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (default: one in memory)",
    )
    installation = parser.add_argument_group("the settings of the guides")
    installation.add_argument("--installation", action="store_true", help="measure this; with --workers and --checkout")
    installation.add_argument("--mbox", type=Path, metavar="FILE", help="the stored mail (default: 12 MB, generated)")
    counts = parser.add_argument_group("the instructions of store, append, multiappend, deliver, phone and phone-1k")
    counts.add_argument("--instructions", action="store_true", help="count them; with --only, --settings, --checkout")
    counts.add_argument("--blocked-senders", type=int, default=0, metavar="N", help="the domain blocks so many senders")
    duties = parser.add_argument_group("an administrator's duties: the list of accounts, and the removal of a message")
    duties.add_argument("--duties", action="store_true", help="measure them; with --workers")
    webhooks = parser.add_argument_group("webhooks: their delay, a dead receiver, and its backlog")
    webhooks.add_argument("--webhooks", action="store_true", help="measure this; with --rounds, --workers, --checkout")
    options = parser.parse_args(arguments)
    _check_options(parser, options)
    return options


def _check_options(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Refuse mistakes before a run of many minutes."""
    if not 0 <= options.sync_ms <= _SYNC_MS_MAX:
        parser.error(f"--sync-ms must be from 0 to {_SYNC_MS_MAX}")
    for name, value in vars(options).items():
        if options.instructions and name not in _COUNTING_OPTIONS and value != parser.get_default(name):
            parser.error(f"--{name.replace('_', '-')} does not apply to --instructions")
    if options.checkout is not None and not (options.checkout / ".venv/bin/python").exists():
        parser.error(f"{options.checkout} has no .venv; run `make venv` there")
    if options.json is not None and not options.json.parent.is_dir():
        parser.error(f"--json: {options.json.parent} is not a directory")
    if options.settings is not None:
        try:
            tomllib.loads(options.settings.read_text("utf-8"))
        except (OSError, ValueError) as error:
            parser.error(f"cannot read {options.settings}: {error}")


def _select_workloads(patterns: Sequence[str] | None) -> list[str]:
    """Return the workloads with the given names or beginnings of names; without any, those of a normal run."""
    if not patterns:
        return [name for name, workload in WORKLOADS.items() if not workload.only_by_name]
    selected: set[str] = set()
    for pattern in patterns:
        names = [pattern] if pattern in WORKLOADS else [name for name in WORKLOADS if name.startswith(pattern)]
        names = WORKLOAD_GROUPS.get(pattern, names)
        if not names:
            raise SystemExit(f"unknown workload {pattern}; choose from {', '.join(WORKLOADS)}")
        selected.update(names)
    return [name for name in WORKLOADS if name in selected]


def _make_sizes(options: argparse.Namespace) -> BenchmarkSizes:
    sizes = _QUICK_SIZES if options.quick else BenchmarkSizes()
    if options.messages is not None:
        smallest, largest = _BIG_MAILBOX_LIMITS
        sizes = attrs.evolve(sizes, big_mailbox=max(smallest, min(options.messages, largest)))
    sizes = attrs.evolve(sizes, searched_account=options.searched or sizes.searched_account)
    sizes = attrs.evolve(sizes, clicked_inbox=options.clicked or sizes.clicked_inbox)
    return attrs.evolve(sizes, seconds=options.seconds or sizes.seconds)


def _select_servers(options: argparse.Namespace) -> ServerSelection:
    names = options.servers.split(",")
    for name in names:
        if name not in SERVER_NAMES:
            raise SystemExit(f"unknown server {name}; choose from {', '.join(SERVER_NAMES)}")
    settings = options.settings.read_text("utf-8") if options.settings is not None else ""
    if options.checkout is not None:
        names.insert(1, OTHER_SORA)
    return ServerSelection(names, settings, options.workers, options.sync_ms / 1000, options.checkout)


def _raise_open_files_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, _OPEN_FILES)) if hard > 0 else soft, hard))


def _run(options: argparse.Namespace, workloads: Sequence[str]) -> tuple[Results, dict[str, object]]:
    """Measure the workloads once and print the tables; return the results and the facts about the machine."""
    machine = describe_machine() | {"least sync ms": options.sync_ms}
    round_count = max(1, options.rounds or (1 if options.quick else 5))
    with start_servers(_select_servers(options)) as servers:
        machine["servers"] = {server.name: server.version for server in servers}
        results = measure_workloads(workloads, servers, _make_sizes(options), round_count)
    machine["load after"] = read_load_averages()
    conditions = format_conditions(results, count_processors())
    overview = format_overview(results, [name for name, workload in WORKLOADS.items() if workload.is_repeated])
    sys.stdout.write(f"{json.dumps(machine)}\n\n{format_results(results)}\n\n{conditions}\n\n{overview}\n")
    sys.stdout.flush()
    return results, machine


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the benchmark; return 1 if `--agree`, `--soak` or `--distance` found a problem, otherwise 0."""
    options = _parse_arguments(arguments)
    # An exit by an exception stops the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if options.distance:
        # Only this mode needs a reactor, and the S3 server of the tests.
        from bench.distance.run import run_distance_benchmark

        return run_distance_benchmark(options)
    if options.installation:
        return run_installation_benchmark(options)
    if options.instructions:
        return run_instruction_count(options)
    if options.duties:
        return run_duty_benchmark(options)
    if options.webhooks:
        return run_webhook_benchmark(options)
    if options.list:
        sys.stdout.writelines(
            f"{name:24} per {workload.item}{', repeated' if workload.is_repeated else ''}\n"
            for name, workload in WORKLOADS.items()
        )
        return 0
    workloads = _select_workloads(options.only)
    _raise_open_files_limit()
    if options.soak is not None:
        return run_soak_test(_select_servers(options), 60 * options.soak, options.json)
    runs = []
    for number in range(max(1, options.agree or 1)):
        if options.agree:
            print_line(f"run {number + 1} of {options.agree}")
        runs.append(_run(options, workloads))
        if options.json is not None:
            reports = [make_json(*run) for run in runs]
            options.json.write_text(json.dumps(reports if options.agree else reports[0], indent=1) + "\n", "utf-8")
    if not options.agree:
        return 0
    table, differing = compare_runs([results for results, _ in runs], _RATIO_DIFFERENCE_MAX)
    conclusion = "\n".join(differing) or f"all ratios agree within {100 * _RATIO_DIFFERENCE_MAX:.0f} %"
    sys.stdout.write(f"\n{table}\n\n{conclusion}\n")
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main())
