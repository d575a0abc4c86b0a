"""`sora-admin describe`."""

import json

from sora.core.ids import BodyId
from sora.mime.description import VERSION
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import new_body, new_message
from tests.unit.admin.cli_case import CliTestCase


class DescribeTests(CliTestCase):
    """Renewing the descriptions of stored messages."""

    def setUp(self) -> None:
        super().setUp()
        store = self.storage.store
        for number, name in enumerate(("ann", "ben")):
            account = self.successResultOf(store.accounts.create(f"{name}@example.org", "x", [NewMailbox("INBOX")]))
            inbox = self.successResultOf(store.mailboxes.find(account, "INBOX")).id
            bodies = [new_body(b"\r\n%d of %d\r\n" % (one, number), version=VERSION - 1) for one in range(2)]
            self.successResultOf(store.messages.insert([new_message(inbox, body=body) for body in bodies]))

    def test_admin_can_reparse_the_messages_of_one_account_or_all_accounts(self) -> None:
        self.assertEqual(
            self.run_ok("describe", "--account", "ben@example.org", "-c", str(self.config)), "2 descriptions renewed\n"
        )
        report = json.loads(self.run_ok("describe", "--all", "--json", "-c", str(self.config)))
        self.assertEqual(report, {"bodies": 2, "described": 2, "unread": 0})
        previews = [preview for (preview,) in self.storage.store.sql("SELECT preview FROM bodies")]
        self.assertCountEqual(previews, ["0 of 0", "1 of 0", "0 of 1", "1 of 1"])
        self.assertEqual(self.run_ok("describe", "--all", "-c", str(self.config)), "0 descriptions renewed\n")

    def test_reparse_command_reports_unreadable_bodies(self) -> None:
        self.successResultOf(self.storage.store.bodies.record_uploads([BodyId(1)]))
        result = self.admin("describe", "--all", "-c", str(self.config))
        self.assertEqual(result.exit_code, 1)
        self.assertIn("3 descriptions renewed, 1 could not be read", result.output)

    def test_cli_refuses_to_reparse_unless_either_one_account_or_all_accounts_are_selected(self) -> None:
        for wrong in ((), ("--all", "--account", "ann@example.org")):
            self.assertEqual(self.admin("describe", *wrong, "-c", str(self.config)).exit_code, 2)
        self.assertEqual(self.admin("describe", "--account", "x@example.org", "-c", str(self.config)).exit_code, 1)
