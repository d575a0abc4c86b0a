"""Operations that list and end the connections of users, on all nodes of the cluster."""

from collections import Counter
from contextlib import suppress
from typing import Any, cast

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.throttle import NETWORK
from sora.administration.parameters import ADDRESS, PAGE_SIZE_DEFAULT, OneAccount
from sora.auth.usable_credentials import PROTOCOLS
from sora.core.errors import SoraError, Temporary
from sora.core.process_requests import (
    CONNECTIONS_COUNT,
    CONNECTIONS_KICK,
    CONNECTIONS_LIST,
    A,
    ConnectionFilter,
    ProcessRequest,
)
from sora.rest.operation import NoParameters, OperationList, RequiredMembers, body, query
from sora.rest.value_kinds import AuditRule, RequestValueKind, integer, text
from sora.self_service.connections import ask_all_nodes

OPERATIONS = OperationList()

MAIL_PROTOCOLS = PROTOCOLS[:4]
LISTED_MAX = 100_000
"""Connections that one call lists. There are no pages, because connections change all the time."""


def _parse_protocol(value: Any) -> str:
    if not isinstance(value, str) or value.lower() not in MAIL_PROTOCOLS:
        raise ValueError(f"must be one of {', '.join(MAIL_PROTOCOLS)}")
    return value.lower()


PROTOCOL = RequestValueKind({"type": "string", "enum": list(MAIL_PROTOCOLS)}, _parse_protocol)
SESSION = text(1, 100, audit=AuditRule.VALUE)


@attrs.frozen
class Connection:
    """A connection with a signed-in user."""

    email: str
    protocol: str
    peer: str
    session: str
    node: str = ""
    """The node that serves it; empty without a cluster."""


@attrs.frozen
class Connections:
    """Connections to the nodes of the cluster, and their total number."""

    connections: tuple[Connection, ...]
    total: int
    complete: bool
    """Whether all nodes and all their processes have answered."""
    missing_nodes: tuple[str, ...] = ()


@attrs.frozen
class ListConnections:
    email: str | None = query(ADDRESS, "Only connections of this account.", None)
    protocol: str | None = query(PROTOCOL, "Only connections by this protocol.", None)
    address: str | None = query(NETWORK, "Only connections from this IP address or network.", None)
    limit: int = query(integer(1, LISTED_MAX), "The maximum number of connections.", PAGE_SIZE_DEFAULT)


def _make_filters(caller: AdministrationCaller, **chosen: str | None) -> ConnectionFilter:
    """Return filters for connections that exclude those of other domains than the key's, and of closed accounts."""
    domain = {} if caller.key.domain is None else {"domain": caller.key.domain}
    if caller.closed_accounts:
        domain["except"] = "\n".join(caller.closed_accounts.values())
    return cast(ConnectionFilter, domain | {name: value for name, value in chosen.items() if value is not None})


async def _ask_all_nodes(
    caller: AdministrationCaller, request: ProcessRequest[ConnectionFilter, A | None], filters: ConnectionFilter
) -> tuple[list[tuple[str, A]], list[str]]:
    """Return the answer of each worker with its node, and the nodes of which an answer is missing."""
    services = caller.services
    has_cluster = services.configured.features.get("cluster", False)
    given, missing = await ask_all_nodes(services.ask_processes, request, filters, has_cluster=has_cluster)
    return given, sorted(node or services.hostname for node in missing)


async def _find_main_address(caller: AdministrationCaller, email: str | None) -> str | None:
    """Return the address under which an account's connections are known. A proxy cannot resolve aliases."""
    if email is None or not caller.services.has_database:
        return email
    return (await caller.find_account(email)).address


@OPERATIONS.add("GET", "/connections")
async def list_connections(caller: AdministrationCaller, command: ListConnections) -> Connections:
    """List the connections to all nodes. `session` names them in the log."""
    name = await _find_main_address(caller, command.email)
    filters = _make_filters(caller, name=name, protocol=command.protocol, network=command.address)
    answers, missing = await _ask_all_nodes(caller, CONNECTIONS_LIST, filters)
    rows = [
        Connection(row["email"], row["protocol"], row["peer"], row["session"], node)
        for node, answer in answers
        for row in answer["connections"]
    ]
    # A proxy and its backend know one client's connection under the same session.
    served = {row.session for row in rows if not row.protocol.endswith("_proxy")}
    connections = [row for row in rows if not (row.protocol.endswith("_proxy") and row.session in served)]
    total = sum(answer["total"] for _, answer in answers) - (len(rows) - len(connections))
    return Connections(tuple(connections[: command.limit]), total, not missing, tuple(missing))


