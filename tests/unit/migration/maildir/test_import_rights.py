"""An import gives nobody more rights than the source gives."""

import sqlite3
from contextlib import closing
from types import SimpleNamespace
from typing import Any

from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.migration.dovecot.doveadm import DovecotMailLocation
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir import import_account
from sora.migration.maildir.import_options import ImportOptions
from sora.migration.maildir.move_record import DovecotMoveRecord, write_move_record
from sora.migration.maildir.state_database import FILE_NAME
from sora.storage.interfaces.accounts import AccountStatus
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import ANN
from tests.unit.migration.maildir.rights_case import BOB, CARL, RightsCase

LEA = "lea@example.org"


class NameTests(RightsCase):
    """Lea's address is an alias of Bob."""

    def setUp(self) -> None:
        super().setUp()
        self.get_result(self.store.accounts.add_alias(self.bob.id, LEA))

    def copy_bob_from(self, user: str) -> None:
        self.get_result(write_move_record(self.store.import_progress, self.bob.id, DovecotMoveRecord(user, "")))

    def test_right_of_an_alias_is_named_and_not_granted(self) -> None:
        for is_move in (False, True):
            self.assertEqual(self.import_list(f"user={LEA} lr", is_part_of_move=is_move), {})
            self.assertIn(f"the rights of '{LEA}' (lr) are not copied", self.notes)

    def test_right_of_a_deleted_account_whose_address_was_passed_on_is_named_and_stops_nothing(self) -> None:
        self.get_result(self.store.accounts.remove_alias(self.bob.id, LEA))
        lea = self.get_result(self.store.accounts.create(LEA, "x", DEFAULT_MAILBOXES))
        self.get_result(self.store.accounts.set_status(lea, AccountStatus.DELETED))
        self.get_result(self.store.accounts.release_addresses([LEA]))
        self.get_result(self.store.accounts.add_alias(self.bob.id, LEA))
        self.assertEqual(self.import_list(f"user={LEA} lr", f"user={CARL} l"), {CARL: "l"})
        self.assertIn("its user has left", self.notes)

    def test_alias_neither_widens_nor_prolongs_the_right_of_its_account(self) -> None:
        self.assertEqual(self.import_list(f"user={BOB} l", f"user={LEA} lr"), {BOB: "l"})
        self.assertEqual(self.import_list(f"user={LEA} lr"), {})

    def test_only_the_name_from_which_an_account_is_moved_counts(self) -> None:
        self.copy_bob_from(LEA)
        self.assertEqual(self.import_list(f"user={LEA} l", f"user={BOB} lr"), {BOB: "l"})

    def test_alias_counts_if_the_same_command_copies_its_user_later(self) -> None:
        self.assertEqual(self.import_list(f"user={LEA} lr", copied_users=frozenset({ANN, LEA})), {BOB: "lr"})

    def test_name_that_has_counted_keeps_counting_for_the_same_account(self) -> None:
        self.import_list(f"user={LEA} lr", copied_users=frozenset({LEA}))
        self.assertEqual(self.import_list(f"user={LEA} lrs"), {BOB: "lrs"})
        self.get_result(self.store.accounts.remove_alias(self.bob.id, LEA))
        self.get_result(self.store.accounts.add_alias(self.get_result(self.store.accounts.read_account(CARL)).id, LEA))
        self.assertEqual(self.import_list(f"user={LEA} lrs"), {})

    def test_denials_under_all_names_add_up(self) -> None:
        rights = self.import_list("anyone lrs", f"-user={BOB} r", f"-user={LEA} s")
        self.assertEqual(rights, {"anyone": "lrs", f"-{BOB}": "rs"})

    def test_line_in_an_alias_domain_denies_but_does_not_replace_that_in_the_main_domain(self) -> None:
        self.get_result(self.store.domains.add_alias_domain("example.net", "example.org"))
        self.assertEqual(self.import_list("-user=bob@example.net r"), {f"-{BOB}": "r"})
        self.assertEqual(self.import_list(f"user={BOB} l", "user=bob@example.net lr"), {BOB: "l"})

    def test_name_counts_only_in_the_form_that_dovecot_uses(self) -> None:
        for normalize, working in ((str.lower, BOB), (lambda name: name.lower().partition("@")[0], "bob")):
            dovecot: Any = SimpleNamespace(ask_user_name=normalize)
            survey = DovecotSurvey(dovecot, ANN, DovecotMailLocation("", None, user_fields={"user": normalize(ANN)}))
            for name in (BOB, "bob", "Bob", "Bob@example.org"):
                rights = self.import_list(f"user={name} lr", f"-user={name} w", is_user_name=survey.is_user_name)
                self.assertEqual(rights, {f"-{BOB}": "w"} | ({BOB: "lr"} if name == working else {}), name)
                self.assertEqual("do not work in Dovecot" in self.notes, name != working)


