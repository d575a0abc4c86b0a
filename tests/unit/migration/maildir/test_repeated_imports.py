"""Repeated imports follow the folders and the settings of a Maildir, and spare what was made here."""

import shutil
from functools import partial
from typing import Any

from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import RightsEdit, format_rights
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.account_scripts import AccountScripts, read_account_scripts
from sora.migration.maildir import import_mailbox
from sora.migration.maildir.move_record import list_omitted_users
from sora.migration.maildir.scripts import ScriptListing, find_scripts, write_scripts
from sora.migration.maildir.state_database import FILE_NAME, remove_state
from sora.migration.settings_merge import SettingsMerge
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import ANN, AccountCase

BOB, CARL = "bob@example.org", "carl@example.org"
FORWARD = b'redirect "deputy@example.net";'


class RepeatedImportCase(AccountCase):
    """The first run has brought a forward, and a subscribed mailbox Work with two messages, which Bob may read."""

    def setUp(self) -> None:
        super().setUp()
        for address in (BOB, CARL):
            self.get_result(self.store.accounts.create(address, "x", DEFAULT_MAILBOXES[:1]))
        self.work, self.sieve = self.made.mailbox(".Work", 1_600_000_002, uid_next=3), self.made.path.parent / "ann"
        self.files = [self.made.add(".Work", mail(f"Work {uid}"), uid) for uid in (1, 2)]
        (self.work / "dovecot-acl").write_text(f"user={BOB} lr\n")
        (self.made.path / "subscriptions").write_text("INBOX\nWork\n")
        write_scripts(self.sieve, {"away": FORWARD}, "away")
        self.run_round()

    def run_round(self, **options: Any) -> AccountReport:
        report = self.import_maildir(**{"sieve_path": str(self.sieve)} | options)
        report.close_balance()
        return report

    def read_scripts(self) -> AccountScripts:
        return self.get_result(read_account_scripts(self.store, self.account.id))

    def read_rights(self, name: str = "Work") -> dict[str, str]:
        entries = self.get_result(self.store.grants.read_acl_entries(self.row(name).id))
        return {"-" * entry.grant.negative + entry.identifier: format_rights(entry.grant.rights) for entry in entries}


