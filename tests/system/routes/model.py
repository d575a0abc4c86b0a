"""What a letter must and may cause, as the manual says. The model knows nothing of how sora works.

An effect is a copy in a folder, mail for an outside target, or `reply NAME`. The model follows each recipient as if
it were alone, and notes a visit for each route to an account. Only then does it ask which visits excuse others.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import attrs

from tests.system.routes.organisation import (
    RETURNING,
    Account,
    Letter,
    Organisation,
    Rule,
    find_owner,
    is_outside,
    parse_name,
)

RELAY_PASSES_MAX = 6
type Version = tuple[str, ...]
"""The addresses for which a message has passed the relay. Each pass makes it another message."""


class Outcome(NamedTuple):
    """Effects, one of which happens. If it is not certain, none may."""

    effects: frozenset[str]
    is_certain: bool = True


@attrs.frozen
class Route:
    """How a message comes to an account."""

    recipient: str
    """The address in the envelope."""
    member: str = ""
    """The address by which a forward names the account, if one does."""
    forwards: tuple[str, ...] = ()
    version: Version = ()
    senders: frozenset[str] = frozenset()
    """The accounts that have sent this version outside, and do not do so again."""
    is_certain: bool = True
    is_blocked: bool = False

    @property
    def delivered_to(self) -> str:
        """The address for which the copy is stored. For a member, that is the primary one, with the detail."""
        return parse_name(self.member) + "+x" * ("+" in self.member) if self.member else self.recipient


@attrs.define
class Verdict:
    """What the filters decide for one route."""

    folders: list[Outcome] = attrs.Factory(list)
    redirects: list[str] = attrs.Factory(list)
    replies: bool = False
    changes_message: bool = False
    """Whether the first copy, by which sora knows a message again, differs from what has arrived."""


@attrs.define
class Visit:
    """One route to an account, and what it causes if no other route excuses it."""

    name: str
    route: Route
    verdict: Verdict
    forwarded: list[Outcome] = attrs.Factory(list)
    """The mail that its forward sends outside, which nothing excuses."""

    def list_own_folders(self) -> set[str]:
        return {one for outcome in self.verdict.folders for one in outcome.effects if find_owner(one) == self.name}

    @property
    def must_keep(self) -> bool:
        """Whether the account must have the message in a folder of its own."""
        own = self.list_own_folders()
        return self.route.is_certain and any(one.is_certain and one.effects <= own for one in self.verdict.folders)

    def may_excuse(self, other: Visit) -> bool:
        """P2, and "Several routes" in forwards.md: whether this visit's copy may stand for another visit."""
        if (self.name, self.route.version) != (other.name, other.route.version) or self.verdict is other.verdict:
            return False
        if self.route.delivered_to == other.route.delivered_to:
            return bool(self.verdict.folders)
        return bool(other.route.member and self.list_own_folders())


def _make_outcome(*effects: str, is_certain: bool = True) -> Outcome:
    return Outcome(frozenset(effects), is_certain)


def _holds(rule: Rule, route: Route) -> bool:
    addresses = route.recipient + route.member
    return {
        "always": True,
        "listed": bool(route.member),
        "direct": not route.member,
        "by all": bool(route.member) and route.recipient.startswith("all"),
        "detail": "+" in addresses,
        "alias": ".alias" in addresses,
    }[rule.condition]


