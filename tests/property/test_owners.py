"""Random administration of several domains, compared with a model of who gets a list's mail and who sends as it."""

import itertools
import random
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import unquote

import attrs

from sora.mail.address_directory import find_own_addresses
from tests.support.long import long_test
from tests.unit.administration.operations.organisation_case import PeopleTestCase
from tests.unit.mail.delivery.forwarding_case import ForwardingCase

STEPS = 80
RECEIVERS = """
SELECT address FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id JOIN addresses USING (account_id)
 WHERE is_primary AND m.body_id > %s AND address NOT LIKE 'all@%%'
"""


@attrs.define(eq=False)
class ModelOrganisation:
    is_customer: bool
    is_declared: bool = False
    is_locked: bool = False
    has_strangers: bool = False


@attrs.define(eq=False)
class ModelDomain:
    """A domain with the list `all`, and with the administrator `boss`."""

    name: str
    organisation: ModelOrganisation
    former_names: list[str] = attrs.Factory(list)
    members: list[ModelPerson | str] = attrs.Factory(list)

    @property
    def owner(self) -> ModelOrganisation | None:
        return self.organisation if self.organisation.is_customer else None


@attrs.define(eq=False)
class ModelPerson:
    local: str
    domain: ModelDomain
    account: Any
    successor: ModelPerson | None = None
    """Set when the person leaves."""

    def __str__(self) -> str:
        return f"{self.local}@{self.domain.name}"


