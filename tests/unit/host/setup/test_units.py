"""Tests of the systemd units for the nightly backup."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs

from sora.config.secret import Secret, decode_key
from sora.host.setup import configuration, host, plan, sender_rewriting, unit
from tests.unit.admin.cli_case import CliTestCase
from tests.unit.admin.quickstart.host_case import SITE, SOCKETS, STOCK, make_postfix_settings

PROGRAMS = Path("/opt/sora/bin")


class BackupUnitTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.config.unlink()
        self.patch(plan, "UNIT_FOLDER", self.folder)
        self.patch(configuration, "BACKUP_KEY", self.folder / "backup-key")
        self.patch(sender_rewriting, "is_secret_hidden", lambda: False)
        self.patch(host, "has_program", lambda _: True)
        self.patch(host, "can_install", lambda _: True)
        self.patch(host, "is_port_used", lambda *_: False)
        postfix = SimpleNamespace(
            sockets=SOCKETS,
            group="postfix",
            read_settings=lambda _: make_postfix_settings(STOCK),
            apply_changes=lambda *_: [],
        )
        self.patch(plan, "Postfix", lambda: postfix)
        self.site = attrs.evolve(SITE, config=self.config)
        self.service = self.folder / unit.BACKUP_SERVICE

    def plan_service(self) -> str | None:
        """Return the text that quickstart would write into the unit of the backup."""
        planned = plan.make_plan(self.site, None, PROGRAMS)
        return next((file.text for file in planned.files if file.path == self.service), None)

    def test_systemd_unit_for_backups_runs_as_user_sora_and_joins_the_rspamd_group(self) -> None:
        lines = (self.plan_service() or "").splitlines()
        self.assertLessEqual({"User=sora", "SupplementaryGroups=_rspamd", "NoNewPrivileges=yes"}, set(lines))

    def test_failed_backup_starts_a_systemd_unit_that_sends_mail_to_root(self) -> None:
        texts = {file.path.name: file.text for file in plan.make_plan(self.site, None, PROGRAMS).files}
        self.assertIn(f"OnFailure={unit.BACKUP_FAILURE_SERVICE}", texts[unit.BACKUP_SERVICE].splitlines())
        self.assertIn("sendmail -i root", texts[unit.BACKUP_FAILURE_SERVICE])
        self.assertTrue(unit.is_own_unit(texts[unit.BACKUP_FAILURE_SERVICE], "_rspamd"))

    def test_quickstart_replaces_an_unedited_systemd_unit_of_an_older_release(self) -> None:
        former = unit._ROOT_BACKUP_TEMPLATE.format(command=unit.make_backup_command(has_place=False))
        self.service.write_text(former)
        new = self.plan_service() or ""
        self.assertIn("User=sora", new)
        for text in (former.replace("30d", "90d"), former.replace("/var/backups", "/mnt"), f"{new}Nice=1\n"):
            self.service.write_text(text)
            self.assertIsNone(self.plan_service())

    def test_quickstart_recognises_its_own_systemd_unit_even_with_custom_paths(self) -> None:
        for state in (Path("/var/lib/mail"), Path("/srv/100% mail")):
            text = unit.make_unit(programs=Path("/opt/a b/bin"), config=Path("/etc/c d.toml"), state=state)
            self.assertTrue(unit.is_own_unit(text, "_rspamd"))

    def test_server_unit_requires_the_disk_of_a_state_directory_outside_var_lib(self) -> None:
        section = unit.make_unit(state=Path("/srv/100% mail")).partition("[Service]")[0]
        self.assertIn('RequiresMountsFor="/srv/100%% mail"', section.splitlines())

    def test_quickstart_recognises_a_server_unit_from_before_the_copying_to_the_backups(self) -> None:
        lines = unit.make_unit().splitlines(keepends=True)
        self.assertIn(f"ReadWritePaths=-{unit.BACKUPS.parent}\n", lines)
        self.assertTrue(unit.is_own_unit("".join(line for line in lines if "/var/backups" not in line), "_rspamd"))

    def test_quickstart_lets_the_server_write_to_another_directory_of_backups(self) -> None:
        text = next(file.text for file in plan.make_plan(self.site, None, PROGRAMS).files if file.path == self.config)
        drop_in = self.folder / unit.PLACE_DROP_IN
        drop_in.parent.mkdir()
        drop_in.write_text(unit.make_place_drop_ins("/former")[unit.PLACE_DROP_IN])
        places = {"/mnt/nas/sora": ["ReadWritePaths=-/mnt"], "/a 1%": ['ReadWritePaths="-/a 1%%"']}
        for place, lines in (
            places | {"/var/backups/mail": ["ReadWritePaths=-/var/backups"], str(unit.BACKUPS): [], "s3://backups": []}
        ).items():
            self.config.write_text(text.replace(str(unit.BACKUPS), place))
            files = plan.make_plan(self.site, None, PROGRAMS).files
            self.assertEqual([file.text.splitlines()[-1] for file in files if file.path == drop_in], lines)

    def test_server_starts_after_the_mounts_of_the_backups_and_requires_none(self) -> None:
        self.assertIn("After=var.mount var-backups.mount var-backups-sora.mount", unit.make_unit().splitlines())
        (text,) = unit.make_place_drop_ins("/mnt/usb-disk ä").values()
        self.assertIn(r"After=mnt.mount mnt-usb\x2ddisk\x20\xc3\xa4.mount", text.splitlines())
        self.assertNotIn("Requires", text + unit.make_unit())

    def test_quickstart_recognises_a_server_unit_that_may_not_ask_for_the_time_server(self) -> None:
        lines = unit.make_unit().replace("ProtectControlG", "ProtectClock=yes\nProtectControlG").splitlines(True)
        later = ("# It starts after", "After=var", "# It asks whether", "SystemCallFilter=adjtimex")
        self.assertTrue(unit.is_own_unit("".join(line for line in lines if not line.startswith(later)), "_rspamd"))

    def test_unit_allows_netlink_for_a_cluster_and_the_former_one_is_still_recognised(self) -> None:
        lines = unit.make_unit().splitlines(keepends=True)
        at = lines.index("RestrictAddressFamilies=AF_NETLINK\n")
        self.assertTrue(unit.is_own_unit("".join(lines[: at - 1] + lines[at + 1 :]), "_rspamd"))

    def test_quickstart_generates_a_valid_backup_encryption_key(self) -> None:
        written: dict[Path, Any] = {}
        self.patch(host, "has_account", lambda: True)
        self.patch(host, "install_packages", lambda _: None)
        self.patch(host, "make_folder", lambda *_, **__: None)
        self.patch(host, "write_secret", lambda path, text, **_: written.update({path: text}))
        planned = plan.make_plan(self.site, None, PROGRAMS, wants_spam_filter=False)
        list(attrs.evolve(planned, files=[]).apply_changes())
        self.assertGreater(len(set(decode_key(Secret(written[configuration.BACKUP_KEY])))), 8)