class SettingsTests(RepeatedImportCase):
    """Filters, rights and subscriptions."""

    def read_settings(self) -> tuple[str | None, dict[str, str], bool]:
        return self.read_scripts().active, self.read_rights(), self.row("Work").subscribed

    def end_all_there(self) -> None:
        for file in self.sieve.iterdir():
            file.unlink()
        (self.work / "dovecot-acl").write_text("")
        (self.made.path / "subscriptions").write_text("INBOX\n")

    def grant_here(self, user: str, rights: str) -> None:
        self.get_result(
            self.store.grants.change_rights(
                self.row("Work").id, user, RightsEdit.REPLACE, frozenset(rights), negative=False
            )
        )

    def write_script_here(self, name: str) -> None:
        self.get_result(self.store.scripts.store_script(self.account.id, name, b"keep;", count_max=9))
        self.get_result(self.store.scripts.activate(self.account.id, name))

    def test_settings_end_with_those_of_the_source_except_in_a_dry_run(self) -> None:
        self.end_all_there()
        (self.work / "courierimapacl").write_text(f"user={BOB} lr\n")
        self.run_round(dry_run=True)
        self.assertEqual(self.read_settings(), ("away", {BOB: "lr"}, True))
        self.made.path = self.made.path.rename(self.made.path.with_name("elsewhere"))
        self.run_round()
        self.assertEqual((self.read_settings(), self.read_scripts().texts), ((None, {}, False), {}))

    def test_settings_that_were_made_here_stay(self) -> None:
        self.grant_here(CARL, "l")
        self.write_script_here("own")
        self.assertIn("it stays 'own' here", self.run_round().remarks[0])
        self.end_all_there()
        self.run_round()
        self.assertEqual(self.read_settings(), ("own", {CARL: "l"}, False))

    def test_changes_here_stay_unless_a_reimport_is_forced(self) -> None:
        self.grant_here(BOB, "")
        self.write_script_here("away")
        self.get_result(self.store.mailboxes.unsubscribe(self.account.id, "Work"))
        self.assertRegex(self.run_round().open_balance().verdict, "1 filter scripts left out.*the rights")
        self.assertEqual((self.read_settings(), self.read_scripts().texts), (("away", {}, False), {"away": b"keep;"}))
        self.run_round(again=True)
        self.assertEqual(
            (self.read_settings(), self.read_scripts().texts), (("away", {BOB: "lr"}, True), {"away": FORWARD})
        )

    def test_nothing_ends_if_the_source_does_not_answer(self) -> None:
        for file in (self.work / "dovecot-acl", self.made.path / "subscriptions"):
            file.unlink()
            file.mkdir()
        for listing in (ScriptListing(has_answered=False), ScriptListing(unreadable={"away": "no access"})):
            self.assertIn("whether it is still active", self.run_round(sieve_path=None, scripts=listing).problems[-1])
            self.assertEqual(self.read_settings(), ("away", {BOB: "lr"}, True))

    def test_rights_stay_while_their_folder_cannot_be_read(self) -> None:
        self.work.symlink_to(self.work.rename(self.made.path.with_name("outside")))
        self.assertIn("links are not followed", self.run_round().problems[0])
        self.assertEqual(self.read_rights(), {BOB: "lr"})

    def test_settings_of_an_excluded_mailbox_stay(self) -> None:
        self.end_all_there()
        self.assert_balance(self.run_round(excluded=("Work",), delete=True), source=2, left_out=2)
        self.assertEqual(self.read_settings(), (None, {BOB: "lr"}, True))

    def test_outdated_script_does_not_run_in_place_of_an_invalid_one(self) -> None:
        write_scripts(self.sieve, {"away": b"nonsense;"}, "away")
        self.assertEqual((len(self.run_round().problems), self.read_scripts().active), (1, None))

    def test_right_that_a_killed_run_has_granted_ends_too(self) -> None:
        (self.work / "dovecot-acl").write_text(f"user={CARL} lr\n")
        write = SettingsMerge._write_record
        killing = self.patch(
            SettingsMerge, "_write_record", lambda merge: 1 / 0 if CARL in self.read_rights() else write(merge)
        )
        self.assertRaises(self.failureException, self.run_round)
        killing.restore()
        self.end_all_there()
        self.run_round()
        self.assertEqual(self.read_rights(), {})

    def test_users_own_entry_overrides_wider_ones_as_in_dovecot(self) -> None:
        for text, rights in (
            ("anyone lr\nuser=bob \n", {"anyone": "lr", f"-{BOB}": "lr"}),
            ("anyone lrw\nuser=bob l\n-user=bob i\n", {"anyone": "lrw", BOB: "l", f"-{BOB}": "rwi"}),
            ("# A comment\nanyone l\nuser=bob lr\nuser=carl lrw\n", {"anyone": "l", BOB: "lr", CARL: "lrw"}),
        ):
            (self.work / "dovecot-acl").write_text(text)
            self.assertEqual((self.run_round().remarks, self.read_rights()), ([], rights))

    def test_restriction_of_a_group_that_cannot_be_copied_gives_its_members_no_access(self) -> None:
        for text, rights, remark in (
            ("group=temps li", {"anyone": "l", BOB: "lr", f"-{BOB}": "i"}, "anyone does not get the rights"),
            ("group-override=temps", {}, "no one gets the rights"),
            ("group-override=masters lrw", {"anyone": "lr", BOB: "lr"}, "cannot have rights here"),
            ("-group=temps r", {"anyone": "l", BOB: "l"}, "no one gets the rights r until"),
        ):
            (self.work / "dovecot-acl").write_text(f"anyone lr\n{text}\nuser=bob lr\n")
            self.assertIn(remark, self.run_round().remarks[0])
            self.assertEqual(self.read_rights(), rights)

    def test_withheld_rights_arrive_once_the_denied_group_exists(self) -> None:
        (self.work / "dovecot-acl").write_text("anyone lr\n-group=temps r\n")
        self.run_round()
        self.get_result(self.store.grants.create_group("$temps@example.org"))
        self.assertEqual(self.run_round().remarks, [])
        self.assertEqual(self.read_rights(), {"anyone": "lr", "-$temps@example.org": "r"})

    def test_entries_of_courier_and_of_an_export_add_up(self) -> None:
        (self.work / "dovecot-acl").unlink()
        (self.work / "courierimapacl").write_text("anyone lr\nuser=bob i\n")
        self.run_round()
        self.export_maildir()
        self.run_round(again=True)
        self.assertEqual(self.read_rights(), {"anyone": "lr", BOB: "i"})

    def test_new_mailbox_does_not_inherit_imported_rights(self) -> None:
        self.made.mailbox(".Work.Private", 1_600_000_003, uid_next=1)
        self.run_round()
        self.assertEqual(self.read_rights("Work/Private"), {})

    def test_right_arrives_as_soon_as_its_account_exists(self) -> None:
        (self.work / "dovecot-acl").write_text("user=dora lr\n")
        self.assertIn("has no rights here", self.run_round().remarks[0])
        self.get_result(self.store.accounts.create("dora@example.org", "x", DEFAULT_MAILBOXES[:1]))
        self.assertEqual((self.run_round().remarks, self.read_rights()), ([], {"dora@example.org": "lr"}))

    def test_ended_settings_from_version_1_2_are_named_in_each_run(self) -> None:
        self.store.sql("DELETE FROM import_progress")
        self.end_all_there()
        for _ in range(2):
            self.assertRegex(" ".join(self.run_round().remarks), f"{BOB} has other rights.*stays 'away'")

    def run_round_after_the_move(self) -> str:
        self.get_result(self.store.accounts.pause(self.account.id, 30))
        self.get_result(self.store.accounts.move_to_backend(self.account.id, "sora", is_served_here=True))
        return " ".join(self.run_round(is_part_of_move=True).remarks)

    def test_filter_that_version_1_2_has_left_untranslated_is_translated_unless_it_was_changed(self) -> None:
        text = b'require "fileinto"; fileinto "INBOX.Work";'
        write_scripts(self.sieve, {"away": text, "own": text}, "away")
        for name, stored in (("away", text), ("own", text + b" stop;")):
            self.get_result(self.store.scripts.store_script(self.account.id, name, stored, count_max=9))
        self.assertIn("away.sieve: an earlier version had not translated it", self.run_round_after_the_move())
        self.assertEqual(self.read_scripts().texts, {"away": text.replace(b"INBOX.", b""), "own": text + b" stop;"})

    def test_right_that_version_1_2_has_passed_to_a_subfolder_is_named_after_the_move(self) -> None:
        self.made.mailbox(".Work.Secret", 1_600_000_003, uid_next=1)
        self.run_round()
        change = partial(self.store.grants.change_rights, negative=False)
        self.get_result(change(self.row("Work/Secret").id, BOB, RightsEdit.REPLACE, frozenset("lr")))
        self.assertEqual(self.run_round_after_the_move(), "")
        self.store.sql("DELETE FROM import_progress")
        self.assertRegex(
            self.run_round_after_the_move(), f"^Work/Secret: {BOB} has rights here, and none at the source"
        )

    def list_switch_problems(self) -> list[str]:
        return self.run_round(is_part_of_move=True, is_switching=True).problems

    def use_new_copy(self) -> None:
        remove_state(self.made.path / FILE_NAME)
        self.made.path = self.made.path.rename(self.made.path.with_name("later"))

    def assert_switch_waits_until_settings_end_here(self) -> None:
        self.assertEqual(self.run_round(is_part_of_move=True).problems, [])
        self.assertRegex(" ".join(self.list_switch_problems()), f"{BOB} has other rights.*stays 'away'")
        self.grant_here(BOB, "")
        self.get_result(self.store.scripts.activate(self.account.id, None))
        self.assertEqual(self.list_switch_problems(), [])

    def test_ended_settings_from_version_1_2_stop_the_switch(self) -> None:
        self.store.sql("DELETE FROM import_progress")
        self.end_all_there()
        self.assert_switch_waits_until_settings_end_here()

    def test_ended_settings_from_an_older_copy_stop_the_switch(self) -> None:
        self.end_all_there()
        self.use_new_copy()
        self.assert_switch_waits_until_settings_end_here()

    def test_outdated_script_from_an_older_copy_stops_the_switch(self) -> None:
        write_scripts(self.sieve, {"away": b"keep;"}, "away")
        self.use_new_copy()
        [problem] = self.list_switch_problems()
        self.assertIn("filter away: its text differs here", problem)

    def test_unchanged_settings_and_those_made_here_do_not_stop_the_switch(self) -> None:
        self.store.sql("DELETE FROM import_progress")
        self.assertEqual(self.list_switch_problems(), [])
        self.use_new_copy()
        self.grant_here(CARL, "l")
        for name in ("away", "own"):
            self.write_script_here(name)
            self.assertEqual(self.list_switch_problems(), [])

    def test_changed_settings_from_version_1_2_follow_the_source_of_a_move(self) -> None:
        self.store.sql("DELETE FROM import_progress")
        write_scripts(self.sieve, {"away": b"stop;"}, None)
        (self.work / "dovecot-acl").write_text(f"user={BOB} l\n")
        self.run_round(is_part_of_move=True)
        self.assertEqual(
            (self.read_scripts(), self.read_rights()), (AccountScripts({"away": b"stop;"}, None), {BOB: "l"})
        )

    def test_active_script_is_found_in_the_layouts_of_mail_in_a_box_and_iredmail(self) -> None:
        (self.sieve / ".dovecot.sieve").unlink()
        for link in (self.sieve.with_suffix(".sieve"), self.sieve / "dovecot.sieve"):
            link.symlink_to(self.sieve / "away.sieve")
            self.assertEqual((self.run_round().problems, self.read_scripts().active), ([], "away"))
            link.unlink()
        self.assertIn("no link marks a script as active", self.run_round().remarks[0])

    def test_export_names_a_forward_and_a_script_that_dovecot_cannot_run(self) -> None:
        self.assertNotRegex(" ".join(self.export_maildir(sieve_path=str(self.sieve)).remarks), "filter|forward")
        write_scripts(self.sieve, {"away": b'require ["copy", "mailboxid"]; keep;'}, "away")
        self.run_round()
        forward = ForwardRow(targets=(ForwardTarget("deputy@example.net"),))
        self.get_result(self.store.accounts.set_forward(self.account.id, forward))
        remarks = self.export_maildir(sieve_path=str(self.sieve)).remarks
        self.assertRegex(" ".join(remarks), "filter away: .* requires mailboxid forward: .* deputy@example.net")

    def test_export_translates_names_only_if_the_separator_is_named(self) -> None:
        self.made.mailbox(".Work.Acme", 1_600_000_003, uid_next=1)
        write_scripts(self.sieve, {"away": (text := b'require "fileinto"; fileinto "Work.Acme";')}, "away")
        self.run_round()
        self.assertIn("--sieve-separator", self.export_maildir(sieve_path=str(self.sieve)).remarks[-1])
        self.assertEqual(find_scripts(self.sieve).scripts[0].text, text.replace(b".", b"/"))
        self.export_maildir(sieve_path=str(self.sieve), sieve_separator=".")
        self.assertEqual(find_scripts(self.sieve).scripts[0].text, text)


