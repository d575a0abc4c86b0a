"""Tests of pulling an account: damaged and hidden messages, namespaces, views and their balance."""

from twisted.trial.unittest import SynchronousTestCase

from sora.mail.account_report import AccountReport
from sora.migration.pull import pull_account
from sora.migration.uid_conflicts import LATE_UID_GAP
from tests.unit.migration.maildir.account import ANN
from tests.unit.migration.pull.imap_service import OMIT, ImapService, ServiceCase, make_mail

NOTICE = b"From: Microsoft Exchange Server\r\nSubject: Retrieval using the IMAP4 protocol failed: 1\r\n\r\n"


class FailedMessageTests(ServiceCase):
    """Messages that cannot be copied at once."""

    def test_damaged_messages_are_named_and_retried_next_time(self) -> None:
        service = ImapService(INBOX=range(1, 7))
        faults = {1: "NO [UNAVAILABLE] damaged\x1b", 4: "* BYE failed", 5: OMIT}
        service.body_fault = faults.get
        named = [
            "INBOX, UID 1: old.example says: [UNAVAILABLE] damaged ",
            "INBOX, UID 4: old.example ended the connection: failed",
            "INBOX, UID 5: the server lists it, and does not send it",
        ]
        for messages in (3, 0):
            self.assert_balance(report := self.pull(service), source=6, here=3, missing=3)
            self.assertEqual((report.messages, report.problems, self.waits), (messages, named, []))
        del faults[1], faults[5], service.mail["INBOX"][4]
        self.assert_balance(self.pull(service), source=5, here=5)

    def test_many_damaged_messages_do_not_keep_the_later_ones_back(self) -> None:
        service = ImapService(INBOX=range(1, 41))
        service.body_fault = lambda uid: "* BYE" if uid < 39 else None
        self.assert_balance(self.pull(service), source=40, here=2, missing=38)

    def test_retried_message_gets_a_uid_above_those_of_the_other_server(self) -> None:
        service = ImapService(INBOX=range(1, 4))
        service.body_fault = {2: "NO damaged"}.get
        self.pull(service, preserve_uids=True)
        self.pull(ImapService(INBOX=range(1, 5)), preserve_uids=True)
        self.assertEqual(self.list_uids(), [1, 3, 4, 5 + LATE_UID_GAP])

    def test_large_message_is_fetched_after_the_size_limit_is_raised(self) -> None:
        service = ImapService(INBOX=[1])
        service.mail["INBOX"][1] = b"x" * 2_000
        self.assertIn("30 octets", self.pull(service, size_max=20).problems[0])
        self.assertEqual(service.sent, [])
        self.assertIn("2000 octets", self.pull(service).problems[0])
        self.assertEqual(self.pull(service, size_max=3_000).messages, 1)

    def test_only_the_message_whose_size_cannot_be_fetched_is_missing(self) -> None:
        service = ImapService(INBOX=[4, 5, 6])
        service.command_fault = lambda command: "NO unreadable" if "SIZE" in command and "5" in command else None
        self.assert_balance(self.pull(service), source=3, here=2, missing=1)

    def test_message_that_is_deleted_during_the_run_is_not_missing(self) -> None:
        service = ImapService(INBOX=[1, 2])

        def delete_second(uid: int) -> str | None:
            service.mail["INBOX"].pop(2, None)
            return OMIT if uid == 2 else None

        service.body_fault = delete_second
        self.assert_balance(self.pull(service), source=1, here=1)

    def assert_move_is_noticed(self, target: str) -> None:
        service = ImapService(INBOX=[1], Work=[1, 2])

        def move_second(command: str) -> None:
            if command == 'EXAMINE "Work"' and 2 in service.mail["Work"]:
                service.mail.setdefault(target, {})[2] = service.mail["Work"].pop(2)

        service.command_fault = move_second
        self.assertFalse(self.pull(service).open_balance().is_complete)
        self.assert_balance(self.pull(service), source=3, here=3)

    def test_copy_is_incomplete_if_mail_is_moved_to_a_finished_mailbox_during_the_run(self) -> None:
        self.assert_move_is_noticed("INBOX")

    def test_copy_is_incomplete_if_mail_is_moved_to_a_new_mailbox_during_the_run(self) -> None:
        self.assert_move_is_noticed("New")

    def test_pull_continues_after_a_mailbox_that_cannot_be_opened(self) -> None:
        service = ImapService(INBOX=[1], Work=[1])
        service.command_fault = {'EXAMINE "INBOX"': "* BYE"}.get
        self.assert_balance(self.pull(service), source=2, here=1, missing=1)

    def test_exchanges_notice_is_left_out_of_a_calendar_and_is_missing_mail_elsewhere(self) -> None:
        service = ImapService()
        service.mail = {"INBOX": {1: NOTICE, 2: b"Received: by x\r\n" + NOTICE}, "Kalender": {1: NOTICE}}
        self.assert_balance(self.pull(service), source=3, here=1, left_out=1, missing=1)


