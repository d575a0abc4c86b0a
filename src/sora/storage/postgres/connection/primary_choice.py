"""The choice of the one primary among the servers of a database, without I/O.

Each promotion starts a new timeline. A primary on an earlier timeline has been replaced, and its changes will be
discarded, although it may still accept them. But a standby may have been promoted by mistake, so a later timeline
counts only if its primary can acknowledge changes, or if the earlier primary would do so without any standby.
"""

from collections.abc import Mapping, Sequence

import attrs

from sora.storage.postgres.connection.hosts import DatabaseAddress


@attrs.frozen(kw_only=True)
class DatabaseServerStatus:
    """The role and timeline that a PostgreSQL server reported."""

    address: DatabaseAddress
    is_primary: bool
    is_writable: bool
    requires_standby: bool
    """Whether commits wait for a standby."""
    started_at: str
    system: str = ""
    """The system identifier, which a primary shares with its standbys. Empty if the server does not tell it."""
    timeline: int = 0
    has_standby: bool = False
    """Whether the standbys that commits wait for are connected."""
    is_standby_mandatory: bool = False
    """The setting `database.require_standby`."""

    @property
    def acknowledges_alone(self) -> bool:
        """Whether sora acknowledges commits of this server that no standby has."""
        return self.is_primary and not self.requires_standby and not self.is_standby_mandatory

    @property
    def can_acknowledge(self) -> bool:
        """Whether sora can acknowledge a commit of this server now."""
        return self.acknowledges_alone or (self.is_primary and self.requires_standby and self.has_standby)

    @property
    def instance(self) -> tuple[str, int, str]:
        """The same for all addresses of one server, until it is restarted or promoted."""
        return self.system, self.timeline, self.started_at


@attrs.frozen
class PrimaryChoice:
    """The primary to use, if there is one, and why each rejected server cannot be used."""

    primary: DatabaseServerStatus | None
    reasons: Mapping[DatabaseAddress, str]


def choose_primary(
    servers: Sequence[DatabaseServerStatus],
    timelines: Mapping[str, int],
    record_name: str | None = None,
    present: DatabaseServerStatus | None = None,
) -> PrimaryChoice:
    """Choose the primary that no other has replaced; a read-only one only if no other accepts changes.

    `timelines` has the latest timeline that was ever used by system identifier, the system in use first. `record_name`
    is the file that they come from. `present` is the primary that was chosen last.
    """
    reasons = {}
    for server in servers:
        if reason := _find_objection(server, servers, timelines, record_name, present):
            reasons[server.address] = reason
    unreplaced = [server for server in servers if server.address not in reasons]
    for server in unreplaced:
        for other in unreplaced:
            if other.system == server.system and other.timeline < server.timeline:
                text = f"the server was promoted, but has no synchronous standby, so {other.address.host} stays in use"
                reasons[server.address] = text
    candidates = [server for server in servers if server.address not in reasons]
    writable = [server for server in candidates if server.is_writable]
    if len({server.instance for server in writable}) > 1:
        for server in candidates:
            reasons[server.address] = "several servers accept changes and none replaces the others: stop all except one"
        return PrimaryChoice(None, reasons)
    return PrimaryChoice(next(iter(writable or candidates), None), reasons)


def _replaces(later: DatabaseServerStatus, primary: DatabaseServerStatus, present: DatabaseServerStatus | None) -> bool:
    """Return whether a server shows that a primary must no longer be used."""
    if later.system != primary.system or later.timeline <= primary.timeline:
        return False
    if later.can_acknowledge or primary.acknowledges_alone:
        return True
    # If neither can acknowledge, a change gains nothing. A standby has followed a promotion.
    is_established = not later.is_primary or (present is not None and later.instance == present.instance)
    return is_established and not primary.can_acknowledge


def _find_objection(
    server: DatabaseServerStatus,
    servers: Sequence[DatabaseServerStatus],
    timelines: Mapping[str, int],
    record_name: str | None,
    present: DatabaseServerStatus | None,
) -> str:
    """Return why a server must not be used, or an empty text."""
    if not server.is_primary:
        return "the server is a standby"
    if successors := [other for other in servers if _replaces(other, server, present)]:
        latest = max(successors, key=lambda other: other.timeline)
        return (
            f"the server is a former primary: it is on timeline {server.timeline}, "
            f"but {latest.address.host} is on timeline {latest.timeline}"
        )
    if (used := timelines.get(server.system, 0)) > server.timeline:
        remedy = "restart sora" if record_name is None else f"delete {record_name}"
        return (
            f"the server is a former primary: it is on timeline {server.timeline}, but timeline {used} was in use "
            f"(to give up all changes of that timeline, {remedy})"
        )
    in_use = next(iter(timelines), server.system)
    # A move by logical replication leaves the former database as a read-only primary.
    if server.system != in_use and any(
        other.system == in_use and (other.is_writable or not other.is_primary) for other in servers
    ):
        return "the server is not a copy of the database in use: its system identifier differs"
    return ""
