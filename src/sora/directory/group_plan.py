"""Decides what must change so that the groups agree with the directory. Does no I/O.

A group of the directory has one group in sora for each domain of its members. That group has the members in its domain
and in the linked ones, and records whom it misses. The plan has three steps:

1. Match each stored group with its entry: by the stable id, and without one by name and members.
2. Give names to the groups. A group keeps a name until it gives it up, so a name never carries rights to another group.
3. Compare the members with those that the group really has, and hold back losses that look like a wrong setting.
"""

import hashlib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final
from uuid import UUID, uuid4

import attrs

from sora.core.accounts.account_states import AccountState
from sora.core.ids import AccountId, PermanentId
from sora.directory.people import DirectoryGroup, DirectoryListing
from sora.directory.sync_plan import LOSSES_ALWAYS_ALLOWED, SyncBrake
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.directory_links import GroupLink, GroupUpdate, LinkedAccount, StoredGroup

_Members = frozenset[AccountId]
_Recipients = dict[DirectoryGroup, list[tuple[str, AccountId | None]]]
"""For each entry its enabled members with mail: their addresses, and their accounts in this cell."""
_NOBODY: Final[_Members] = frozenset()
_ADVICE: Final = "`sora-admin directory link-group` links it"


@attrs.define
class GroupSyncPlan:
    """The differences between the groups of the directory and those of one domain or more."""

    updates: list[GroupUpdate] = attrs.Factory(list)
    new_groups: list[tuple[StoredGroup, _Members]] = attrs.Factory(list)
    """Groups without a row yet, with their members."""
    held: set[AccountId] = attrs.Factory(set)
    """The accounts that stay in a group only because of the brake."""
    problems: list[str] = attrs.Factory(list)


@attrs.define(eq=False)
class _GroupMatch:
    """A stored group, and what it shall become."""

    row: StoredGroup
    link: GroupLink | None
    entry: DirectoryGroup | None = None
    name: str = attrs.field(default=attrs.Factory(lambda self: self.row.name, takes_self=True))
    wanted: _Members = _NOBODY
    """The entry's members in the group's organisation."""
    joining: _Members = _NOBODY
    leaving: _Members = _NOBODY

    @property
    def given(self) -> _Members:
        """The members that the directory has added so far."""
        return _NOBODY if self.row.link is None else self.row.link.members


def derive_group_id(entry: DirectoryGroup, domain: str) -> PermanentId:
    """Return the permanent id for a new group, which each cell derives alike. A name is no basis for one."""
    if not entry.id:
        return PermanentId(str(uuid4()))
    return PermanentId(str(UUID(bytes=hashlib.sha256(f"directory group {entry.id}@{domain}".encode()).digest()[:16])))


def list_members(
    listing: DirectoryListing, links: Sequence[LinkedAccount]
) -> dict[str, dict[DirectoryGroup, _Members]]:
    """Return for each domain the groups of the directory with accounts in its organisation, and these accounts."""
    people = {person.id: person for person in listing.people}
    found: dict[str, dict[DirectoryGroup, set[AccountId]]] = {}
    for link in links:
        if (person := people.get(link.person_id)) is not None and link.status is not AccountStatus.DELETED:
            for entry in person.groups:
                for domain in link.organisation_domains:
                    found.setdefault(domain, {}).setdefault(entry, set()).add(link.account)
    return {domain: {entry: frozenset(ids) for entry, ids in groups.items()} for domain, groups in found.items()}


def plan_groups(
    listing: DirectoryListing,
    links: Sequence[LinkedAccount],
    rows: Sequence[StoredGroup],
    *,
    brake: SyncBrake,
    undecided: Collection[AccountId] = (),
    elsewhere: Sequence[StoredGroup] | None = (),
) -> GroupSyncPlan:
    """Compare the groups of the directory with the stored ones.

    The memberships of `undecided` accounts stay as they are. `elsewhere` has the groups of the other cells; None: a
    cell is away, so no group is created.
    """
    plan = GroupSyncPlan()
    frozen = frozenset(undecided) | {link.account for link in links if link.status is AccountStatus.DELETED}
    members = list_members(listing, [link for link in links if link.account not in frozen])
    linked = frozenset(link.account for link in links)
    own_accounts: dict[str, set[AccountId]] = {row.domain: set() for row in rows if row.link is not None}
    for link in links:
        own_accounts.setdefault(link.domain, set()).add(link.account)
    planners = [
        _DomainPlanner(plan, domain, listing.groups or (), members.get(domain, {}), linked - frozen)
        for domain in sorted(own_accounts)
    ]
    # A person who has left is not added, and a suspended account does not return to a group that it was taken out of.
    leavers = frozenset(link.account for link in links if link.state is AccountState.LEFT)
    active = frozenset(link.account for link in links if link.status is AccountStatus.ACTIVE)
    for planner in planners:
        planner.match_groups([row for row in rows if row.domain == planner.domain])
    matches = [match for planner in planners for match in planner.matches]
    plan.held = _hold_losses(matches, active, brake, has_any_members=bool(members))
    recipients = _list_recipients(listing, links)
    for match in matches:
        match.joining = (match.joining - leavers) | (match.wanted & active) - match.row.members
        if match.link is not None:
            match.link = attrs.evolve(match.link, missed=_list_missed(recipients, match.entry, match.wanted | frozen))
    for planner in planners:
        planner.name_groups()
        halves = None if elsewhere is None else [row for row in elsewhere if row.domain == planner.domain]
        for entry, permanent_id, wanted in planner.list_new_groups(own_accounts[planner.domain], halves):
            new_link = GroupLink(entry.id, missed=_list_missed(recipients, entry, wanted | frozen))
            row = StoredGroup(0, planner.domain, entry.name or "", permanent_id, new_link)
            plan.new_groups.append((row, wanted - leavers))
    plan.updates = [update for match in matches if (update := _make_update(match, linked)) is not None]
    return plan


