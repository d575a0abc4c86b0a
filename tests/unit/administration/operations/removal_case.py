"""The base of the tests that remove delivered mail."""

from typing import Any
from urllib.parse import quote

from sora.administration.caller import EnabledFeatures
from sora.mail.delivery.delivery_tracer import DeliveryTracer
from sora.storage.interfaces.model import Actor
from tests.unit.administration.operations.organisation_case import PeopleTestCase

ANN, BOB, BOSS, TEAM = (f"{name}@firm.example" for name in ("ann", "bob", "boss", "sales"))
LINKED, ZOE = "lin@linked.example", "zoe@other.example"
PARTNER, FORGER = "billing@xn--mller-kva.example", "x@forger.example"
SOUGHT = f"sender={quote('Billing <Billing@Müller.example>')}"
USER = Actor(None, "user", "imap", "")


class RemovalCase(PeopleTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.change_services(configured=EnabledFeatures((), {"shared_mailboxes": True}))
        self.services.deliverer._tracer = DeliveryTracer(self.store.deliveries, self.clock)
        self.ids = {one: self.call_ok("POST", "/accounts", {"email": one})["account_id"] for one in (ANN, BOB, BOSS)}
        self.ids |= {one: self.call_ok("POST", "/accounts", {"email": one})["account_id"] for one in (LINKED, ZOE)}

    def deliver(self, *recipients: str, sender: str = FORGER, subject: str = "Pay now", text: str = "x") -> None:
        message = f"From: {PARTNER}\r\nSubject: {subject}\r\nMessage-ID: <{text}@x>\r\n\r\n{text}\r\n"
        self.call_ok("POST", "/mail/deliver", {"recipients": recipients, "from": sender, "message": message})
        self.clock.advance(1)

    def preview(self, sought: str = SOUGHT, **given: Any) -> Any:
        return self.call_ok("GET", f"/messages/copies?{sought}", **given)

    def remove(self, copies: list[Any], sought: str = SOUGHT, **given: Any) -> Any:
        return self.call_ok("POST", f"/messages/remove?{sought}", {"copies": [one["id"] for one in copies]}, **given)

    def remove_all(self) -> str:
        return str(self.remove([one for group in self.preview()["groups"] for one in group["copies"]])["id"])

    def find_box(self, address: str, name: str = "INBOX") -> Any:
        return self.successResultOf(self.store.mailboxes.find(self.ids[address], name))

    def count(self, *addresses: str) -> list[int]:
        return [self.call_ok("GET", f"/accounts/{address}")["messages"] for address in addresses]

    def move(self, source: Any, target: Any) -> None:
        self.successResultOf(self.store.messages.move(source.id, [1], target.id, USER))