class RouteModel:
    """The consequences of one letter, if it is sent to some of its recipients."""

    def __init__(self, organisation: Organisation, letter: Letter, recipients: Iterable[str]) -> None:
        self._organisation, self._accounts, self._letter = organisation, organisation.accounts, letter
        self.visits: list[Visit] = []
        self._earlier_visits: list[Visit] = []
        # The first pass finds the routes that meet in an account. The second one knows what they leave uncertain.
        for _ in range(2):
            self._earlier_visits, self.visits = self.visits, []
            self.is_accepted = {address: self._arrive(Route(address)) for address in recipients}

    def _arrive(self, route: Route) -> bool:
        name = self._organisation.find_holder(route.recipient)
        if name is None or self._accounts[name].refuses_mail:
            return False
        is_blocked = self._letter.kind == "blocked" and not self._accounts[name].is_guest
        return self._visit(name, attrs.evolve(route, is_blocked=is_blocked))

    def _list_rules(self, account: Account, route: Route) -> list[Rule]:
        """Return the rules that apply. A leaver has none, and the mail of a blocked sender passes none."""
        rules = [] if account.state == "left" or route.is_blocked else account.rules
        return [rule for rule in rules if _holds(rule, route)]

    def _run_filters(self, name: str, route: Route) -> Verdict | None:
        """sieve.md and phishing.md. Returns None for a refusal."""
        account, inbox, kind = self._accounts[name], f"{name}/INBOX", self._letter.kind
        if kind == "notice" and route.member and route.recipient.startswith("all"):
            return Verdict()
        if route.is_blocked:
            return Verdict([_make_outcome(f"{name}/Junk")])
        verdict, is_kept, is_withheld = Verdict(replies=account.has_parting_reply), True, False
        for rule in self._list_rules(account, route):
            is_kept &= rule.has_copy or rule.action in ("vacation", "duplicate", "addheader")
            verdict.replies |= rule.action == "vacation"
            verdict.changes_message |= rule.action == "addheader" and not verdict.folders
            match rule.action:
                case "reject":
                    return None
                case "keep":
                    verdict.folders.append(_make_outcome(inbox))
                case "fileinto":
                    verdict.folders.append(self._choose_folder(name, rule.argument))
                case "redirect" if self._may_redirect(name, rule.argument, route):
                    verdict.redirects.append(rule.argument)
                case "redirect":
                    is_withheld = True
        usual = {"spam": f"{name}/Junk", "bulk": f"{name}/Archive"}.get(kind, inbox)
        if is_kept or (is_withheld and not verdict.folders):
            verdict.folders.append(_make_outcome(usual))
        elif verdict.redirects and not verdict.folders and self._is_locked(account):
            verdict.folders.append(_make_outcome(usual, is_certain=False))
        verdict.folders, verdict.redirects = [*dict.fromkeys(verdict.folders)], [*dict.fromkeys(verdict.redirects)]
        return verdict

    def _choose_folder(self, name: str, folder: str) -> Outcome:
        """sieve.md: INBOX stands in for a folder that is missing or closed, or while its owner is full."""
        inbox, owner = f"{name}/INBOX", self._accounts.get(find_owner(folder))
        if not self._organisation.may_file(name, folder):
            return _make_outcome(inbox)
        is_full = owner is not None and owner is not self._accounts[name] and owner.is_full
        return _make_outcome(folder, inbox) if is_full else _make_outcome(folder)

    def _may_redirect(self, name: str, target: str, route: Route) -> bool:
        account = self._accounts[name]
        is_banned = self._organisation.has_ban and not account.is_guest and is_outside(target)
        return not (account.state == "suspended" or name in route.senders or is_banned)

    def _is_locked(self, account: Account) -> bool:
        return self._organisation.is_locked and not account.is_guest

    def _visit(self, name: str, route: Route) -> bool:
        """forwards.md, "What happens to a message". Returns whether the account accepts it."""
        if (verdict := self._run_filters(name, route)) is None:
            return False
        rivals = [one for one in self._earlier_visits if one.name == name]
        if len(rivals) > 1 and any(rule.action == "duplicate" for rule in self._accounts[name].rules):
            # Only the first route counts, whichever that is.
            route = attrs.evolve(route, is_certain=False)
        visit = Visit(name, route, verdict)
        if verdict.folders and not self._forward(visit):
            return False
        self.visits.append(visit)
        is_excused = any(one.route != route and one.may_excuse(visit) for one in rivals)
        for target in verdict.redirects:
            self._relay(visit, target, is_certain=not is_excused)
        return True

    def _forward(self, visit: Visit) -> bool:
        """Pass a message on, and drop the copies that the account then does not keep. Returns False for a refusal."""
        name, route, verdict, kind = visit.name, visit.route, visit.verdict, self._letter.kind
        account = self._accounts[name]
        is_list = account.kind == "list"
        targets = [] if route.is_blocked and not is_list else [*self._organisation.list_targets(name)]
        is_certain = route.is_certain and any(one.is_certain for one in verdict.folders)
        onward = attrs.evolve(route, forwards=(*route.forwards, name), is_certain=is_certain)
        is_taken = is_withheld = False
        for target in targets:
            member = self._accounts.get(parse_name(target))
            is_foreign = member is None or member.is_guest != account.is_guest
            if name in route.senders or parse_name(target) in onward.forwards or (is_foreign and route.is_blocked):
                is_withheld = True
            elif member is not None and not (is_foreign and (account.state == "suspended" or self._is_locked(account))):
                is_taken |= self._visit(parse_name(target), attrs.evolve(onward, member=target))
            elif kind == "spam" or account.state == "suspended":
                is_withheld = True
            else:
                is_taken = True
                visit.forwarded += [_make_outcome(target, is_certain=is_certain)] * is_outside(target)
                self._relay(visit, target, is_certain=is_certain)
                if member is not None:
                    # After the lock, a retry reaches the other organisation without the relay.
                    self._visit(parse_name(target), attrs.evolve(onward, member=target, is_certain=False))
        if account.keeps_copy or account.state == "left" or not (is_list or account.targets):
            # Nobody will make room for a leaver's copy, and a forward may or may not keep one for it.
            if account.state == "left" and (route.member or (is_taken and account.is_full)):
                verdict.folders = [one._replace(is_certain=False) for one in verdict.folders]
            return True
        if is_taken:
            self._drop_own_copies(visit, is_withheld=is_withheld)
        elif self.has_open_answers:
            # Unknown to the forward, a member may take the message: from the queue, or as it has another copy.
            self._doubt_own_copies(visit)
        is_unread = is_list and not (is_taken or verdict.redirects or name in route.senders)
        if is_unread and not (kind == "spam" or route.is_blocked):
            if self.has_open_answers:
                self.visits.append(attrs.evolve(visit, route=attrs.evolve(route, is_certain=False)))
            return False
        return True

    def _drop_own_copies(self, visit: Visit, *, is_withheld: bool) -> None:
        """A forward keeps only what some target does not get. In a circle, that depends on the route."""
        name, account = visit.name, self._accounts[visit.name]
        is_in_circle = name in self._organisation.list_reached(name)
        if is_withheld and not is_in_circle:
            return
        if is_withheld or is_in_circle or self._is_locked(account) or self._letter.kind == "bounce":
            self._doubt_own_copies(visit)
        else:
            own = visit.list_own_folders()
            visit.verdict.folders = [one for one in visit.verdict.folders if not one.effects <= own]

    def _doubt_own_copies(self, visit: Visit) -> None:
        own, folders = visit.list_own_folders(), visit.verdict.folders
        visit.verdict.folders = [one._replace(is_certain=False) if one.effects <= own else one for one in folders]

    def _relay(self, visit: Visit, target: str, *, is_certain: bool) -> None:
        """Follow a message that the relay brings back, because its target is local or leads here."""
        route = visit.route
        if (is_outside(target) and not target.startswith(RETURNING)) or len(route.version) == RELAY_PASSES_MAX:
            return
        # Of two forwards with one target, only one may send.
        has_rival = any(
            one.name != visit.name and target in self._accounts[one.name].targets for one in self._earlier_visits
        )
        is_certain &= route.is_certain and not has_rival and len(route.version) < RELAY_PASSES_MAX - 2
        version, senders = (*route.version, f"{visit.name} {target}"), route.senders | {visit.name}
        self._arrive(Route(target.removeprefix(RETURNING), "", (), version, senders, is_certain))

    @property
    def has_open_answers(self) -> bool:
        """Whether a list may accept a message that, alone and at once, none of its members would take."""
        accounts = self._accounts.values()
        may_refuse = any(rule.action == "reject" for one in accounts for rule in one.rules)
        return may_refuse or any(one.cell != "one" for one in accounts)

    @property
    def has_open_effects(self) -> bool:
        """Whether the moment of a delivery may decide between effects."""
        outcomes = [outcome for visit in self.visits for outcome in visit.verdict.folders]
        has_choice = any(len(one.effects) > 1 or not one.is_certain for one in outcomes)
        is_delayed = any(one.is_full or one.cell != "one" for one in self._accounts.values())
        has_rivals = any(one.may_excuse(other) for one in self.visits for other in self.visits)
        return has_choice or (is_delayed and has_rivals) or not all(visit.route.is_certain for visit in self.visits)

    def list_duties(self) -> Iterator[tuple[str, frozenset[str]]]:
        """Yield accounts, each with effects of which at least one must happen."""
        for visit in self.visits:
            if not visit.route.is_certain:
                continue
            rivals = [one for one in self.visits if one.may_excuse(visit)]
            outcomes = list(visit.forwarded)
            if visit.must_keep:
                own = visit.list_own_folders().union(*(one.list_own_folders() for one in rivals))
                outcomes.append(_make_outcome(*own))
            if all(one.verdict == visit.verdict for one in rivals):
                outcomes += visit.verdict.folders
                outcomes += [_make_outcome(target) for target in visit.verdict.redirects if is_outside(target)]
            elif any(one.is_certain for one in visit.verdict.folders):
                places = (outcome.effects for one in (visit, *rivals) for outcome in one.verdict.folders)
                outcomes.append(_make_outcome(*frozenset().union(*places)))
            if self._may_reply(visit) and not (visit.route.version or visit.route.member or rivals):
                outcomes.append(_make_outcome(f"reply {visit.name}", is_certain=not self._organisation.is_locked))
            yield from ((visit.name, one.effects) for one in outcomes if one.is_certain)

    def _may_reply(self, visit: Visit) -> bool:
        """sieve.md: an automatic reply needs a sender, and a header that names the account."""
        is_named = visit.name in map(self._organisation.find_holder, self._letter.recipients)
        is_answerable = self._letter.kind not in ("spam", "blocked", "bounce")
        return visit.verdict.replies and is_named and is_answerable and self._accounts[visit.name].state != "suspended"

    def count_own_copies(self) -> Counter[str]:
        """Return how many copies each account must have at least: one for each of its addresses in the envelope."""
        direct = {
            (one.name, one.route.version, one.route.recipient)
            for one in self.visits
            if one.must_keep and not one.route.member
        }
        return Counter(name for name, _, _ in direct)

    def count_most_effects(self) -> Counter[str]:
        """Return how often each effect may happen. Routes that end alike, for one address, cause their effects once."""
        causes: defaultdict[str, set[object]] = defaultdict(set)
        for visit in self.visits:
            verdict, sender = visit.verdict, (visit.name, visit.route.version)
            ending = (*sender, visit.route.delivered_to, verdict.changes_message, *verdict.folders)
            for outcome in verdict.folders:
                for folder in outcome.effects:
                    causes[folder].add(ending)
            for target in (*filter(is_outside, verdict.redirects), *(min(one.effects) for one in visit.forwarded)):
                causes[target].add(sender)
            if self._may_reply(visit):
                causes[f"reply {visit.name}"].add(None)
        return Counter({effect: len(different) for effect, different in causes.items()})
