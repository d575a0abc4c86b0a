"""The base of the tests in which a firm's administrator looks after an account."""

from tests.unit.administration.operations.removal_case import RemovalCase


class FirmKeyCase(RemovalCase):
    def setUp(self) -> None:
        super().setUp()
        self.firm = self.key("firm", domain="firm.example")

    def list_actions(self, address: str) -> list[tuple[str, str]]:
        self.clock.advance(10)
        return [(one["action"], one["mailbox"]) for one in self.call_ok("GET", f"/audit?email={address}")["events"]]
