"""Progress belongs to the source's mailbox: no change here, and no other source, brings mail twice or back."""

import json
import zlib

from sora.core.mailbox.flags import SEEN
from sora.core.mailbox.quota import QuotaLimits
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

    def pull_as_version_1_1(self) -> None:
        self.pull(self.service, patterns=("Work",))
        self.store.sql("DELETE FROM import_progress")
        record = {"from": "ann at old.example", "mailbox": "Work", "uid_validity": 7, "uid_next": 3, "here": 3}
        values = {
            PROGRESS_ENTRY: json.dumps(record).encode(),
            MESSAGES_ENTRY: zlib.compress(b'[[1,1],[1,1],[0,0],[""]]'),
        }
        self.get_result(self.store.annotations.write(self.row("Work").id, self.account.id, values))

    def test_progress_of_version_1_1_follows_a_new_host_name(self) -> None:
        self.pull_as_version_1_1()
        self.get_result(self.store.messages.remove(self.row("Work").id, [1], IMPORT_ACTOR))
        self.assertEqual(self.pull(self.service, patterns=("Work",), host="new.example").messages, 0)

    def test_progress_in_the_annotations_of_version_1_1_stays_valid(self) -> None:
        self.pull_as_version_1_1()
        self.empty_mailbox("Work")
        self.rename("Job")
        self.pull_one_more(patterns=("Work",))
        self.assertEqual((self.pull(self.service, patterns=("Work",)).messages, self.count_mail()), (0, {"Job": 1}))

    def test_second_try_with_another_target_copies_a_deleted_mailbox_again(self) -> None:
        self.pull(self.service)
        self.get_result(self.store.mailboxes.delete(self.account.id, "Work", IMPORT_ACTOR))
        self.assertIn("2 messages left out (--force-reimport", self.pull(self.service).open_balance().verdict)
        self.assert_balance(self.pull(self.service, renamed={"Work": "Job"}), source=4, here=4)

    def test_progress_follows_the_source_to_a_new_host_name_and_back(self) -> None:
        self.pull(self.service)
        self.empty_mailbox()
        for host in ("new.example", "new.example", "old.example"):
            self.assert_balance(self.pull(self.service, host=host), source=4, here=2, left_out=2)

    def test_copy_of_the_source_that_has_got_other_mail_gets_its_own_progress(self) -> None:
        self.pull(self.service)
        self.pull(ImapService(INBOX=[1, 2, 3], Work=[1, 2]), host="new.example")
        self.service.mail["INBOX"] |= make_mail("other", [3])
        self.assertEqual([self.pull(self.service).messages for _ in range(2)], [1, 0])

    def test_other_user_with_equal_mail_gets_its_own_progress(self) -> None:
        self.pull(self.service)
        self.assertEqual(self.pull(ImapService(INBOX=[2]), "club", delete=True).deleted, 0)

    def use_prefix(self) -> None:
        self.service.namespaces, self.service.separator = '(("INBOX." ".")) NIL NIL', "."
        self.service.mail["INBOX.Work"] = self.service.mail.pop("Work")

    def test_prefix_of_the_namespace_is_removed(self) -> None:
        self.use_prefix()
        self.pull(self.service, patterns=("INBOX/Work",))
        self.assertEqual(self.count_mail(), {"Work": 2})

    def test_prefix_that_earlier_runs_have_kept_stays(self) -> None:
        self.use_prefix()
        self.pull(self.service, strip="")
        self.service.mail |= {name: make_mail(name, [3]) for name in ("INBOX.Work", "INBOX.Work.New")}
        self.pull(self.service)
        self.assertEqual(self.count_mail(), {"INBOX": 2, "INBOX/Work": 3, "INBOX/Work/New": 1})

    def test_mail_that_moves_there_needs_no_quota_for_two_copies(self) -> None:
        self.get_result(self.store.quotas.set_limits(self.account.id, QuotaLimits(messages=4)))
        self.pull(self.service)
        self.service.mail["Job"] = self.service.mail.pop("Work")
        self.assert_balance(self.pull(self.service), source=4, here=2, missing=2)
        self.assert_balance(self.pull(self.service, delete=True), source=4, here=4)
        self.service.mail["INBOX"][3] = self.service.mail["Job"].pop(1)
        self.assert_balance(self.pull(self.service, delete=True), source=4, here=4)

    def test_excluded_mailbox_is_neither_copied_nor_deleted(self) -> None:
        self.pull(self.service)
        self.service.mail["Work/New"] = self.service.mail.pop("Work")
        self.assert_balance(self.pull(self.service, excluded=("Work",), delete=True), source=4, here=2, left_out=2)
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 2})

    def test_mailbox_can_be_excluded_by_its_name_at_the_source(self) -> None:
        self.use_prefix()
        self.pull(self.service)
        self.service.mail["INBOX.Work.New"] = self.service.mail.pop("INBOX.Work")
        for pattern in ("INBOX/Work", "INBOX.Work", "Inbox/Work"):
            self.pull(self.service, excluded=(pattern,), delete=True)
            self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 2}, pattern)

    def test_filter_takes_brackets_as_text_and_as_a_set(self) -> None:
        self.service.mail["[Gmail]/Notes"] = make_mail("Notes", [1])
        self.pull(self.service, patterns=("[Gmail]/Notes", "[V-Z]*"))
        self.assertEqual(self.count_mail(), {"[Gmail]/Notes": 1, "Work": 2})

    def test_subscription_ends_with_that_of_the_source_only_if_it_answers(self) -> None:
        self.pull(self.service)
        self.service.unsubscribed = {"Work"}
        for fault in ("NO not now", None):
            self.service.command_fault = {'LSUB "" "*"': fault}.get
            self.pull(self.service)
            self.assertEqual(self.row("Work").subscribed, fault is not None)

    def test_subscription_that_was_ended_here_does_not_return(self) -> None:
        self.pull(self.service)
        self.get_result(self.store.mailboxes.unsubscribe(self.account.id, "Work"))
        self.pull(self.service)
        self.assertFalse(self.row("Work").subscribed)

    def test_verdict_names_what_exchange_hides(self) -> None:
        self.assertNotIn("slash", self.pull(self.service).open_balance().verdict)
        self.service.greeting = "The Microsoft Exchange IMAP4 service is ready."
        self.assert_balance(report := self.pull(self.service), source=4, here=4)
        self.assertIn("slash", report.open_balance().verdict)
