"""The base of tests that change an account at random."""

import random
from collections.abc import Iterable
from typing import Any

from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.storage.interfaces.model import Actor, FlagChange
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN

HIDING_ACTIONS = ["hide", "hide", "show", "expunge"]


class RandomChanges(JmapTestCase):
    """A test in which mail programs and deliveries change the account."""

    actions = ["arrive", "arrive", "arrive", "flag", "flag", "move", "copy", "remove", "make", "drop"]

    def setUp(self) -> None:
        super().setUp()
        self.chance = random.Random(7)  # noqa: S311  no secret
        self.actor = Actor(self.ids[ANN], ANN, "imap", "s")
        self.count = 0

    def wait(self, work: Any) -> Any:
        return self.successResultOf(work)

    def names(self) -> list[str]:
        return [row.name for row in self.wait(self.store.mailboxes.read_listing(self.ids[ANN])).mailboxes]

    def change(self) -> None:
        """Do something at random, as another program would."""
        store, chance = self.store, self.chance
        name = chance.choice(self.names())
        uids = list(self.wait(store.mailboxes.open(self.ids[ANN], name, claim_recent=False)).columns.uids)
        some = sorted(chance.sample(uids, min(len(uids), chance.randint(1, 3))))
        self.act(chance.choice(self.actions), name, some)

    def act(self, action: str, name: str, some: list[int]) -> None:
        """Do something with a mailbox, or with some of its messages."""
        store, chance = self.store, self.chance
        row = self.wait(store.mailboxes.find(self.ids[ANN], name))
        other = self.wait(store.mailboxes.find(self.ids[ANN], chance.choice(self.names()))).id
        match action:
            case "arrive":
                self.count += 1
                reply = b"References: <%d@x>\r\n" % chance.randint(1, 9)
                self.upload(reply + RAW.replace(b"<1@", b"<%d@" % (self.count + 100)) + b"x" * self.count, name)
            case "flag" if some:
                how = chance.choice((FlagChangeMode.ADD, FlagChangeMode.REMOVE))
                self.wait(store.messages.store_flags(row.id, [FlagChange(tuple(some), how, SEEN, ("a",))]))
            case "hide" | "show" as which if some:
                how = FlagChangeMode.ADD if which == "hide" else FlagChangeMode.REMOVE
                self.wait(store.messages.store_flags(row.id, [FlagChange(tuple(some), how, DELETED, ())]))
            case "move" if some:
                self.wait(store.messages.move(row.id, some, other, self.actor))
            case "copy" if some:
                self.wait(store.messages.copy(row.id, some, other))
            case "remove" if some:
                self.wait(store.messages.remove(row.id, some, self.actor))
            case "expunge":
                self.wait(store.messages.expunge(row.id, None, self.actor))
            case "make":
                if len(self.names()) < 9:
                    self.count += 1
                    self.method("Mailbox/set", create={"k": {"name": f"new{self.count}"}})
            case "drop" if name.startswith("new"):
                self.wait(store.mailboxes.delete(self.ids[ANN], name, self.actor))

    def call_all(self, name: str, arguments: Iterable[dict[str, Any]]) -> list[Any]:
        """Return the results of several calls of a method. One request for all is much faster."""
        calls = [[name, {"accountId": self.account_id, **given}, "c"] for given in arguments]
        responses = self.post(*calls)["methodResponses"]
        self.assertEqual([answered for answered, _, _ in responses], [name] * len(calls), responses)
        return [result for _, result, _ in responses]

    def query_all(self, queries: Iterable[dict[str, Any]]) -> list[list[str]]:
        """Return the ids that each query finds."""
        return [result["ids"] for result in self.call_all("Email/query", queries)]
