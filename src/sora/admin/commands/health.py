"""`sora-admin health`: checks whether the running server is ready, for example for a container's health check."""

import shutil
import sys
import textwrap
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from sora.admin.audit_rules import reads_only
from sora.admin.invocation import Invocation, exit_refused, exit_with_error, pass_invocation
from sora.admin.terminal import COLUMN_GAP, TerminalTable, json_option, print_json, print_text
from sora.app.control.client import ControlRequestRefused, ServerNotRunning, describe_dead_plugins, send_control_request
from sora.config.model import Configuration
from sora.core.processes.process_requests import (
    CLUSTER_STATUS,
    HEALTH,
    IMPAIRMENT,
    NoDetails,
    ProcessRequest,
    describe_cluster,
)

if TYPE_CHECKING:
    from sora.administration.operations.health import Health


@reads_only()
@click.command()
@click.option("--detailed", is_flag=True, help="Also check the database, the object store and the queues.")
@json_option
@pass_invocation
def health(invocation: Invocation, *, detailed: bool, as_json: bool) -> None:
    """Check whether the running server is ready, as /readyz of the metrics server does.

    Ends with 0 if a worker serves and the database answers it, with 1 and the reason if not, with 75 if no server runs.
    With --detailed it also ends with 1 if any part needs attention, such as a disk that is nearly full.
    """
    configuration = invocation.load_configuration()
    far_away = configuration.admin_cli.addr is not None and not invocation.is_on_proxy
    trouble = "" if far_away else _join_reasons(_ask_servers(configuration, HEALTH))
    parts: Sequence[Health] = ()
    if far_away or ((detailed or as_json) and not trouble):
        parts = _read_parts(invocation)
    elif detailed and (invocation.is_on_proxy or _is_database_readable(trouble)):
        # The parts may explain the problem. If they cannot be read, it still decides the exit code.
        with suppress(SystemExit):
            parts = _read_parts(invocation)
    # Without --detailed, a node that still serves must not look dead.
    troubled = [part for part in parts if (part.status.value != "healthy" if detailed else not part.healthy)]
    reasons = [f"{part.name}: {part.detail}" for part in troubled]
    if troubled and detailed and not as_json:
        # The table has the details.
        reasons = [f"parts with a problem: {', '.join(part.name for part in troubled)}"]
    if detailed and not far_away:
        reasons += describe_dead_plugins(configuration.embedded.state)
    trouble = "; ".join(filter(None, (trouble, *reasons)))
    if as_json:
        shown_parts = [
            {"name": part.name, "healthy": part not in troubled, "status": part.status.value, "detail": part.detail}
            for part in parts
        ]
        print_json({"healthy": not trouble, "reason": trouble, "parts": shown_parts})
    elif parts and (detailed or not trouble):
        print_text("not ok" if trouble else "ok")
        rows = _wrap_details([(part.name, _describe_part(part)) for part in parts])
        has_cluster = any(part.name == "cluster" for part in parts)
        TerminalTable("", "").add_rows(rows if has_cluster else [*rows, ("cluster", "off: this node is in no cluster")])
    elif not trouble:
        _print_summary(configuration)
    if trouble:
        exit_refused(trouble)


def _is_database_readable(trouble: str) -> bool:
    """Tell whether a server that is not ready still has its database. Otherwise a command would wait long for it."""
    from sora.app.monitoring.health import DATABASE_UNWRITABLE, DATABASE_WAITS, STORE_SILENT, STORE_SLOW

    return trouble in (DATABASE_UNWRITABLE, DATABASE_WAITS, STORE_SILENT, STORE_SLOW)


def _read_parts(invocation: Invocation) -> Sequence[Health]:
    from sora.administration.operations.health import get_health

    return _read_proxy_parts(invocation) if invocation.is_on_proxy else invocation.call(get_health).parts


def _describe_part(part: Health) -> str:
    return part.detail if part.status.value == "healthy" else f"{part.status.value.upper()}: {part.detail}"


def _wrap_details(rows: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return rows whose long details continue in further rows, because a table cuts them off at a terminal."""
    if not sys.stdout.isatty():
        return rows
    width = max(shutil.get_terminal_size().columns - max(len(name) for name, _ in rows) - COLUMN_GAP, 1)
    return [
        ("" if number else name, line)
        for name, detail in rows
        for number, line in enumerate(textwrap.wrap(detail, width, break_on_hyphens=False))
    ]


def _ask_servers[A](configuration: Configuration, request: ProcessRequest[NoDetails, A]) -> list[A]:
    """Return the answers of this host's servers. An operation would make them load the HTTP API, only for a probe."""
    try:
        return send_control_request(configuration.embedded.state, request, NoDetails())
    except ServerNotRunning as error:
        exit_with_error(error)
    except ControlRequestRefused as error:
        exit_refused(str(error))


def _join_reasons(reasons: list[str]) -> str:
    return "; ".join(dict.fromkeys(filter(None, reasons)))


def _print_summary(configuration: Configuration) -> None:
    """Print the state of a server that serves."""
    state = configuration.embedded.state
    impairment = ""
    # The running server may have an earlier version or configuration.
    with suppress(ServerNotRunning, ControlRequestRefused):
        impairment = _join_reasons(send_control_request(state, IMPAIRMENT, NoDetails()))
    impairment = _join_reasons([impairment, *describe_dead_plugins(state)])
    print_text(f"degraded: {impairment}" if impairment else "ok")
    if configuration.cluster.enabled:
        with suppress(ServerNotRunning, ControlRequestRefused):
            print_text(f"cluster: {describe_cluster(send_control_request(state, CLUSTER_STATUS, NoDetails())[0])}")


def _read_proxy_parts(invocation: Invocation) -> Sequence[Health]:
    """Return the parts that a host without a store has."""
    from sora.administration.operations.health import Health, Status, judge_cluster
    from sora.administration.operations.proxies import list_backends

    backends = invocation.call_proxies(list_backends).backends
    troubles = [
        f"{row.backend} is {row.state}: {row.trouble}" for row in backends if row.state not in ("serves", "drained")
    ]
    summary = f"{sum(row.state == 'serves' for row in backends)} of {len(backends)} serve"
    parts = [
        Health("backends", True, _join_reasons([summary, *troubles]), Status.DEGRADED if troubles else Status.HEALTHY)
    ]
    configuration = invocation.load_configuration()
    if configuration.cluster.enabled:
        status, detail = judge_cluster(_ask_servers(configuration, CLUSTER_STATUS)[0])
        parts.append(Health("cluster", True, detail, status))
    return parts
