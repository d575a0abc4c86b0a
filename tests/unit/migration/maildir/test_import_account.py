"""Tests of importing the ACL files of a Maildir."""

from sora.core.mailbox.rights import parse_rights
from tests.unit.migration.maildir.account import AccountCase


class AccessTests(AccountCase):
    """Rights of other users."""

    def setUp(self) -> None:
        super().setUp()
        self.get_result(self.store.accounts.create("bob@example.org", "x", []))
        self.made.mailbox(".Work", 9, uid_next=1)

    def rights(self) -> dict[str, frozenset[str]]:
        """Return who may do what in the mailbox."""
        entries = self.get_result(self.store.grants.read_acl_entries(self.row("Work").id))
        return {entry.identifier: entry.grant.rights for entry in entries}

    def test_maildir_import_skips_the_administrators_group_in_a_courier_acl_file(self) -> None:
        (self.made.path / ".Work" / "courierimapacl").write_text(
            "owner aceilrstwx\nadministrators aceilrstwx\ngroup=administrators aceilrstwx\nuser=bob lrs\n"
        )
        self.assertEqual(self.import_maildir().remarks, [])
        self.assertEqual(self.rights(), {"bob@example.org": parse_rights("lrs")})

    def test_dovecot_acl_takes_precedence_over_courier_acl(self) -> None:
        (self.made.path / ".Work" / "courierimapacl").write_text("user=bob lrs\n")
        (self.made.path / ".Work" / "dovecot-acl").write_text("user=bob l\n")
        self.import_maildir()
        self.assertEqual(self.rights(), {"bob@example.org": parse_rights("l")})
