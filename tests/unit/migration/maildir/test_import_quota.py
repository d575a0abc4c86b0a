"""A quota that an import has set, or found equal, follows the source."""

from typing import Any

from sora.core.mailbox.quota import QuotaLimits
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import AccountCase


class QuotaImportTests(AccountCase):
    """The Maildir has a `maildirsize`."""

    def import_rules(self, rules: str, **options: Any) -> QuotaLimits:
        (self.made.path / "maildirsize").write_text(rules)
        report = self.import_maildir(**options)
        self.assertEqual(report.problems, [])
        self.notes = report.remarks
        return self.get_result(self.store.quotas.read_account_usage(self.account.id)).limits

    def set_limits(self, **limits: int | None) -> None:
        self.get_result(self.store.quotas.update_limits(self.account.id, limits))

    def test_imported_quota_rises_falls_and_ends_with_that_of_the_source(self) -> None:
        for rules, limits in (
            ("5000S", QuotaLimits(storage=5_000)),
            ("9000S,7C", QuotaLimits(storage=9_000, messages=7)),
            ("2000S,8C", QuotaLimits(storage=2_000, messages=8)),
            ("0S", QuotaLimits()),
            ("3000S", QuotaLimits(storage=3_000)),
        ):
            self.assertEqual((self.import_rules(rules), self.notes), (limits, []))

    def test_quota_that_was_found_equal_follows_and_other_limits_stay(self) -> None:
        self.set_limits(storage=5_000, mailboxes=30)
        self.import_rules("5000S")
        self.assertEqual(self.import_rules("9000S"), QuotaLimits(storage=9_000, mailboxes=30))

    def test_quota_that_was_changed_or_removed_here_stays_and_is_named(self) -> None:
        self.import_rules("5000S")
        for storage, text in ((7_000, "7,000 bytes"), (None, "unlimited")):
            self.set_limits(storage=storage)
            for again in (False, True):
                self.assertEqual(self.import_rules("9000S", again=again).storage, storage)
                self.assertIn(f"the quota stays {text} here, and is 9,000 bytes there", self.notes[0])

    def test_account_that_was_made_unlimited_here_gets_no_quota(self) -> None:
        self.set_limits(storage=None)
        self.assertEqual((self.import_rules("5000S"), len(self.notes)), (QuotaLimits(), 1))

    def test_file_without_a_rule_and_a_dry_run_change_nothing(self) -> None:
        self.import_rules("5000S")
        for rules, options in (("", {}), ("damaged", {}), ("9000S", {"dry_run": True})):
            self.assertEqual(self.import_rules(rules, **options).storage, 5_000)

    def test_quota_arrives_if_the_file_was_missing_in_the_first_run(self) -> None:
        self.import_maildir()
        self.assertEqual(self.import_rules("5000S").storage, 5_000)

    def test_neither_a_raised_nor_a_lowered_quota_keeps_mail_out(self) -> None:
        self.import_rules("1C")
        for uids, rules in (((1, 2), "5C"), ((3,), "1C")):
            for uid in uids:
                self.made.add("", mail(str(uid)), uid, "")
            self.import_rules(rules)
        self.assertEqual(self.count_mail(), {"INBOX": 3})
