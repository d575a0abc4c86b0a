"""Decides which of the rights that one call gives are copies of others."""

from collections.abc import Callable, Iterator, Mapping
from graphlib import TopologicalSorter

from sora.core.ids import MailboxId
from sora.core.mailbox.names import SEPARATOR

RightOrigins = Mapping[MailboxId, MailboxId | None]
"""For one identifier, the mailbox from which its entry in each mailbox is copied. None: it is a right of its own."""


def list_names_above(name: str) -> Iterator[str]:
    """Yield the names of the mailboxes above one, the nearest first."""
    while name := name.rpartition(SEPARATOR)[0]:
        yield name


def trace_origins(mailbox: MailboxId | None, find_origin: Callable[[MailboxId], MailboxId | None]) -> list[MailboxId]:
    """Return a mailbox, its origin, the origin of that, and so on."""
    chain: dict[MailboxId, None] = {}
    while mailbox is not None and mailbox not in chain:
        chain[mailbox], mailbox = None, find_origin(mailbox)
    return list(chain)


def plan_origins(names: Mapping[MailboxId, str], former: RightOrigins) -> RightOrigins:
    """Return the origins for mailboxes of one account in which somebody gets equal rights, each after its origin.

    A copy whose `former` origin is among them keeps it. Any other entry becomes a copy of the nearest one above it.
    """
    ids = {name: id for id, name in names.items()}
    origins: dict[MailboxId, MailboxId | None] = dict.fromkeys(names)
    kept = [(id, former.get(id)) for id in names]
    above = [(id, ids.get(parent)) for id, name in names.items() for parent in list_names_above(name)]
    for id, origin in kept + above:
        # A mailbox may have been moved below its own copy.
        if origins[id] is None and origin in names and id not in trace_origins(origin, origins.get):
            origins[id] = origin
    graph = {id: () if origin is None else (origin,) for id, origin in origins.items()}
    return {id: origins[id] for id in TopologicalSorter(graph).static_order()}