@attrs.frozen
class AccountConnections:
    """Connections of one account to the nodes of the cluster."""

    email: str
    connections: tuple[Connection, ...]
    count: int
    complete: bool = True
    """Whether all nodes and all their processes have answered."""
    missing_nodes: tuple[str, ...] = ()


@OPERATIONS.add("GET", "/connections/user/{email}")
async def list_account_connections(caller: AdministrationCaller, command: OneAccount) -> AccountConnections:
    """List the connections of an account to all nodes."""
    row = await caller.find_account(command.email)
    listing = await list_connections(caller, ListConnections(email=row.address, limit=1_000))
    return AccountConnections(row.address, listing.connections, listing.total, listing.complete, listing.missing_nodes)


@attrs.frozen
class ConnectionStats:
    """The number of connections to the nodes of the cluster."""

    total_connections: int
    connections_by_protocol: dict[str, int]
    complete: bool
    """Whether all nodes and all their processes have answered."""
    missing_nodes: tuple[str, ...] = ()


@OPERATIONS.add("GET", "/connections/stats")
async def get_connection_stats(caller: AdministrationCaller, command: NoParameters) -> ConnectionStats:
    """Count the connections to all nodes with a signed-in user."""
    return await _count_connections(caller, _make_filters(caller))


async def _count_connections(caller: AdministrationCaller, filters: ConnectionFilter) -> ConnectionStats:
    answers, missing = await _ask_all_nodes(caller, CONNECTIONS_COUNT, filters)
    sums = sum((Counter(answer) for _, answer in answers), Counter[str]())
    # A client counts at its proxy and at its backend, unless one of them is outside the cluster.
    counted = {name: max(sums[name], sums[f"{name}_proxy"]) for name in MAIL_PROTOCOLS}
    return ConnectionStats(sum(counted.values()), counted, not missing, tuple(missing))


@attrs.frozen
class Kick:
    """The connections to end: those that meet all these conditions."""

    email: str | None = body(ADDRESS, "Any address of the account.", None)
    user_email: str | None = body(ADDRESS, "The same as `email`.", None)
    protocol: str | None = body(PROTOCOL, "Only connections by this protocol.", None)
    address: str | None = body(NETWORK, "Only connections from this IP address or network.", None)
    session: str | None = body(SESSION, "Only the connection with this name, which the list and the log contain.", None)
    AMONG = (RequiredMembers(("email", "user_email", "address", "session"), at_least_one=True),)


@attrs.frozen
class KickResult:
    """The account whose connections end, and their number on the nodes that answer."""

    email: str | None
    connections: int


@OPERATIONS.add("POST", "/connections/kick", also_recorded_as=("connections kick",))
async def kick_connections(caller: AdministrationCaller, command: Kick) -> KickResult:
    """End connections: those of an account on all nodes, others in the cluster.

    With an account alone, its sessions, push subscriptions and tokens end too. Programs with a password connect again.
    """
    email = command.email or command.user_email
    row = None if email is None or not caller.services.has_database else await caller.find_account(email)
    further = {"protocol": command.protocol, "network": command.address, "session": command.session}
    everywhere = row is not None and not any(further.values())
    name = email if row is None else row.address
    filters, in_cluster = _make_filters(caller, name=name, **further), 0
    if caller.services.configured.features.get("cluster"):
        # Other nodes hear of the request by gossip, and send no answer.
        with suppress(SoraError):
            in_cluster = (await _count_connections(caller, filters)).total_connections
    try:
        ended = await caller.services.ask_processes(CONNECTIONS_KICK, filters)
    except Temporary:
        if not everywhere:
            raise
        ended = []
    if row is not None and everywhere:
        await caller.services.store.accounts.disconnect(row.id)
    return KickResult(name, max(in_cluster, sum(count or 0 for count in ended)))
