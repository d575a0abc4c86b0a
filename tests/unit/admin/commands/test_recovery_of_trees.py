"""`sora-admin mailboxes restore` finds a deleted tree by the name that its user knows."""

import json
from collections.abc import AsyncIterator

from sora import aio
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.mail.mailbox.mailbox_rules import find_or_create_mailbox
from sora.mail.mailbox.recovery import MailRecovery, RestoredPart
from sora.storage.interfaces.model import Actor, MailboxRow, NewMailbox
from tests.contract.mail import message, new_message
from tests.unit.admin.cli_case import USER, CliTestCase

BY = Actor(None, USER, "imap", "s1")
DAY = 86_400


async def collect(parts: AsyncIterator[RestoredPart]) -> list[RestoredPart]:
    return [part async for part in parts]


class DeletedTreeTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.create()
        self.store = self.storage.store
        self.account = self.successResultOf(self.store.accounts.read_account(USER)).id

    def make(self, name: str) -> MailboxRow:
        return self.successResultOf(
            aio.start(find_or_create_mailbox(self.store.mailboxes, self.account, NewMailbox(name)))
        )[0]

    def lose(self, *names: str) -> None:
        """Put one message into each mailbox, and delete them from the last to the first."""
        for name in names:
            self.successResultOf(self.store.messages.insert([new_message(self.make(name).id, message("one"))]))
        for name in reversed(names):
            self.clock.advance(1)
            self.successResultOf(self.store.mailboxes.delete(self.account, name, BY))

    def share(self, name: str) -> None:
        row = self.make(name)
        self.successResultOf(
            self.store.grants.change_rights(row.id, "anyone", RightsEdit.ADD, parse_rights("lr"), negative=False)
        )

    def count_messages(self) -> dict[str, int]:
        rows = self.successResultOf(self.store.mailboxes.read_listing(self.account)).mailboxes
        return {row.name: row.messages for row in rows if row.messages}

    def restore(self, *arguments: str, code: int = 0) -> str:
        result = self.admin("mailboxes", "restore", USER, *arguments, "-c", str(self.config))
        self.assertEqual(result.exit_code, code, result.output)
        return result.stdout + result.stderr

    def test_tree_deleted_from_trash_returns_under_its_former_name(self) -> None:
        self.lose("Trash/Plans", "Trash/Plans/2026", "Trash/Plans/2026/May", "Trash/Plans B")
        self.assertIn("1 message of Trash/Plans/2026/May into Plans/2026/May, which was made", self.restore("Plans"))
        self.assertEqual(self.count_messages(), {"Plans": 1, "Plans/2026": 1, "Plans/2026/May": 1})

    def test_mailbox_is_found_by_each_name_that_its_user_may_know(self) -> None:
        self.successResultOf(self.store.mailboxes.rename(self.account, "Trash", "Away"))
        for deleted, typed, expected in (
            ("Away/A", "A", "A"),
            ("Deleted Items/B", "B/", "B"),
            ("INBOX/Trash/C", "inbox/C", "INBOX/C"),
            ("Trash/Old/D", "D", "D"),
            ("Trash/E", "Work/E", "Work/E"),
            ("Trash/Trash/F", "Trash/Trash/F", "F"),
            ("Clients/G", "G", "Clients/G"),
            ("Trash/B\u00fcro", "Bu\u0308ro", "B\u00fcro"),
            ("Trash/\u00c9t\u00e9", "ete", "\u00c9t\u00e9"),
        ):
            self.lose(deleted)
            self.assertEqual(json.loads(self.restore(typed, "--json"))["into"], expected)

    def test_ambiguous_name_is_refused_with_the_candidates(self) -> None:
        self.lose("Trash/Home/Bills", "Trash/Work/Bills")
        self.assertIn("one of them: Trash/Home/Bills, Trash/Work/Bills", self.restore("Bills", code=1))
        self.assertIn("Trash/Home/Bills stays deleted", self.restore("Work/Bills"))
        self.assertEqual(self.count_messages(), {"Work/Bills": 1})

    def test_unknown_name_is_refused_with_a_hint(self) -> None:
        self.lose("Trash/Plans 2")
        self.make("Trash/Bills")
        output = self.restore("Plans", "Bills", "Work", code=1)
        self.assertIn("Work (deleted last: Trash/Plans 2)", output)
        self.assertIn("Bills (Trash/Bills is not deleted)", output)
        self.assertIn("Plans (similar names: Trash/Plans 2)", output)

    def test_subfolders_deleted_at_other_times_stay_deleted_and_are_named(self) -> None:
        self.lose("Plans/Old", "Trash/Plans/Older")
        self.clock.advance(DAY)
        self.lose("Trash/Plans", "Trash/Plans/New")
        self.lose("Trash/Plans/Later")
        output = self.restore("Plans")
        self.assertEqual(self.count_messages(), {"Plans": 1, "Plans/New": 1})
        for name in ("Plans/Old", "Trash/Plans/Older", "Trash/Plans/Later"):
            self.assertIn(f": {name} stays deleted", output)

    def test_subfolders_of_an_earlier_mailbox_of_the_same_name_stay_with_it(self) -> None:
        self.lose("Trash/Plans", "Trash/Plans/First")
        self.lose("Trash/Plans", "Trash/Plans/Second")
        self.restore("Plans")
        self.restore("Plans", "--into", "Earlier")
        self.assertEqual(self.count_messages(), {"Plans": 1, "Plans/Second": 1, "Earlier": 1, "Earlier/First": 1})

    def test_children_return_by_the_name_of_a_parent_that_was_not_deleted(self) -> None:
        self.lose("Trash/Plans/A", "Trash/Plans/B")
        self.restore("Trash", code=1)
        self.restore("Plans")
        self.assertEqual(self.count_messages(), {"Plans/A": 1, "Plans/B": 1})

    def test_command_may_name_the_subfolders_too(self) -> None:
        self.lose("Trash/Plans", "Trash/Plans/A", "Trash/Plans/B")
        self.restore("Plans/A", "Plans", "Trash/Plans/B")
        self.assertEqual(self.count_messages(), {"Plans": 1, "Plans/A": 1, "Plans/B": 1})

    def test_restored_mail_gets_no_readers_from_a_parent_or_a_newer_mailbox(self) -> None:
        self.lose("Trash/Plans", "Trash/Plans/A", "Trash/Plans/B")
        self.make("Plans/B")
        self.share("Plans")
        self.restore("Plans")
        self.assertEqual(self.count_messages(), {"Plans (restored)": 1, "Plans/A": 1, "Plans/B": 1})
        self.assertEqual(self.successResultOf(self.store.grants.read_acl_entries(self.make("Plans/A").id)), [])

    def test_shared_mailbox_gets_the_mail_if_the_operator_names_it(self) -> None:
        self.lose("Plans")
        self.share("Team")
        self.restore("Plans", "--into", "Team")
        self.assertEqual(self.count_messages(), {"Team": 1})

    def test_deleted_messages_do_not_return_into_a_shared_mailbox_that_has_taken_the_name(self) -> None:
        self.lose("Plans")
        self.share("Plans")
        [part] = self.successResultOf(collect(MailRecovery(self.store).restore(self.account)))
        self.assertEqual((part.into, part.messages), ("Plans (restored)", 1))

    def test_nothing_returns_unless_the_quota_has_room_for_the_whole_tree(self) -> None:
        self.lose("Plans", "Plans/A")
        self.successResultOf(self.store.quotas.update_limits(self.account, {"messages": 1}))
        self.assertIn("there are 2 messages", self.restore("Plans", code=1))
        self.assertEqual(self.count_messages(), {})

    def test_whole_name_comes_before_the_name_without_trash_and_that_before_the_last_part(self) -> None:
        self.lose("Plans", "Trash/Plans", "Work/Plans")
        order = [json.loads(self.restore("Plans", "--json").splitlines()[0])["mailbox"] for _ in range(3)]
        self.assertEqual(order, ["Plans", "Trash/Plans", "Work/Plans"])

    def test_longer_path_finds_no_mailbox_outside_trash(self) -> None:
        self.lose("Plans")
        self.assertIn("similar names: Plans", self.restore("Work/Plans", code=1))

    def test_later_one_of_two_subfolders_with_the_same_name_returns(self) -> None:
        self.make("Plans/A")
        self.successResultOf(self.store.mailboxes.delete(self.account, "Plans/A", BY))
        self.lose("Plans", "Plans/A")
        self.restore("Plans")
        self.assertEqual(self.count_messages(), {"Plans": 1, "Plans/A": 1})

    def test_mailbox_that_returns_for_its_messages_inherits_no_rights(self) -> None:
        self.lose("Plans/A")
        self.share("Plans")
        self.admin("messages", "restore", USER, "--mailbox", "Plans/A", "-c", str(self.config))
        row = self.make("Plans/A")
        self.assertEqual((row.messages, self.successResultOf(self.store.grants.read_acl_entries(row.id))), (1, []))
