"""The base of tests that deliver to forwards and lists."""

from typing import Any

from sora.core.mailbox.quota import QuotaLimits
from sora.mail.delivery.forwards import ForwardRules
from sora.mail.delivery.list_expansion import ForwardingServices
from sora.mail.filtering.redirects import RedirectRules
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from tests.unit.mail.filtering.filing_case import ANN, FilingCase

BOB, INFO, TEAM, EVE = "b@example.org", "info@example.org", "team@example.org", "Eve@example.net"


class ForwardingCase(FilingCase):
    rules = ForwardRules()

    def setUp(self) -> None:
        super().setUp()
        self.ids = {ANN: self.owner} | {address: self.account(address) for address in (BOB, INFO, TEAM)}

    def make(self, **options: Any) -> None:
        store = self.store
        services = ForwardingServices(store.accounts, store.outbox, RedirectRules(store.scripts), self.rules)
        super().make(forwarding=services, **options)

    def make_target(self, address: str) -> ForwardTarget:
        found = self.successResultOf(self.store.accounts.locate_address(address))
        return ForwardTarget(address, found and found.permanent_id)

    def forward(self, address: str, *targets: str, **options: bool) -> None:
        row = ForwardRow(targets=tuple(self.make_target(one) for one in targets), **options)
        self.successResultOf(self.store.accounts.set_forward(self.ids[address], row))

    def limit(self, address: str, octets: int | None = 1) -> None:
        self.successResultOf(self.store.quotas.set_limits(self.ids[address], QuotaLimits(storage=octets)))

    def count(self, *addresses: str) -> list[int]:
        return [len(self.inbox(address)) for address in addresses]

    def list_queued(self) -> list[Any]:
        return list(self.successResultOf(self.store.outbox.list_messages()))

    def replace_account(self, address: str) -> None:
        """Delete an account, and give its address to a new one."""
        self.successResultOf(self.store.accounts.set_status(self.ids[address], AccountStatus.DELETED))
        self.successResultOf(self.store.accounts.release_addresses([address]))
        self.ids[address] = self.account(address)

    def rename_account(self, old: str, new: str) -> None:
        accounts, account = self.store.accounts, self.ids[old]
        for change, address in ((accounts.add_alias, new), (accounts.make_primary, new), (accounts.remove_alias, old)):
            self.successResultOf(change(account, address))
