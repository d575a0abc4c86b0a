"""Decides what must change so that the accounts agree with the directory. Does no I/O."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from sora.core.accounts.account_states import AccountKind, AccountState
from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.ids import AccountId
from sora.directory.people import DirectoryPerson, make_password_stamp
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.directory_links import AppliedValues, LinkedAccount

LOSSES_ALWAYS_ALLOWED: Final = 3
"""Accounts that may lose something in one sync of a small organisation, unless these are all accounts."""
_NO_PASSWORD: Final = make_password_stamp(b"")


@attrs.frozen
class SyncBrake:
    """Decides whether something is missing because of a wrong setting, rather than a change in the directory."""

    max_loss_percent: int
    is_forced: bool = False
    has_new_referral: bool = False
    """Whether a part of the tree has gone to another server, so that a missing entry proves nothing."""

    def holds(self, is_suspicious: bool) -> bool:
        """Return whether a loss must wait for the operator."""
        return not self.is_forced and (is_suspicious or self.has_new_referral)

    def is_too_many(self, losers: int, accounts: int) -> bool:
        """Return whether a suspicious part of the accounts loses something."""
        return losers > max(LOSSES_ALWAYS_ALLOWED, accounts * self.max_loss_percent // 100)


@attrs.define
class DirectorySyncPlan:
    """The differences between the directory and the accounts."""

    new_people: list[DirectoryPerson] = attrs.Factory(list)
    changed: list[tuple[LinkedAccount, DirectoryPerson]] = attrs.Factory(list)
    disabled: list[LinkedAccount] = attrs.Factory(list)
    """Active accounts whose entry says that the person is disabled."""
    absent: list[LinkedAccount] = attrs.Factory(list)
    """Active accounts whose person is missing, or has lost all addresses or the password."""
    gone: list[LinkedAccount] = attrs.Factory(list)
    """Accounts whose person is disabled or absent, and has not left yet. Suspended ones are included."""
    dismissed: set[AccountId] = attrs.Factory(set)
    """Those of `gone` whose entry says that the person is disabled."""
    dropped: list[tuple[LinkedAccount, str]] = attrs.Factory(list)
    """Aliases that were removed from a disabled entry, with the account that still has them."""
    passed_on: list[tuple[LinkedAccount, str]] = attrs.Factory(list)
    """Addresses that belong to another person now, with the account that still has them."""
    orphaned_teams: list[LinkedAccount] = attrs.Factory(list)
    """Teams whose entry is missing while another one has their address. They keep it, as local accounts."""
    shrinking: set[AccountId] = attrs.Factory(set)
    """Accounts that lose an address which nobody else gets."""
    undecided: set[AccountId] = attrs.Factory(set)
    """Accounts that stay as they are, because the directory says nothing clear about their person."""
    keeping_addresses: set[AccountId] = attrs.Factory(set)
    """Those of `shrinking` that wait for the operator."""
    held_absent: list[LinkedAccount] = attrs.Factory(list)
    """The absent accounts that wait for the operator, which are no longer in `absent`."""
    active_count: int = 0
    problems: list[str] = attrs.Factory(list)

    def apply_brake(self, brake: SyncBrake) -> None:
        """Hold back absences and lost addresses, each kind only if it is suspicious itself."""
        count = len(self.absent)
        if brake.holds(brake.is_too_many(count, self.active_count) or count == self.active_count):
            self.held_absent, self.absent = self.absent, []
            self.undecided.update(link.account for link in self.held_absent)
            self.passed_on = [pair for pair in self.passed_on if pair[0].account not in self.undecided]
        if not brake.is_forced and brake.is_too_many(len(self.shrinking), self.active_count):
            # An account that gives up its primary address needs its new one.
            renamed = {link.account for link, address in self.passed_on if address == link.address}
            self.keeping_addresses = self.shrinking - renamed

    def select_leavers(self, brake: SyncBrake, *, suspended_before: float) -> list[LinkedAccount]:
        """Return the accounts of `gone` whose people have left for good. That cannot be undone, unlike a suspension.

        A disabled entry proves it, unless many are disabled at once, as by a wrong query. So do an address that has
        passed to somebody else, and a suspension that has lasted since `suspended_before`.
        """
        recent = {
            link.account
            for link in self.gone
            if link.account in self.dismissed and (link.state is AccountState.ACTIVE or link.applied.suspended_at)
        }
        is_mass = not brake.is_forced and brake.is_too_many(len(recent), self.active_count)
        proven = (self.dismissed - recent if is_mass else self.dismissed) | {one.account for one, _ in self.passed_on}
        return [
            link
            for link in self.gone
            if (link.account in self.dismissed or link.account not in self.undecided)
            and (link.account in proven or 0 < link.applied.suspended_at <= suspended_before)
        ]


def find_claims(people: Iterable[DirectoryPerson]) -> dict[str, list[DirectoryPerson]]:
    """Return the enabled people by their addresses."""
    claims: dict[str, list[DirectoryPerson]] = {}
    for person in people:
        for address in person.addresses if person.is_enabled else ():
            claims.setdefault(address, []).append(person)
    return claims


def drop_contested(
    person: DirectoryPerson, link: LinkedAccount | None, claims: Mapping[str, Sequence[DirectoryPerson]]
) -> DirectoryPerson:
    """Return a person without the addresses that others have too. An account that has such an address keeps it."""
    held = frozenset(() if link is None else link.addresses)
    own = tuple(
        address
        for address in person.addresses
        if address in held or all(one.id == person.id for one in claims.get(address, ()))
    )
    return person if own == person.addresses else attrs.evolve(person, addresses=own)


def describe_contest(address: str, people: Sequence[DirectoryPerson]) -> str:
    """Return the problem that several people have one address."""
    return f"{address} is an address of both {people[0].label} and {people[1].label}"


def describe_missing_id(person: DirectoryPerson) -> str:
    """Return the problem that an entry has no id."""
    return f"{person.label} has no id: check preset and id_attribute and that sora may read it, or the query's column"


def choose_primary(link: LinkedAccount, person: DirectoryPerson) -> str:
    """Return the primary address of an account. It stays if it can, because the values of an attribute have no order.

    It also stays in its organisation, which has its rights. An account that has lost its address there to another
    person, and has no other, moves to the person's domain without these rights.
    """
    possible = [address for address in person.addresses if address.rpartition("@")[2] in link.organisation_domains]
    if not possible and link.address == make_substitute_address(link):
        possible = list(person.addresses)
    offered = [address for address in possible if address in person.primary_addresses] or possible
    return link.address if link.address in offered or not offered else offered[0]


def make_substitute_address(link: LinkedAccount) -> str:
    """Return the primary address for an account that has lost its own."""
    return f"former-{link.account}@{link.domain}"


def _describe_foreign_primary(link: LinkedAccount, person: DirectoryPerson) -> list[str]:
    """Return the problem that a person's primary address is in a domain to which the account cannot follow."""
    offered = person.primary_addresses or person.addresses
    domains = {*link.organisation_domains, choose_primary(link, person).rpartition("@")[2]}
    if not offered or any(address.rpartition("@")[2] in domains for address in offered):
        return []
    other = offered[0].rpartition("@")[2]
    return [
        f"{person.label}: the account stays {link.address}, because {offered[0]} is in a domain with rights of its "
        f"own; if both belong to one organisation, run `sora-admin domains link {link.domain} {other}`"
    ]