class FolderTests(RepeatedImportCase):
    """Folders that vanish, and those that are no mailboxes of the user."""

    def test_vanished_folder_loses_only_imported_messages_and_rights(self) -> None:
        appender = self.make_run().make_appender()
        self.get_result(appender.append(self.row("Work").id, mail("Own"), account=self.account.id, address=ANN))
        shutil.rmtree(self.work)
        self.run_round(delete=True)
        self.assertEqual((self.count_mail(), self.read_rights()), ({"Work": 1}, {}))

    def test_delete_finds_what_has_vanished_before_an_earlier_run(self) -> None:
        self.files[0].unlink()
        self.patch(import_mailbox, "make_signature", lambda *_: "unchanged")
        self.assertEqual([self.run_round(delete=delete).deleted for delete in (False, True)], [0, 1])

    def test_moved_mail_needs_no_quota_for_two_copies(self) -> None:
        self.get_result(self.store.quotas.set_limits(self.account.id, QuotaLimits(messages=2)))
        self.files[0].rename(self.made.path / "cur" / self.files[0].name)
        self.assert_balance(self.run_round(delete=True), source=2, here=2)
        self.work.rename(self.work.with_name(".Job"))
        self.assert_balance(self.run_round(delete=True), source=2, here=2)
        self.assertEqual(self.count_mail(), {"INBOX": 1, "Job": 1})

    def test_no_run_after_the_switch_brings_back_a_mailbox_or_a_forward(self) -> None:
        self.run_round(is_part_of_move=True)
        for listed, omitted in (([BOB], [ANN]), ([ANN], [])):
            self.assertEqual(self.get_result(list_omitted_users(self.store.import_progress, listed)), omitted)
        self.get_result(self.store.accounts.pause(self.account.id, 30))
        self.get_result(self.store.accounts.move_to_backend(self.account.id, "", is_served_here=True))
        self.get_result(self.store.mailboxes.delete(self.account.id, "Work", IMPORT_ACTOR))
        self.get_result(self.store.scripts.activate(self.account.id, None))
        for is_part_of_move in (True, False):
            self.assert_balance(self.run_round(is_part_of_move=is_part_of_move), source=2, left_out=2)
        self.failureResultOf(self.store.mailboxes.find(self.account.id, "Work"))
        self.assertIsNone(self.read_scripts().active)

    def test_link_to_another_folder_is_a_second_view_also_for_filters(self) -> None:
        (self.made.path / ".Job").symlink_to(".Work")
        write_scripts(self.sieve, {"away": b'require "fileinto"; fileinto "Job";'}, "away")
        self.assert_balance(self.run_round(), source=2, here=2)
        self.assertIn(b'"Work"', self.read_scripts().texts["away"])

    def test_link_out_of_the_maildir_is_a_problem_unless_it_is_excluded(self) -> None:
        (self.made.path / ".Job").symlink_to(self.sieve)
        self.assertIn("links are not followed", self.run_round().problems[0])
        self.assert_balance(self.run_round(excluded=("Job",)), source=2, here=2)

    def test_maildirs_of_other_users_within_that_of_cpanel_are_left_out(self) -> None:
        for folder in ("example.org/bob", "carl", "carl/.Sent"):
            self.made.mailbox(folder, 1_600_000_003, uid_next=2)
            self.made.add(folder, mail(folder), 1)
        (self.made.path / ".bob@example_org").symlink_to("example.org/bob")
        self.assert_balance(report := self.run_round(), source=2, here=2)
        self.assertIn("2 mailboxes left out (the Maildir of another user", report.open_balance().verdict)


class FirstImportTests(AccountCase):
    """Maildirs that resemble others."""

    def test_nested_mailbox_with_the_name_of_a_domain_is_no_other_user(self) -> None:
        self.made.mailbox("amazon.de/2026", 1_600_000_003, uid_next=2)
        self.made.add("amazon.de/2026", mail("Order"), 1)
        self.assertEqual(self.import_maildir().messages, 1)

    def test_sent_stays_subscribed_although_dovecots_list_lacks_it(self) -> None:
        self.made.mailbox(".Sent", 1_600_000_003, uid_next=1)
        (self.made.path / "subscriptions").write_text("INBOX\n")
        self.import_maildir()
        self.assertEqual((self.row("Sent").subscribed, self.row("Junk").subscribed), (True, False))
