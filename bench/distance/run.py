"""Runs the chosen rows, and prints their two tables."""

import argparse
import contextlib
import functools
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import attrs

from bench.distance import background
from bench.distance.background import BackgroundFigure
from bench.distance.reading import ReadingFigures, ReadingRow, make_reading_rows, measure_reading
from bench.distance.server import DistantSora, make_sealing_settings
from bench.distance.stores import parse_bucket_url, start_stores
from bench.driver import ClientScriptFailed
from bench.machine import describe_machine
from bench.report import format_number, format_table, print_line
from bench.servers.server import ServerUnavailable
from bench.servers.sora import SoraServer

_BACKGROUND_ROWS = ("behind-sync", "steady", "idle", "later-cpu")
"""In the order in which they run, after the reading rows: `steady` changes the settings, and `idle` the accounts."""
_MESSAGES, _QUICK_MESSAGES = 2_000, 300
_DELIVERIES, _QUICK_DELIVERIES = 200, 40
_READING_HEADINGS = (
    *("cold", "requests", "in a row", "SQL in a row", "MB"),
    *("derived s", "wall s", "limit s", "derived × limit", "wall × limit"),
)
RowFigures = ReadingFigures | list[BackgroundFigure]


def run_distance_benchmark(options: argparse.Namespace) -> int:
    """Measure the rows that the options name; return 1 if one of them failed, otherwise 0."""
    message_count = max(_QUICK_MESSAGES, options.messages or (_QUICK_MESSAGES if options.quick else _MESSAGES))
    reading_rows = make_reading_rows(message_count)
    names = _select_rows([*reading_rows, *_BACKGROUND_ROWS], options.only)
    if options.list:
        sys.stdout.writelines(f"{name}\n" for name in names)
        return 0
    facts = describe_machine() | {"messages": message_count, "sealing": options.sealing, "s3": options.s3 or "memory"}
    results: dict[str, RowFigures] = {}
    try:
        facts["sora"] = _measure_rows(options, names, reading_rows, results)
    except ServerUnavailable as error:
        print_line(str(error))
    except KeyboardInterrupt:
        print_line("interrupted")
    finally:
        sys.stdout.write("\n\n".join([json.dumps(facts), *_format_tables(results)]) + "\n")
    if options.json is not None:
        options.json.write_text(json.dumps(facts | results, indent=1, default=attrs.asdict) + "\n", "utf-8")
    return int(len(results) < len(names))


def _select_rows(names: Sequence[str], patterns: Sequence[str] | None) -> list[str]:
    """Return the names that begin with one of the patterns; all of them without patterns."""
    for pattern in patterns or ():
        if not any(name.startswith(pattern) for name in names):
            raise SystemExit(f"unknown row {pattern}; choose from {', '.join(names)}")
    return [name for name in names if name.startswith(tuple(patterns or ("",)))]


def _measure_rows(
    options: argparse.Namespace, names: list[str], reading_rows: dict[str, ReadingRow], results: dict[str, RowFigures]
) -> str:
    """Add the figures of each row that succeeds to `results`; return the version of sora."""
    bucket = options.s3 and parse_bucket_url(options.s3)
    settings = make_sealing_settings() * options.sealing + (options.settings.read_text() if options.settings else "")
    with tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True) as temporary:
        root = Path(temporary)
        # PostgreSQL, which does not run as root, must be able to enter.
        root.chmod(0o755)
        if distant_names := [name for name in names if name != "later-cpu"]:
            with (
                start_stores(root, bucket) as stores,
                _run(DistantSora(root / "far", stores, settings, options.checkout)) as server,
            ):
                inboxes = [reading_rows[name].inbox for name in names if name in reading_rows]
                inboxes += (background.SYNCED_INBOX, background.OTHER_INBOX) * ("behind-sync" in names)
                for inbox in dict.fromkeys(inboxes):
                    server.deliver(inbox.user, inbox.make_messages())
                server.settle()
                deliveries = _QUICK_DELIVERIES if options.quick else _DELIVERIES
                rows = {name: functools.partial(measure_reading, row=row) for name, row in reading_rows.items()} | {
                    "behind-sync": background.measure_behind_sync,
                    "steady": functools.partial(background.measure_steady_mail, count=deliveries),
                    "idle": background.measure_idle_minute,
                }
                for name in distant_names:
                    results |= _measure_row(name, rows[name], server)
        if "later-cpu" in names:
            with _run(SoraServer(root / "near", settings, options.workers, options.checkout)) as server:
                results |= _measure_row("later-cpu", background.measure_later_cpu, server)
    return server.version


@contextlib.contextmanager
def _run(server: SoraServer) -> Iterator[SoraServer]:
    server.directory.mkdir()
    try:
        server.set_up()
        print_line(f"sora {server.version} is running")
        yield server
    finally:
        server.stop()


def _measure_row(name: str, measure: Callable[..., RowFigures], server: SoraServer) -> dict[str, RowFigures]:
    start = time.monotonic()
    try:
        figures = measure(server)
    except (ClientScriptFailed, OSError, ServerUnavailable) as error:
        print_line(f"{name} failed: {error}")
        return {}
    print_line(f"{name} measured in {time.monotonic() - start:.0f} s")
    return {name: figures}


def _format_tables(results: dict[str, RowFigures]) -> Iterator[str]:
    reading, others = [], []
    for name, row in results.items():
        if isinstance(row, ReadingFigures):
            counts = row.requests, row.requests_in_a_row, row.statements_in_a_row
            numbers = row.octets / 1e6, row.derived, row.wall, row.limit, row.derived / row.limit, row.wall / row.limit
            reading.append([name, *(f"{count:,}" for count in counts), *map(format_number, numbers)])
        else:
            others += (
                [name, figure.unit, format_number(figure.value).removesuffix(".00").removesuffix(".0"), figure.parts]
                for figure in row
            )
    if reading:
        yield format_table(_READING_HEADINGS, reading, range(1, len(_READING_HEADINGS)))
    if others:
        yield format_table(("row", "counted", "result", "parts"), others, (2,))