def _list_recipients(listing: DirectoryListing, links: Sequence[LinkedAccount]) -> _Recipients:
    by_person = {link.person_id: link for link in sorted(links, key=lambda one: one.state is not AccountState.DELETED)}
    recipients: _Recipients = {}
    for person in listing.people:
        link = by_person.get(person.id)
        for entry in person.groups if person.has_mail else ():
            recipient = (person.addresses[0], None) if link is None else (link.address, link.account)
            recipients.setdefault(entry, []).append(recipient)
    for address, entries in listing.outside_members:
        for entry in entries:
            recipients.setdefault(entry, []).append((address, None))
    return recipients


def _list_missed(recipients: _Recipients, entry: DirectoryGroup | None, covered: _Members) -> tuple[str, ...]:
    """Return the addresses of an entry's members, except those of some accounts."""
    members = () if entry is None else recipients.get(entry, ())
    return tuple(sorted({address for address, account in members if account not in covered}))


def _hold_losses(
    matches: Sequence[_GroupMatch], active: _Members, brake: SyncBrake, *, has_any_members: bool
) -> set[AccountId]:
    """Keep active accounts in the groups whose losses are suspicious, and return these accounts."""
    losses = [(match, lost) for match in matches if (lost := match.leaving & active)]
    is_mass = brake.is_too_many(len(_NOBODY.union(*(lost for _, lost in losses))), len(active))
    is_total = not has_any_members and sum(len(lost) for _, lost in losses) > 1
    held: set[AccountId] = set()
    for match, lost in losses:
        is_emptied = not match.joining and lost == match.given & active
        is_large = len(lost) > LOSSES_ALWAYS_ALLOWED
        # A group that keeps members and loses few shows that its members can be read.
        if brake.holds(is_total or (is_emptied and is_large) or (is_mass and (is_emptied or is_large))):
            match.leaving -= lost
            held |= lost
    return held


def _make_update(match: _GroupMatch, linked: _Members) -> GroupUpdate | None:
    row, link = match.row, match.link
    if link is None:
        return None
    # An account that has become a local one keeps its groups, as members that were added in sora do.
    link = attrs.evolve(link, members=(match.given & linked) - match.leaving | match.joining)
    is_released = match.entry is None and not (link.directory_id or link.is_doubtful or link.members)
    if link == row.link and match.name == row.name and not (is_released or match.joining):
        return None
    return GroupUpdate(row, match.name, None if is_released else link, match.joining, match.leaving)


