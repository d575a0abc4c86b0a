"""Decides what the entries of a map of addresses become, without I/O.

Mail must reach the people whom Postfix would have reached. So an entry is imported whole or not at all, and only after
the entries to which it leads. A domain's catch-all comes last, because it would get the mail of entries that are left
out. There is one difference: beside a catch-all, accounts keep their mail.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from graphlib import CycleError, TopologicalSorter
from typing import Final

import attrs

from sora.core.accounts.account_states import AccountState, describe_suspended_forward
from sora.core.addressing.address import CATCH_ALL, format_names, parse_recipient
from sora.core.errors import Impossible
from sora.mail.delivery.forwards import ForwardRules
from sora.migration.addresses.map_file import AddressMap, MapEntry
from sora.storage.interfaces.domains import OrganisationRow

_LAST_DOMAIN: Final = re.compile(r"(?:\A|@)([\w-]+(?:\.[\w-]+)+)(?:\$?/\w*)?\Z")
"""The domain at the end of an address or of a pattern."""


class EntryKind(Enum):
    """What an entry becomes."""

    ALIAS = "alias"
    LIST = "list"
    FORWARD = "forward"
    ALIAS_DOMAIN = "alias domain"
    UNCHANGED = "unchanged"
    INACTIVE = "inactive"
    DIFFERENT = "different"
    """The address exists here, and its mail goes elsewhere."""
    LEFT_OUT = "left out"

    @property
    def is_problem(self) -> bool:
        """Whether mail does not reach the people whom Postfix would have reached."""
        return self in (EntryKind.DIFFERENT, EntryKind.LEFT_OUT)


@attrs.frozen
class EntryResult:
    """An entry as sora has it."""

    line: int
    address: str
    kind: EntryKind
    targets: tuple[str, ...] = ()
    """The account of an alias, the main domain of an alias domain, or the targets of a forward."""
    keep_copy: bool = False
    reason: str = ""
    """Why the entry is not imported, or else what the operator should know."""


@attrs.define
class AddressHolder:
    """An account or a list."""

    email: str
    state: AccountState = AccountState.ACTIVE
    is_list: bool = False
    targets: Sequence[str] = ()
    keep_copy: bool = True
    depth: int = 0
    """The number of forwards in the longest known chain that begins here."""


@attrs.frozen(kw_only=True)
class PresentAddresses:
    """What the server has. The plan adds to `holders` and `main_domains`."""

    holders: dict[str, AddressHolder]
    domains: Mapping[str, OrganisationRow | None]
    """The server's domains among those of the file; None for a new one."""
    main_domains: dict[str, str]
    """By their alias domains."""
    rules: ForwardRules | None
    """None if only the server knows them."""


def get_domain(address: str) -> str:
    """Return the domain of an address."""
    return address.rpartition("@")[2]


