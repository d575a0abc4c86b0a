"""The base of tests that send mail by JMAP."""

from typing import Any

from sora.storage.interfaces.outbox import OutgoingMessage
from tests.unit.servers.jmap.changing_case import ChangingTestCase
from tests.unit.servers.user_api.user_api_case import ANN

TO = "zoe@example.net"
HIDDEN = "hidden@example.com"


class SendingTestCase(ChangingTestCase):
    """A test that sends messages."""

    def make_draft(self, **properties: Any) -> str:
        """Return the id of a new draft."""
        people = {"from": [{"email": ANN}], "to": [{"name": "Zoe", "email": TO}], "bcc": [{"email": HIDDEN}]}
        text = {"bodyValues": {"1": {"value": "Hello"}}, "textBody": [{"partId": "1", "type": "text/plain"}]}
        return str(self.draft(subject="Hi", **{**people, **text, **properties})["id"])

    def submit(self, email: str | None = None, **arguments: Any) -> tuple[Any, Any]:
        """Return the responses of EmailSubmission/set and of the Email/set behind it. `x_` begins a property."""
        properties = {name[2:]: arguments.pop(name) for name in list(arguments) if name.startswith("x_")}
        value = {"identityId": self.identity, "emailId": email or self.make_draft(), **properties}
        given = {"accountId": self.account_id, "create": {"k": value}, **arguments}
        first, *others = self.post(["EmailSubmission/set", given, "c"])["methodResponses"]
        self.assertEqual((first[0], first[2]), ("EmailSubmission/set", "c"), first)
        self.assertEqual([(name, call) for name, _, call in others], [("Email/set", "c")] * len(others))
        return first[1], others[0][1] if others else None

    def refused(self, email: str | None = None, **arguments: Any) -> Any:
        """Return why a message was not sent."""
        answer, _ = self.submit(email, **arguments)
        self.assertIsNone(answer["created"])
        self.assertEqual(self.queue(), [])
        return answer["notCreated"]["k"]

    def queue(self) -> list[OutgoingMessage]:
        """Return the messages that wait for the relay."""
        return self.successResultOf(self.store.outbox.list_messages())

    def read(self, mail: OutgoingMessage) -> bytes:
        """Return what a recipient gets."""
        assert mail.body is not None
        found = self.successResultOf(self.jmap.bodies.read_bodies([mail.body]))[mail.body.id]
        assert isinstance(found, bytes)
        return mail.join_content(found)

    @property
    def identity(self) -> str:
        """The id of the first identity."""
        return str(self.method("Identity/get")["list"][0]["id"])

    def submission(self, id: str) -> Any:
        """Return a submission."""
        return self.method("EmailSubmission/get", ids=[id])["list"][0]