def make_applied_values(link: LinkedAccount, person: DirectoryPerson) -> AppliedValues:
    """Return what an account has from the directory once it agrees with its person."""
    addresses = tuple(sorted({choose_primary(link, person), *person.addresses}))
    return AppliedValues(addresses=addresses, name=person.name, quota=person.quota)


def is_absent(link: LinkedAccount, person: DirectoryPerson | None) -> bool:
    """Return whether an account's person is missing, has no address, or has had a password and lacks it now."""
    if person is None or not person.addresses:
        return True
    without_password = (None, make_marker(person.id, _NO_PASSWORD), make_marker(person.id, UNKNOWN_STAMP))
    return person.lacks_password and link.password_marker not in without_password


def plan_sync(people: Sequence[DirectoryPerson], links: Sequence[LinkedAccount]) -> DirectorySyncPlan:
    """Compare all people with all linked accounts."""
    plan = DirectorySyncPlan(problems=[describe_missing_id(one) for one in people if one.has_mail and not one.id])
    plan.problems += [f"{one.label}: {one.password_problem}" for one in people if one.has_mail and one.password_problem]
    people = [person for person in people if person.id]
    claims = find_claims(people)
    plan.problems += [describe_contest(address, found) for address, found in claims.items() if len(found) > 1]
    by_id: dict[str, DirectoryPerson] = {}
    ambiguous: set[str] = set()
    for person in sorted(people, key=lambda one: (not one.has_mail, one.is_enabled)):
        if by_id.setdefault(person.id, person) is not person and person.has_mail:
            plan.problems.append(f"{by_id[person.id].label} and {person.label} have the same id")
            ambiguous.add(person.id)
    for link in links:
        if link.person_id in ambiguous:
            plan.undecided.add(link.account)
        elif link.status is not AccountStatus.DELETED:
            _plan_account(plan, link, by_id.get(link.person_id), claims)
    known = {link.person_id for link in links} | ambiguous
    plan.new_people = [
        drop_contested(person, None, claims)
        for person in by_id.values()
        if person.has_mail and person.id not in known and len(claims[person.addresses[0]]) == 1
    ]
    return plan