class HiddenMailTests(ServiceCase):
    """Servers that show only a part."""

    def test_counted_messages_are_missing_until_the_server_shows_them(self) -> None:
        service = ImapService(INBOX=range(1, 6))
        service.hidden = {1, 2}
        self.assert_balance(self.pull(service), source=5, here=3, missing=2)
        service.hidden = {4}
        self.assertEqual((self.pull(service, delete=True).deleted, self.count_mail()), (0, {"INBOX": 5}))

    def test_pull_reads_past_a_message_limit(self) -> None:
        for number, (more, refuses) in enumerate((("", False), ("", True), (" PARTIAL", True))):
            service = ImapService(INBOX=range(1, 90, 10))
            service.capabilities = f"MESSAGELIMIT=3 UIDONLY{more}"
            service.answers_max, service.window, service.refuses_more = 3, 6, refuses
            self.assert_balance(self.pull(service, f"user{number}"), source=9, here=9)
        self.assertEqual(self.waits, [])

    def test_full_mailbox_may_hide_mail_if_there_is_no_way_past_the_limit(self) -> None:
        service = ImapService(INBOX=range(1, 9), Small=[1])
        service.capabilities, service.answers_max, service.window = "MESSAGELIMIT=3", 3, 6
        report = self.pull(service)
        [remark] = report.remarks
        self.assertIn("INBOX: the server shows 6 messages, and may hide older ones", remark)
        self.assertFalse(report.open_balance().is_complete)

    def test_copy_stays_when_new_mail_pushes_its_message_beyond_the_limit(self) -> None:
        self.pull(ImapService(INBOX=[1, 2]))
        service = ImapService(INBOX=range(1, 6))
        service.capabilities, service.window = "MESSAGELIMIT=3", 3
        self.assertEqual((self.pull(service, delete=True).deleted, self.count_mail()), (0, {"INBOX": 5}))

    def test_server_that_lists_no_inbox_may_hide_mail(self) -> None:
        report = self.pull(ImapService(Work=[1]))
        self.assertFalse(report.open_balance().is_complete)
        self.assertIn("it may have more mail than was copied", report.problems[0])
        self.assertEqual(self.pull(ImapService(Work=[1]), patterns=("Work",)).problems, [])

    def test_dry_run_gives_the_balance_without_downloading(self) -> None:
        self.pull(ImapService(INBOX=[1]))
        service = ImapService(INBOX=[1, 2], Work=[1])
        self.assert_balance(report := self.pull(service, dry_run=True), source=3, here=1, missing=2)
        self.assertEqual(report.open_balance().verdict, "2 messages and 1 mailboxes exist only at the source.")
        self.assertEqual((service.sent, self.count_mail()), ([], {"INBOX": 1}))


