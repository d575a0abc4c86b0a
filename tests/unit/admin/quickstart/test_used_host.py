"""Quickstart on a host that has a mail server, or postsrsd, already."""

import os
import pwd
from threading import Event
from types import SimpleNamespace

import attrs

from sora.host.setup import host, plan, postfix, sender_rewriting, spam_filter, unit
from sora.storage.disk.root_access import FileOwner
from tests.unit.admin.quickstart.host_case import STOCK, PackageHostCase, make_postfix_settings


class UsedHostTests(PackageHostCase):
    def test_quickstart_says_that_postfix_would_remove_the_present_mail_server(self) -> None:
        for programs, text in ((("sendmail",), "removes it"), ((), "brings it")):
            self.patch(host, "has_program", programs.__contains__)
            self.assertIn(text, self.admin("quickstart", "example.org", "--yes").stderr)

    def test_root_runs_no_checks_with_files_of_the_servers_account(self) -> None:
        owners = {self.folder / "sora.toml": FileOwner(990, 990), self.folder / "sora-admin": FileOwner(1000, 1000)}
        self.patch(pwd, "getpwnam", lambda _: SimpleNamespace(pw_uid=990))
        self.patch(host, "find_last_owner", owners.get)
        [obstacle] = host.list_owner_obstacles([*owners, self.folder / "of-root"])
        self.assertIn("sora.toml, or a folder above it, belongs to the account sora", obstacle)

    def test_backup_directory_is_an_obstacle_if_it_hangs_but_not_if_it_is_missing(self) -> None:
        planned = self.make_plan()

        def find_obstacles(timeout: float) -> str:
            backup = attrs.evolve(planned.configuration.backup, place=str(self.folder / "share"), timeout=timeout)
            configuration = attrs.evolve(planned.configuration, backup=backup)
            return "; ".join(attrs.evolve(planned, configuration=configuration).find_obstacles())

        self.assertNotIn("does not answer", find_obstacles(600.0))
        answer = Event()
        self.addCleanup(answer.set)
        self.patch(os, "statvfs", lambda _: answer.wait())
        self.assertIn("share does not answer", find_obstacles(0.0))

    def test_quickstart_lets_apt_remove_no_package(self) -> None:
        called: list[str] = []
        self.patch(host, "run_program", lambda *words, **_: called.extend(words))
        host.install_packages(["postfix"])
        self.assertIn("--no-remove", called)

    def test_quickstart_warns_once_of_recipients_that_lose_their_mail(self) -> None:
        in_force = self.make_plan().configuration
        settings = STOCK | {"virtual_mailbox_domains": "example.net", "virtual_alias_maps": "hash:/etc/postfix/virtual"}
        for expected in (["mail for example.net", "users of this host", "virtual_alias_maps"], []):
            present = make_postfix_settings(settings)
            changes = postfix.plan_settings(self.site, present)
            warnings = list(postfix.list_lost_recipients(self.site, present, changes, in_force))
            for text, warning in zip(expected, warnings, strict=True):
                self.assertIn(text, warning)
            settings |= {change.name: change.new or "" for change in changes}

    def test_quickstart_does_not_warn_of_aliases_that_the_policy_server_lets_pass(self) -> None:
        text = self.make_plan().files[0].text.replace("[servers.policy]", "[servers.policy]\nrefuse_unknown = false")
        self.config.write_text(text)
        present = make_postfix_settings(STOCK | {"virtual_alias_maps": "hash:/etc/postfix/virtual"})
        changes = postfix.plan_settings(self.site, present)
        warnings = postfix.list_lost_recipients(self.site, present, changes, self.make_plan().configuration)
        self.assertNotIn("virtual_alias_maps", "".join(warnings))

    def test_rspamd_recognises_forwards_also_on_a_host_without_postsrsd(self) -> None:
        site = attrs.evolve(self.site, hostname=self.site.domain)
        planned = plan.make_plan(site, None, unit.PACKAGE_PROGRAMS)
        self.assertEqual(planned.configuration.relay.smtp_host, sender_rewriting.RELAY_ADDRESS)
        self.assertFalse(planned.rewrites_senders)
        self.assertIn(f"milter_macro_daemon_name={spam_filter.RELAY_TAG}", planned.master_changes[-1].new or "")

    def test_quickstart_lets_backups_read_the_secret_that_postsrsd_uses(self) -> None:
        secret = self.folder / "other.secret"
        sender_rewriting.SETTINGS_FILE.write_text(f'#SRS_SECRET=/etc/unused\nSRS_SECRET="{secret}"\n')
        secret.write_bytes(b"\xff")
        secret.chmod(0o600)
        self.patch(host, "has_account", lambda: True)
        self.patch(host, "find_owner", lambda *_: FileOwner(os.getuid(), os.getgid()))
        for name in ("make_folder", "write_secret"):
            self.patch(host, name, lambda *_, **__: None)
        planned = attrs.evolve(self.make_plan(), files=[], has_spam_filter=False)
        self.assertIn(f"{secret}: the group sora may read it", "".join(planned.format_changes(whole=False)))
        self.patch(plan.QuickstartPlan, "has_server_account", True)
        self.patch(plan.QuickstartPlan, "new_secrets", {})
        planned = attrs.evolve(planned, main_changes=[], master_changes=[])
        self.assertFalse(planned.is_complete)
        list(planned.apply_changes())
        self.assertEqual((secret.read_bytes(), secret.stat().st_mode & 0o777), (b"\xff", 0o640))
        self.assertTrue(planned.is_complete)
        self.patch(host, "find_owner", lambda *_: FileOwner(os.getuid(), os.getgid() + 1))
        self.assertTrue(planned.shares_rewriting_secret)


class UnconfiguredPostfixTests(PackageHostCase):
    def test_postfix_without_main_cf_gets_the_command_that_makes_one(self) -> None:
        def fail(*_: str) -> str:
            raise host.HostCommandFailed("postconf: fatal: open /etc/postfix/main.cf: No such file or directory")

        self.patch(host, "run_program", fail)
        self.assertIn("dpkg-reconfigure postfix", str(self.assertRaises(host.HostCommandFailed, postfix.Postfix)))
