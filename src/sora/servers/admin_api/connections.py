"""Operations that list and end the connections of users to this server."""

from typing import Any, cast

import attrs

from sora.auth.usable_credentials import PROTOCOLS
from sora.core.errors import Temporary
from sora.core.process_requests import CONNECTIONS_COUNT, CONNECTIONS_KICK, CONNECTIONS_LIST, ConnectionFilter
from sora.servers.admin_api.caller import ADDRESS, PAGE_SIZE_DEFAULT, AdministrationCaller, OneAccount
from sora.servers.admin_api.throttle import NETWORK
from sora.servers.http.operation import NoParameters, OperationList, RequiredMembers, body, query
from sora.servers.http.value_kinds import RequestValueKind, integer, text

OPERATIONS = OperationList()

MAIL_PROTOCOLS = PROTOCOLS[:4]
LISTED_MAX = 100_000
"""Connections that one call lists. There are no pages, because connections change all the time."""


def _parse_protocol(value: Any) -> str:
    if not isinstance(value, str) or value.lower() not in MAIL_PROTOCOLS:
        raise ValueError(f"must be one of {', '.join(MAIL_PROTOCOLS)}")
    return value.lower()


PROTOCOL = RequestValueKind({"type": "string", "enum": list(MAIL_PROTOCOLS)}, _parse_protocol)
SESSION = text(1, 100)


@attrs.frozen
class Connection:
    """A connection with a signed-in user."""

    email: str
    protocol: str
    peer: str
    session: str


@attrs.frozen
class Connections:
    """Connections to the server that answers, and their total number."""

    connections: tuple[Connection, ...]
    total: int
    complete: bool
    """Whether all processes of the server have answered."""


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


@OPERATIONS.add("GET", "/connections")
async def list_connections(caller: AdministrationCaller, command: ListConnections) -> Connections:
    """List the connections to this server. `session` names them in the log."""
    name = None if command.email is None else (await caller.find_account(command.email)).address
    filters = _make_filters(caller, name=name, protocol=command.protocol, network=command.address)
    answers = await caller.services.ask_processes(CONNECTIONS_LIST, filters)
    connections = [Connection(**connection) for answer in answers if answer for connection in answer["connections"]]
    total = sum(answer["total"] for answer in answers if answer)
    return Connections(tuple(connections[: command.limit]), total, None not in answers)


@attrs.frozen
class AccountConnections:
    """Connections of one account to the server that answers."""

    email: str
    connections: tuple[Connection, ...]
    count: int


@OPERATIONS.add("GET", "/connections/user/{email}")
async def list_account_connections(caller: AdministrationCaller, command: OneAccount) -> AccountConnections:
    """List the connections of an account to this server."""
    row = await caller.find_account(command.email)
    listing = await list_connections(caller, ListConnections(email=row.address, limit=1_000))
    return AccountConnections(row.address, listing.connections, listing.total)


@attrs.frozen
class ConnectionStats:
    """The number of connections to the server that answers."""

    total_connections: int
    connections_by_protocol: dict[str, int]
    complete: bool
    """Whether all processes of the server have answered."""


@OPERATIONS.add("GET", "/connections/stats")
async def get_connection_stats(caller: AdministrationCaller, command: NoParameters) -> ConnectionStats:
    """Count the connections to this server with a signed-in user."""
    answers = await caller.services.ask_processes(CONNECTIONS_COUNT, _make_filters(caller))
    counted = {name: sum(answer.get(name, 0) for answer in answers if answer) for name in MAIL_PROTOCOLS}
    return ConnectionStats(sum(counted.values()), counted, None not in answers)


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
    """The account whose connections end, and their number on the server that answers."""

    email: str | None
    connections: int


@OPERATIONS.add("POST", "/connections/kick")
async def kick_connections(caller: AdministrationCaller, command: Kick) -> KickResult:
    """End connections: those of an account on all nodes, others on this server.

    With an account alone, its sessions, push subscriptions and tokens end too. Programs with a password connect again.
    """
    email = command.email or command.user_email
    row = None if email is None else await caller.find_account(email)
    further = {"protocol": command.protocol, "network": command.address, "session": command.session}
    everywhere = row is not None and not any(further.values())
    name = None if row is None else row.address
    try:
        ended = await caller.services.ask_processes(CONNECTIONS_KICK, _make_filters(caller, name=name, **further))
    except Temporary:
        if not everywhere:
            raise
        ended = []
    if row is not None and everywhere:
        await caller.services.store.accounts.disconnect(row.id)
    return KickResult(name, sum(count or 0 for count in ended))
