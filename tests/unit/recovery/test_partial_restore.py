"""Tests of restoring some mailboxes or only the flags of an account, and of showing that first."""

from collections.abc import Awaitable, Sequence
from typing import Any

from twisted.trial import unittest

from sora import aio
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.mail.storing.append import Appender
from sora.recovery.errors import BackupFailed
from sora.recovery.restore import mailbox_pairs
from sora.recovery.restore.account_restore import AccountRestore, AccountWishes
from sora.recovery.restore.mail_restore import AccountRestoreResult, MailboxOutcome
from sora.storage.interfaces.model import FlagChange, MailboxRow, NewMailbox
from tests.contract.mail import message, new_message
from tests.support.blocking_store import BlockingStore
from tests.support.inline_threads import InlineThreads
from tests.unit.recovery.sample_accounts import ACTOR, ANN, DATE, HASH, describe, make_empty_store, make_id

MAIL = {
    "INBOX": [("a", 0, ()), ("b", FLAGGED, ("Due",)), ("c", DELETED, ())],
    "Work": [("d", 0, ()), ("e", SEEN, ()), ("a", 0, ())],
    "Work/May": [("f", 0, ())],
    "Workshop": [("g", 0, ())],
}


# Covers P18 of docs/develop/test-cases.md.
class PartialRestoreTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(mailbox_pairs, "PAGE", 2)
        self.reactor = InlineThreads()
        self.saved, self.bodies = make_empty_store(self.reactor, "other")
        self.live = BlockingStore(self.reactor)
        for store in (self.saved, self.live):
            boxes = [NewMailbox("INBOX"), NewMailbox("Away", "\\Trash")]
            self.account = self.wait(store.accounts.create(ANN, HASH, boxes, permanent_id=make_id(1)))
            for name, messages in MAIL.items():
                if name != "INBOX":
                    self.wait(store.mailboxes.create(self.account, NewMailbox(name)))
                box = self.wait(store.mailboxes.find(self.account, name)).id
                for word, flags, keywords in messages:
                    new = new_message(box, message(word), flags=flags, keywords=keywords, internal_date=DATE)
                    self.wait(store.messages.insert([new]))

    def wait[T](self, work: Awaitable[T]) -> T:
        return self.successResultOf(aio.start(work))

    def restore(self, *mailboxes: str, **wishes: Any) -> AccountRestoreResult:
        objects: Any = None
        appender = Appender(self.live.messages, self.live.mailboxes, objects=objects, background=describe)
        restore = AccountRestore(self.saved, self.bodies, self.live, appender, describe, lambda *_: None, skipped=0)
        outcome: list[Any] = []
        aio.start(restore.run_each([ANN], wishes=AccountWishes(mailboxes=mailboxes, **wishes))).addBoth(outcome.append)
        return outcome[0][0] if isinstance(outcome[0], list) else outcome[0].raiseException()

    def find(self, name: str) -> MailboxRow:
        return self.wait(self.live.mailboxes.find(self.account, name))

    def count_messages(self) -> dict[str, int]:
        rows = self.wait(self.live.mailboxes.read_listing(self.account)).mailboxes
        return {row.name: row.messages for row in rows if row.messages}

    def empty(self, *names: str) -> None:
        for name in names:
            self.wait(self.live.messages.remove(self.find(name).id, [1, 2, 3], ACTOR))

    def move(self, name: str, uid: int, target: str) -> None:
        self.wait(self.live.messages.move(self.find(name).id, [uid], self.find(target).id, ACTOR))

    def mark(self, name: str, flags: int, *keywords: str) -> None:
        change = FlagChange(tuple(range(1, 9)), FlagChangeMode.REPLACE, flags, keywords)
        self.wait(self.live.messages.store_flags(self.find(name).id, [change]))

    def read_flags(self, name: str) -> list[tuple[int, tuple[str, ...]]]:
        columns = self.wait(self.live.mailboxes.open(self.account, name, claim_recent=False)).columns
        return [(flags, columns.keywords.get(uid, ())) for uid, flags in zip(columns.uids, columns.flags, strict=True)]

    def test_only_the_named_mailbox_and_its_subfolders_are_restored_and_read(self) -> None:
        self.empty(*MAIL)
        refs, read = [], self.bodies.read_bodies
        self.patch(self.bodies, "read_bodies", lambda some: refs.extend(some) or read(some))
        self.restore("Work", "Work/May")
        self.assertEqual((self.count_messages(), len(refs)), ({"Work": 3, "Work/May": 1}, 4))

    def test_messages_return_with_the_marks_of_a_reader(self) -> None:
        live, saved = (
            self.wait(store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX")], permanent_id=make_id(2)))
            for store in (self.live, self.saved)
        )
        work, change = self.find("Work").id, FlagChange((3,), FlagChangeMode.ADD, SEEN, ())
        self.wait(self.saved.messages.store_flags(work, [change], reader=saved))
        self.empty("INBOX", "Work")
        self.restore("Work")
        columns = self.wait(self.live.mailboxes.open(self.account, "Work", claim_recent=False, reader=live)).columns
        self.assertEqual(list(columns.flags), [0, 0, SEEN])

    def test_mailbox_that_is_renamed_during_the_restore_gets_its_mail_under_the_new_name(self) -> None:
        self.empty("INBOX", "Workshop")
        read = self.bodies.read_bodies

        def rename_and_read(refs: Any) -> Any:
            renaming.restore()
            self.wait(self.live.mailboxes.rename(self.account, "Workshop", "Garage"))
            return read(refs)

        renaming = self.patch(self.bodies, "read_bodies", rename_and_read)
        self.restore()
        self.assertEqual(self.count_messages(), {"INBOX": 3, "Work": 3, "Work/May": 1, "Garage": 1})

    def test_messages_return_from_trash_and_other_moved_ones_are_named(self) -> None:
        self.move("Work", 1, "Away")
        self.move("Work", 2, "Workshop")
        # INBOX had its copy of this one already.
        self.empty("Work")
        result = self.restore("Work")
        self.assertEqual(result.mailboxes, [MailboxOutcome("Work", "Work", messages=2, elsewhere={"Workshop": 1})])
        self.assertEqual((result.present, self.restore("Work").messages), (2, 0))

    def test_mailbox_is_found_by_its_former_and_its_present_name(self) -> None:
        self.wait(self.live.mailboxes.rename(self.account, "Work", "Job"))
        for name in ("Work", "Job"):
            self.empty("Job/May")
            self.assertEqual(
                self.restore(name, dry_run=True).mailboxes, [MailboxOutcome("Work/May", "Job/May", False, 1)]
            )

    def test_lost_subfolder_returns_below_the_present_name_of_its_parent(self) -> None:
        self.wait(self.live.mailboxes.rename(self.account, "Work/May", "Elsewhere"))
        self.empty("Elsewhere")
        self.wait(self.live.mailboxes.delete(self.account, "Elsewhere", ACTOR))
        self.wait(self.live.mailboxes.rename(self.account, "Work", "Job"))
        self.restore("Job")
        self.assertEqual(self.find("Job/May").messages, 1)

    def test_mailbox_that_lies_in_trash_returns_under_its_former_name_once(self) -> None:
        self.wait(self.live.mailboxes.rename(self.account, "Work", "Away/Work"))
        self.assertEqual([self.restore(name).messages for name in ("Away/Work", "Work")], [4, 0])
        self.assertEqual((self.find("Work").messages, self.find("Work/May").messages), (3, 1))
        self.assertNotEqual(self.find("Work").uid_validity, self.find("Away/Work").uid_validity)

    def test_subfolder_of_trash_leaves_it_unless_trash_is_named(self) -> None:
        self.wait(self.saved.mailboxes.rename(self.account, "Workshop", "Away/Shop"))
        self.wait(self.live.mailboxes.delete(self.account, "Workshop", ACTOR))
        places = [self.restore(name, dry_run=True).mailboxes[0].into for name in ("Shop", "Away")]
        self.assertEqual(places, ["Shop", "Away/Shop"])

    def test_unknown_mailbox_is_refused_with_similar_names(self) -> None:
        error = self.assertRaises(BackupFailed, self.restore, "Wrok")
        self.assertEqual(str(error), "the saved state has no mailbox Wrok (similar names: Work)")

    def test_lost_account_is_created_neither_by_a_dry_run_nor_for_one_mailbox(self) -> None:
        self.live = BlockingStore(self.reactor)
        result = self.restore(dry_run=True)
        self.assertEqual((result.created, result.messages), (True, 8))
        self.assertIn("is gone", str(self.assertRaises(BackupFailed, self.restore, "Work")))
        self.assertIsNone(self.wait(self.live.accounts.find_account(make_id(1))))

    def test_dry_run_changes_nothing_and_foretells_the_result(self) -> None:
        self.empty("INBOX", "Work")
        self.wait(self.live.mailboxes.delete(self.account, "Workshop", ACTOR))
        self.wait(
            self.live.grants.change_rights(
                self.find("Work").id, "anyone", RightsEdit.ADD, parse_rights("lr"), negative=False
            )
        )
        preview = self.restore(dry_run=True)
        self.assertEqual((self.count_messages(), preview.messages, len(preview.problems)), ({"Work/May": 1}, 4, 1))
        result = self.restore()
        self.assertEqual((preview.mailboxes, preview.problems), (result.mailboxes, result.problems))

    def test_nothing_changes_if_the_preview_is_declined(self) -> None:
        async def decline(results: Sequence[AccountRestoreResult]) -> None:
            raise BackupFailed(str(results[0].flags_changed))

        self.mark("Work", SEEN)
        self.assertEqual(str(self.assertRaises(BackupFailed, self.restore, flags_only=True, approve=decline)), "2")
        self.assertEqual(self.find("Work").unseen, 0)

    def test_flags_return_except_deleted_and_later_messages_keep_theirs(self) -> None:
        self.wait(self.live.messages.insert([new_message(self.find("INBOX").id, message("later"))]))
        self.mark("INBOX", SEEN, "Done")
        self.empty("Workshop")
        before = self.find("INBOX").highest_modseq
        result = self.restore(flags_only=True)
        self.assertEqual(self.read_flags("INBOX"), [(0, ()), (FLAGGED, ("Due",)), (0, ()), (SEEN, ("Done",))])
        self.assertEqual((result.flags_changed, result.present, self.find("Workshop").messages), (3, 7, 0))
        self.assertGreater(self.find("INBOX").highest_modseq, before)
        self.assertFalse(self.restore(flags_only=True).has_changes)

    def test_moved_message_gets_its_flags_and_its_older_copy_in_another_mailbox_does_not(self) -> None:
        self.move("Work", 3, "Away")
        for name in ("Away", "INBOX"):
            self.mark(name, SEEN | DELETED)
        result = self.restore("Work", flags_only=True)
        self.assertEqual(result.mailboxes, [MailboxOutcome("Work", "Away", flags_changed=1)])
        self.assertEqual((self.read_flags("Away"), self.find("INBOX").unseen), ([(0, ())], 0))

    def test_message_that_returned_from_trash_gets_its_flags_rather_than_the_copy_there(self) -> None:
        self.move("Work", 1, "Away")
        self.restore("Work")
        for name in ("Away", "Work"):
            self.mark(name, SEEN)
        self.assertEqual(self.restore(flags_only=True).mailboxes, [MailboxOutcome("Work", "Work", flags_changed=2)])

    def test_restore_of_a_renamed_trash_doubles_nothing(self) -> None:
        for store in (self.saved, self.live):
            self.wait(store.mailboxes.rename(self.account, "Work", "Away/Work"))
        self.wait(self.live.mailboxes.rename(self.account, "Away", "Gone"))
        self.assertEqual(self.restore("Away").mailboxes, [])

    def test_restore_of_a_mailbox_adds_no_scripts(self) -> None:
        self.wait(self.saved.scripts.store_script(self.account, "main", b"keep;", count_max=9))
        self.restore("Work")
        self.assertEqual(self.wait(self.live.scripts.list_script_rows(self.account)), [])
