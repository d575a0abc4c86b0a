"""`sora-admin health`: checks whether the running server is ready, for example for a container's health check."""

import shutil
import sys
import textwrap
from typing import TYPE_CHECKING

import click

from sora.admin.invocation import Invocation, exit_refused, exit_with_error, pass_invocation
from sora.admin.terminal import COLUMN_GAP, TerminalTable, json_option, print_json, print_text
from sora.app.control.client import ControlRequestRefused, ServerNotRunning, send_control_request
from sora.config.model import Configuration
from sora.core.errors import Impossible, SoraError
from sora.core.process_requests import CLUSTER_STATUS, HEALTH, NoDetails

if TYPE_CHECKING:
    from sora.admin.client.operation_caller import OperationCaller


@click.command()
@click.option("--detailed", is_flag=True, help="Also check the database, the object store and the queues.")
@json_option
@pass_invocation
def health(invocation: Invocation, *, detailed: bool, as_json: bool) -> None:
    """Check whether the running server is ready, as /readyz of the metrics server does.

    Ends with 0 if a worker serves and the database answers it, with 1 and the reason if not, with 75 if no server runs.
    Over the HTTP API, or with --detailed, it ends with 1 if any component has a problem.
    """
    configuration = invocation.load_configuration()
    far_away = configuration.admin_cli.addr is not None
    trouble = "" if far_away else _find_problem(configuration)
    overview = None
    if far_away or ((detailed or as_json) and not trouble):
        from sora.servers.admin_api.health import get_health

        overview = invocation.call(get_health)
        trouble = "; ".join(f"{part.name}: {part.detail}" for part in overview.parts if not part.healthy)
    if as_json:
        parts = [] if overview is None else overview.parts
        shown_parts = [{"name": part.name, "healthy": part.healthy, "detail": part.detail} for part in parts]
        print_json({"healthy": not trouble, "reason": trouble, "parts": shown_parts})
    if trouble:
        exit_refused(trouble)
    if not as_json:
        print_text("ok")
        if overview is not None:
            rows = _wrap_details([(part.name, part.detail) for part in overview.parts])
            TerminalTable("", "").add_rows([*rows, ("cluster", _describe_cluster(invocation))])
        elif configuration.cluster.enabled:
            print_text(f"cluster: {_describe_cluster(invocation)}")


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


def _find_problem(configuration: Configuration) -> str:
    try:
        [trouble] = send_control_request(configuration.embedded.state, HEALTH, NoDetails())
    except ServerNotRunning as error:
        exit_with_error(error)
    except ControlRequestRefused as error:
        exit_refused(str(error))
    return trouble


def _describe_cluster(invocation: Invocation) -> str:
    configuration = invocation.load_configuration()
    if configuration.admin_cli.addr is not None:
        return invocation.run_with_api(_describe_remote_cluster, database=False)
    if not configuration.cluster.enabled:
        return "off"
    # An operation would make a server load the HTTP API, only for the health check of its container.
    try:
        [status] = send_control_request(configuration.embedded.state, CLUSTER_STATUS, NoDetails())
    except (ServerNotRunning, ControlRequestRefused) as error:
        return str(error)
    return _format_cluster(status["others"], status["leader"])


async def _describe_remote_cluster(api: "OperationCaller") -> str:
    from sora.servers.admin_api.cluster import get_cluster_status

    try:
        status = await api(get_cluster_status)
    except Impossible:
        return "off"
    except SoraError as error:
        return str(error)
    return _format_cluster(status.others, status.leader)


def _format_cluster(others: int, leader: str) -> str:
    return f"on; {others} other nodes; leader: {leader or 'none'}"
