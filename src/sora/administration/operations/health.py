"""Operations that show what this server runs, and the state of its components."""

# ruff: noqa: RUF009  the calls declare attrs fields

import shutil
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import datetime, timedelta
from enum import Enum
from http import HTTPStatus
from pathlib import Path

import attrs

from sora.administration.caller import AdministrationCaller, ConfiguredServer
from sora.core.errors import DatabaseEmpty, SoraError, Temporary
from sora.core.processes.process_requests import CLUSTER_STATUS, SIGN_IN_QUEUE, NodeStatus, NoDetails, describe_cluster
from sora.recovery.states import LAG_MAX, DatabaseState, explain_state, find_state
from sora.rest.operation import NoParameters, OperationList, path
from sora.rest.problem import RequestProblem
from sora.rest.value_kinds import choice, text
from sora.storage.interfaces.backups import BackupRisk
from sora.storage.interfaces.outbox import RELAY_DESTINATION
from sora.storage.interfaces.schema import SchemaStatus

OPERATIONS = OperationList()

CHECK_TIMEOUT = 5.0
"""Seconds after which a check of one component has failed."""
OBJECTS_SLOW, OBJECTS_TIMEOUT = 4.0, 12.0
"""Seconds after which the object store is slow, and unreachable. Its check takes two requests."""
PROBE_KEY = "health"
"""The key of an object that never exists: the check only needs an answer."""
UPLOAD_AGE_MAX = 3_600.0
"""Seconds that a body may wait for its upload until the state is `degraded`."""
CERTIFICATE_TIME_MIN = timedelta(days=7)
"""How long certificates must still be valid: they are renewed weeks before they end."""
SIGN_IN_QUEUE_LONG = 40
"""Waiting passwords in one worker that make the state `degraded`: about ten seconds of bcrypt."""
GIBIBYTE = 2**30
SPACE_LOW = (0.10, 20 * GIBIBYTE)
"""Space is low if less than this part and less than this number of bytes are free."""


class Component(Enum):
    """The components whose state is checked."""

    DATABASE = "database"
    OBJECTS = "objects"
    UPLOADS = "uploads"
    JOBS = "jobs"
    RELAY = "relay"
    CERTIFICATES = "certificates"
    JOURNAL = "journal"
    BACKUPS = "backups"
    DISK = "disk"
    REPLICATION = "replication"
    USER_DIRECTORY = "user_directory"
    CELLS = "cells"
    CLOCK = "clock"
    SIGN_INS = "sign_ins"
    SETTINGS = "settings"
    CLUSTER = "cluster"


