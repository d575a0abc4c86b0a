"""Tests of locating a user's mail in Dovecot, with a fake doveadm."""

import os
from collections.abc import Sequence
from pathlib import Path

import attrs
from twisted.trial.unittest import SynchronousTestCase

from sora.mail.account_report import AccountReport
from sora.migration.dovecot.doveadm import Dovecot, DovecotMailLocation
from sora.migration.dovecot.scripts import DovecotScripts
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.safe_files import PathUnreadable

DOVEADM = """#!/bin/sh
echo "$@" >> {folder}/asked
case "$*" in
"-c x user *") printf 'ann@example.org\\nbob@example.org\\n' ;;
*"user ann@example.org") printf 'field\\tvalue\\nhome\\t{folder}\\nmail\\tmaildir:~/Maildir:LAYOUT=fs\\n' ;;
*"user bob@example.org") printf 'field\\tvalue\\nhome\\t{folder}/bob\\nmail\\tmdbox:~/mdbox\\n' ;;
*"user eve@example.org") printf 'field\\tvalue\\nhome\\t{folder}\\nmail\\tmaildir:~/Maildir:CONTROL=/x\\n' ;;
*"config -n") ;;
*"config -f"*) ;;
*backup*) ;;
*) echo "userdb lookup: user doesn't exist" >&2; exit 67 ;;
esac
"""


# `doveadm user` of 2.4 names neither the driver nor the layout; `doveadm mailbox path` computes the path of any name.
DOVEADM_2_4 = """#!/bin/sh
echo "$@" >> {folder}/asked
case "$*" in
*"config -f protocol=doveadm -n") echo "{plugins}" ;;
*"user ann@example.org") printf 'field\\tvalue\\nuid\\t8\\ngid\\t8\\nhome\\t{folder}\\nmail_path\\t{folder}/Mail\\n' ;;
*"mailbox path -u ann@example.org -t control INBOX") echo {inbox} ;;
*"mailbox path -u ann@example.org -t control {prefix}x") echo {other} ;;
*"mailbox path "*) echo ;;
*" fetch "*) ;;
*"config -n") ;;
*"config -f"*) ;;
*backup*) ;;
*) exit 64 ;;
esac
"""


