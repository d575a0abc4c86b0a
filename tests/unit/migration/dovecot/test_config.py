"""Tests of the parser of `doveadm config`."""

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.config import DovecotSection, is_own_quota, parse_doveadm_config

TEXT = r"""# 2.4.1
mail_plugins = acl quota
mail_plugins {
  quota = no
  mail_crypt = yes
}
namespace inbox {
  namespace_prefix = INBOX/
  mailbox "Sent Items" {
    special_use = "\\Sent"
  }
}
pop3_uidl_format = %{uid}
"""


class ConfigurationTests(SynchronousTestCase):
    def test_settings_and_sections_come_from_one_text(self) -> None:
        parsed = parse_doveadm_config(TEXT)
        self.assertEqual(parsed.plugins, {"acl", "mail_crypt"})
        self.assertEqual(parsed.settings["namespace/inbox/mailbox/Sent Items/special_use"], "\\Sent")
        self.assertEqual(parsed.settings["pop3_uidl_format"], "%{uid}")
        self.assertEqual(
            parsed.sections[1:],
            [
                DovecotSection("namespace", "inbox", {"prefix": "INBOX/"}),
                DovecotSection("mailbox", "Sent Items", {"special_use": "\\Sent"}, parent="inbox"),
            ],
        )

    def test_owner_of_a_shared_mailbox_is_read_from_the_prefix(self) -> None:
        for prefix, mailbox, owner in (
            ("Shared/%%u/", "Shared/ann@example.org/Work", "ann@example.org"),
            ("Shared/$domain/$username/", "Shared/example.org/ann", "ann@example.org"),
            ("user.%%n.", "user.ann.Work", "ann"),
            ("Shared/%%u/", "Shared", None),
        ):
            namespace = DovecotSection("namespace", "", {"type": "shared", "prefix": prefix})
            self.assertEqual(namespace.find_owner(mailbox), owner)


class OwnQuotaTests(SynchronousTestCase):
    def test_only_an_enforced_quota_of_one_user_is_the_own_one(self) -> None:
        for value, is_own in {
            "count:Plan": True,
            "maildir": True,
            "dict:Plan::proxy::quota": True,
            "dict:Plan:%d:proxy::quota": False,
            "dict:Plan::noenforcing:proxy::quota": False,
            "maildir:Plan:ns=Public/": False,
            "fs:Plan": False,
        }.items():
            self.assertEqual(
                is_own_quota({"plugin/quota": "count:Other", "plugin/quota2": value}, "Plan"), is_own, value
            )
