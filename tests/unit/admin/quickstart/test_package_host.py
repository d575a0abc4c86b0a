"""Quickstart with the Debian package and the distribution's PostgreSQL."""

import grp
import os
import pwd
import runpy
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import attrs

from sora.admin.quickstart import run
from sora.admin.quickstart import unit as unit_program
from sora.core.errors import ConfigurationInvalid
from sora.host.setup import configuration, host, plan, postgresql, spam_filter, unit
from tests.unit.admin.cli_case import CliTestCase
from tests.unit.admin.quickstart.host_case import SOCKETS, PackageHostCase, read_configuration


class HostProgramTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.no_postfix.restore()
        self.patch(host, "SYSTEM_PROGRAM_FOLDERS", (str(self.folder),))
        environment = mock.patch.dict(os.environ, PATH=str(self.folder / "bin"))
        environment.start()
        self.addCleanup(environment.stop)

    def install_program(self, name: str, script: str) -> None:
        (self.folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / name).chmod(0o755)

    def test_quickstart_finds_postconf_even_if_the_path_variable_lacks_the_sbin_directories(self) -> None:
        self.install_program("postconf", "echo example.org")
        self.assertTrue(host.has_program("postconf"))
        self.assertEqual(host.read_postfix_list("mydestination"), ["example.org"])

    def test_quickstart_detects_that_apt_can_install_a_package_even_with_a_german_locale(self) -> None:
        language = "${LANGUAGE:-${LC_ALL:-$LANG}}"
        self.install_program("apt-cache", f'case {language} in C*) echo "Candidate: 1";; *) echo "Kandidat: 1";; esac')
        for name in ("LANG", "LC_ALL", "LANGUAGE"):
            with mock.patch.dict(os.environ, {name: "de_DE.UTF-8"}):
                self.assertTrue(host.can_install("rspamd"), name)

    def test_quickstart_makes_apt_wait_while_another_package_installation_is_running(self) -> None:
        self.install_program("env", f'echo "$@" > "{self.folder}/arguments"')
        host.install_packages(["rspamd"])
        self.assertIn("--option DPkg::Lock::Timeout=", (self.folder / "arguments").read_text())


class ExistingAccountTests(CliTestCase):
    def test_quickstart_warns_if_a_human_user_has_the_name_of_the_service_account(self) -> None:
        for uid, shell, count in ((1000, "/bin/bash", 1), (1000, "/usr/sbin/nologin", 0), (104, "/bin/sh", 0)):
            with mock.patch.object(pwd, "getpwnam", return_value=SimpleNamespace(pw_uid=uid, pw_shell=shell)):
                self.assertEqual(len(host.list_account_remarks()), count, (uid, shell))

    def test_quickstart_stops_if_the_unix_user_for_sora_exists_but_its_group_is_missing(self) -> None:
        for has_account in (True, False):
            self.patch(host, "has_account", mock.Mock(return_value=has_account))
            with mock.patch.object(grp, "getgrnam", side_effect=KeyError):
                self.assertEqual("groupadd" in "".join(host.list_account_obstacles()), has_account)


