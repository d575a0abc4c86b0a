"""Tests of the move back to a Dovecot whose mail is no Maildir, so that the Maildir here is a copy."""

import shutil
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import succeed

from sora.core.mailbox.quota import QuotaLimits
from sora.mail.account_report import AccountReport
from sora.migration.dovecot.config import DovecotConfiguration, DovecotNamespaces, DovecotSection
from sora.migration.dovecot.doveadm import DovecotMailLocation
from sora.migration.dovecot.move_directions import MoveToDovecot, MoveTools, MoveToSora
from sora.migration.dovecot.moves import AccountMoves, MovePlan
from sora.migration.dovecot.routes import RouteComparison
from sora.migration.dovecot.scripts import DovecotScripts
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir.import_options import ImportOptions
from sora.migration.maildir.state_database import FILE_NAME, MaildirStateDatabase
from sora.migration.safe_files import PathUnreadable
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import ANN, AccountCase


class MoveBackTests(AccountCase):
    """Ann's message `One` was copied from Dovecot."""

    def setUp(self) -> None:
        super().setUp()
        self.made.add("", mail("One"), 1, "")
        self.import_maildir(preserve_uids=True)
        self.saved: list[tuple[str, bytes]] = []
        self.steps: list[str] = []
        self.location = DovecotMailLocation(str(self.made.path), None, is_copy=True)
        self.patch(DovecotScripts, "list_scripts", lambda _: {})
        self.patch(DovecotScripts, "find_active_path", lambda _: "")
        dovecot: Any = SimpleNamespace(
            find_mail_location=lambda *_, **__: self.location,
            list_sections=lambda _: [],
            ask_configuration=lambda *_: DovecotConfiguration(),
            find_namespaces=lambda *_: DovecotNamespaces(),
            ask_default_separator=lambda *_: "/",
            ask_quota_limits=lambda *_: {},
            list_own_mailboxes=lambda _: [],
            count_messages=lambda *_: {},
            count_mail=lambda _: (1, 1, 100),
            save_message=lambda _, mailbox, raw: self.saved.append((mailbox, raw)),
        )
        self.tools = MoveTools(
            run=self.make_run(),
            dovecot=dovecot,
            staging="",
            options=ImportOptions(size_max=100_000, preserve_uids=True, delete=True, is_part_of_move=True),
            report_step=lambda _, text: self.steps.append(text),
        )

    def fetch_late_mail(self) -> None:
        self.get_result(MoveToDovecot(self.tools, self.account, ANN, self.location).fetch_late_mail())

    def test_user_without_mail_gets_an_inbox_unless_earlier_runs_have_found_one(self) -> None:
        self.tools.dovecot.create_inbox = lambda _: self.made.mailbox("", 1_600_000_001, uid_next=1)
        shutil.rmtree(self.made.path)
        self.get_result(self.tools.copy_user(report := AccountReport(ANN, "")))
        self.assertEqual((report.problems, report.mailboxes), ([], 1))
        shutil.rmtree(self.made.path)
        self.failureResultOf(self.tools.copy_user(report), PathUnreadable)

    def test_note_on_a_refused_script_says_that_its_earlier_version_is_deleted(self) -> None:
        self.get_result(self.store.scripts.store_script(self.account.id, "rules", b"keep;", count_max=9))
        dovecot: Any = self.tools.dovecot
        dovecot.restore_copy = lambda *_: None
        dovecot.list_mailboxes = lambda _: ["INBOX"]
        self.patch(DovecotScripts, "replace_scripts", lambda *_: {"rules": "unknown capability"})
        move = MoveToDovecot(self.tools, self.account, ANN, self.location)
        self.get_result(move.prepare())
        self.assertEqual(self.get_result(move.finish()), [])
        self.assertRegex(self.steps[-1], "filter rules: it stays behind.*earlier version there is deleted: unknown")

    def test_private_marks_in_a_shared_namespace_stop_the_move_to_sora(self) -> None:
        self.patch(RouteComparison, "find_lost_rules", lambda _: succeed([]))
        dovecot: Any = self.tools.dovecot
        for location, mailbox, count in (
            ("INDEXPVT=~/x", "shared/bob", 1),
            ("INDEXPVT=~/x", "A", 0),
            ("", "shared/bob", 0),
        ):
            section = DovecotSection("namespace", "s", {"type": "shared", "prefix": "shared/", "location": location})
            dovecot.find_namespaces = lambda *_, one=section: DovecotNamespaces((one,))
            dovecot.list_mailboxes = lambda _, name=mailbox: [name]
            lost = self.get_result(MoveToSora(self.tools, self.account, ANN, self.location).find_lost_settings())
            self.assertEqual(["stay behind" in text and "seen_per_user" in text for text in lost], [True] * count)

    def copy_user(self) -> AccountReport:
        self.get_result(self.tools.copy_user(report := AccountReport(ANN, "")))
        return report

    def test_quota_that_differs_from_a_shared_one_of_dovecot_is_named_and_not_copied(self) -> None:
        self.patch(DovecotSurvey, "find_own_quota", lambda _: None)
        self.get_result(self.store.quotas.update_limits(self.account.id, {"storage": 1_000_000}))
        for storage, messages, there in (
            ([977, 9000], [], None),
            ([2000], [], "2,048,000 bytes"),
            ([977], [50], "1,000,448 bytes and 50 messages"),
            ([], [], "unlimited"),
        ):
            self.tools.dovecot.ask_quota_limits = {ANN: {"STORAGE": storage, "MESSAGE": messages}}.get
            expected = [f"Dovecot: the quota stays 1,000,000 bytes here, and is {there} there"] if there else []
            self.assertEqual([remark.partition(";")[0] for remark in self.copy_user().remarks], expected)

    def test_quota_of_dovecot_is_lost_only_if_neither_the_account_nor_its_domain_has_one(self) -> None:
        self.patch(DovecotSurvey, "find_own_quota", lambda _: None)
        self.tools.dovecot.ask_quota_limits = lambda *_: {"STORAGE": [2000], "MESSAGE": []}
        self.assertRegex("".join(self.copy_user().lost_settings), "quota stays unlimited here")
        self.get_result(self.store.quotas.update_limits(self.account.id, {"storage": 1_000_000}))
        self.assertEqual(self.copy_user().lost_settings, [])
        self.get_result(self.store.quotas.update_limits(self.account.id, {"storage": None}))
        self.get_result(self.store.quotas.set_domain_limits(ANN.rpartition("@")[2], QuotaLimits(storage=1_000_000)))
        self.assertEqual(self.copy_user().lost_settings, [])

    def test_own_quota_that_dovecot_has_rounded_is_the_same_one(self) -> None:
        self.get_result(self.store.quotas.update_limits(self.account.id, {"storage": 1_000_000}))
        self.tools.dovecot.ask_quota_limits = lambda *_: {"STORAGE": [977], "MESSAGE": []}
        self.assertEqual(self.copy_user().remarks, [])

    def test_messages_that_dsync_rewrites_after_the_switch_are_not_doubled(self) -> None:
        self.get_result(self.store.accounts.pause(self.account.id, 30))
        self.get_result(self.store.accounts.move_to_backend(self.account.id, "sora", is_served_here=True))
        self.made.add("", mail("Late"), 2, "")
        self.copy_user()
        for path in list(self.made.path.glob("[cn]??/*")):
            path.rename(path.with_name(f"9{path.name}"))
        self.made.add("", mail("Last"), 3, "")
        self.assertEqual((self.copy_user().messages, self.row().messages), (1, 3))

    def test_equal_messages_that_dsync_rewrites_with_other_uids_are_not_doubled(self) -> None:
        twins = [self.made.add("", mail("Twin"), uid, "") for uid in (2, 3)]
        self.copy_user()
        self.get_result(self.store.accounts.pause(self.account.id, 30))
        self.get_result(self.store.accounts.move_to_backend(self.account.id, "sora", is_served_here=True))
        for uid, path in enumerate(twins, 7):
            path.unlink()
            self.made.add("", mail("Twin"), uid, "")
        self.assertEqual((self.copy_user().messages, self.row().messages), (0, 3))

    def test_move_back_creates_no_second_folder_for_a_name_with_another_spelling(self) -> None:
        paths = (".Büro", ".B&APw-ro", ".Cafe&AwE-.Alt", ".R&D", ".a\\2fb", ".inbox.Old", ".INBOX")
        for number, path in enumerate(paths):
            self.made.mailbox(path, 1_600_000_002 + number, uid_next=1)
            self.made.add(path, mail(f"Number {number}"), 1, "")
        self.copy_user()
        self.assertEqual(self.export_maildir(returns=True, delete=True).messages, 0)
        self.assertTrue((self.made.path / ".Cafe&AwE-").is_dir())
        self.assertEqual((self.copy_user().messages, sum(self.count_mail().values())), (0, 8))

    def test_late_message_is_saved_in_dovecot_once(self) -> None:
        self.get_result(
            self.tools.run.make_appender().append(self.row().id, mail("Late"), account=self.account.id, address=ANN)
        )
        self.fetch_late_mail()
        self.fetch_late_mail()
        self.assertEqual(self.saved, [("INBOX", mail("Late"))])

    def test_message_that_a_killed_import_has_stored_is_not_saved_in_dovecot_again(self) -> None:
        self.made.add("", mail("Two"), 2, "")
        killing = self.patch(MaildirStateDatabase, "record_messages", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.import_maildir, preserve_uids=True)
        killing.restore()
        self.fetch_late_mail()
        self.assertEqual((self.row().messages, self.saved), (2, []))

    def test_move_without_the_record_of_the_import_is_refused_before_it_writes_a_second_file(self) -> None:
        self.get_result(self.store.accounts.pause(self.account.id, 30))
        self.get_result(self.store.accounts.move_to_backend(self.account.id, "sora", is_served_here=True))
        (self.made.path / FILE_NAME).unlink()
        move = AccountMoves(self.tools, MovePlan(backend="", to_dovecot=True, ignores_problems=True)).move_users([ANN])
        self.assertFalse(self.get_result(move))
        self.assertIn("the mail that Dovecot still has could be lost", self.steps[-1])
        self.assertEqual(len([*self.made.path.glob("cur/*"), *self.made.path.glob("new/*")]), 1)
