"""The base of the tests of an account's access."""

from typing import Any

from sora.storage.interfaces.outbox import NewOutgoing, OutgoingReason
from tests.unit.administration.operations.organisation_case import PeopleTestCase

BOB, ANN, BOSS = "bob@one.example", "ann@one.example", "boss@one.example"
THIEF = "thief@elsewhere.example"
REDIRECT = f'redirect "{THIEF}";'


class AccessCase(PeopleTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (BOB, ANN, BOSS):
            self.call_ok("POST", "/accounts", {"email": address, "password": "a long password"})
        self.bob = self.successResultOf(self.store.accounts.read_account(BOB)).id

    def list_entries(self, kind: str, **given: Any) -> list[Any]:
        return [
            one for one in self.call_ok("GET", f"/accounts/{BOB}/access", **given)["entries"] if one["kind"] == kind
        ]

    def end(self, kind: str, id: str = "") -> Any:
        return self.call_ok("POST", f"/accounts/{BOB}/access/end", {"kind": kind, "id": id})

    def put_script(self, name: str, text: str, *, activate: bool = False) -> Any:
        path = f"/accounts/{BOB}/scripts/{name}?activate={str(activate).lower()}"
        answer = self.call("PUT", path, text.encode(), headers={"Content-Type": "application/sieve"})
        self.assertEqual(answer.status, 200, answer.body)
        return answer

    def share(self, owner: str, mailbox: str, identifier: str, rights: str = "read") -> Any:
        return self.call("PUT", f"/accounts/{owner}/mailboxes/{mailbox}/acl/{identifier}", {"rights": rights})

    def queue(self, reason: OutgoingReason) -> None:
        mail = NewOutgoing(account=self.bob, reason=reason, sender=BOB, recipient=THIEF, head=b"Subject: x\r\n\r\n")
        self.successResultOf(self.store.outbox.add([mail]))
