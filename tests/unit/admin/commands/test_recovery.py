"""`sora-admin messages` and `sora-admin mailboxes`."""

import json

from sora.core.ids import MailboxId
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.model import Actor, NewMailbox
from tests.contract.mail import message, new_message
from tests.support.long import long_test
from tests.unit.admin.cli_case import USER, CliTestCase
from tests.unit.admin.client.caller_cases import RemoteCliTestCase, RunningServerTestCase

BY = Actor(None, "user@example.com", "imap", "s1")


class RecoveryTests(CliTestCase):
    """Restoring deleted messages, mailboxes and accounts."""

    partial_outcome = "incomplete (207)"

    def setUp(self) -> None:
        super().setUp()
        self.create()
        store = self.storage.store
        self.account = self.successResultOf(store.accounts.read_account(USER)).id
        self.inbox = self.successResultOf(store.mailboxes.find(self.account, "INBOX")).id
        self.work = self.create_mailbox("Work")

    def create_mailbox(self, name: str) -> MailboxId:
        return self.successResultOf(self.storage.store.mailboxes.create(self.account, NewMailbox(name))).id

    def deliver_and_expunge(self, mailbox: MailboxId, *subjects: str) -> None:
        """Deliver messages, and expunge them."""
        new = [new_message(mailbox, message(subject), flags=DELETED) for subject in subjects]
        self.successResultOf(self.storage.store.messages.insert(new))
        self.successResultOf(self.storage.store.messages.expunge(mailbox, None, BY))

    def delete(self, name: str) -> None:
        self.successResultOf(self.storage.store.mailboxes.delete(self.account, name, BY))

    def held(self, name: str) -> int:
        return self.successResultOf(self.storage.store.mailboxes.find(self.account, name)).messages

    def command(self, *arguments: str, code: int = 0) -> tuple[str, str]:
        result = self.admin(*arguments, "-c", str(self.config))
        self.assertEqual(result.exit_code, code, result.output)
        return result.stdout, result.stderr

    def test_cli_lists_deleted_messages_with_the_user_who_deleted_them(self) -> None:
        self.deliver_and_expunge(self.inbox, "Lunch", "\x1b[2JTricks")
        self.deliver_and_expunge(self.work, "Plan")
        out, _ = self.command("messages", "deleted", USER)
        self.assertIn("by user@example.com (imap s1), from Work: ", out)
        self.assertIn("ann other <ann@example.com>: lunch (", out)
        self.assertNotIn("\x1b", out)
        out, _ = self.command("messages", "deleted", USER, "--mailbox", "inbox", "--json")
        rows = [json.loads(line) for line in out.splitlines()]
        self.assertEqual([(row["id"], row["mailbox"]) for row in rows], [("1.2", "INBOX"), ("1.1", "INBOX")])
        self.assertEqual((rows[1]["deleted_by"], rows[1]["session"], rows[1]["subject"]), (BY.address, "s1", "lunch"))
        out, err = self.command("messages", "deleted", USER, "--limit", "1")
        self.assertEqual((len(out.splitlines()), "there are more" in err), (1, True))
        self.assertIn("is kept for 14d", self.command("messages", "deleted", USER, "--since", "2999-01-01")[1])

    def test_deleted_message_can_be_restored_to_its_mailbox_only_once(self) -> None:
        self.deliver_and_expunge(self.inbox, "Lunch", "Dinner")
        expected = "2 messages of INBOX: would be restored\n"
        self.assertEqual(self.command("messages", "restore", USER, "--mailbox", "INBOX", "--dry-run")[0], expected)
        self.assertEqual(self.held("INBOX"), 0)
        self.assertEqual(self.command("messages", "restore", USER, "1.2")[0], "1 message of INBOX: restored\n")
        out, err = self.command("messages", "restore", USER, "1.1", "1.2")
        self.assertEqual((out, "1 of them cannot be restored" in err), ("1 message of INBOX: restored\n", True))
        self.assertIn(self.partial_outcome, self.run_ok("audit", "--action", "messages restore", "--limit", "1"))
        self.assertEqual(self.held("INBOX"), 2)
        _, err = self.command("messages", "restore", USER, "--mailbox", "INBOX", code=1)
        self.assertIn("there is nothing to restore: deleted mail is kept for 14d, and can be restored once", err)
        self.assertEqual(self.held("INBOX"), 2)

    def test_deleted_mail_is_restored_to_inbox_only_if_its_mailbox_cannot_be_recreated(self) -> None:
        self.deliver_and_expunge(self.work, "Plan")
        self.delete("Work")
        out, _ = self.command("messages", "restore", USER, "--since", "1970-01-01", "--dry-run")
        self.assertEqual(out, "1 message of Work, which is made: would be restored\n")
        out, _ = self.command("messages", "restore", USER, "--since", "1970-01-01")
        self.assertEqual((out, self.held("Work")), ("1 message of Work, which was made: restored\n", 1))
        self.delete("Work")
        self.successResultOf(self.storage.store.quotas.update_limits(self.account, {"mailboxes": 2}))
        out, _ = self.command("messages", "restore", USER, "--mailbox", "Work")
        self.assertIn("1 message of Work into INBOX, because it cannot be made again (the quota of mailboxes", out)
        self.assertEqual(self.held("INBOX"), 1)

    def test_restore_command_puts_deleted_mail_into_the_requested_mailbox(self) -> None:
        self.deliver_and_expunge(self.inbox, "Lunch")
        self.deliver_and_expunge(self.work, "Plan")
        out, _ = self.command("messages", "restore", USER, "--since", "1970-01-01", "--into", "Back", "--json")
        parts = [json.loads(line) for line in out.splitlines()]
        self.assertEqual([(part["mailbox"], part["made"]) for part in parts], [("INBOX", True), ("Work", False)])
        self.assertEqual(self.held("Back"), 2)

    def test_cli_restores_no_deleted_messages_if_not_all_of_them_fit_in_the_quota(self) -> None:
        self.deliver_and_expunge(self.inbox, "Lunch", "Dinner")
        self.successResultOf(self.storage.store.quotas.update_limits(self.account, {"messages": 1}))
        _, err = self.command("messages", "restore", USER, "--mailbox", "INBOX", code=1)
        self.assertIn("there are 2 messages, but the quota has room for only 1", err)
        self.assertEqual(self.held("INBOX"), 0)

    def test_cli_refuses_to_restore_messages_without_a_valid_message_id_or_date(self) -> None:
        for arguments in ((), ("7",), ("1.x",), ("1.99999999999",), ("--since", "yesterday")):
            self.command("messages", "restore", USER, *arguments, code=2)
        self.assertIn("no account", self.command("messages", "restore", "b@example.com", "1.1", code=1)[1].lower())

    def test_cli_restores_a_deleted_mailbox_together_with_its_messages(self) -> None:
        self.deliver_and_expunge(self.work, "Earlier")
        new = [new_message(self.work, message("Plan"))]
        self.successResultOf(self.storage.store.messages.insert(new))
        self.delete("Work")
        self.create_mailbox("Work")
        self.clock.advance(60)
        self.delete("Work")
        out, _ = self.command("mailboxes", "deleted", USER, "--json")
        self.assertEqual([json.loads(line)["messages"] for line in out.splitlines()], [0, 1])
        self.assertIn("by user@example.com (imap s1): Work (1 messages", self.command("mailboxes", "deleted", USER)[0])
        out, err = self.command("mailboxes", "restore", USER, "Work")
        self.assertEqual(out, "0 messages of Work, which was made: restored\n")
        self.assertIn("there is another Work that was deleted at 1970-01-11 00:00: the same command", err)
        out, err = self.command("mailboxes", "restore", USER, "Work")
        self.assertEqual((out, err, self.held("Work")), ("1 message of Work: restored\n", "", 1))
        _, err = self.command("mailboxes", "restore", USER, "Work", code=1)
        self.assertIn("no deleted mailbox of this name can be restored: Work; deleted mail is kept for 14d", err)
        self.assertIn("nothing can be restored", self.command("mailboxes", "deleted", USER)[1])

    def test_admin_can_set_and_release_a_legal_hold_on_an_account(self) -> None:
        held = self.command("accounts", "hold", "--email", USER, "--reason", "case 12")[0]
        self.assertEqual(held, f"{USER} is on hold\n")
        self.assertIn(
            "on hold:    since 1970-01-11T00:00:00+00:00: case 12", self.command("accounts", "show", "--email", USER)[0]
        )
        self.assertIn("on hold", self.command("accounts", "list", "--held")[0])
        self.assertEqual(self.command("accounts", "unhold", "--email", USER)[0], f"{USER} is not on hold\n")
        self.assertNotIn("hold", self.command("accounts", "show", "--email", USER)[0])
        self.assertEqual(self.command("accounts", "list", "--held")[0], "")

    def test_cli_can_list_and_restore_a_deleted_account(self) -> None:
        self.create("b@example.com")
        self.command("accounts", "restore", "--email", USER, code=1)
        self.command("accounts", "delete", "--email", USER, "--yes")
        (line,) = self.command("accounts", "list", "--status", "deleted")[0].splitlines()
        self.assertTrue(line.startswith(USER))
        self.assertIn("deleted:    1970-01-11T00:00:00+00:00", self.command("accounts", "show", "--email", USER)[0])
        self.assertEqual(self.command("accounts", "restore", "--email", USER)[0], f"restored {USER}\n")
        self.assertEqual(self.command("accounts", "list", "--status", "deleted")[0], "")


@long_test
class RemoteRecoveryTests(RecoveryTests, RemoteCliTestCase):
    """Recovery commands through the HTTP API, whose records have the status of its answer."""

    partial_outcome = "ids=1:1,1:2 (200)"


@long_test
class RunningServerRecoveryTests(RecoveryTests, RunningServerTestCase):
    """Deleted mail, by way of the server."""
