"""Tests of the options and the private files that keep dsync from changing Dovecot's data."""

import os
from pathlib import Path

import attrs
from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.source_shield import SourceShield
from sora.migration.safe_files import PathUnreadable
from sora.storage.disk.root_access import FileOwner
from tests.support.needs import require

IN_A_FILE = {"mail_attribute_dict": "file:%h/keys:lock=flock"}
MAIL_USER = FileOwner(8, 8)


# Covers P16 of docs/develop/test-cases.md.
class SourceShieldTests(SynchronousTestCase):
    """The user's home has the file `keys`."""

    def setUp(self) -> None:
        self.home = Path(self.mktemp()).absolute()
        self.home.mkdir()
        (self.home / "keys").write_text("secret")
        self.copy, self.private = f"{self.home}/copy", self.home / "copy,private"

    def make_shield(self, settings: dict[str, str], **fields: str) -> SourceShield:
        return SourceShield(
            settings=settings,
            user_fields={"home": str(self.home), **fields},
            expand_variables=lambda text: "" if "%z" in text else text.replace("%h", str(self.home)),
            mail_user=None,
            is_encrypted=True,
        )

    def list_options(self, shield: SourceShield) -> list[str]:
        with shield.divert_writes(self.copy) as options:
            return options

    def test_each_call_gets_a_new_copy_of_the_attributes_which_is_then_removed(self) -> None:
        named = {"mail_attribute/dict": "a", "mail_attribute/dict/a/driver": "file", "dict_file_path": "%h/keys"}
        for shield in (
            self.make_shield(IN_A_FILE),
            self.make_shield({"mail_attribute_dict": "proxy::all"}, mail_attribute_dict="file:~/keys"),
            self.make_shield(named, mail_path="mail"),
        ):
            with shield.divert_writes(self.copy) as options:
                self.assertIn(str(copy := self.private / "attributes"), " ".join(options))
                self.assertEqual(copy.read_text(), "secret")
                copy.write_text("")
            self.assertEqual(os.listdir(self.home), ["keys"])

    def test_only_the_mail_user_can_read_the_copy(self) -> None:
        require("root")
        os.chown(self.home / "keys", *MAIL_USER)
        with attrs.evolve(self.make_shield(IN_A_FILE), mail_user=MAIL_USER).divert_writes(self.copy):
            for path in (self.private, self.private / "attributes"):
                self.assertEqual((path.stat().st_uid, path.stat().st_mode & 0o077), (MAIL_USER.uid, 0))

    def test_file_that_the_mail_user_cannot_read_is_not_copied(self) -> None:
        require("root")
        (self.home / "keys").chmod(0o600)
        with self.assertRaisesRegex(PathUnreadable, "nothing is copied.*Permission denied"):
            self.list_options(attrs.evolve(self.make_shield(IN_A_FILE), mail_user=MAIL_USER))

    def test_link_of_a_user_is_not_followed_and_stops_only_a_copy_of_encrypted_mail(self) -> None:
        require("root")
        (self.home / "link").symlink_to("keys")
        os.lchown(self.home / "link", *MAIL_USER)
        shield = self.make_shield({"mail_attribute_dict": "file:~/link"})
        self.assertRaisesRegex(PathUnreadable, "nothing is copied.*link: it is a link", self.list_options, shield)
        self.assertIn("mail_attribute_dict=", self.list_options(attrs.evolve(shield, is_encrypted=False)))

    def test_other_dictionaries_of_attributes_are_switched_off(self) -> None:
        older = self.make_shield(IN_A_FILE, mail_attribute_dict="redis:password=%z")
        self.assertIn("mail_attribute_dict=", self.list_options(older))
        newer = self.make_shield({"mail_attribute/dict": "proxy"}, mail_path="mail")
        self.assertIn("mail_attribute/dict=", self.list_options(newer))

    def test_nothing_is_copied_if_the_path_of_the_attributes_is_unknown(self) -> None:
        for shield in (
            self.make_shield({"mail_attribute_dict": "file:%z"}),
            self.make_shield({"mail_attribute/dict": "file"}, mail_path="mail"),
        ):
            self.assertRaisesRegex(PathUnreadable, "attributes cannot be found", self.list_options, shield)

    def test_plain_keys_for_dovecot_2_4_get_the_prefix_that_outranks_sections(self) -> None:
        self.assertEqual(
            self.list_options(self.make_shield({}, mail_path="mail"))[1::2],
            [
                "*/doveadm_worker_count=0",
                "mail_attribute/dict=",
                "acl_sharing_map/dict=",
                "*/lazy_expunge_mailbox=",
                "welcome/execute=",
            ],
        )

    def test_only_a_quota_of_the_kind_maildir_counts_the_copy(self) -> None:
        shield = self.make_shield({"plugin/quota": "dict:A::proxy::a", "plugin/quota2": "maildir"}, quota3="dict:B")
        self.assertEqual(
            [option for option in self.list_options(shield) if "plugin/quota" in option and "clone" not in option],
            [f"plugin/quota=dict:quota::file:{self.private}/quota", "plugin/quota3="],
        )
