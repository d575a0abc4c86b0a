"""`migrate-dovecot` with a real Dovecot that keeps mail and filters where popular mail suites do."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sora.mail.account_report import AccountReport
from sora.mail.account_settings import SavedScript, read_scripts
from sora.migration.dovecot.doveadm import Dovecot
from sora.migration.dovecot.move_directions import MoveTools
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir.import_options import ImportOptions
from tests.integration.clients.dovecot_server import SERVICES, start
from tests.support.long import long_test
from tests.support.programs import free_ports
from tests.unit.migration.maildir.account import ANN, AccountCase

SCRIPT = 'require "fileinto";\r\n# Grüße\r\nfileinto "Post";\r\n'
INBOX_NAMESPACE = """
namespace inbox {
  inbox = yes
  separator = /
  mailbox Post {
    special_use = \\Sent
  }
}
"""
IREDMAIL = "sieve_dir = ~/sieve\nsieve = ~/sieve/dovecot.sieve\nsieve_before = DATA/sieve/dovecot.sieve"
MAILCOW = """
sieve = DATA/sieve/%u.sieve
sieve_before2 = dict:proxy::sieve_before;name=active
mail_crypt_global_private_key = <DATA/../../private.pem
mail_crypt_global_public_key = <DATA/../../public.pem
mail_crypt_save_version = 2
zlib_save = lz4
"""


class DovecotLayoutTests(AccountCase):
    """Ann has a message in INBOX, and one in Post."""

    def setUp(self) -> None:
        super().setUp()
        self.folder = Path(tempfile.mkdtemp(prefix="sora-layout-"))
        self.addCleanup(shutil.rmtree, self.folder, ignore_errors=True)
        self.data = self.folder / "dovecot/mail"

    def start_dovecot(self, mail: str, plugin: str = "", more: str = "") -> None:
        ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        more = f"{more}{INBOX_NAMESPACE}plugin {{\n{plugin}\n}}\n".replace("DATA", str(self.data))
        self.config = start(self, self.folder / "dovecot", ports, more=more, mail=mail.replace("DATA", str(self.data)))
        for name in ("sieve", "staging"):
            (self.data / name).mkdir()
            shutil.chown(self.data / name, "mail")
        self.add_mail("INBOX", "Post")

    def run_doveadm(self, *words: str, text: str = "") -> None:
        done = subprocess.run(
            ["doveadm", "-c", self.config, *words], input=text.encode(), capture_output=True, check=False
        )
        self.assertEqual(done.returncode, 0, done.stderr)

    def add_mail(self, *names: str) -> None:
        for name in names:
            if name != "INBOX":
                self.run_doveadm("mailbox", "create", "-u", ANN, name)
            self.run_doveadm("save", "-u", ANN, "-m", name, text=f"Subject: {name}\n\ntext\n")

    def migrate(self, *, dry_run: bool = False) -> AccountReport:
        tools = MoveTools(
            run=self.make_run(),
            dovecot=Dovecot(str(self.config)),
            staging=str(self.data / "staging"),
            options=ImportOptions(size_max=10_000, preserve_uids=True, is_part_of_move=True, dry_run=dry_run),
            report_step=lambda *_: None,
        )
        return self.get_result(tools.run.run_for_account(ANN, "Dovecot", tools.copy_user))

    def assert_user_arrives(self) -> AccountReport:
        self.run_doveadm("sieve", "put", "-u", ANN, "-a", "my rules", text=SCRIPT)
        self.run_doveadm("sieve", "put", "-u", ANN, "spare", text="keep;\n")
        verdict = self.migrate(dry_run=True).open_balance().verdict
        self.assertRegex(verdict, "2 messages and . mailboxes and 2 filter scripts exist only at the source")
        self.assert_balance(report := self.migrate(), source=2, here=2)
        self.assertCountEqual(
            self.get_result(read_scripts(self.store, self.account.id)),
            [SavedScript("my rules", SCRIPT, True), SavedScript("spare", "keep;\n", False)],
        )
        self.assertEqual(self.row("Post").special_use, "\\Sent")
        return report

    @long_test
    def test_user_of_mail_in_a_box_arrives_with_active_filters(self) -> None:
        self.start_dovecot(
            "maildir:DATA/mailboxes/%d/%n", "sieve = DATA/sieve/%d/%n.sieve\nsieve_dir = DATA/sieve/%d/%n"
        )
        self.assertEqual(self.assert_user_arrives().open_balance().verdict, "Nothing exists only at the source.")

    @long_test
    def test_user_of_iredmail_arrives_with_active_filters(self) -> None:
        self.start_dovecot("maildir:%h/Maildir/:INDEX=%h/Maildir/", IREDMAIL)
        self.assertEqual(self.assert_user_arrives().open_balance().omissions[0].places, ["sieve_before"])

    @long_test
    def test_user_of_mailcow_arrives_with_active_filters(self) -> None:
        key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
        (self.folder / "private.pem").write_bytes(
            key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        )
        (self.folder / "public.pem").write_bytes(
            key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo)
        )
        self.start_dovecot(
            "maildir:~/Maildir:INDEX=DATA/index/%u", MAILCOW, "mail_plugins = zlib mail_crypt listescape"
        )
        self.assertEqual(self.assert_user_arrives().open_balance().omissions[0].places, ["sieve_before2"])

    @long_test
    def test_script_in_place_of_the_link_to_the_active_one_arrives_as_active(self) -> None:
        self.start_dovecot("maildir:~/Maildir", "sieve = file:~/sieve;active=DATA/sieve/%n.sieve")
        (self.data / "sieve/ann.sieve").write_text("keep;")
        self.migrate()
        self.assertEqual(
            self.get_result(read_scripts(self.store, self.account.id)), (SavedScript("ann", "keep;", True),)
        )

    @long_test
    def test_link_in_place_of_the_active_script_is_not_followed(self) -> None:
        self.start_dovecot("maildir:~/Maildir")
        (self.folder / "foreign.sieve").write_text("keep;")
        (self.data / ANN / ".dovecot.sieve").symlink_to(self.folder / "foreign.sieve")
        report = self.migrate()
        self.assertEqual((report.scripts, report.open_balance().is_complete), (0, False))

    @long_test
    def test_user_who_cannot_have_scripts_arrives(self) -> None:
        self.start_dovecot("maildir:~/Maildir", "sieve = file:DATA/../locked/sieve;active=DATA/../locked/active")
        self.assert_balance(self.migrate(), source=2, here=2)

    @long_test
    def test_other_namespaces_are_named_and_a_name_with_a_dot_is_not(self) -> None:
        more = "".join(
            f"namespace {kind} {{\ntype = {kind}\nprefix = {kind}/\nseparator = /\nlocation = maildir:DATA/{kind}\n}}\n"
            for kind in ("public", "private")
        )
        self.start_dovecot("mdbox:~/mdbox", more=more)
        self.add_mail("example.com", "public/News", "private/2020")
        self.assert_balance(report := self.migrate(), source=4, here=3, missing=1)
        self.assertIn("public/News", report.open_balance().omissions[0].places)
        self.assertEqual(report.remarks, [])

    @long_test
    def test_user_without_mail_arrives_but_a_maildir_that_has_vanished_is_a_problem(self) -> None:
        self.start_dovecot("maildir:~/Maildir")
        shutil.rmtree(self.data / ANN)
        self.assert_balance(report := self.migrate(dry_run=True))
        self.assertIn("the Maildir was missing", report.remarks[0])
        self.assert_balance(self.migrate())
        shutil.rmtree(self.data / ANN)
        self.assertIn("is its disk mounted", self.migrate().problems[0])

    @long_test
    def test_mdbox_below_the_prefix_inbox_arrives_with_its_automatic_mailboxes(self) -> None:
        self.start_dovecot("mdbox:~/mdbox")
        with self.config.open("a") as file:
            file.write("namespace inbox {\nprefix = INBOX/\nmailbox Spam {\nauto = subscribe\n}\n}\n")
        self.assert_balance(self.migrate(), source=2, here=2)
        self.assertEqual((self.count_mail(), self.row("Spam").subscribed), ({"INBOX": 1, "Post": 1}, True))
        dovecot = Dovecot(str(self.config))
        dovecot.restore_copy(ANN, str(self.data / "staging" / ANN))
        self.assertEqual(dovecot.count_messages(ANN), {"INBOX": 1, "INBOX/Post": 1})

    def assert_filter_survives_the_default_separator(self, mail: str, name: str) -> None:
        self.start_dovecot(mail)
        self.config.write_text(self.config.read_text().replace("separator = /", ""))
        self.add_mail(name)
        self.run_doveadm("sieve", "put", "-u", ANN, "-a", "rules", text=SCRIPT.replace("Post", name))
        self.assertEqual(self.migrate().remarks, [])
        dovecot = Dovecot(str(self.config))
        location = dovecot.find_mail_location(ANN, staging=str(self.data / "staging"), copies=False)
        self.assertEqual(DovecotSurvey(dovecot, ANN, location).find_naming().find_foreign_name("Post/Old", ()), name)

    @long_test
    def test_default_separator_of_mdbox_is_the_slash(self) -> None:
        self.assert_filter_survives_the_default_separator("mdbox:~/mdbox", "Post/Old")

    @long_test
    def test_default_separator_of_a_maildir_that_must_be_copied_is_the_dot(self) -> None:
        self.assert_filter_survives_the_default_separator("maildir:~/Maildir:CONTROL=~/control", "Post.Old")

    @long_test
    def test_global_rights_and_included_global_scripts_are_named(self) -> None:
        self.start_dovecot("maildir:~/Maildir", "acl = vfile:DATA/rights")
        (self.data / ANN / ".dovecot.sieve").write_text('require "include"; include :global "firm"; include "own";')
        report = self.migrate()
        self.assertEqual(
            [remark.partition(": ")[2] for remark in report.remarks],
            ["it includes 'firm': copy that to sieve.global_path"],
        )
        self.assertRegex(report.open_balance().verdict, "global scripts .* rights that Dovecot's configuration")
