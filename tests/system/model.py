"""What the system must contain, as the documentation says. The model knows nothing of how sora works.

People and groups have names that never change, and everything refers to them by these names (P13). The mailboxes of a
person are those of `tests.model`.
"""

from collections import Counter

import attrs

from tests.model.account import DELETED, ModelAccount, ModelMailbox
from tests.system.letters import choose_topic
from tests.system.routes.model import RouteModel
from tests.system.routes.organisation import Account, Letter, Organisation, Rule, is_outside

DOMAIN = "example.org"
SECOND_DOMAIN = "second.example"
CATCH_ALL = f"*@{DOMAIN}"
OUTSIDE = "friend@example.net"
DEFAULT_MAILBOXES = ("INBOX", "Archive", "Drafts", "Junk", "Sent", "Trash")
GRACE_DAYS = 14
MailCopy = tuple[str, int, tuple[str, ...]]
"""A message as its mailbox, the number of its letter, and its flags."""


def _make_default_mailboxes() -> ModelAccount:
    return ModelAccount({name: ModelMailbox() for name in DEFAULT_MAILBOXES})


@attrs.define(eq=False)
class Person:
    """An account or a list."""

    name: str
    addresses: list[str]
    """The first one is the primary address. A deleted person may have none."""
    cell: str
    password: str | None = None
    is_list: bool = False
    is_from_directory: bool = False
    is_suspended: bool = False
    has_left: bool = False
    deleted_on: int | None = None
    has_lost_address: bool = False
    is_held: bool = False
    quota: int | None = None
    app_passwords: dict[str, str] = attrs.field(factory=dict)
    targets: list[str] = attrs.field(factory=list)
    """Where the mail is forwarded: names of people and groups, and `OUTSIDE`."""
    keeps_copy: bool = True
    filed_topic: str | None = None
    """The active script files letters with this topic into Archive."""
    mail: ModelAccount = attrs.field(factory=_make_default_mailboxes)
    readers: dict[ModelMailbox, set[str]] = attrs.field(factory=dict)
    """The names of the people and groups that may read a mailbox."""
    heir: str | None = None
    """The successor who may read all mailboxes until this leaver returns."""
    senders: set[str] = attrs.field(factory=set)
    """The names of the people and groups that may send as this person."""
    subscribers: dict[ModelMailbox, dict[str, bool | None]] = attrs.field(factory=dict)
    """Whether others want to be subscribed to a mailbox; None: a move or a merge may have lost their choice."""
    expunged: list[tuple[int, str, MailCopy]] = attrs.field(factory=list)
    """The day, the mailbox and the message of each deletion that can be undone."""

    @property
    def address(self) -> str:
        return self.addresses[0]

    @property
    def is_deleted(self) -> bool:
        return self.deleted_on is not None

    @property
    def can_sign_in(self) -> bool:
        return self.password is not None and not self.is_suspended and not self.is_deleted

    @property
    def is_sole_recipient(self) -> bool:
        """Whether its mail is stored and goes nowhere else. A list whose last member has left has no targets either."""
        return not self.is_list and not self.targets

    def list_copies(self) -> list[MailCopy]:
        contents = self.mail.list_contents()
        return sorted((name, number, tuple(sorted(flags))) for name in contents for _, number, flags in contents[name])

    def count_letters(self) -> Counter[int]:
        return Counter(number for _, number, _ in self.list_copies())

    def list_trash(self) -> set[int]:
        return {message.text_number for message in self.mail.mailboxes["Trash"].messages.values()}

    def find_uids(self, mailbox: str, number: int) -> list[int]:
        return [uid for uid, message in self.mail.mailboxes[mailbox].messages.items() if message.text_number == number]

    def add_copy(self, mailbox: str, number: int, flags: tuple[str, ...] = ()) -> None:
        self.mail.create(mailbox)
        self.mail.mailboxes[mailbox].add(number, flags)

    def expunge(self, mailbox: str, number: int, day: int) -> None:
        for uid in self.find_uids(mailbox, number):
            flags = self.mail.mailboxes[mailbox].messages.pop(uid).flags - {DELETED}
            self.expunged.append((day, mailbox, (mailbox, number, tuple(sorted(flags)))))

    def replace_copies(self, copies: list[MailCopy]) -> None:
        for mailbox in self.mail.mailboxes.values():
            mailbox.messages.clear()
        for copy in copies:
            self.add_copy(*copy)


@attrs.define(eq=False)
class Team:
    """A group."""

    name: str
    title: str
    members: set[str] = attrs.field(factory=set)
    is_from_directory: bool = False

    @property
    def address(self) -> str:
        return f"${self.title}@{DOMAIN}"