class UnrecordedRunTests(RightsCase):
    """Version 1.2 has imported the Maildir."""

    def test_missing_right_is_named_while_changed_rights_and_denials_follow(self) -> None:
        self.import_list(f"user={BOB} lr", f"user={CARL} lr")
        self.store.sql("DELETE FROM import_progress")
        self.grant_here(BOB, "")
        for _ in range(2):
            rights = self.import_list(f"user={BOB} lr", f"user={CARL} l", f"-user={CARL} w")
            self.assertEqual(rights, {CARL: "l", f"-{CARL}": "w"})
            self.assertIn(f"{BOB} has other rights here (none) than there (lr)", self.notes)


class MergeTests(RightsCase):
    """Carl may read the INBOX of Ann, who was exported."""

    def setUp(self) -> None:
        super().setUp()
        self.deliver(self.account)
        self.grant_here(CARL, "lr")
        self.export_maildir()
        (self.made.path / "maildirsize").write_text("900000S\n")

    def deliver(self, account: Any) -> None:
        inbox, appender = (
            self.get_result(self.store.mailboxes.find(account.id, "INBOX")),
            self.make_run().make_appender(),
        )
        self.get_result(appender.append(inbox.id, mail(account.address), account=account.id, address=account.address))

    def import_into_bob(self, **options: Any) -> tuple[dict[str, str], int | None]:
        report = AccountReport(BOB, str(self.made.path))
        self.get_result(
            import_account.import_maildir(self.make_run(), ImportOptions(size_max=9_999, **options), report)
        )
        self.notes = " ".join(report.remarks)
        return self.read_rights(self.bob), self.get_result(
            self.store.quotas.read_account_usage(self.bob.id)
        ).limits.storage

    def test_receiver_with_mail_gets_no_rights_and_no_quota_in_any_run(self) -> None:
        self.deliver(self.bob)
        for options in ({}, {"again": True}, {"clean": True}, {}):
            self.assertEqual(self.import_into_bob(**options), ({}, None), options)
            self.assertIn("the rights of others are not copied", self.notes)
        self.assertIn("the quota is not copied", self.notes)

    def test_export_of_version_1_3_is_recognised(self) -> None:
        with closing(sqlite3.connect(self.made.path / FILE_NAME)) as database, database:
            database.execute("DELETE FROM facts WHERE name = 'exporter'")
        self.deliver(self.bob)
        self.assertEqual(self.import_into_bob(), ({}, None))

    def test_empty_receiver_gets_rights_that_later_only_shrink(self) -> None:
        self.assertEqual(self.import_into_bob(), ({CARL: "lr"}, 900_000))
        self.deliver(self.bob)
        self.assertEqual((self.import_into_bob()[0], self.notes), ({CARL: "lr"}, ""))
        (self.made.path / "dovecot-acl").write_text(f"user={CARL} lw\nanyone l\n")
        self.assertEqual(self.import_into_bob()[0], {CARL: "l"})

    def test_own_export_restores_rights_beside_new_mail_also_after_a_merge(self) -> None:
        self.import_into_bob()
        self.grant_here(CARL, "")
        self.deliver(self.account)
        self.import_maildir(again=True)
        self.assertEqual(self.read_rights(), {CARL: "lr"})