class AddressPlan:
    """Call `plan_entry` and then `record` for each entry of `iterate_rounds`."""

    def __init__(self, address_map: AddressMap, server: PresentAddresses) -> None:
        self._server, self._holders = server, server.holders
        self._is_aliases_file = address_map.is_aliases_file
        self.results: list[EntryResult] = []
        domains = {get_domain(one.name) for one in address_map.entries if not one.bare_name}.union(server.domains)
        active = [one for one in address_map.entries if one.is_active and one.bare_name not in domains]
        active = [one for one in active if one.problem or one.main_domain != get_domain(one.name)]
        self._mains = server.main_domains | {
            get_domain(one.name): one.main_domain for one in active if one.main_domain and not one.problem
        }
        self._entries = {one.name: one for one in active if not self._repeats_its_domain(one)}
        self._used_domains = set(map(get_domain, self._holders))
        self._failed: set[str] = set()
        """The names of the entries that are not imported, and their domains."""
        self._first_left_out: dict[str, int] = {}
        """A line for each domain; the empty name stands for any domain."""
        for entry in (one for one in address_map.entries if not one.is_active):
            self.results.append(EntryResult(entry.line, entry.name, EntryKind.INACTIVE, reason=entry.problem))

    def _repeats_its_domain(self, entry: MapEntry) -> bool:
        """Tell whether an entry says no more than the entry of its alias domain."""
        local, _, domain = entry.name.rpartition("@")
        if entry.problem or domain not in self._mains or entry.name in self._holders:
            return False
        return {*map(str.lower, entry.targets)} == {f"{local}@{self._mains[domain]}"}

    def iterate_rounds(self) -> Iterator[list[MapEntry]]:
        """Yield entries that can be imported at the same time, and record those that lead in a circle."""
        for is_for_domain in (False, True):
            waiting = {name: one for name, one in self._entries.items() if one.is_for_domain is is_for_domain}
            sorter = TopologicalSorter(
                {name: [one for one in self._list_needs(entry) if one in waiting] for name, entry in waiting.items()}
            )
            # The sorter still gives all entries that do not depend on a circle.
            with suppress(CycleError):
                sorter.prepare()
            while names := sorter.get_ready():
                yield [waiting.pop(name) for name in sorted(names)]
                sorter.done(*names)
            for entry in waiting.values():
                self.leave_out(entry, "it leads into a circle, which sora does not allow")

    def _follow_alias_domains(self, target: str) -> str:
        for _ in self._mains:
            name = str(address := parse_recipient(target))
            if address.domain not in self._mains or name in self._entries or name in self._holders:
                break
            target = f"{target.rpartition('@')[0]}@{self._mains[address.domain]}"
        return target

    def _list_needs(self, entry: MapEntry) -> list[str]:
        """Return the names of the entries that pass on the mail of an entry."""
        if entry.main_domain and not entry.problem:
            return [name for name in [f"{CATCH_ALL}@{entry.main_domain}"] if name in self._entries]
        needs = []
        for target in (one for one in entry.targets if one.lower() != entry.name and not entry.problem):
            address = parse_recipient(self._follow_alias_domains(target))
            names = [address.full_address, str(address)]
            if (holder := self._holders.get(str(address))) is not None:
                names.append(holder.email)
            elif address.domain not in self._server.domains:
                names.append(f"{CATCH_ALL}@{address.domain}")
            found = next((self._entries[name] for name in names if name in self._entries), None)
            if found is not None and not found.names_only_itself:
                needs.append(found.name)
        # The catch-all of another server's domain is never imported.
        self._failed.update(name for name in needs if get_domain(name) not in self._server.domains)
        return needs

    def _name_recipient(self, target: str) -> str:
        """Return a target with the primary address of its holder."""
        address = parse_recipient(target := self._follow_alias_domains(target))
        if (holder := self._holders.get(str(address))) is None:
            return target
        return attrs.evolve(parse_recipient(holder.email), detail=address.detail).full_address

    def _find_customer(self, address: str) -> str | None:
        row = self._server.domains.get(get_domain(address))
        return row.permanent_id if row is not None and row.is_customer else None

    def _is_foreign(self, target: str, name: str) -> bool:
        """Tell whether a target is on another server, or has another owner than an address."""
        is_here = str(parse_recipient(target)) in self._holders
        return not is_here or self._find_customer(target) != self._find_customer(name)

    def plan_entry(self, entry: MapEntry) -> EntryResult:
        """Return what an entry becomes. Raises `Impossible` with the reason to leave it out."""
        name, domain = entry.name, get_domain(entry.name)
        if entry.problem:
            raise Impossible(entry.problem)
        if domain not in self._server.domains:
            raise Impossible(f"{domain} is not a domain of this server; if it is yours, add --new-domain {domain}")
        if entry.main_domain:
            return self._plan_alias_domain(entry)
        recipients = list({one.lower(): one for one in map(self._name_recipient, entry.targets)}.values())
        holder = self._holders.get(name)
        if holder is not None and (result := self._compare_entry(entry, holder, recipients)):
            return result
        if domain in self._server.main_domains:
            raise Impossible(f"{domain} is an alias domain here, which has no addresses of its own")
        if holder is None and name in map(str.lower, recipients):
            raise Impossible("it names itself, but has no account: import its account first")
        self._check_targets(entry, recipients)
        reached = self._holders.get(recipients[0]) if len(recipients) == 1 else None
        if (
            holder is None
            and entry.may_send
            and reached
            and not (reached.is_list or self._is_foreign(reached.email, name))
        ):
            return EntryResult(entry.line, name, EntryKind.ALIAS, (reached.email,))
        # Another owner's address must not show whose alias it is.
        written = {self._name_recipient(one): self._follow_alias_domains(one) for one in entry.targets}
        targets = tuple(written[one] if self._is_foreign(one, name) else one for one in recipients if one != name)
        self._check_limits(targets)
        kind = EntryKind.LIST if holder is None else EntryKind.FORWARD
        return EntryResult(entry.line, name, kind, targets, keep_copy=name in recipients)

    def _compare_entry(self, entry: MapEntry, holder: AddressHolder, recipients: Collection[str]) -> EntryResult | None:
        """Return the result for an address that exists; None if it is an account that may get the forward."""
        name, wanted = entry.name, set(map(str.lower, recipients))
        is_account = holder.email == name and not (holder.is_list or entry.is_for_domain)
        present = {holder.email}
        if holder.email == name and holder.targets and not (is_account and wanted == present):
            present = {self._name_recipient(one).lower() for one in (*holder.targets, *[name] * holder.keep_copy)}
        if is_account and self._is_aliases_file and wanted != present:
            raise Impossible("it is an account, and Postfix does not apply /etc/aliases to virtual mailboxes")
        if is_account and holder.state is AccountState.SUSPENDED and any(self._is_foreign(one, name) for one in wanted):
            raise Impossible(describe_suspended_forward(name))
        if wanted == present:
            return EntryResult(entry.line, name, EntryKind.UNCHANGED)
        if is_account and not holder.targets and holder.state is not AccountState.LEFT:
            return None
        reason = f"it stays as it is, and leads to {format_names(present)} instead of {format_names(wanted)}"
        return EntryResult(entry.line, name, EntryKind.DIFFERENT, reason=reason)

    def _check_targets(self, entry: MapEntry, recipients: Sequence[str]) -> None:
        if failed := self._failed.intersection(self._list_needs(entry)):
            first = self._entries[min(failed)]
            raise Impossible(f"it leads to {first.name}, whose line {first.line} is not imported")
        for target in recipients:
            holder = self._holders.get(str(parse_recipient(target)))
            if holder is None and get_domain(target) in self._server.domains:
                raise Impossible(f"no account has the address {target}")
            if holder is not None and not holder.state.rules.gets_list_mail:
                raise Impossible(f"{target} {holder.state.rules.description}")
        if entry.is_for_domain:
            self._refuse_gap(get_domain(entry.name))

    def _refuse_gap(self, domain: str) -> None:
        if line := self._first_left_out.get(domain) or self._first_left_out.get(""):
            raise Impossible(f"it would get the mail of entries that are left out, such as that of line {line}")

    def _measure_depth(self, targets: Sequence[str]) -> int:
        holders = filter(None, (self._holders.get(str(parse_recipient(target))) for target in targets))
        return 1 + max((holder.depth for holder in holders), default=0)

    def _check_limits(self, targets: Sequence[str]) -> None:
        """Refuse what the server would refuse, so that a dry run shows it."""
        if (rules := self._server.rules) is None:
            return
        if len(targets) > rules.max_forward_targets:
            raise Impossible(f"it has more than {rules.max_forward_targets} targets (max_forward_targets)")
        if self._measure_depth(targets) > rules.max_forward_depth:
            raise Impossible(f"it leads through more than {rules.max_forward_depth} forwards (max_forward_depth)")
        outside = [target for target in targets if get_domain(target) not in self._server.domains]
        if outside and not rules.has_relay:
            raise Impossible(f"{outside[0]} is an outside address, and no relay is configured")

    def _plan_alias_domain(self, entry: MapEntry) -> EntryResult:
        domain, mains = get_domain(entry.name), self._server.main_domains
        main = mains.get(entry.main_domain, entry.main_domain)
        if mains.get(domain) == main:
            return EntryResult(entry.line, entry.name, EntryKind.UNCHANGED)
        if domain in mains:
            return EntryResult(
                entry.line, entry.name, EntryKind.DIFFERENT, reason=f"it stays an alias of {mains[domain]}"
            )
        if main in self._mains:
            raise Impossible(f"it leads to {main}, which could not become an alias domain")
        self._refuse_gap(domain)
        own = self._server.domains[domain]
        if main not in self._used_domains:
            raise Impossible(f"{main} has no addresses on this server")
        if domain in self._used_domains:
            raise Impossible(f"{domain} has addresses of its own, and an alias domain can have none")
        if own is not None and self._find_customer(domain) != self._find_customer(main):
            raise Impossible(f"{domain} has another owner than {main}")
        note = f"it is imported, but like {main} it lacks the entries that are not" * (main in self._failed)
        return EntryResult(entry.line, entry.name, EntryKind.ALIAS_DOMAIN, (main,), reason=note)

    def leave_out(self, entry: MapEntry, reason: str) -> None:
        """Record an entry that is not imported."""
        self.record(EntryResult(entry.line, entry.name, EntryKind.LEFT_OUT, reason=reason))
        found = _LAST_DOMAIN.search(entry.name.replace("\\", "").lower())
        self._first_left_out.setdefault(found[1] if found else "", entry.line)

    def record(self, result: EntryResult) -> None:
        """Record the result of an entry, so that later entries can lead to it."""
        self.results.append(result)
        name = result.address
        if result.kind.is_problem:
            self._failed.update((name, get_domain(name)))
        elif result.kind is EntryKind.ALIAS:
            self._used_domains.add(get_domain(name))
            self._holders[name] = self._holders[result.targets[0]]
        elif result.kind is EntryKind.ALIAS_DOMAIN:
            self._server.main_domains[get_domain(name)] = result.targets[0]
        elif result.targets:
            self._used_domains.add(get_domain(name))
            holder = self._holders.setdefault(name, AddressHolder(name, is_list=True))
            holder.targets, holder.keep_copy = result.targets, result.keep_copy
            holder.depth = self._measure_depth(result.targets)