class DoveadmCase(SynchronousTestCase):
    """Base for tests with a scripted doveadm."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        (self.folder / "staging").mkdir(parents=True)
        self.patch(os, "environ", {**os.environ, "PATH": f"{self.folder}:{os.environ['PATH']}"})
        self.staging = str(self.folder / "staging")

    def install(self, script: str, **more: str) -> None:
        program = self.folder / "doveadm"
        program.write_text(script.format(folder=self.folder, **more))
        program.chmod(0o755)

    def home(self, user: str = "ann@example.org", *, copies: bool = True) -> DovecotMailLocation:
        return Dovecot("x").find_mail_location(user, staging=self.staging, copies=copies)


class Dovecot24Tests(DoveadmCase):
    """Dovecot 2.4, whose settings have other names."""

    def answer(self, inbox: str, other: str, *, prefix: str = "", plugins: str = "") -> DovecotMailLocation:
        self.install(DOVEADM_2_4, inbox=inbox, other=other, prefix=prefix, plugins=plugins)
        return self.home()

    def test_migration_detects_the_maildir_layout_from_the_paths_that_doveadm_prints(self) -> None:
        mail = f"{self.folder}/Mail"
        for other, prefix, layout in (
            (f"{mail}/.x", "", FolderLayout.DOTS),
            (f"{mail}/x", "", FolderLayout.FOLDERS),
            (f"{mail}/.x", "INBOX.", FolderLayout.DOTS),
            (f"{mail}/x", "INBOX/", FolderLayout.FOLDERS),
        ):
            self.assertEqual(self.answer(mail, other, prefix=prefix), DovecotMailLocation(mail, None, layout=layout))

    def test_migration_from_dovecot_uses_a_temporary_maildir_for_formats_such_as_dbox(self) -> None:
        mail, copy = f"{self.folder}/Mail", DovecotMailLocation(f"{self.staging}/ann@example.org", None, is_copy=True)
        for inbox, other in (
            (f"{mail}/mailboxes/INBOX/dbox-Mails", f"{mail}/mailboxes/x/dbox-Mails"),
            ("/var/control", "/var/control/.x"),
            (mail, f"{mail}/x/Messages"),
            (mail, ""),
        ):
            self.assertEqual(self.answer(inbox, other), copy, inbox)

    def test_plugin_that_is_switched_off_does_not_count_as_encryption(self) -> None:
        mail = f"{self.folder}/Mail"
        self.assertFalse(
            self.answer(mail, f"{mail}/.x", plugins="mail_plugins {\nquota = yes\nmail_crypt = no\n}").is_copy
        )
        self.assertTrue(
            self.answer(mail, f"{mail}/.x", plugins="mail_plugins {\nquota = no\nmail_crypt = yes\n}").is_copy
        )

    def test_migration_tells_doveadm_not_to_compress_or_encrypt_the_temporary_maildir(self) -> None:
        mail = f"{self.folder}/Mail"
        self.assertTrue(self.answer(mail, f"{mail}/.x", plugins="mail_plugins = mail_compress mail_crypt").is_copy)
        self.assertIn(
            "-o */maildir_copy_with_hardlinks=no -o */crypt_write_algorithm= -o */mail_compress_write_method= "
            f"backup -f -u ann@example.org -p */mail_path={self.staging}/ann@example.org -p */mail_driver=maildir "
            "-p */mail_inbox_path=. -p */mailbox_list_layout=maildir++ -p */mailbox_list_utf8=no "
            "-p */mailbox_list_index_prefix=dovecot.list.index -p */mailbox_directory_name= "
            "-p */mailbox_root_directory_name= -p */mailbox_subscriptions_filename=subscriptions -p */mail_index_path= "
            "-p */mail_index_private_path= -p */mail_cache_path= -p */mail_control_path= -p */mail_volatile_path= "
            f"-p */mail_alt_path= maildir:{self.staging}/ann@example.org\n",
            (self.folder / "asked").read_text(),
        )

    def test_copy_and_restore_also_name_the_path_of_the_copy_in_an_option(self) -> None:
        copy = self.answer("/var/control", "/var/control/.x").maildir
        Dovecot("x").restore_copy("ann@example.org", copy)
        calls = [line for line in (self.folder / "asked").read_text().splitlines() if " backup " in line]
        self.assertEqual([f" -p */mail_path={copy} " in line for line in calls], [True, True])

    def test_dictionary_is_refused_only_in_the_protocol_section_of_doveadm(self) -> None:
        script = DOVEADM_2_4.replace('-n") ;;', '-n") printf "protocol {protocol} {{\\n{kind} {{\\n}}\\n}}" ;;')
        answers = {"inbox": "/control", "other": "", "prefix": "", "plugins": ""}
        for kind in ("mail_attribute", "acl_sharing_map"):
            self.install(script, protocol="imap", kind=kind, **answers)
            self.assertTrue(self.home().is_copy)
            self.install(script, protocol="doveadm", kind=kind, **answers)
            self.assertRaisesRegex(PathUnreadable, f"share the {kind} of `protocol doveadm`", self.home)


class DovecotTests(DoveadmCase):
    """Parsing the output of `doveadm user`."""

    def setUp(self) -> None:
        super().setUp()
        self.install(DOVEADM)

    def test_dovecot_maildir_is_read_in_place_without_a_copy(self) -> None:
        (self.folder / "sieve").mkdir()
        self.assertEqual(Dovecot("x").list_users(), ["ann@example.org", "bob@example.org"])
        expected = DovecotMailLocation(f"{self.folder}/Maildir", f"{self.folder}/sieve", layout=FolderLayout.FOLDERS)
        self.assertEqual(self.home("ann@example.org"), expected)

    def test_migration_counts_the_messages_of_all_dovecot_mailboxes(self) -> None:
        told = "mailbox\\\\tmessages\\\\tvsize\\\\nWork\\\\t1\\\\t36\\\\nINBOX\\\\t2\\\\t72\\\\n"
        self.install(DOVEADM.replace(" in\n", f' in\n*"-f tab mailbox status"*) printf "{told}" ;;\n', 1))
        self.assertEqual(Dovecot("x").count_mail("ann@example.org"), (2, 3, 108))

    def test_dsync_is_run_again_if_it_asks_for_that(self) -> None:
        self.install(DOVEADM.replace("*backup*)", "*backup*) [ $(grep -c backup {folder}/asked) = 2 ] || exit 2"))
        Dovecot("x").restore_copy("ann@example.org", "/copy")
        self.assertRaises(PathUnreadable, Dovecot("x").restore_copy, "ann@example.org", "/copy")

    def test_commands_that_fail_at_a_file_in_the_maildir_are_repeated_without_it(self) -> None:
        self.install(DOVEADM.replace("*backup*) ;;", "*maildir_stat_dirs=yes*) ;;"))
        dovecot = Dovecot("x")
        for command in (
            dovecot.assign_uids,
            dovecot.update_indexes,
            dovecot.count_mail,
            dovecot.count_messages,
            self.home,
        ):
            command("bob@example.org")
        self.assertEqual((self.folder / "asked").read_text().count("mailbox_list_index=no"), 5)

    def test_first_error_is_reported_if_the_layout_refuses_the_repetition(self) -> None:
        self.install(DOVEADM.replace("*backup*)", "*stat_dirs*) echo requires mailbox_list_index=yes; exit 75"))
        with self.assertRaisesRegex(PathUnreadable, "userdb lookup"):
            self.home("bob@example.org")

    def test_failed_dsync_shows_its_first_error_and_not_a_warning(self) -> None:
        self.install(DOVEADM.replace("*backup*)", '*backup*) printf "Warning: a\\nError: b\\nError: c" >&2; exit 65'))
        self.assertRaisesRegex(PathUnreadable, "says: Error: b$", self.home, "bob@example.org")

    def test_interrupted_dsync_is_not_started_again(self) -> None:
        self.install(DOVEADM.replace("*backup*)", "*backup*) echo Warning: Killed with signal 2 >&2; exit 75"))
        self.assertRaisesRegex(PathUnreadable, "interrupted", self.home, "bob@example.org")
        self.assertEqual((self.folder / "asked").read_text().count(" backup "), 1)

    def test_nothing_is_copied_if_the_configuration_cannot_be_read(self) -> None:
        self.install(DOVEADM.replace('*"config -f"*) ;;', ""))
        self.assertRaisesRegex(PathUnreadable, "nothing is copied", self.home, "bob@example.org")
        self.assertNotIn(" backup ", (self.folder / "asked").read_text())

    def test_staged_inbox_of_earlier_runs_is_not_replaced_if_dovecot_has_no_mail_at_all(self) -> None:
        self.install(DOVEADM.replace("*backup*)", '*status*) ;;\n*backup*) echo "INBOX can\'t be deleted"; exit 65'))
        (copy := Path(self.staging, "bob@example.org")).mkdir()
        (copy / "sora-maildir.db").touch()
        self.assertRaisesRegex(PathUnreadable, "is its disk mounted", self.home, "bob@example.org")

    def test_quota_limits_are_read_for_each_resource(self) -> None:
        told = r"User\tSTORAGE\t1\t1000\t0\nUser\tMESSAGE\t1\t-\t0\nDomain\tSTORAGE\t1\t9000\t0\n"
        self.install(DOVEADM.replace("*backup*)", f'*"get -u ann") printf "{told}" ;;\n*"get -u bob") exit 68'))
        self.assertEqual(Dovecot("x").ask_quota_limits("ann"), {"STORAGE": [1000, 9000], "MESSAGE": []})
        self.assertEqual(Dovecot("x").ask_quota_limits("bob"), {})

    def test_modseqs_are_not_raised_in_shared_mailboxes_and_in_mere_parents(self) -> None:
        answers = (
            '*"config -n") printf "namespace a {{\\ntype = shared\\nprefix = Others/%%u/\\n}}\\n" ;;\n'
            '*"mailbox list"*) printf "Parent\\nOthers/bob/INBOX\\nINBOX\\n" ;;\n*Parent) exit 68 ;;\n*" INBOX") ;;'
        )
        self.install(DOVEADM.replace('*"config -n") ;;', answers))
        Dovecot("x").raise_modseqs("ann@example.org", 7, raised := set())
        self.assertEqual(raised, {"Parent", "INBOX"})

    def test_script_that_dovecot_refuses_is_returned_and_its_outdated_version_ends(self) -> None:
        answers = (
            '*"sieve list"*) printf "script\\nrules\\tACTIVE\\n" ;;\n'
            '*put*rules) printf "unknown capability\\nvalidation failed" >&2; exit 65 ;;\n*sieve*)'
        )
        self.install(DOVEADM.replace("*backup*)", answers))
        refused = DovecotScripts(Dovecot("x"), "ann@example.org").replace_scripts({"rules": b"", "away": b""}, "rules")
        self.assertEqual(refused, {"rules": "doveadm says: unknown capability"})
        asked = (self.folder / "asked").read_text()
        self.assertRegex(asked, r"put .* away\n.* sieve deactivate .*\n.* sieve delete .* rules\n\Z")

    def test_scripts_of_a_panel_are_named_only_for_a_user_who_has_them(self) -> None:
        settings = "sieve_before = /etc/all.sieve\\nsieve_before2 = ~/first.sieve\\nsieve_after = /%%n/last.sieve"
        answers = (
            f'*"config -n") printf "plugin {{{{\\n{settings}\\n}}}}" ;;\n*"user -e"*) echo {{folder}}/last.sieve ;;'
        )
        self.install(DOVEADM.replace('*"config -n") ;;', answers))
        for names in ([], ["first.sieve", "last.sieve"]):
            for name in names:
                (self.folder / name).write_text("keep;")
            report = AccountReport("ann@example.org", "")
            DovecotSurvey(Dovecot("x"), report.account, self.home()).add_to_balance(report, ())
            self.assertEqual([Path(remark.partition(":")[0]).name for remark in report.remarks], names)
            self.assertEqual(report.open_balance().omissions[0].places, ["sieve_before"])

    def survey_namespaces(self, sections: Sequence[str], fields: str = "", name: str = "") -> AccountReport:
        """Survey a user with further namespaces, all called `name`. `Old/*` matches a mailbox with mail."""
        named = [("inbox", "inbox = yes"), *((name, section) for section in sections)]
        config = "".join(f"namespace {title} {{{{\\n{section}\\n}}}}\\n" for title, section in named)
        answers = f'*"config -n") printf "{config}" ;;\n*status*Old/*) printf "Old/2020\\t3" ;;\n*status*) ;;'
        self.install(DOVEADM.replace('*"config -n") ;;', answers).replace("value\\n", f"value\\n{fields}"))
        report = AccountReport("ann@example.org", "")
        DovecotSurvey(Dovecot("x"), report.account, self.home()).add_to_balance(report, ())
        return report

    def test_namespace_is_no_second_view_if_the_user_database_gives_it_a_location(self) -> None:
        for field, problems in (("", []), ("namespace/old/location\\tmdbox:~/old\\n", ["Old/2020"])):
            report = self.survey_namespaces(["prefix = Old/"], field, name="old")
            self.assertEqual([problem.partition(":")[0] for problem in report.problems], problems)

    def test_mail_in_a_namespace_that_only_the_user_database_has_is_a_problem(self) -> None:
        report = self.survey_namespaces([], "namespace/old/prefix\\tOld/\\nnamespace/old/location\\tmdbox:~/old\\n")
        self.assertEqual([problem.partition(":")[0] for problem in report.problems], ["Old/2020"])

    def test_unlisted_namespace_with_other_mail_is_a_problem(self) -> None:
        unlisted = "prefix = Old/\\nlist = no\\nlocation = maildir:~/old"
        report = self.survey_namespaces([unlisted, "prefix = mail/\\nlist = no"])
        self.assertEqual([problem.partition(":")[0] for problem in report.problems], ["Old/2020"])

    def test_unlisted_namespace_of_lazy_expunge_is_no_problem(self) -> None:
        report = self.survey_namespaces(
            ["prefix = Old/\\nlist = no\\nlocation = maildir:~/old"], "lazy_expunge\\tOld/\\n"
        )
        self.assertEqual((report.problems, report.open_balance().omissions[0].places), ([], ["Old/2020"]))

    def test_pop3_format_that_cannot_be_computed_is_named(self) -> None:
        [remark] = self.survey_namespaces([], "pop3_uidl_format\\t%%m\\n").remarks
        self.assertIn("POP3 clients may fetch all mail again", remark)

    def test_filters_have_a_prefix_from_the_user_database(self) -> None:
        self.survey_namespaces([], "namespace/inbox/prefix\\tINBOX.\\n")
        naming = DovecotSurvey(Dovecot("x"), "ann@example.org", self.home()).find_naming()
        self.assertEqual(naming.prefixes, ("INBOX.",))

    def test_filters_keep_that_prefix_if_an_earlier_version_has_staged_the_folders_with_it(self) -> None:
        self.survey_namespaces([], "namespace/inbox/prefix\\tINBOX.\\n")
        location = attrs.evolve(self.home(), maildir=self.staging, is_copy=True)
        for folder, prefixes in ((".INBOX.Work", ("",)), (".Work", ("INBOX.",))):
            Path(self.staging, folder, "cur").mkdir(parents=True)
            self.assertEqual(DovecotSurvey(Dovecot("x"), "ann@example.org", location).find_naming().prefixes, prefixes)

    def test_disabled_namespaces_and_unlisted_views_are_not_named(self) -> None:
        for settings in ("maildir:~/old\\ndisabled = yes", "virtual:~/views", "maildir:~/Maildir\\nalias_for = INBOX/"):
            report = self.survey_namespaces([f"prefix = Old/\\nlist = no\\nlocation = {settings}"])
            self.assertEqual((report.open_balance().exceptions, report.problems), ([], []), settings)

    def test_dovecot_migration_follows_no_symlinks_out_of_the_home_directory(self) -> None:
        (self.folder / "sieve").symlink_to("/etc")
        self.assertIsNone(self.home("ann@example.org").scripts_path)
        (self.folder / "mine.sieve").touch()
        (self.folder / ".dovecot.sieve").symlink_to("mine.sieve")
        self.assertEqual(self.home("ann@example.org").scripts_path, f"{self.folder}/mine.sieve")
        (self.folder / "Maildir").symlink_to("/etc")
        with self.assertRaisesRegex(PathUnreadable, "Maildir is a link"):
            self.home("ann@example.org")

    def test_dovecot_migration_converts_mail_from_mdbox_format_to_a_temporary_maildir(self) -> None:
        for user in ("bob@example.org", "eve@example.org"):
            self.assertEqual(self.home(user, copies=False).maildir, f"{self.staging}/{user}")
        self.assertNotIn("backup", (self.folder / "asked").read_text())
        self.home("bob@example.org")
        expected = f" backup -f -u bob@example.org maildir:{self.staging}/bob@example.org\n"
        self.assertIn(expected, (self.folder / "asked").read_text())
        with self.assertRaisesRegex(PathUnreadable, "there is no folder"):
            Dovecot("x").find_mail_location("bob@example.org", staging=f"{self.folder}/none", copies=True)

    def test_migration_uses_doveadm_to_make_a_decrypted_copy_of_encrypted_mail(self) -> None:
        self.install(DOVEADM.replace(" in\n", ' in\n*"config -n") echo "mail_plugins =  zlib mail_crypt" ;;\n', 1))
        self.assertEqual(self.home().maildir, f"{self.staging}/ann@example.org")
        self.assertIn(
            "-o maildir_copy_with_hardlinks=no -o plugin/mail_crypt_save_version=0 -o plugin/zlib_save= "
            "backup -f -u ann@example.org maildir:",
            (self.folder / "asked").read_text(),
        )

    def test_migration_back_to_dovecot_turns_off_hard_links_if_dovecot_uses_the_mail_crypt_plugin(self) -> None:
        self.install(DOVEADM.replace(" in\n", ' in\n*"config -n") echo "mail_plugins = mail_crypt" ;;\n', 1))
        Dovecot("x").restore_copy("ann@example.org", "/copy")
        options = "-c x -o doveadm_worker_count=0 -o maildir_copy_with_hardlinks=no"
        expected = f"{options} backup -R -u ann@example.org maildir:/copy\n"
        self.assertIn(expected, (self.folder / "asked").read_text())

    def test_dovecot_migration_copies_a_maildir_with_doveadm_if_the_layout_is_unsupported(self) -> None:
        for more in ("LAYOUT=index", "SUBSCRIPTIONS=other", "LAYOUT=fs:DIRNAME=mail"):
            self.install(DOVEADM.replace("LAYOUT=fs", more))
            self.assertTrue(self.home().is_copy, more)

    def test_migration_reports_errors_of_doveadm(self) -> None:
        with self.assertRaisesRegex(PathUnreadable, "doveadm says: userdb lookup: user doesn't exist"):
            self.home("none@example.org")
        (self.folder / "doveadm").unlink()
        self.patch(os, "environ", {**os.environ, "PATH": str(self.folder)})
        with self.assertRaisesRegex(PathUnreadable, "doveadm is not here"):
            self.home("none@example.org")