class _DomainPlanner:
    """Plans the groups of one domain."""

    def __init__(
        self,
        plan: GroupSyncPlan,
        domain: str,
        entries: Sequence[DirectoryGroup],
        members: Mapping[DirectoryGroup, _Members],
        judged: _Members,
    ) -> None:
        """`judged` are the accounts whose memberships may change."""
        self._plan = plan
        self.domain = domain
        self._entries = entries
        self._members = members
        self._judged = judged
        self._name_counts = Counter(entry.name for entry in entries)
        self.matches: list[_GroupMatch] = []

    def match_groups(self, rows: Sequence[StoredGroup]) -> None:
        """Find the entry of each stored group, and the members that join and leave it."""
        self.matches = [_GroupMatch(row, row.link) for row in rows]
        by_id = {entry.id: entry for entry in self._entries if entry.id}
        for match in self.matches:
            if match.link is not None and match.link.directory_id:
                match.entry = by_id.pop(match.link.directory_id, None)
        free = [entry for entry in self._entries if entry.name and (not entry.id or entry.id in by_id)]
        by_name = {entry.name: entry for entry in free if self._name_counts[entry.name] == 1}
        unlinked = {match.name: match for match in self.matches if match.link and not match.link.directory_id}
        distances = {
            entry: self._measure_distance(unlinked[name], entry) for name, entry in by_name.items() if name in unlinked
        }
        for match in self.matches:
            if match.link is None:
                continue
            if not match.link.directory_id:
                self._match_by_name(match, match.link, by_name.get(match.name), free, distances)
            wanted = _NOBODY if match.entry is None else self._members.get(match.entry, _NOBODY)
            match.leaving = (match.given & self._judged) - wanted
            if match.link.is_doubtful:
                self._plan.problems.append(
                    f"{match.row.identifier} gets no members: its name and its members do not point to the same "
                    f"group of the directory; {_ADVICE}"
                )
                match.entry = None
            else:
                match.wanted, match.joining = wanted, wanted - match.given

    def _measure_distance(self, match: _GroupMatch, entry: DirectoryGroup) -> int:
        """Return how many members a stored group and an entry do not have in common."""
        return len((match.given & self._judged) ^ self._members.get(entry, _NOBODY))

    def _match_by_name(
        self,
        match: _GroupMatch,
        link: GroupLink,
        namesake: DirectoryGroup | None,
        free: Sequence[DirectoryGroup],
        distances: Mapping[DirectoryGroup, int],
    ) -> None:
        """Match a group that has no id with the entry of its name, unless its members point to another entry.

        `distances` has those of the entries from the stored groups of their names.
        """
        match.entry, given = namesake, match.given & self._judged

        def has_common_members(entry: DirectoryGroup) -> bool:
            return not given.isdisjoint(self._members.get(entry, _NOBODY))

        def is_rival(entry: DirectoryGroup) -> bool:
            distance = self._measure_distance(match, entry)
            if entry == namesake or distance >= distances.get(entry, distance + 1):
                return False
            if namesake is None:
                return True
            # A link by id lasts, so a tie is doubt. Without ids, two groups with the same members are common.
            return distance < distances[namesake] + bool(namesake.id)

        if namesake is not None and not link.is_doubtful and not namesake.id and not distances[namesake]:
            return
        is_stranger = namesake is not None and bool(namesake.id and match.given) and not has_common_members(namesake)
        if link.is_doubtful or (is_stranger and given) or any(map(is_rival, filter(has_common_members, free))):
            match.link = attrs.evolve(link, is_doubtful=True)
        elif is_stranger:
            # Its members are undecided, so they are no evidence yet.
            match.entry = None
        elif namesake is not None:
            match.link = attrs.evolve(link, directory_id=namesake.id)

    def name_groups(self) -> None:
        """Rename the groups whose entries have other names now, as far as these names are free."""

        def is_abandoned(match: _GroupMatch) -> bool:
            return bool(match.link and match.link.directory_id) and match.given & self._judged <= match.leaving

        claimed = {entry.name for entry in self._members} | {one.entry.name for one in self.matches if one.entry}
        for match in self.matches:
            if match.entry is not None:
                if match.entry.name and self._name_counts[match.entry.name] == 1:
                    match.name = match.entry.name
                elif match.entry.name not in (None, match.name):
                    self._report_shared_name(match.entry)
            elif match.name in claimed and is_abandoned(match):
                match.name = f"former-{match.row.id}"
        # A group that cannot be renamed keeps its name, which another one may be waiting for.
        while True:
            kept = {match.name for match in self.matches if match.name == match.row.name}
            blocked = [match for match in self.matches if match.name != match.row.name and match.name in kept]
            if not blocked:
                return
            for match in blocked:
                text = f"{match.row.identifier} cannot be renamed to {match.name}, which another group has"
                self._plan.problems.append(text)
                match.name = match.row.name

    def list_new_groups(
        self, own_accounts: Collection[AccountId], elsewhere: Sequence[StoredGroup] | None
    ) -> Iterator[tuple[DirectoryGroup, PermanentId, _Members]]:
        """Yield each entry that has members among the domain's own accounts and no group yet, with id and members."""
        matched = {match.entry: match for match in self.matches if match.entry is not None}
        holders = {match.name: match for match in self.matches}
        halves = {_make_key(row.link.directory_id, row.name): row for row in elsewhere or () if row.link is not None}
        for entry, members in self._members.items():
            if entry.name is None or not any(member in own_accounts for member in members):
                continue
            half = halves.get(_make_key(entry.id, entry.name))
            if entry in matched:
                if half is not None and half.permanent_id != (row := matched[entry].row).permanent_id:
                    self._plan.problems.append(
                        f"{row.identifier} was created separately in two cells, so lists reach only a part of it: "
                        "delete it in one cell, and the next sync creates it again"
                    )
            elif self._name_counts[entry.name] > 1:
                self._report_shared_name(entry)
            elif (holder := holders.get(entry.name)) is not None:
                if holder.link is None or not holder.link.is_doubtful:
                    self._plan.problems.append(
                        f"{entry.label} gets no group: {holder.row.identifier} is another group; delete that one, or "
                        f"{_ADVICE}"
                    )
            elif half is None and _make_key("", entry.name) in halves:
                self._plan.problems.append(f"{entry.label} gets no group until another cell has linked its part of it")
            elif elsewhere is not None:
                permanent_id = derive_group_id(entry, self.domain) if half is None else half.permanent_id
                yield entry, permanent_id, members

    def _report_shared_name(self, entry: DirectoryGroup) -> None:
        self._plan.problems.append(f"{entry.label} does not get the name {entry.name}, which several groups have")


def _make_key(directory_id: str, name: str) -> tuple[str, str]:
    """Return what identifies a directory's group in all cells."""
    return directory_id, "" if directory_id else name
