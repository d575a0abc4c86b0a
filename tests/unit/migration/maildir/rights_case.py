"""Imports access control lists, and reads the rights that result."""

from functools import partial
from typing import Any

from sora.core.mailbox.rights import RightsEdit, format_rights
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.unit.migration.maildir.account import AccountCase

BOB, CARL = "bob@example.org", "carl@example.org"


class RightsCase(AccountCase):
    """Bob and Carl have accounts too."""

    def setUp(self) -> None:
        super().setUp()
        for address in (BOB, CARL):
            self.get_result(self.store.accounts.create(address, "x", DEFAULT_MAILBOXES[:1]))
        self.bob = self.get_result(self.store.accounts.read_account(BOB))

    def grant_here(self, user: str, rights: str) -> None:
        change = partial(self.store.grants.change_rights, negative=False)
        self.get_result(change(self.row().id, user, RightsEdit.REPLACE, frozenset(rights)))

    def read_rights(self, owner: Any = None) -> dict[str, str]:
        inbox = self.get_result(self.store.mailboxes.find((owner or self.account).id, "INBOX"))
        entries = self.get_result(self.store.grants.read_acl_entries(inbox.id))
        return {"-" * entry.grant.negative + entry.identifier: format_rights(entry.grant.rights) for entry in entries}

    def import_list(self, *lines: str, **options: Any) -> dict[str, str]:
        (self.made.path / "dovecot-acl").write_text("".join(f"{line}\n" for line in lines))
        self.notes = " ".join(self.import_maildir(**{"is_part_of_move": True} | options).remarks)
        return self.read_rights()