class SystemPostgresqlTests(PackageHostCase):
    def store_data(self, major: int) -> None:
        data = self.site.state / "postgres" / "data"
        data.mkdir(parents=True)
        (data / "PG_VERSION").write_text(f"{major}\n")

    def test_quickstart_installs_and_uses_the_postgresql_of_the_distribution_on_a_new_host(self) -> None:
        self.system_postgresql = None
        planned = self.make_plan()
        self.assertTrue(planned.configuration.embedded.prefer_system)
        self.assertIn("postgresql", planned.packages)

    def test_quickstart_avoids_the_system_postgresql_if_the_package_cannot_be_installed(self) -> None:
        self.system_postgresql = None
        self.patch(host, "can_install", lambda _: False)
        self.assertFalse(self.make_plan().configuration.embedded.prefer_system)
        self.assertIn("apt-get update", str(self.assertRaises(ConfigurationInvalid, self.make_plan, leaves_wheel=True)))

    def test_quickstart_switches_to_the_system_postgresql_only_on_request(self) -> None:
        self.store_data(18)
        self.config.write_text(configuration.make_text(self.site, SOCKETS))
        self.assertFalse(self.make_plan().configuration.embedded.prefer_system)
        planned = self.make_plan(leaves_wheel=True)
        self.assertTrue(planned.configuration.embedded.prefer_system)
        self.assertIn("mail and clients wait", planned.remarks[-1])

    def test_quickstart_keeps_the_bundled_postgresql_if_the_state_directory_is_unreadable(self) -> None:
        self.patch(postgresql, "find_data_directory", mock.Mock(side_effect=PermissionError))
        self.assertFalse(self.make_plan().configuration.embedded.prefer_system)

    def test_quickstart_keeps_an_existing_config_that_uses_the_system_postgresql(self) -> None:
        self.config.write_text(self.make_plan().files[0].text)
        self.store_data(15)
        self.assertNotIn(self.config, [file.path for file in self.make_plan().files])

    def test_quickstart_keeps_custom_settings_when_it_switches_to_the_system_postgresql(self) -> None:
        self.store_data(18)
        self.config.write_text(configuration.make_text(self.site, SOCKETS).replace("30d", "90d"))
        text = self.make_plan(leaves_wheel=True).files[0].text
        self.assertIs(tomllib.loads(text)["embedded"]["prefer_system"], True)
        self.assertIn("90d", text)

    def test_quickstart_refuses_the_system_postgresql_option_with_an_external_database(self) -> None:
        self.config.write_text(configuration.make_text(self.site, SOCKETS) + '[database]\nhosts = ["db"]\n')
        error = self.assertRaises(ConfigurationInvalid, self.make_plan, leaves_wheel=True)
        self.assertIn("leave out --system-postgresql", str(error))

    def test_quickstart_refuses_to_replace_a_config_that_uses_an_external_database(self) -> None:
        database = '[database]\nhosts = ["db"]\n'
        for text, reason in ((f"{database}[mistake]\n", "unknown key"), (database, "add that yourself")):
            self.config.write_text(text)
            self.assertIn(reason, str(self.assertRaises(ConfigurationInvalid, self.make_plan)))

    def test_quickstart_refuses_to_overwrite_a_config_with_encryption_keys_or_a_user_directory(self) -> None:
        own = configuration.make_text(attrs.evolve(self.site, hostname="former.example.org"), SOCKETS)
        own = own.replace("/policy", "/other")
        for text in (
            f'{own}    [directory]\n    domain = "a mistake"\n',
            f'{own}[storage.sealing]\nkeys = ["file:/etc/sora/sealing.key"]\n',
            own.replace("[auth]\n", '[auth]\nsecond_factor_keys = ["file:/etc/sora/second-factor.key"]\n'),
        ):
            self.config.write_text(text)
            self.assertRaises(ConfigurationInvalid, self.make_plan)

    def test_quickstart_fails_if_the_letsencrypt_domains_do_not_include_the_host_name(self) -> None:
        former = attrs.evolve(self.site, hostname="former.example.org")
        text = configuration.make_text(former, SOCKETS, configuration.ServiceParts(has_letsencrypt=True))
        self.config.write_text(text.replace('hostname = "former', 'hostname = "mail'))
        error = self.assertRaises(ConfigurationInvalid, self.make_plan)
        self.assertIn('"mail.example.org" in [tls.letsencrypt] domains', str(error))


class RestartTests(PackageHostCase):
    def setUp(self) -> None:
        super().setUp()
        self.calls: list[str] = []
        self.patch(run, "UNFINISHED_FILE", self.folder / "unfinished")
        self.patch(host, "has_systemd", lambda: True)
        self.patch(host, "run_program", lambda *words: self.calls.append(" ".join(words)))
        self.patch(spam_filter, "is_running", lambda: True)
        for name in ("find_server_problem", "_hand_over_backups", "_wait_for_server"):
            self.patch(run, name, lambda *_: None)

    def list_restarts(
        self,
        *,
        is_complete: bool,
        apply_changes: Callable[[], list[str]] = list,
        backups: Path | None = None,
        converts_database: bool = False,
    ) -> list[str]:
        planned: Any = SimpleNamespace(
            **dict.fromkeys(("files", "superseded", "packages"), ()),
            site=self.site,
            configuration=read_configuration(),
            is_complete=is_complete,
            backup_directory=backups,
            apply_changes=apply_changes,
            has_spam_filter=True,
            rewrites_senders=True,
            postfix=SimpleNamespace(restart=lambda: None),
        )
        self.calls.clear()
        run._set_up(planned, unit.PACKAGE_PROGRAMS, converts_database=converts_database)
        return [call.split()[-1] for call in self.calls if " restart " in call]

    def test_quickstart_restarts_all_services_if_the_previous_run_was_interrupted(self) -> None:
        def interrupt() -> list[str]:
            raise InterruptedError

        self.assertEqual(self.list_restarts(is_complete=True), [])
        self.assertRaises(InterruptedError, self.list_restarts, is_complete=False, apply_changes=interrupt)
        self.assertEqual(self.list_restarts(is_complete=True), ["redis-server", "rspamd", "postsrsd", "sora"])
        self.assertEqual(self.list_restarts(is_complete=True), [])

    def test_quickstart_stops_sora_only_if_it_has_to_convert_the_database(self) -> None:
        for answers, stops in (([False, True], True), ([True], False)):
            self.patch(postgresql, "is_converted", mock.Mock(side_effect=answers))
            self.list_restarts(is_complete=True, converts_database=True)
            self.assertEqual("systemctl stop sora" in self.calls, stops)

    def test_quickstart_fails_if_the_database_was_not_upgraded_to_the_new_postgresql(self) -> None:
        self.patch(postgresql, "is_converted", lambda _: False)
        self.patch(run, "exit_refused", sys.exit)
        error = self.assertRaises(SystemExit, self.list_restarts, is_complete=True, converts_database=True)
        self.assertIn("its former PostgreSQL", str(error))

    def test_quickstart_starts_a_backup_only_if_there_is_none_yet(self) -> None:
        for backups, starts in ((self.folder / "absent", True), (self.folder, False)):
            self.list_restarts(is_complete=True, backups=backups)
            self.assertEqual(f"systemctl start --no-block {unit.BACKUP_SERVICE}" in self.calls, starts)

    def test_quickstart_creates_world_readable_folders_despite_a_strict_umask(self) -> None:
        self.addCleanup(os.umask, os.umask(0o077))
        self.patch(host, "is_root", lambda: True)
        self.patch(plan.QuickstartPlan, "find_obstacles", lambda _: [])
        self.patch(run, "_set_up", lambda *_, **__: (self.folder / "new").mkdir())
        self.patch(run, "_try_mail", lambda *_: True)
        self.run_ok("quickstart", "example.org", "--yes", "-c", str(self.config))
        self.assertEqual((self.folder / "new").stat().st_mode & 0o777, 0o755)