@attrs.define
class SystemModel:
    """All people and groups. What is gone for good is not here."""

    people: dict[str, Person] = attrs.field(factory=dict)
    teams: dict[str, Team] = attrs.field(factory=dict)
    day: int = 0
    home: str = "one"
    """The cell for new accounts."""
    delivered: Counter[int] = attrs.field(factory=Counter)
    """How many copies of each letter deliveries have stored."""
    sent_outside: Counter[int] = attrs.field(factory=Counter)
    recorded_holds: dict[str, str] = attrs.field(factory=dict)
    """The reason of each hold that was set, with the cell whose audit log has recorded it."""

    def list_present(self) -> list[Person]:
        return [person for person in self.people.values() if not person.is_deleted]

    def find_holder(self, address: str) -> Person | None:
        return next((person for person in self.list_present() if address in person.addresses), None)

    def find_recipient(self, address: str) -> Person | None:
        return self.find_holder(address) or (self.find_holder(CATCH_ALL) if address.endswith(DOMAIN) else None)

    def take_address(self, address: str) -> None:
        """A deleted person loses an address when somebody else gets it."""
        for person in self.people.values():
            if person.is_deleted and address in person.addresses:
                person.addresses.remove(address)
                person.has_lost_address = True

    def describe_routes(self, topic: str = "") -> Organisation:
        """Return the people as the model of routes knows them, with the filters that a letter's topic triggers."""
        accounts = {}
        for person in self.list_present():
            named = (sorted(self.teams[one].members) if one in self.teams else [one] for one in person.targets)
            targets = [f">{one}" if one == OUTSIDE else one for names in named for one in names]
            accounts[person.name] = Account(
                kind="list" if person.is_list else "person",
                state="left" if person.has_left else "active",
                targets=targets,
                keeps_copy=person.keeps_copy and not person.is_list,
                rules=[Rule("always", "fileinto", f"{person.name}/Archive")] * (person.filed_topic == topic),
            )
        return Organisation(accounts)

    def list_reached(self, person: Person) -> list[Person]:
        """Return a person, and all people to whom forwards lead from there."""
        names = dict.fromkeys([person.name, *self.describe_routes().list_reached(person.name)])
        return [self.people[name] for name in names]

    def deliver(self, address: str, number: int) -> bool:
        """Give a letter to all who must get it. Returns False if the sender must be told that nobody gets it."""
        if (recipient := self.find_recipient(address)) is None:
            return False
        routes = RouteModel(self.describe_routes(choose_topic(number)), Letter([recipient.name]), [recipient.name])
        for effect in {effect for _, effects in routes.list_duties() for effect in effects}:
            if is_outside(effect):
                self.sent_outside[number] += 1
            else:
                name, mailbox = effect.split("/")
                self.people[name].add_copy(mailbox, number)
                self.delivered[number] += 1
        return routes.is_accepted[recipient.name]

    def list_readable(self, reader: Person) -> list[tuple[Person, str]]:
        """Return the mailboxes of others that a person may read, each with its owner."""
        names = {reader.name, *(team.name for team in self.teams.values() if reader.name in team.members)}
        return [
            (owner, name)
            for owner in self.list_present()
            for name, mailbox in owner.mail.mailboxes.items()
            if owner is not reader and owner.cell == reader.cell
            if owner.heir == reader.name or names & owner.readers.get(mailbox, set())
        ]

    def list_represented(self, sender: Person) -> list[Person]:
        """Return the other people as whom a person has the right to send."""
        names = {sender.name, *(team.name for team in self.teams.values() if sender.name in team.members)}
        return [
            one for one in self.list_present() if one is not sender and one.cell == sender.cell and names & one.senders
        ]

    def doubt_subscriptions(self, person: Person) -> None:
        """Accept that the choices about a person's mailboxes, and her own, are lost if she leaves a database alone."""
        for owner in self.people.values():
            for choices in owner.subscribers.values():
                choices.update({name: None for name in choices if owner is person or name == person.name})

    def let_leave(self, person: Person) -> None:
        """A leaver loses app passwords, the forward to outside, rights in other accounts and local groups."""
        person.is_suspended = person.has_left = True
        person.app_passwords = {}
        person.targets = [target for target in person.targets if target != OUTSIDE]
        for other in self.people.values():
            for names in (other.senders, *other.readers.values()):
                names.discard(person.name)
        for team in self.teams.values():
            if not team.is_from_directory:
                team.members.discard(person.name)

    def separate_person(self, person: Person) -> None:
        """End all rights and memberships between a person and the others."""
        person.readers.clear()
        person.senders.clear()
        for other in self.people.values():
            for names in (other.senders, *other.readers.values()):
                names.discard(person.name)
        for team in self.teams.values():
            team.members.discard(person.name)

    def pass_days(self, days: int) -> None:
        """Remove for good what was deleted more than the grace period ago, except under a hold."""
        self.day += days
        for person in list(self.people.values()):
            if not person.is_held:
                person.expunged = [one for one in person.expunged if self.day - one[0] < GRACE_DAYS]
                if person.deleted_on is not None and self.day - person.deleted_on > GRACE_DAYS:
                    del self.people[person.name]