class OwnerModelTests(ForwardingCase):
    def start(self, seed: int) -> None:
        self.api = PeopleTestCase()
        self.api.serve_store(self.store)
        self.random, self.numbers = random.Random(seed), itertools.count()  # noqa: S311  no secret
        self.domains: list[ModelDomain] = []
        self.people: list[ModelPerson] = []
        self.history: list[str] = []
        self.is_hoster = False
        for _ in range(4):
            self.add_domain()
        self.link_or_unlink(self.domains[0])
        for domain in self.domains * 2:
            self.enter_member(domain, self.domains)

    def call(self, method: str, path: str, body: Any = None, **given: Any) -> Any:
        self.history.append(f"{method} {path} {body} {given}")
        answer = self.api.call(method, path, body, **given)
        self.assertLess(answer.status, 300, (answer.body, self.history[-5:]))
        self.notice = unquote(answer.headers.get("sora-notice", ""))
        return answer.json if answer.body else None

    def add_domain(self) -> None:
        domain = ModelDomain(f"d{next(self.numbers)}.example", ModelOrganisation(self.is_hoster))
        self.domains.append(domain)
        self.call("POST", "/accounts", {"email": f"boss@{domain.name}"})
        self.call("PUT", f"/forwards/all@{domain.name}", {"targets": [], "members_may_send": True})
        for local in ("ann", "bo"):
            self.add_person(local, domain)

    def add_person(self, local: str, domain: ModelDomain) -> ModelPerson:
        made = self.call("POST", "/accounts", {"email": f"{local}@{domain.name}"})
        self.people.append(ModelPerson(local, domain, made["account_id"]))
        return self.people[-1]

    def choose_person(self, *domains: ModelDomain) -> ModelPerson:
        return self.random.choice([one for one in self.people if one.domain in domains and not one.successor])

    def enter_member(self, domain: ModelDomain, administered: list[ModelDomain], **caller: Any) -> None:
        person, path = self.choose_person(*self.domains), f"/forwards/all@{domain.name}"
        shown = self.call("GET", path, **caller)["targets"]
        self.call("PUT", path, {"targets": [*shown, str(person)]}, **caller)
        if str(person) not in shown:
            is_colleague = person.domain.organisation is domain.organisation and not domain.organisation.has_strangers
            is_person = is_colleague or (person.domain in administered and person.domain.owner is domain.owner)
            domain.members.append(person if is_person else str(person))

    def let_leave(self, domain: ModelDomain, administered: list[ModelDomain], **caller: Any) -> None:
        people = [one for other in self.domains for one in other.members if one in self.people]
        members = [one for one in people if isinstance(one, ModelPerson) and one.domain is domain]
        person = self.random.choice(members) if members else self.choose_person(domain)
        heir = self.add_person(f"p{next(self.numbers)}", domain)
        passes_lists = self.random.random() < 0.7
        self.call("POST", f"/accounts/{person}/leave", {"successor": str(heir), "pass_lists": passes_lists}, **caller)
        person.successor = heir
        for one in self.domains:
            if person not in one.members:
                continue
            one.members = [member for member in one.members if str(member) != str(person)]
            is_seen = one in administered and (not caller or one.owner is domain.owner)
            if passes_lists and (is_seen or not one.members):
                one.members.append(heir)
            if not is_seen:
                self.assertIn("lists that you cannot see", self.notice, self.history[-5:])
                self.assertNotIn(one.name, self.notice)

    def act_as_operator(self, act: Callable[..., None], domain: ModelDomain) -> None:
        act(domain, self.domains)

    def act_with_key(self, act: Callable[..., None], domain: ModelDomain) -> None:
        name = f"key{next(self.numbers)}"
        key = self.call("POST", "/api-keys", {"name": name, "domain": domain.name})["key"]
        if not domain.organisation.is_locked:
            act(domain, [domain], key=key)
        if self.random.random() < 0.5:
            self.call("DELETE", f"/api-keys/{name}")

    def act_as_administrator(self, act: Callable[..., None], domain: ModelDomain) -> None:
        boss, domains = f"boss@{domain.name}", [domain, *self.random.sample(self.domains, self.random.randrange(3))]
        self.call("PUT", f"/administrators/{boss}", {"domains": [one.name for one in domains]})
        unlocked = [one for one in domains if not one.organisation.is_locked]
        if domain in unlocked:
            act(domain, unlocked, **self.api.sign_as(boss, domain.name))

    def set_terms(self, domain: ModelDomain) -> None:
        is_locked = domain.organisation.is_locked = not domain.organisation.is_locked
        strangers = domain.organisation.has_strangers = self.random.random() < 0.3
        terms = {"state": "locked" if is_locked else "active", "max_accounts": 500, "strangers": strangers}
        self.call("PATCH", f"/organisations/{domain.name}", terms)

    def declare_owner(self, domain: ModelDomain) -> None:
        organisation = domain.organisation
        organisation.is_customer, organisation.is_declared = not organisation.is_customer, True
        self.call("PATCH", f"/organisations/{domain.name}", {"is_customer": organisation.is_customer})

    def declare_default(self, _: ModelDomain) -> None:
        self.is_hoster = self.random.random() < 0.25
        self.call("PUT", "/default-owner", {"is_customer": self.is_hoster})
        for domain in self.domains:
            if not domain.organisation.is_declared:
                domain.organisation.is_customer = self.is_hoster

    def link_or_unlink(self, domain: ModelDomain) -> None:
        other = self.random.choice([one for one in self.domains if one is not domain])
        sides = domain.organisation, other.organisation
        if sides[0] is sides[1]:
            self.call("DELETE", f"/domains/{domain.name}/links")
            domain.organisation = attrs.evolve(domain.organisation)
        elif len({(side.is_locked, side.has_strangers) for side in sides}) == 1:
            self.call("PUT", f"/domains/{domain.name}/links/{other.name}")
            joined = max(sides, key=lambda side: (side.is_customer, side.is_declared))
            for one in self.domains:
                if one.organisation in sides:
                    one.organisation = joined

    def rename_for_namesake(self, domain: ModelDomain) -> None:
        person = self.choose_person(domain)
        former, local, person.local = str(person), person.local, f"p{next(self.numbers)}"
        change = {"aliases": [str(person)], "primary": str(person), "removed_aliases": [former]}
        self.call("PATCH", f"/profiles/{former}", change)
        self.add_person(local, domain)

    def delete_for_namesake(self, domain: ModelDomain) -> None:
        person = self.choose_person(domain)
        self.call("DELETE", f"/accounts/{person}?purge=true")
        self.people.remove(person)
        for one in self.domains:
            one.members = [member for member in one.members if member is not person]
        self.add_person(person.local, domain)

    def rename_domain(self, domain: ModelDomain) -> None:
        domain.former_names.append(domain.name)
        domain.name = f"d{next(self.numbers)}.example"
        self.call("POST", f"/domains/{domain.former_names[-1]}/rename", {"main_domain": domain.name})
        former, present = f"@{domain.former_names[-1]}", f"@{domain.name}"
        for one in self.domains:
            if one.owner is domain.owner:
                one.members = [m.replace(former, present) if isinstance(m, str) else m for m in one.members]

    def remove_domain(self, domain: ModelDomain) -> None:
        self.add_domain()
        for local in ("all", "boss", *(one.local for one in self.people if one.domain is domain)):
            self.call("DELETE", f"/accounts/{local}@{domain.name}?purge=true")
        self.call("DELETE", f"/domains/{domain.name}")
        self.domains.remove(domain)
        self.people = [one for one in self.people if one.domain is not domain]

    def release_members(self, domain: ModelDomain) -> None:
        """People of removed domains and of other owners become addresses, and the last call has said so."""
        for place, member in enumerate(domain.members):
            if not isinstance(member, str) and (member not in self.people or member.domain.owner is not domain.owner):
                domain.members[place] = str(member)
                self.assertIn(f"all@{domain.name}", self.notice, self.history[-5:])

    def predict_copies(self, domain: ModelDomain) -> tuple[set[str], set[str]]:
        """Return the accounts that get a message for a domain's list, and the addresses for the relay."""
        holders = {
            f"{one.local}@{name}": one for one in self.people for name in (one.domain.name, *one.domain.former_names)
        }
        stored, relayed = set(), set()
        for member in domain.members:
            holder = holders.get(str(member))
            is_foreign = isinstance(member, str) and not (holder and holder.domain.organisation is domain.organisation)
            if holder is None or (is_foreign and domain.organisation.is_locked):
                relayed.add(str(member))
            elif holder.successor is None:
                stored.add(str(holder))
            elif is_foreign:
                # A leaver keeps a copy, and passes the message on. A successor may have left or been deleted since.
                while holder in self.people:
                    stored.add(str(holder))
                    holder = holder.successor
        return stored, relayed

    def check_list(self, domain: ModelDomain) -> None:
        address, story = f"all@{domain.name}", (domain.name, self.history[-5:])
        [(last_body,)] = self.store.sql("DELETE FROM outbox; SELECT coalesce(max(id), 0) FROM bodies")
        self.deliver(address, raw=b"From: zoe@example.net\r\nSubject: %d\r\n\r\ntext\r\n" % next(self.numbers))
        stored = {name for (name,) in self.store.sql(RECEIVERS, (last_body,))}
        self.assertEqual((stored, {one.recipient for one in self.list_queued()}), self.predict_copies(domain), story)
        for person in self.people:
            may_send = self.successResultOf(find_own_addresses(self.store.accounts, person.account, [address]))
            self.assertEqual(bool(may_send), person in domain.members and not domain.organisation.is_locked, story)

    def check_random_steps(self, seed: int) -> None:
        self.start(seed)
        steps = [
            *(
                partial(act_as, act)
                for act_as in (self.act_as_operator, self.act_with_key, self.act_as_administrator)
                for act in (self.enter_member, self.enter_member, self.let_leave)
            ),
            *(self.set_terms, self.declare_owner, self.declare_default, self.link_or_unlink, self.link_or_unlink),
            *(self.rename_for_namesake, self.delete_for_namesake),
            *(self.rename_domain, self.remove_domain),
        ]
        for step in self.random.choices(steps, k=STEPS):
            step(self.random.choice(self.domains))
            for domain in self.domains:
                self.release_members(domain)
                self.check_list(domain)

    @long_test
    def test_lists_agree_with_the_model_with_seed_1(self) -> None:
        self.check_random_steps(1)

    @long_test
    def test_lists_agree_with_the_model_with_seed_2(self) -> None:
        self.check_random_steps(2)
