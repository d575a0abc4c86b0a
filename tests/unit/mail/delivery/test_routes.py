"""Tests of messages that reach an account by several routes: only its own stored copy excuses a delivery."""

from itertools import count

from sora.config.sharing import SharedMailboxesSection
from sora.core.rights import RightsEdit, parse_rights
from sora.storage.interfaces.model import NewMailbox
from tests.unit.mail.delivery.forwarding_case import BOB, INFO, ForwardingCase
from tests.unit.mail.filtering.filing_case import ANN

MINUTES = '"Other Users/b/Minutes"'
REQUIRE = 'require ["fileinto", "copy", "envelope", "subaddress", "reject", "vacation", "fcc", "editheader"];'


class RouteCase(ForwardingCase):
    """Everybody may file into Bob's mailbox Minutes."""

    sharing = SharedMailboxesSection(enabled=True)

    def setUp(self) -> None:
        super().setUp()
        self.numbers = count()
        minutes = self.successResultOf(self.store.mailboxes.create(self.ids[BOB], NewMailbox("Minutes"))).id
        for address in self.ids.keys() - {BOB}:
            self.successResultOf(
                self.store.grants.change_rights(
                    minutes, address, RightsEdit.REPLACE, parse_rights("lp"), negative=False
                )
            )

    def set_filter(self, address: str, text: str) -> None:
        scripts, account = self.store.scripts, self.ids[address]
        self.successResultOf(scripts.store_script(account, "mine", f"{REQUIRE} {text}".encode(), count_max=10))
        self.successResultOf(scripts.activate(account, "mine"))

    def make_letter(self) -> bytes:
        return f"From: eve@example.net\r\nTo: {ANN}\r\nMessage-ID: <{next(self.numbers)}@x>\r\n\r\ntext\r\n".encode()

    def count_copies(self) -> dict[str, int]:
        """Return the numbers of messages, by names such as `b/Minutes`."""
        return {
            f"{address.partition('@')[0]}/{row.name}": row.messages
            for address, account in self.ids.items()
            for row in self.successResultOf(self.store.mailboxes.read_listing(account)).mailboxes
            if row.messages
        }


class SharedMailboxTests(RouteCase):
    def test_members_copy_in_a_shared_mailbox_excuses_no_delivery_to_its_owner(self) -> None:
        self.forward(INFO, ANN, BOB, is_list=True)
        self.set_filter(ANN, f"fileinto :copy {MINUTES};")
        self.deliver(INFO, raw=self.make_letter())
        self.assertEqual(self.count_copies(), {"a/INBOX": 1, "b/INBOX": 1, "b/Minutes": 1})

    def test_owners_copy_excuses_no_delivery_to_a_member_who_files_into_his_mailbox(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        self.set_filter(ANN, f"fileinto :copy {MINUTES};")
        self.deliver(BOB, INFO, raw=self.make_letter())
        self.assertEqual(self.count_copies(), {"a/INBOX": 1, "b/INBOX": 1, "b/Minutes": 1})
