"""Asks the running processes of all nodes for open connections."""

from collections.abc import Awaitable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Protocol

import attrs

from sora.core.accounts.access_kinds import AccessKind
from sora.core.errors import SoraError
from sora.core.ids import PermanentId
from sora.core.processes.process_requests import (
    ASK_OTHER_NODES,
    CONNECTIONS_LIST,
    ConnectionFilter,
    NodeQuestion,
    ProcessRequest,
)
from sora.mail.access.entries import AccessEntry, make_entry


class ProcessQuery(Protocol):
    """Sends a request to the processes of this server."""

    def __call__[D: Mapping[str, object], A](self, request: ProcessRequest[D, A], details: D, /) -> Awaitable[list[A]]:
        """Return the answer of each process. Raises `Temporary` if the server cannot be reached."""


async def ask_all_nodes[D: Mapping[str, object], A](
    ask: ProcessQuery,
    request: ProcessRequest[D, A | None],
    filters: D,
    *,
    has_cluster: bool,
) -> tuple[list[tuple[str, A]], list[str]]:
    """Return the answer of each worker with its node, and the nodes of which an answer is missing.

    Without a cluster, the node's name is empty.
    """
    own_answers = await ask(request, filters)
    by_node: dict[str, list[A | None]] = {"": own_answers}
    if has_cluster:
        # Several plugins of one host are several nodes, and `own_answers` has them all.
        local = await ask(ASK_OTHER_NODES, NodeQuestion(request=request.make_message(filters)))
        local_names = [reply["node"] for reply in local]
        by_node = {local_names[0]: own_answers}
        by_node |= {name: answers or [None] for name, answers in local[0]["others"].items() if name not in local_names}
    given = [(node, answer) for node, answers in by_node.items() for answer in answers if answer is not None]
    return given, [node for node, answers in by_node.items() if None in answers]


@attrs.frozen
class OpenConnections:
    """The connections of an account, as entries of its list of access. `name` is the address that each has used."""

    entries: tuple[AccessEntry, ...]
    is_complete: bool
    """Whether all nodes and all their processes have answered."""


async def find_open_connections(
    ask: ProcessQuery, address: str, permanent_id: PermanentId, *, has_cluster: bool, with_masters: bool
) -> OpenConnections:
    """Return the connections of an account, also those from before a rename."""
    filters: ConnectionFilter = {"name": address, "account": permanent_id}
    try:
        answers, missing = await ask_all_nodes(ask, CONNECTIONS_LIST, filters, has_cluster=has_cluster)
    except SoraError:
        return OpenConnections((), is_complete=False)
    now = datetime.now(UTC).replace(microsecond=0)
    # A proxy and its backend know one client's connection under the same session.
    entries = {
        (row["session"], row["peer"]): make_entry(
            AccessKind.CONNECTION,
            row["session"],
            name=row["email"],
            addresses=(row["peer"],) if row["peer"] else (),
            traits=(row["protocol"].removesuffix("_proxy"),),
            created_at=now - timedelta(seconds=round(row["duration"])) if "duration" in row else None,
        )
        for _, answer in answers
        for row in answer["connections"]
        if with_masters or not row.get("is_master", True)
    }
    return OpenConnections(tuple(entries.values()), is_complete=not missing)
