"""An organisation as the model of routes knows it. Its parts are named by short texts:

| part | examples |
|---|---|
| an address | `ann`, `ann.alias`, `ann+x`, `ann@brand` (in the alias domain), `nobody` |
| a target | an address, `$group`, `>friend` (outside), `>back.ann` (outside, and forwarded to Ann from there) |
| a folder | `ann/Own`, `public/Pub` |
"""

import re
from collections.abc import Iterator

import attrs

GROUP, PUBLIC, RETURNING = "$group", "public", ">back."


@attrs.frozen
class Rule:
    """One line of a filter. `site.py` has the Sieve text of each condition and action."""

    condition: str
    action: str
    argument: str = ""
    has_copy: bool = False


@attrs.define
class Account:
    """A person, a list or a team."""

    kind: str = "person"
    state: str = "active"
    """Or `suspended`, `left`, `deleted`."""
    targets: list[str] = attrs.Factory(list)
    """Those of the forward; for a leaver, the successor."""
    keeps_copy: bool = False
    rules: list[Rule] = attrs.Factory(list)
    team_members: list[str] = attrs.Factory(list)
    writes_into: list[str] = attrs.Factory(list)
    """The folders of others in which it has the right to file."""
    is_full: bool = False
    refuses_mail: bool = False
    has_parting_reply: bool = False
    is_guest: bool = False
    """Whether it belongs to another organisation on the same server."""
    cell: str = "one"


@attrs.define
class Letter:
    """A message, and the recipients of its envelope."""

    recipients: list[str]
    kind: str = "plain"
    """Or `spam`, `blocked`, `bounce`, and `notice` and `bulk`, which the server's scripts know."""


@attrs.define
class Organisation:
    """Accounts by their names, the rules of their domain, and the letters that they are sent."""

    accounts: dict[str, Account]
    letters: list[Letter] = attrs.Factory(list)
    group: list[str] = attrs.Factory(list)
    catch_all: str = ""
    has_ban: bool = False
    is_locked: bool = False

    def is_present(self, name: str) -> bool:
        return name in self.accounts and self.accounts[name].state != "deleted"

    def find_holder(self, address: str) -> str | None:
        """Return the account that gets the mail of an address."""
        return next(filter(self.is_present, (parse_name(address), self.catch_all)), None)

    def list_targets(self, name: str) -> Iterator[str]:
        """Yield the targets of a forward, with the group's members. A leaver gets only mail for one person."""
        owner = self.accounts[name]
        for entry in owner.targets:
            for target in self.group if entry == GROUP else [entry]:
                if is_outside(target):
                    yield target
                elif self.is_present(parse_name(target)):
                    member = self.accounts[parse_name(target)]
                    is_for_one = owner.kind != "list" and owner.targets == [target]
                    if member.state != "left" or (is_for_one and member.targets):
                        yield target

    def list_reached(self, name: str) -> list[str]:
        """Return the accounts to which forwards lead from an account. In a circle, it is among them."""
        reached: list[str] = []
        unvisited = [name]
        while unvisited:
            members = (parse_name(one) for one in self.list_targets(unvisited.pop()) if not is_outside(one))
            unvisited += (new := [member for member in dict.fromkeys(members) if member not in reached])
            reached += new
        return reached

    def may_file(self, name: str, folder: str) -> bool:
        owner = find_owner(folder)
        if folder.endswith("/Missing") or not (owner == PUBLIC or self.is_present(owner)):
            return False
        is_in_team = owner != PUBLIC and name in self.accounts[owner].team_members
        return owner == name or is_in_team or folder in self.accounts[name].writes_into


def is_outside(target: str) -> bool:
    return target.startswith(">")


def parse_name(address: str) -> str:
    """Return the name of the account that an address is derived from."""
    return re.split(r"[+@.]", address)[0]


def find_owner(folder: str) -> str:
    return folder.partition("/")[0]


def format_briefly(value: object) -> str:
    """Return Python code for an organisation or one of its parts, without the fields that are empty or usual."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key!r}: {format_briefly(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(format_briefly, value))}]"
    if not attrs.has(type(value)):
        return repr(value)
    fields = [(field, getattr(value, field.name)) for field in attrs.fields(type(value))]
    given = [f"{field.name}={format_briefly(item)}" for field, item in fields if item and item != field.default]
    return f"{type(value).__name__}({', '.join(given)})"