class EmptySourceTests(ServiceCase):
    """Ann's INBOX and Work were copied, and the source then shows less."""

    def setUp(self) -> None:
        super().setUp()
        self.pull(ImapService(INBOX=[1, 2], Work=[1]))

    def assert_nothing_is_deleted(self, service: ImapService, cause: str, **options: bool) -> None:
        for _ in range(2):
            self.assertIn(cause, "".join(self.pull(service, delete=True, **options).problems))
            self.assertEqual(self.count_mail(), {"INBOX": 2, "Work": 1})

    def test_source_without_mailboxes_deletes_nothing(self) -> None:
        self.assert_nothing_is_deleted(ImapService(), "no mailbox of this user")

    def test_source_with_only_an_empty_inbox_deletes_nothing(self) -> None:
        self.assert_nothing_is_deleted(service := ImapService(INBOX=[]), "no longer has Work")
        service.uid_validity += 1
        self.assert_nothing_is_deleted(service, "no longer has INBOX, Work")

    def test_new_inbox_that_has_got_a_message_deletes_nothing(self) -> None:
        service = ImapService(INBOX=[7])
        service.uid_validity += 1
        self.assert_nothing_is_deleted(service, "a new INBOX for this user, and none of Work")
        self.assertEqual(self.pull(service).problems, [])

    def test_public_mail_is_no_sign_of_the_user(self) -> None:
        service = ImapService(**{"Public/News": [1]})
        service.namespaces = '(("" "/")) NIL (("Public/" "/"))'
        self.assert_nothing_is_deleted(service, "no mailbox of this user")
        self.assert_nothing_is_deleted(service, "shows no mail of this user", shared=True)
        self.assertEqual(self.pull(service, "administrator", shared=True).problems, [])

    def test_mailboxes_that_the_user_has_emptied_are_emptied_here(self) -> None:
        self.assert_balance(self.pull(ImapService(INBOX=[], Work=[]), delete=True))
        self.assertEqual(self.count_mail(), {})

    def test_problem_ends_when_the_copy_of_the_last_folder_is_emptied_here(self) -> None:
        self.empty_mailbox("Work")
        self.assert_balance(self.pull(ImapService(INBOX=[]), delete=True))

    def test_server_that_has_rebuilt_all_mailboxes_is_followed(self) -> None:
        service = ImapService(INBOX=[1, 2], Work=[1])
        service.uid_validity += 1
        self.assert_balance(self.pull(service, delete=True), source=3, here=3)


class MailboxChoiceTests(ServiceCase):
    """Which mailboxes are copied, and under which names."""

    def test_other_namespaces_are_named_and_copied_only_on_request(self) -> None:
        service = ImapService(**{name: [1] for name in ("INBOX", "INBOX.user", "user.bob", "News")})
        service.separator, service.namespaces = ".", '(("INBOX." ".")) (("user." ".")) (("" "."))'
        self.assert_balance(report := self.pull(service), source=4, here=2, left_out=2)
        self.assertEqual(report.open_balance().omissions[0].places, ["user/bob", "News"])
        self.assert_balance(self.pull(service, shared=True), source=4, here=4)
        self.assertEqual(self.pull(service, delete=True).deleted, 0)

    def test_views_bring_only_the_mail_that_no_other_mailbox_has(self) -> None:
        service = ImapService(All=[3], Stars=[4], INBOX=[1, 2])
        service.attributes = {"All": "\\All", "Stars": "\\Flagged"}
        service.mail["All"] |= service.mail["INBOX"]
        service.mail["Stars"] |= make_mail("All", [3])
        self.assert_balance(self.pull(service), source=7, here=4, left_out=3)
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Archive": 1, "Stars": 1})
        del service.mail["INBOX"][1]
        self.pull(service, delete=True)
        self.assertEqual(self.count_mail(), {"INBOX": 1, "Archive": 2, "Stars": 1})

    def test_changed_name_is_reported(self) -> None:
        service = ImapService(**{"INBOX": [], "a.b": [], "a.1/2": []})
        service.separator = "."
        self.assertEqual(self.pull(service).remarks, ["a.1/2: it is called a/1_2 here"])

    def test_two_mailboxes_whose_names_decode_the_same_are_merged(self) -> None:
        service = ImapService(**{"Caf&AOk-": [1, 2], "Café": [1, 2]})
        self.assertEqual(self.pull(service).messages, 4)
        self.assertEqual((self.pull(service).messages, self.count_mail()), (0, {"Café": 4}))


class RepeatedReportTests(SynchronousTestCase):
    """The output of a continuous pull."""

    def test_continuous_import_from_an_imap_server_reports_the_same_problem_only_once(self) -> None:
        told: list[list[str]] = []
        known: dict[str, list[str]] = {}
        for problems in ([], [], ["a"], ["a"], ["a", "b"], []):
            report = AccountReport(ANN, "there", problems=list(problems))
            pull_account._report_news(lambda one: told.append(one.problems), known, report)
        self.assertEqual(told, [[], ["a"], ["a", "b"]])
