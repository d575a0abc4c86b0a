"""The bases of tests that change Emails and mailboxes by JMAP."""

from typing import Any

from sora.core.mailbox.quota import QuotaLimits
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase
from tests.unit.servers.user_api.user_api_case import ANN


class ChangingTestCase(JmapTestCase):
    """A test that changes things."""

    def set(self, type: str = "Email", **arguments: Any) -> Any:
        """Return the answer of a /set."""
        return self.method(f"{type}/set", **arguments)

    def store_email(self, id: str = "", **more: str) -> str:
        """Store a message, and return its id."""
        self.upload(RAW.replace(b"<1@", b"<%b@" % (id or "1").encode()), **more)
        return self.emails()[0]

    def draft(self, **properties: Any) -> Any:
        """Create a draft, and return what the server says of it."""
        value = {"mailboxIds": {self.mailbox("drafts"): True}, "keywords": {"$draft": True}, **properties}
        answer = self.set(create={"k": value})
        self.assertIsNone(answer["notCreated"])
        return answer["created"]["k"]


class RefusalTestCase(ChangingTestCase):
    """A test that compares the account before and after a call."""

    def limit_messages(self, count: int) -> None:
        """Set the quota of messages."""
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(messages=count)))

    def show(self, id: str) -> Any:
        """Return the properties of an Email that can change."""
        return self.email(id, "mailboxIds", "keywords")

    def boxes(self) -> dict[str, Any]:
        """Return all mailboxes by their names."""
        return {box["name"]: box for box in self.method("Mailbox/get")["list"]}

    def create_box(self, name: str, **more: Any) -> str:
        """Create a mailbox and return its id."""
        return str(self.set("Mailbox", create={"k": {"name": name, **more}})["created"]["k"]["id"])

    def subscriptions(self) -> tuple[str, ...]:
        """Return the subscribed names, also those without a mailbox."""
        return self.successResultOf(self.store.mailboxes.read_listing(self.ids[ANN])).subscriptions
