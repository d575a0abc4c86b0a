"""Operations on delays and blocks after failed sign-ins."""

from collections.abc import Iterable
from datetime import datetime, timedelta

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import ADDRESS
from sora.auth.throttle import ThrottledParty
from sora.core.processes.process_requests import (
    SIGN_IN_CACHE,
    THROTTLE_CLEAR,
    THROTTLE_LIST,
    NoDetails,
    ThrottleFigures,
    ThrottleFilter,
)
from sora.rest import value_kinds
from sora.rest.operation import NoParameters, OperationList, query

OPERATIONS = OperationList()

NETWORK = value_kinds.RequestValueKind(value_kinds.NETWORK.schema, lambda value: str(value_kinds.NETWORK.parse(value)))


def merge_throttled(answers: Iterable[Iterable[ThrottleFigures] | None]) -> list[ThrottleFigures]:
    """Return each name and network once, with the strictest values.

    The lists differ, because a process that started later knows less.
    """
    strictest_entries: dict[tuple[str, str], ThrottleFigures] = {}
    for entry in (entry for answer in answers for entry in answer or ()):
        source = entry["name"], entry["network"]
        if source not in strictest_entries or _compute_severity(entry) > _compute_severity(strictest_entries[source]):
            strictest_entries[source] = entry
    return sorted(strictest_entries.values(), key=_compute_severity, reverse=True)


def _compute_severity(entry: ThrottleFigures) -> tuple[float, float, int]:
    return entry["blocked"], entry["delay"], entry["failures"]


@attrs.frozen
class ThrottleListing:
    """All names and networks that are delayed or blocked; an empty name or network stands for all others."""

    entries: tuple[ThrottledParty, ...]


@attrs.frozen
class ThrottleSelection:
    email: str | None = query(ADDRESS, "A name used for signing in.", None)
    network: str | None = query(NETWORK, "An IP address, or a network in CIDR notation.", None)

    def to_filters(self) -> ThrottleFilter:
        """Return the filters in the form that the processes expect."""
        filters: ThrottleFilter = {}
        if self.email is not None:
            filters["name"] = self.email
        if self.network is not None:
            filters["network"] = self.network
        return filters


@OPERATIONS.add("GET", "/throttle", in_domain=False, is_routed=False)
async def list_throttled(caller: AdministrationCaller, command: ThrottleSelection) -> ThrottleListing:
    """List the names and networks that this server delays or blocks.

    `delay` is the delay of the next sign-in, `blocked` the remaining time of the block, in seconds.
    """
    parties = merge_throttled(await caller.services.ask_processes(THROTTLE_LIST, command.to_filters()))
    return ThrottleListing(tuple(ThrottledParty(**party) for party in parties))


@OPERATIONS.add("DELETE", "/throttle", in_domain=False, is_routed=False, also_recorded_as=("throttle clear",))
async def forgive(caller: AdministrationCaller, command: ThrottleSelection) -> None:
    """Clear failed sign-ins and blocks on this server."""
    await caller.services.ask_processes(THROTTLE_CLEAR, command.to_filters())


@attrs.frozen
class SignInBlock:
    """A name or network whose sign-ins are blocked; the empty one stands for all others."""

    ip: str
    username: str
    blocked_until: datetime
    failure_count: int


@attrs.frozen
class AllBlocked:
    """All blocked names and networks."""

    blocked_entries: tuple[SignInBlock, ...]
    count: int


@OPERATIONS.add("GET", "/auth/blocked", in_domain=False)
async def list_blocked(caller: AdministrationCaller, command: NoParameters) -> AllBlocked:
    """List the names and networks that this server blocks, and until when."""
    now = caller.current_time
    blocked_parties = tuple(
        SignInBlock(party["network"], party["name"], now + timedelta(seconds=party["blocked"]), party["failures"])
        for party in merge_throttled(await caller.services.ask_processes(THROTTLE_LIST, ThrottleFilter()))
        if party["blocked"] > 0
    )
    return AllBlocked(blocked_parties, len(blocked_parties))


@attrs.frozen
class SignInsRemembered:
    """The number of cached sign-ins in the processes of this server, and how often one was used."""

    enabled: bool
    total_entries: int
    hits: int
    misses: int
    hit_rate: float
    """From 0 to 1."""


@OPERATIONS.add("GET", "/auth-cache/stats", in_domain=False)
async def get_sign_in_cache(caller: AdministrationCaller, command: NoParameters) -> SignInsRemembered:
    """Show how many sign-ins are remembered and need no hashing."""
    answers = [answer for answer in await caller.services.ask_processes(SIGN_IN_CACHE, NoDetails()) if answer]
    hits, misses = sum(answer["hits"] for answer in answers), sum(answer["misses"] for answer in answers)
    # All processes remember the same sign-ins.
    entries = max((answer["entries"] for answer in answers), default=0)
    tried = hits + misses
    enabled = caller.services.configured.features["auth_cache"]
    return SignInsRemembered(enabled, entries, hits, misses, round(hits / tried, 4) if tried else 0.0)
