"""The move back repeats changed rights with `doveadm acl`."""

from types import SimpleNamespace
from typing import Any

from sora.mail.account_report import AccountReport
from sora.migration.dovecot.config import DovecotNamespaces
from sora.migration.dovecot.doveadm import DoveadmLacksCommand, DovecotMailLocation
from sora.migration.dovecot.rights_return import RightsReturn
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir.move_record import DovecotMoveRecord, write_move_record
from sora.migration.safe_files import PathUnreadable
from sora.migration.settings_merge import SettingsMerge
from tests.unit.migration.maildir.account import ANN
from tests.unit.migration.maildir.rights_case import BOB, CARL, RightsCase

STAFF = "$staff@example.org"


class RightsReturnTests(RightsCase):
    """Bob, Carl and two groups may read INBOX in Dovecot. One of the groups does not exist here."""

    def setUp(self) -> None:
        super().setUp()
        self.get_result(self.store.grants.create_group(STAFF))
        grantees = [f"user={BOB}", f"user={CARL}", "group=staff", "group=unknown"]
        self.import_list(*(f"{grantee} lr" for grantee in grantees))
        self.calls: dict[tuple[str, str], list[str]] = {}
        self.dovecot: Any = SimpleNamespace(
            list_sections=lambda _: [],
            find_namespaces=lambda *_: DovecotNamespaces(),
            ask_default_separator=lambda *_: "/",
            list_mailboxes=lambda _: ["INBOX"],
            list_grantees=lambda _, mailbox: ["owner", *grantees] if mailbox == "INBOX" else [],
            set_rights=lambda _, mailbox, grantee, rights: self.calls.update({(mailbox, grantee): rights}),
        )

    def make_return(self, user: str = ANN) -> RightsReturn:
        location = DovecotMailLocation("", None, is_copy=True, user_fields={"user": user})
        return RightsReturn(self.make_run(), DovecotSurvey(self.dovecot, ANN, location), self.account)

    def repeat_changes(self) -> AccountReport:
        merge, report = SettingsMerge(self.store, self.account.id, ascii(str(self.made.path))), AccountReport(ANN, "")
        merge.read_record(self.get_result(self.store.import_progress.read_heads(self.account.id)))
        self.get_result(self.make_return().repeat_changes(merge, report))
        return report

    def test_dovecot_is_not_asked_without_changes(self) -> None:
        self.dovecot = None
        self.assertEqual(self.repeat_changes(), AccountReport(ANN, ""))

    def test_only_changed_rights_are_replaced_and_a_group_keeps_its_name(self) -> None:
        self.grant_here(BOB, "")
        self.grant_here(STAFF, "l")
        self.repeat_changes()
        self.assertEqual(self.calls, {("INBOX", f"user={BOB}"): [], ("INBOX", "group=staff"): ["lookup"]})

    def test_revoked_right_ends_without_a_record_too(self) -> None:
        self.grant_here(BOB, "")
        self.store.sql("DELETE FROM import_progress")
        self.repeat_changes()
        self.assertEqual([self.calls["INBOX", f"user={user}"] for user in (BOB, CARL)], [[], ["lookup", "read"]])

    def test_failure_is_a_problem_and_a_missing_plugin_a_note(self) -> None:
        self.grant_here(BOB, "")
        for error, counts in ((PathUnreadable, (1, 0)), (DoveadmLacksCommand, (0, 1))):

            def refuse(*_: str, error: type[Exception] = error) -> None:
                raise error("doveadm says: no")

            self.dovecot.list_grantees = refuse
            report = self.repeat_changes()
            self.assertEqual((len(report.problems), len(report.remarks)), counts)

    def test_export_names_users_as_dovecot_does(self) -> None:
        record = DovecotMoveRecord("robert@example.org", "")
        self.get_result(write_move_record(self.store.import_progress, self.bob.id, record))
        self.export_maildir(user_names=self.get_result(self.make_return("ann").find_user_names()))
        lines = (self.made.path / "dovecot-acl").read_text().splitlines()
        self.assertEqual(sorted(line for line in lines if "user=" in line), ["user=carl lr", "user=robert lr"])
