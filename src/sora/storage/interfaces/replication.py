"""The storage interface for the state of the database's replication, and the rules that find problems in it."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, Protocol

from sora.core.toolkit.value import value

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

LAG_OCTETS_MAX: Final = 256 * 2**20
LAG_SECONDS_MAX: Final = 60.0
"""How far a standby may be behind without a warning. It must replay that much before it can take over."""
_UNCONFIRMED_COMMITS: Final = ("off", "local")
"""Values of `synchronous_commit` with which a commit waits for no standby."""


@value
class StandbyState:
    """A standby as its primary sees it. Values are None if sora's role may not read them."""

    name: str
    is_synchronous: bool | None = None
    lag_octets: int | None = None
    lag_seconds: float | None = None


@value
class DatabaseHostState:
    """The replication state that one of `database.hosts` reports."""

    host: str
    failure: str = ""
    """Why the host does not answer; the other fields have no meaning then."""
    is_primary: bool = False
    timeline: int = 0
    """0 if it is unknown."""
    is_receiving: bool = False
    """Whether the server receives the log of another."""
    fsync: bool = True
    synchronous_commit: str = "on"
    synchronous_standby_names: str = ""
    standbys: tuple[StandbyState, ...] = ()


@value
class ReplicationProblem:
    """Something that endangers acknowledged mail, or the next fail-over."""

    kind: str
    text: str
    next_step: str
    stops_mail: bool = False


@value
class ReplicationState:
    """The servers of one database."""

    hosts: tuple[DatabaseHostState, ...] = ()
    require_standby: bool = False
    """The setting of `[database]`."""

    @property
    def primary(self) -> DatabaseHostState | None:
        """The primary with the latest timeline, unless only an earlier one has its synchronous standby."""
        primaries = sorted((host for host in self.hosts if host.is_primary), key=lambda host: -host.timeline)
        if primaries and not primaries[0].synchronous_standby_names and not self.require_standby:
            return primaries[0]
        return max(primaries, key=_has_synchronous_standby, default=None)

    @property
    def is_replicated(self) -> bool:
        """Whether the database has standbys, or is meant to have some."""
        has_standbys = any(host.standbys or host.synchronous_standby_names for host in self.hosts)
        return has_standbys or self.require_standby or len(self.hosts) > 1

    def describe(self) -> str:
        """Return the roles, the timeline and the lag in one line."""
        if not self.is_replicated:
            return "the database has no standby"
        primary = self.primary
        if primary is None:
            return "no primary"
        timeline = f" on timeline {primary.timeline}" if primary.timeline else ""
        return "; ".join((f"primary {primary.host}{timeline}", *map(_describe_standby, primary.standbys)))

    def find_problems(self) -> list[ReplicationProblem]:
        """Return what an operator should change, the problems of the primary first."""
        if not self.is_replicated:
            return []
        primary = self.primary
        problems = []
        if primary is None:
            text, step = "no host is the primary", "`patronictl list` shows why, or promote the synchronous standby"
            problems.append(ReplicationProblem("no_primary", text, step, stops_mail=True))
        else:
            problems += _check_commits(primary, require_standby=self.require_standby)
            problems += _check_standbys(primary)
        for host in self.hosts:
            if host is not primary:
                problems += _check_other_host(host, primary)
        return problems


class ReplicationReader(Protocol):
    """Asks the servers of the database about their replication."""

    def read_state(self) -> Deferred[ReplicationState]:
        """Return the present state. This writes nothing, so it works while commits wait for a standby."""


def _has_synchronous_standby(host: DatabaseHostState) -> bool:
    return bool(host.synchronous_standby_names) and any(one.is_synchronous is not False for one in host.standbys)


def _describe_standby(standby: StandbyState) -> str:
    mode = {True: "synchronous ", False: "asynchronous ", None: ""}[standby.is_synchronous]
    lag = "" if standby.lag_octets is None else f", {standby.lag_octets:,} bytes behind"
    return f"{mode}standby {standby.name}{lag}"