class Status(Enum):
    """The state of a component."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    """The component works, but needs attention."""
    UNREACHABLE = "unreachable"


@attrs.frozen
class Health:
    """The state of one part of the storage."""

    name: str
    healthy: bool
    detail: str
    status: Status
    risk: BackupRisk | None = None
    """Only for `backups`: why no backup would outlast the host."""


@attrs.frozen
class Overview:
    """The state of the storage."""

    healthy: bool
    version: str
    hostname: str
    """The server that answers."""
    parts: tuple[Health, ...]
    overall_status: Status
    component_count: int
    healthy_count: int
    degraded_count: int
    unreachable_count: int
    last_updated: datetime


async def _check_database(caller: AdministrationCaller) -> tuple[Status, str]:
    started = caller.services.clock.seconds()
    await caller.services.store.accounts.list_accounts(limit=1)
    try:
        await caller.services.store.accounts.require_accounts()
    except DatabaseEmpty as error:
        return Status.DEGRADED, str(error)
    return Status.HEALTHY, f"the database answers in {(caller.services.clock.seconds() - started) * 1000:.1f} ms"


async def _check_objects(caller: AdministrationCaller) -> tuple[Status, str]:
    from sora.storage.requester import CHECK_REQUESTER, start_for

    started = caller.services.clock.seconds()
    await start_for(CHECK_REQUESTER, caller.services.storage.objects.read_size, PROBE_KEY)
    if (seconds := caller.services.clock.seconds() - started) > OBJECTS_SLOW:
        return Status.DEGRADED, f"the object store is slow: it took {seconds:.1f} s to look for an object"
    return Status.HEALTHY, "the object store answers"


async def _check_uploads(caller: AdministrationCaller) -> tuple[Status, str]:
    count, octets, oldest = await caller.services.store.bodies.read_upload_backlog()
    if not count:
        return Status.HEALTHY, "no message waits for its upload"
    status = Status.DEGRADED if oldest > UPLOAD_AGE_MAX else Status.HEALTHY
    return status, f"{count} bodies of {octets:,} bytes wait, the oldest for {oldest:.0f} s"


async def _check_jobs(caller: AdministrationCaller) -> tuple[Status, str]:
    details = [work.describe() for work in await caller.services.store.stuck_items.summarize()]
    return (Status.DEGRADED, "; ".join(details)) if details else (Status.HEALTHY, "no item waits after a failure")


async def _check_relay(caller: AdministrationCaller) -> tuple[Status, str]:
    outbox = caller.services.store.outbox
    backlog = await outbox.count_backlog()
    detail = f"the queue has {backlog.pending + backlog.processing} waiting and {backlog.failed} failed messages"
    for destination in await outbox.list_destinations(1):
        if destination.name == RELAY_DESTINATION:
            return Status.DEGRADED, f"{detail}; the relay cannot be reached: {destination.error}"
    if backlog.unreturned:
        return Status.DEGRADED, f"{detail}; could neither be forwarded nor returned: {backlog.unreturned}"
    return Status.HEALTHY, detail


def _read_certificate_ends(files: Iterable[Path]) -> dict[str, datetime]:
    """Return when the certificates in files end. `config check` reports a file that cannot be read."""
    from cryptography import x509

    ends = {}
    for file in files:
        with suppress(OSError, ValueError):
            ends[str(file)] = x509.load_pem_x509_certificates(file.read_bytes())[0].not_valid_after_utc
    return ends


async def _check_certificates(caller: AdministrationCaller) -> tuple[Status, str]:
    rows = (await caller.services.store.certificates.list_certificates()).rows.values()
    ends = {row.name: row.ends_at for row in rows if row.ends_at is not None}
    if files := caller.services.list_certificate_files():
        ends |= await caller.services.run_in_thread(_read_certificate_ends, files)
    if not ends:
        for row in rows:
            if row.trouble:
                return Status.DEGRADED, f"{row.name} has no certificate yet: {row.trouble}"
        return Status.HEALTHY, "no certificate is ordered or imported"
    name, first = min(ends.items(), key=lambda end: end[1])
    is_late = first - caller.current_time < CERTIFICATE_TIME_MIN
    return Status.DEGRADED if is_late else Status.HEALTHY, f"the certificate of {name} ends on {first:%Y-%m-%d}"


async def _check_journal(caller: AdministrationCaller) -> tuple[Status, str]:
    journal = caller.services.store.journal
    record = await journal.read_record()
    state, explanation = find_state(record), explain_state(record)
    if state is DatabaseState.WAITING:
        raise Temporary(f"all mail waits: {explanation}")
    if explanation is not None:
        return Status.DEGRADED, explanation
    if not record.is_attended:
        return Status.HEALTHY, "no node writes the journal"
    lag = await journal.measure_lag()
    detail = f"the journal is {lag:,.0f} s behind" if round(lag) else "the journal is up to date"
    return Status.DEGRADED if lag > LAG_MAX else Status.HEALTHY, detail


async def _check_backups(caller: AdministrationCaller) -> tuple[Status, str, BackupRisk | None]:
    from sora.recovery.backup.loss_estimate import estimate_loss

    estimate = await estimate_loss(caller.services.store, caller.services.backup_setup, caller.current_time)
    if estimate.needs_attention:
        return Status.DEGRADED, f"{estimate.sentence}; next: {estimate.next_step}", estimate.risk
    return Status.HEALTHY, estimate.sentence, estimate.risk


async def _check_disk(caller: AdministrationCaller) -> tuple[Status, str]:
    services = caller.services
    spaces = []
    for directory in services.directories:
        try:
            spaces.append(await services.run_in_thread(shutil.disk_usage, directory))
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError as error:
            return Status.DEGRADED, f"{directory} cannot be examined: {error.strerror}"
    if not spaces:
        return Status.HEALTHY, "nothing is stored on this host"
    least = min(spaces, key=lambda space: space.free)
    is_low = any(space.free < min(SPACE_LOW[0] * space.total, SPACE_LOW[1]) for space in spaces)
    detail = f"{least.free / GIBIBYTE:.1f} of {least.total / GIBIBYTE:.0f} GiB are free"
    return Status.DEGRADED if is_low else Status.HEALTHY, detail


async def _check_replication(caller: AdministrationCaller) -> tuple[Status, str]:
    state = await caller.services.store.replication.read_state()
    problems = [problem.text for problem in state.find_problems()]
    return Status.DEGRADED if problems else Status.HEALTHY, "; ".join((*problems, state.describe()))


async def _check_user_directory(caller: AdministrationCaller) -> tuple[Status, str]:
    directory = caller.services.storage.user_directory
    if directory is None:
        return Status.HEALTHY, "no user directory is configured"
    last = await directory.links.read_outcome()
    if last is None:
        return Status.HEALTHY, "no sync has ended yet"
    outcome, age = last
    if troubles := outcome.list_troubles(age, directory.section.sync_interval):
        return Status.DEGRADED, "; ".join(troubles)
    return Status.HEALTHY, f"the last sync ended {age:.0f} s ago"


async def _check_cells(caller: AdministrationCaller) -> tuple[Status, str]:
    router = caller.services.storage.cell_router
    if router is None:
        return Status.HEALTHY, "the database is not one of several cells"
    try:
        moves = await router.ask(router.directory.list_moves)
    except Temporary as error:
        # The cell's own accounts are still served.
        return Status.DEGRADED, str(error)
    if hanging := [move.describe_hanging() for move in moves if move.is_hanging]:
        return Status.DEGRADED, "; ".join(hanging)
    return Status.HEALTHY, f"the cell directory answers; running moves: {len(moves)}"


async def _check_clock(caller: AdministrationCaller) -> tuple[Status, str]:
    doubt = (await caller.services.store.database_clock.read_state()).describe_doubt(caller.current_time)
    return (Status.DEGRADED, doubt) if doubt else (Status.HEALTHY, "the clock is trusted")


async def _check_sign_ins(caller: AdministrationCaller) -> tuple[Status, str]:
    try:
        queues = [length or 0 for length in await caller.services.ask_processes(SIGN_IN_QUEUE, NoDetails())]
    except SoraError:
        return Status.HEALTHY, "no running server reports its queue"
    detail = f"{sum(queues)} passwords wait for their check"
    return Status.DEGRADED if max(queues, default=0) > SIGN_IN_QUEUE_LONG else Status.HEALTHY, detail


async def _check_settings(caller: AdministrationCaller) -> tuple[Status, str]:
    from sora.administration.setting_differences import find_differences

    nodes = await caller.services.store.node_settings.list_nodes()
    if not (differences := find_differences(nodes, caller.services.now())):
        return Status.HEALTHY, f"no shared setting differs; nodes compared: {sum(node.is_running for node in nodes)}"
    is_changing = all(difference.is_changing for difference in differences)
    return Status.HEALTHY if is_changing else Status.DEGRADED, "; ".join(map(str, differences))


async def _check_cluster(caller: AdministrationCaller) -> tuple[Status, str]:
    if not caller.services.configured.features.get("cluster"):
        return Status.HEALTHY, "this node is not part of a cluster"
    status, *_ = await caller.services.ask_processes(CLUSTER_STATUS, NoDetails())
    return judge_cluster(status)


def judge_cluster(status: NodeStatus) -> tuple[Status, str]:
    """Return the state of the component `cluster`, and its detail."""
    return Status.DEGRADED if status["trouble"] else Status.HEALTHY, describe_cluster(status)


_Finding = tuple[Status, str] | tuple[Status, str, BackupRisk | None]
_CHECKS: dict[Component, Callable[[AdministrationCaller], Awaitable[_Finding]]] = {
    Component.DATABASE: _check_database,
    Component.OBJECTS: _check_objects,
    Component.UPLOADS: _check_uploads,
    Component.JOBS: _check_jobs,
    Component.RELAY: _check_relay,
    Component.CERTIFICATES: _check_certificates,
    Component.JOURNAL: _check_journal,
    Component.BACKUPS: _check_backups,
    Component.DISK: _check_disk,
    Component.REPLICATION: _check_replication,
    Component.USER_DIRECTORY: _check_user_directory,
    Component.CELLS: _check_cells,
    Component.CLOCK: _check_clock,
    Component.SIGN_INS: _check_sign_ins,
    Component.SETTINGS: _check_settings,
    Component.CLUSTER: _check_cluster,
}


async def _check_component(caller: AdministrationCaller, component: Component) -> Health:
    from sora import aio

    seconds = OBJECTS_TIMEOUT if component is Component.OBJECTS else CHECK_TIMEOUT
    try:
        check = aio.start(_CHECKS[component](caller))
        status, detail, *risk = await aio.timeout(
            check, seconds, caller.services.clock, lambda: Temporary(f"no answer in {seconds:g} seconds")
        )
    except SoraError as error:
        return Health(component.value, False, str(error), Status.UNREACHABLE)
    return Health(component.value, True, detail, status, *risk)


@OPERATIONS.add("GET", "/health/overview", in_domain=False)
async def get_health(caller: AdministrationCaller, command: NoParameters) -> Overview:
    """Show the state of all components, such as the storage, the queues, the backups and the cluster."""
    from sora import __version__, aio

    storage = caller.services.storage
    optional = {
        Component.USER_DIRECTORY: storage.user_directory,
        Component.CELLS: storage.cell_router,
        Component.SETTINGS: None if caller.services.configured.features.get("embedded_database", True) else True,
        Component.CLUSTER: caller.services.configured.features.get("cluster") or None,
    }
    unused = [component for component, part in optional.items() if part is None]
    components = [one for one in Component if one not in unused]
    parts = tuple(await aio.gather([aio.start(_check_component(caller, component)) for component in components]))
    counts = {status: sum(part.status is status for part in parts) for status in Status}
    return Overview(
        healthy=all(part.healthy for part in parts),
        version=__version__,
        hostname=caller.services.hostname,
        parts=parts,
        overall_status=max((part.status for part in parts), key=list(Status).index),
        component_count=len(parts),
        healthy_count=counts[Status.HEALTHY],
        degraded_count=counts[Status.DEGRADED],
        unreachable_count=counts[Status.UNREACHABLE],
        last_updated=caller.current_time,
    )


@attrs.frozen
class ComponentStatus:
    """The state of one component, as seen by a server."""

    component_name: str
    status: Status
    detail: str
    last_check: datetime
    last_error: str | None
    server_hostname: str


@attrs.frozen
class ServerHealth:
    """The state of all components, as seen by a server."""

    hostname: str
    statuses: tuple[ComponentStatus, ...]
    count: int


@attrs.frozen
class OneServer:
    hostname: str = path(text(1, 255), "The name of the server that answers, or `localhost`.")


@attrs.frozen
class OneComponent:
    hostname: str = path(text(1, 255), "The name of the server that answers, or `localhost`.")
    component: Component = path(choice(Component), "The component.")


def _make_component_status(caller: AdministrationCaller, health: Health) -> ComponentStatus:
    error = None if health.healthy else health.detail
    return ComponentStatus(
        health.name, health.status, health.detail, caller.current_time, error, caller.services.hostname
    )


def _check_hostname(caller: AdministrationCaller, hostname: str) -> None:
    if hostname.lower() not in (caller.services.hostname.lower(), "localhost"):
        detail = f"this server is {caller.services.hostname}; each server shows only its own state"
        raise RequestProblem(HTTPStatus.NOT_FOUND, detail)


@OPERATIONS.add("GET", "/health/servers/{hostname}", in_domain=False)
async def get_server_health(caller: AdministrationCaller, command: OneServer) -> ServerHealth:
    """Show the state of all components, as seen by this server."""
    _check_hostname(caller, command.hostname)
    health = await get_health(caller, NoParameters())
    statuses = tuple(_make_component_status(caller, part) for part in health.parts)
    return ServerHealth(caller.services.hostname, statuses, len(statuses))


@OPERATIONS.add("GET", "/health/servers/{hostname}/components/{component}", in_domain=False)
async def get_component_health(caller: AdministrationCaller, command: OneComponent) -> ComponentStatus:
    """Show the state of one component, as seen by this server."""
    _check_hostname(caller, command.hostname)
    return _make_component_status(caller, await _check_component(caller, command.component))


@attrs.frozen
class ConfigurationSummary:
    """The enabled features of the server that answers."""

    hostname: str
    version: str
    servers: tuple[ConfiguredServer, ...]
    features: dict[str, bool]


@OPERATIONS.add("GET", "/config", in_domain=False)
async def get_config(caller: AdministrationCaller, command: NoParameters) -> ConfigurationSummary:
    """List the servers and features that are enabled."""
    from sora import __version__

    services = caller.services
    on = services.configured
    return ConfigurationSummary(services.hostname, __version__, on.servers, dict(on.features))


@OPERATIONS.add("GET", "/schema", in_domain=False)
async def get_schema(caller: AdministrationCaller, command: NoParameters) -> SchemaStatus:
    """Show the schema version of the database."""
    return await caller.services.read_schema()