def _plan_account(
    plan: DirectorySyncPlan,
    link: LinkedAccount,
    person: DirectoryPerson | None,
    claims: Mapping[str, Sequence[DirectoryPerson]],
) -> None:
    given = [address for address in link.addresses if address in (link.address, *link.applied.addresses)]
    kept = person.addresses if person is not None and person.is_enabled else ()
    passed_on = [address for address in given if address in claims and address not in kept]
    is_active, is_team = link.state is AccountState.ACTIVE, link.kind is AccountKind.TEAM
    if is_team and person is None and link.address in passed_on:
        plan.orphaned_teams.append(link)
        return
    plan.passed_on += [(link, address) for address in passed_on]
    plan.active_count += is_active
    if person is not None and is_team and not person.is_enabled:
        # A team is often a disabled entry. It follows that entry, as far as no enabled person has its addresses.
        person = attrs.evolve(person, addresses=tuple(one for one in person.addresses if one not in claims))
    if person is None or is_absent(link, person) or not (person.is_enabled or is_team):
        if link.follows_directory:
            _plan_gone_person(plan, link, person, [address for address in given if address not in passed_on])
    else:
        person = drop_contested(person, link, claims)
        wanted = make_applied_values(link, person)
        plan.problems += _describe_foreign_primary(link, person)
        if link.status is AccountStatus.ACTIVE and set(given) - {*wanted.addresses, *passed_on}:
            plan.shrinking.add(link.account)
        if (
            passed_on
            or wanted != link.applied
            or link.address != choose_primary(link, person)
            or not set(wanted.addresses) <= set(link.addresses)
            or (person.is_enabled and link.password_marker not in (None, person.password_marker))
        ):
            plan.changed.append((link, person))


def _plan_gone_person(
    plan: DirectorySyncPlan, link: LinkedAccount, person: DirectoryPerson | None, given: Sequence[str]
) -> None:
    """Plan for a person who is disabled or absent. `given`: the directory's addresses that nobody else has."""
    is_disabled = person is not None and not person.is_enabled
    if link.state is AccountState.ACTIVE:
        (plan.disabled if is_disabled else plan.absent).append(link)
    # What an earlier program has suspended may serve a team, whose lists and filters must not stop by an upgrade.
    is_old = link.state is AccountState.SUSPENDED and link.applied.has_left and not link.applied.suspended_at
    if link.state is not AccountState.LEFT and not (is_old and link.address in given):
        plan.gone.append(link)
        if is_disabled:
            plan.dismissed.add(link.account)
    if is_disabled and person is not None and person.addresses:
        dropped = [address for address in given if address not in (link.address, *person.addresses)]
        plan.dropped += [(link, address) for address in dropped]
        if dropped:
            plan.shrinking.add(link.account)
