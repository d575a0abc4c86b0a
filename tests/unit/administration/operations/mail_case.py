"""The base of the tests of operations on the mail of two accounts."""

from sora.storage.interfaces.model import FetchWant
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BOB = "/accounts/ann@example.org", "bob@example.org"


class MailApiTestCase(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in ("ann@example.org", BOB):
            self.call_ok("POST", "/accounts", {"email": address})

    def stored(self, address: str, mailbox: str = "INBOX") -> list[bytes]:
        """Return the messages of a mailbox as they are read."""
        account = self.successResultOf(self.store.accounts.read_account(address))
        box = self.successResultOf(self.store.mailboxes.find(account.id, mailbox))
        uids = range(1, box.uid_next)
        rows = self.successResultOf(self.store.messages.fetch(box.id, uids, FetchWant.BODY_REF))
        refs = [row.ref for row in rows if row.ref is not None]
        read = self.successResultOf(self.services.storage.bodies.read_bodies(refs))
        return [(row.trace or b"") + read[row.ref.id] for row in rows if row.ref is not None]  # type: ignore[operator]
