"""Progress belongs to the source's mailbox: no change here, and no other source, brings mail twice or back."""

import json
import zlib

from sora.core.flags import SEEN
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.pull.pull_progress import MESSAGES_ENTRY, PROGRESS_ENTRY
from tests.unit.migration.pull.imap_service import ImapService, ServiceCase, make_mail


class ProgressTests(ServiceCase):
    """The source has two messages in INBOX and two in Work."""

    def setUp(self) -> None:
        super().setUp()
        self.service = ImapService(INBOX=[1, 2], Work=[1, 2])

    def rename(self, new: str) -> None:
        self.get_result(self.store.mailboxes.rename(self.account.id, "Work", new))

    def pull_one_more(self, **options: object) -> None:
        self.service.mail["Work"] |= make_mail("Work", [3])
        self.service.sent.clear()
        self.assertEqual((self.pull(self.service, **options).problems, len(self.service.sent)), ([], 1))

    def test_mail_of_several_sources_stays_deleted_unless_a_reimport_is_forced(self) -> None:
        sources = []
        for options in ({"user": "ann"}, {"user": "club"}, {"port": 1143}):
            sources.append((service := ImapService(), options))
            service.mail["INBOX"] = make_mail(str(options), [1, 2])
            self.assertEqual(self.pull(service, **options).messages, 2)
        self.empty_mailbox()
        for service, options in sources:
            self.assert_balance(self.pull(service, **options), source=2, left_out=2)
        self.assert_balance(self.pull(sources[0][0], again=True), source=2, here=2)

    def test_mail_of_two_mailboxes_that_are_mapped_to_one_stays_deleted(self) -> None:
        self.pull(self.service, renamed={"Work": "INBOX"})
        self.empty_mailbox()
        self.pull_one_more(renamed={"Work": "INBOX"})
        self.assertEqual(self.count_mail(), {"INBOX": 1})

    def test_renamed_mailbox_gets_new_mail_and_flags(self) -> None:
        self.pull(self.service)
        self.rename("Job")
        self.service.flags[1] = "\\Seen"
        self.pull_one_more()
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Job": 3})
        opened = self.get_result(self.store.mailboxes.open(self.account.id, "Job", claim_recent=False))
        self.assertEqual(list(opened.columns.flags), [SEEN, 0, 0])

    def test_new_mail_does_not_follow_its_mailbox_into_the_trash(self) -> None:
        self.pull(self.service)
        self.rename("Trash/Work")
        self.pull_one_more()
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Trash/Work": 2, "Work": 1})

    def test_deleted_mailbox_returns_only_with_new_mail(self) -> None:
        self.pull(self.service)
        self.get_result(self.store.mailboxes.delete(self.account.id, "Work", IMPORT_ACTOR))
        self.assert_balance(self.pull(self.service), source=4, here=2, left_out=2)
        self.pull_one_more()
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 1})

    def test_new_mapping_applies_only_to_new_mail(self) -> None:
        self.pull(self.service)
        self.pull_one_more(renamed={"Work": "Job"})
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 2, "Job": 1})

    def test_message_that_moves_between_merged_mailboxes_is_not_deleted(self) -> None:
        self.pull(self.service, renamed={"Work": "INBOX"})
        self.service.mail["INBOX"][3] = self.service.mail["Work"].pop(1)
        self.pull(self.service, renamed={"Work": "INBOX"}, delete=True)
        self.assertEqual(self.count_mail(), {"INBOX": 4})

    def test_mail_that_moves_there_keeps_its_old_copy_until_a_pull_deletes(self) -> None:
        self.pull(self.service)
        self.service.mail["Job"] = self.service.mail.pop("Work") | {3: self.service.mail["INBOX"].pop(1)}
        self.pull(self.service)
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 2, "Job": 3})
        self.service.mail["Job"][4] = self.service.mail["INBOX"].pop(2)
        self.assert_balance(self.pull(self.service, delete=True), source=4, here=4)
        self.assertEqual(self.count_mail(), {"Job": 4})

    def test_new_uidvalidity_there_copies_nothing_twice(self) -> None:
        self.pull(self.service)
        self.service.uid_validity += 1
        self.service.mail["Work"][1] = b"Subject: another\r\n\r\n"
        self.assertEqual(self.pull(self.service).messages, 1)

    def test_progress_in_the_annotations_of_version_1_1_stays_valid(self) -> None:
        self.pull(self.service, patterns=("Work",))
        self.store.sql("DELETE FROM import_progress")
        record = {"from": "ann at old.example", "mailbox": "Work", "uid_validity": 7, "uid_next": 3, "here": 3}
        values = {
            PROGRESS_ENTRY: json.dumps(record).encode(),
            MESSAGES_ENTRY: zlib.compress(b'[[1,1],[1,1],[0,0],[""]]'),
        }
        self.get_result(self.store.annotations.write(self.row("Work").id, self.account.id, values))
        self.empty_mailbox("Work")
        self.rename("Job")
        self.pull_one_more(patterns=("Work",))
        self.assertEqual((self.pull(self.service, patterns=("Work",)).messages, self.count_mail()), (0, {"Job": 1}))