def _check_commits(primary: DatabaseHostState, *, require_standby: bool) -> Iterator[ReplicationProblem]:
    """Yield the settings with which a fail-over can lose acknowledged mail (promise P1)."""
    effect = "sora accepts no changes" if require_standby else "a fail-over can lose acknowledged mail"
    if not primary.synchronous_standby_names:
        step = "set `synchronous_mode` and `synchronous_mode_strict` in Patroni; without it `synchronous_standby_names`"
        yield ReplicationProblem("asynchronous", f"commits wait for no standby, so {effect}", step, require_standby)
        return
    if primary.synchronous_commit in _UNCONFIRMED_COMMITS:
        text = f"synchronous_commit is {primary.synchronous_commit}: commits wait for no standby, so {effect}"
        yield ReplicationProblem("asynchronous", text, "set `synchronous_commit = on`", require_standby)
        return
    if all(standby.is_synchronous is False for standby in primary.standbys):
        text = "no synchronous standby is connected, so no mail is acknowledged"
        yield ReplicationProblem("no_standby", text, "start a standby; its log says why it does not follow", True)
    if primary.synchronous_commit == "remote_write":
        text = "synchronous_commit is remote_write: mail is acknowledged before it is on the standby's disk"
        yield ReplicationProblem("weak_setting", text, "set `synchronous_commit = on`")
    if not require_standby:
        text = "database.require_standby is off: if PostgreSQL stops waiting for standbys, mail is still acknowledged"
        yield ReplicationProblem("weak_setting", text, "set `require_standby = true` in [database] of each node")


def _check_standbys(primary: DatabaseHostState) -> Iterator[ReplicationProblem]:
    if primary.synchronous_standby_names and len(primary.standbys) == 1:
        text = "only one standby follows the primary: if either of them fails, no mail is acknowledged"
        yield ReplicationProblem("no_spare", text, "run three servers")
    if any(standby.is_synchronous is None for standby in primary.standbys):
        text = "sora's role may not see which standbys are synchronous, and how far they are behind"
        yield ReplicationProblem("hidden", text, "grant `pg_read_all_stats` to the role of `database.user`")
    for standby in primary.standbys:
        octets, seconds = standby.lag_octets or 0, standby.lag_seconds or 0.0
        if octets > LAG_OCTETS_MAX or seconds > LAG_SECONDS_MAX:
            text = f"standby {standby.name} is {octets:,} bytes and {seconds:.0f} s behind"
            yield ReplicationProblem("lag", text, "look at its disk, its network and its long queries")


def _check_other_host(host: DatabaseHostState, primary: DatabaseHostState | None) -> Iterator[ReplicationProblem]:
    if host.failure:
        step = "start it, let its pg_hba.conf allow this node, or remove it from `database.hosts`"
        yield ReplicationProblem("host_away", f"{host.host} does not answer: {host.failure}", step)
    elif primary is None:
        return
    elif host.is_primary:
        text = f"{host.host} (timeline {host.timeline}) is a primary beside {primary.host} ({primary.timeline})"
        step = "stop the former primary; Patroni makes it a standby when it runs there again"
        if host.timeline > primary.timeline:
            step = f"stop {host.host} if it was promoted by mistake; otherwise stop {primary.host}"
        yield ReplicationProblem("second_primary", text, step, stops_mail=host.timeline == primary.timeline)
    else:
        if not host.is_receiving:
            text = f"standby {host.host} does not receive the primary's log"
            yield ReplicationProblem("not_following", text, "its log says why; `patronictl reinit` copies it again")
        if primary.fsync and not host.fsync:
            text = f"fsync is off on standby {host.host}: it confirms commits that are not on its disk"
            yield ReplicationProblem("weak_setting", text, "set `fsync = on` there")
        if host.synchronous_commit in _UNCONFIRMED_COMMITS and host.synchronous_commit != primary.synchronous_commit:
            text = f"synchronous_commit is {host.synchronous_commit} on standby {host.host}, also after its promotion"
            yield ReplicationProblem("weak_setting", text, "set `synchronous_commit = on` there")
