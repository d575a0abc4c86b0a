"""Draws small organisations in which routes meet often."""

import random
from collections import Counter

from tests.system.routes.model import RouteModel
from tests.system.routes.organisation import GROUP, PUBLIC, RETURNING, Account, Letter, Organisation, Rule

_SUFFIXES = {"": 11, ".alias": 4, "+x": 3, "@brand": 2}
_CONDITIONS = {"always": 14, "listed": 2, "by all": 3, "direct": 1, "detail": 1, "alias": 2}
_ACTIONS = {"shared": 9, "own": 3, "redirect": 5, "keep": 2, "discard": 3, "vacation": 2, "addheader": 1.5}
_KINDS = {"plain": 14, "spam": 2, "blocked": 2, "bounce": 1, "notice": 2, "bulk": 1}
_GUEST = "gus"


class OrganisationGenerator:
    """Draws the organisation of one seed."""

    def __init__(self, seed: int, *, has_cells: bool) -> None:
        self._dice, self._has_cells = random.Random(f"routes {seed}"), has_cells
        people = ["ann", "bob", "cy", "dee"][: self._dice.randint(3, 4)]
        self._lists = ["all", "dev"][: self._dice.choice([1, 2, 2])]
        kinds = dict.fromkeys(self._lists, "list") | dict.fromkeys(["team"] * self._chance(30), "team")
        self._accounts = {name: Account(kind) for name, kind in (kinds | dict.fromkeys(people, "person")).items()}
        for name in [*people[1:], *self._lists] if has_cells else ():
            self._accounts[name].cell = self._dice.choice(["one", "two"])
        names = list(self._accounts)
        # A forward leads only to later accounts, so that only a group or the relay closes a circle.
        self._order = self._dice.sample(names, len(names)) if self._chance(40) else names

    def _chance(self, percent: int) -> bool:
        return self._dice.random() * 100 < percent

    def _choose(self, weights: dict[str, float]) -> str:
        return self._dice.choices(list(weights), list(weights.values()))[0]

    def _sample(self, names: list[str], least: int, most: int) -> list[str]:
        return self._dice.sample(names, min(len(names), self._dice.randint(least, most)))

    def _choose_address(self, name: str) -> str:
        """A domain that is spread over cells can have no alias domain."""
        suffix = self._choose(_SUFFIXES)
        return name if suffix == "@brand" and (self._has_cells or name == _GUEST) else name + suffix

    def _list_neighbours(self, cell: str, *kinds: str) -> list[str]:
        """Return the accounts that can share folders, or be in a group, with those of a cell."""
        return [name for name in self._order if (one := self._accounts[name]).cell == cell and one.kind in kinds]

    def generate(self) -> Organisation:
        members = self._list_neighbours("one", "person", *["list"] * self._chance(25))
        organisation = Organisation(self._accounts, group=self._sample(members, 1, 3))
        has_guest = self._chance(35)
        for name in self._order:
            self._draw_forward(name, has_guest=has_guest)
            self._draw_filter(name)
            self._draw_state(name)
        for name in self._order:
            self._draw_leaving(name)
        if has_guest:
            self._add_guest()
        organisation.has_ban = self._chance(15)
        organisation.is_locked = self._chance(8) and not self._has_cells
        # With cells, the catch-all account does not get the mail of a deleted account in another cell.
        if self._chance(25) and not self._has_cells:
            organisation.catch_all = self._dice.choice(self._order)
        letters = [self._draw_letter() for _ in range(12)]
        crossing = sorted(letters[2:], key=lambda letter: _count_meetings(organisation, letter))
        organisation.letters = [letters[0], *crossing[-3:]]
        return organisation

    def _draw_forward(self, name: str, *, has_guest: bool) -> None:
        account, is_list = self._accounts[name], name in self._lists
        if not (is_list or self._chance(30)):
            return
        later = self._order[self._order.index(name) + 1 :]
        members = self._sample(later, 1, 3) if is_list else self._sample(later, 0, 2)
        others = {
            GROUP: (30 if is_list else 8) * (account.cell == "one"),
            _GUEST: (60 if is_list else 20) * has_guest,
            f">{name}.f": 30,
            ">common": 10,
            RETURNING + self._dice.choice(self._order): 5,
        }
        account.targets = [one + self._choose({"": 8, ".alias": 1, "+x": 1}) for one in members]
        account.targets += [target for target, percent in others.items() if self._chance(percent)]
        account.targets = account.targets or [f">{name}.f"]
        account.keeps_copy = self._chance(20 if is_list else 55)

    def _draw_filter(self, name: str) -> None:
        account = self._accounts[name]
        if self._chance(25 if name in self._lists else 60):
            account.rules += [Rule(self._dice.choice(["always", "listed", "alias"]), "reject")] * self._chance(7)
            account.rules += [Rule("always", "duplicate")] * self._chance(8)
            for rule in (self._draw_rule(name) for _ in range(self._dice.choice([1, 1, 2, 2, 3]))):
                # A script may have only one `vacation`.
                if not (rule.action == "vacation" and any(one.action == "vacation" for one in account.rules)):
                    account.rules.append(rule)
        if self._chance(15 if account.rules else 50):
            account.rules.append(self._draw_muting(may_refuse=not account.rules))

    def _draw_muting(self, *, may_refuse: bool) -> Rule:
        action = "reject" if may_refuse and self._chance(25) else "discard"
        return Rule(self._dice.choice(["by all", "by all", "alias", "detail"]), action)

    def _draw_rule(self, name: str) -> Rule:
        account, condition = self._accounts[name], self._choose(_CONDITIONS)
        match self._choose(_ACTIONS):
            case "shared":
                owners = [one for one in self._list_neighbours(account.cell, "person", "team") if one != name]
                folders = [f"{owner}/{box}" for owner in owners for box in ("Own", "Own", "INBOX")]
                folder = self._dice.choice([*folders, f"{PUBLIC}/Pub" if account.cell == "one" else f"{name}/Own"])
                if self._chance(88) and folder not in (*account.writes_into, f"{name}/Own"):
                    account.writes_into.append(folder)
                return Rule(condition, "fileinto", folder, self._chance(60))
            case "own":
                return Rule(condition, "fileinto", f"{name}/{self._choose({'Own': 2, 'Missing': 1})}", self._chance(40))
            case "redirect":
                other = self._choose_address(self._dice.choice([one for one in self._order if one != name]))
                return Rule(condition, "redirect", f">{name}.r" if self._chance(66) else other, self._chance(50))
            case action:
                return Rule(condition, action)

    def _draw_state(self, name: str) -> None:
        account = self._accounts[name]
        account.is_full = self._chance(12)
        if account.kind == "team":
            account.team_members = self._sample(self._list_neighbours("one", "person"), 2, 2)
        if account.kind == "person" and self._chance(20):
            account.state = self._choose({"suspended": 2, "left": 3, "deleted": 1})
        elif self._chance(3):
            account.state = "deleted"

    def _draw_leaving(self, name: str) -> None:
        account = self._accounts[name]
        if account.state != "left":
            return
        later = self._order[self._order.index(name) + 1 :]
        heirs = [
            one for one in later if self._accounts[one].state != "left" and self._accounts[one].cell == account.cell
        ]
        account.targets = self._sample(heirs, 1, 1) if self._chance(75) else []
        account.refuses_mail = not account.targets and self._chance(40)
        account.has_parting_reply = not account.refuses_mail and self._chance(30)

    def _add_guest(self) -> None:
        cell = self._dice.choice(["one", "two"]) if self._has_cells else "one"
        guest = self._accounts[_GUEST] = Account(is_guest=True, cell=cell, is_full=self._chance(12))
        guest.rules = [self._draw_muting(may_refuse=True)] * self._chance(50)
        if self._chance(25):
            guest.targets, guest.keeps_copy = [f">{_GUEST}.f"], self._chance(50)

    def _draw_letter(self) -> Letter:
        names = self._dice.choices([*self._accounts, *self._lists, "nobody"], k=self._dice.choice([1, 2, 2, 2, 2, 3]))
        addresses = (name if name == "nobody" else self._choose_address(name) for name in names)
        return Letter(list(dict.fromkeys(addresses)), self._choose(_KINDS))


def _count_meetings(organisation: Organisation, letter: Letter) -> float:
    """Return how many routes of a letter meet in accounts, and the more if these have filters."""
    visits = RouteModel(organisation, letter, letter.recipients).visits
    routes = Counter(visit.name for visit in visits if not visit.route.version)
    weights = (count * (1 + 3 * bool(organisation.accounts[name].rules)) for name, count in routes.items() if count > 1)
    return sum(weights) / len(letter.recipients)