class UnitWritingTests(CliTestCase):
    def test_build_of_the_debian_package_writes_all_systemd_units(self) -> None:
        self.patch(sys, "argv", ["unit", "--package", str(self.folder / "units")])
        runpy.run_path(unit_program.__file__, run_name="__main__")
        written = {path.name: path.read_text() for path in (self.folder / "units").iterdir()}
        self.assertEqual(written, unit.make_package_units())


class PackagedUnitTests(PackageHostCase):
    def setUp(self) -> None:
        super().setUp()
        units = {
            unit.SERVICE: unit.make_unit(programs=unit.PACKAGE_PROGRAMS, config=self.config, state=self.site.state),
            **unit.make_backup_units(programs=unit.PACKAGE_PROGRAMS, config=self.config),
            **unit.make_doctor_units(programs=unit.PACKAGE_PROGRAMS, config=self.config),
        }
        self.patch(unit, "make_package_units", lambda: units)

    def list_written_units(self) -> list[str]:
        paths = [file.path for file in self.make_plan().files if ".service" in str(file.path)]
        return [str(path.relative_to(self.folder)) for path in paths]

    def test_quickstart_does_not_write_systemd_units_that_the_package_already_provides(self) -> None:
        self.assertEqual(self.list_written_units(), ["sora-backup.service.d/dkim.conf"])

    def test_quickstart_writes_a_systemd_unit_for_a_custom_state_directory(self) -> None:
        self.site = attrs.evolve(self.site, state=self.folder / "other")
        self.assertIn("sora.service", self.list_written_units())

    def test_quickstart_moves_aside_the_systemd_units_of_an_earlier_pip_installation(self) -> None:
        former = unit.make_backup_units(key_group=spam_filter.GROUP)
        former |= unit.make_doctor_units()
        former[unit.SERVICE] = unit.make_unit(config=self.config)
        for name, text in former.items():
            (self.folder / name).write_text(text)
        plan.LOCAL_COMMAND.symlink_to("/opt/sora/bin/sora-admin")
        self.assertEqual({path.name for path in self.make_plan().superseded}, {*former, "sora-admin"})

    def test_quickstart_keeps_a_systemd_unit_that_the_operator_has_changed(self) -> None:
        changed = Path(self.folder, unit.SERVICE)
        changed.write_text(unit.make_unit(programs=unit.PACKAGE_PROGRAMS, config=self.config) + "Nice=5\n")
        planned = self.make_plan()
        self.assertEqual(planned.superseded, [])
        self.assertIn(f"{changed} stays as it is", planned.remarks[-1])

    def test_quickstart_refuses_to_overwrite_the_systemd_unit_of_another_installation(self) -> None:
        Path(self.folder, unit.SERVICE).write_text(unit.make_unit(config=self.config) + "Nice=5\n")
        self.assertIn("another installation", str(self.assertRaises(ConfigurationInvalid, self.make_plan)))
