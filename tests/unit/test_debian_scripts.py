"""The scripts of the Debian package. Programs that they call only record their calls."""

import runpy
import subprocess
from pathlib import Path
from typing import Final

from twisted.trial import unittest

DEBIAN: Final = Path(__file__).resolve().parents[2] / "debian"
POSTINST: Final = DEBIAN / "sora.postinst"
PROGRAMS: Final = {
    "systemctl": """case "$*" in
        show*) echo "$EXEC_START" ;;
        cat*) printf '%s' "$UNIT" ;;
        status*) echo "  4 $POSTGRES -D data" ;;
        *is-failed*) exit 1 ;;
        *is-active* | *is-enabled*) exit "$IS_OFF" ;;
    esac""",
    "systemd-run": 'cat run/*.d/*.conf >> calls; exit "$CHECK_STATUS"',
    **dict.fromkeys(("deb-systemd-invoke", "getent", "adduser", "python"), ""),
}
UNIT: Final = """\
[Service]
User=sora
ExecStop=/bin/false
# A comment does not go on in the next line. \\
  SupplementaryGroups = ssl-cert
Environment=FIRST=1 \\
SECOND=2
"""
RESTART: Final = "deb-systemd-invoke restart sora.service"


class PostinstTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        for name in ("bin", "run"):
            (self.folder / name).mkdir(parents=True)
        for name, script in PROGRAMS.items():
            (self.folder / "bin" / name).write_text(f'#!/bin/sh\necho {name} "$@" >> calls\n{script}\n')
            (self.folder / "bin" / name).chmod(0o755)
        self.install_postgresql(15)

    def install_postgresql(self, major: int) -> None:
        (folder := self.folder / f"postgresql/{major}/bin").mkdir(parents=True)
        (folder / "postgres").touch()

    def run_postinst(self, action: str, changed: str = "/usr/lib/postgresql", **variables: str) -> tuple[int, str]:
        """Return the exit status, and the script's calls and output."""
        script = POSTINST.read_text().replace("/usr/lib/sora/", "./").replace("/run/systemd/system", "run")
        script = script.replace("/etc/sora", "./sora").replace("/usr/lib/postgresql/", "postgresql/")
        environment = {
            "PATH": "bin:/usr/bin:/bin",
            "EXEC_START": "{ path=./bin/twistd ; argv[]=twistd sora --config /etc/mail.toml ; }",
            "UNIT": UNIT,
            "IS_OFF": "0",
            "POSTGRES": "postgresql/15/bin/postgres",
            "CHECK_STATUS": "0",
        }
        (self.folder / "calls").write_text("")
        command = ["sh", "-c", script, "postinst", action, changed]
        done = subprocess.run(
            command, cwd=self.folder, env=environment | variables, capture_output=True, text=True, check=False
        )
        return done.returncode, (self.folder / "calls").read_text() + done.stderr

    def test_debian_postinst_checks_the_config_with_the_user_and_environment_of_the_service(self) -> None:
        status, calls = self.run_postinst("configure")
        self.assertEqual(status, 0, calls)
        settings = "[Service]\nUser=sora\n  SupplementaryGroups = ssl-cert\nEnvironment=FIRST=1  SECOND=2\n"
        self.assertIn(f"--config /etc/mail.toml config check\n{settings}{RESTART}", calls)
        self.assertEqual(list((self.folder / "run").iterdir()), [])

    def test_package_upgrade_does_not_restart_the_server_if_its_configuration_is_invalid(self) -> None:
        for action, expected in (("configure", 1), ("triggered", 0)):
            status, calls = self.run_postinst(action, CHECK_STATUS="2")
            self.assertEqual(status, expected, calls)
            self.assertIn("sora was not restarted", calls)
            self.assertNotIn(RESTART, calls)

    def test_package_upgrade_does_not_restart_a_service_that_is_disabled_or_installed_elsewhere(self) -> None:
        for variables, text in (
            ({"IS_OFF": "1"}, "is-enabled sora.service"),
            ({"EXEC_START": ""}, "is masked"),
            ({"EXEC_START": "{ path=/opt/sora/bin/twistd ; }"}, "another installation"),
        ):
            status, calls = self.run_postinst("configure", **variables)
            self.assertEqual(status, 0, calls)
            self.assertIn(text, calls)
            self.assertNotIn(RESTART, calls)

    def test_upgrade_of_postgresql_restarts_the_server_unless_that_would_convert_the_database(self) -> None:
        self.install_postgresql(9)
        self.assertIn(RESTART, self.run_postinst("triggered")[1])
        self.assertNotIn(RESTART, self.run_postinst("triggered", POSTGRES="")[1])
        self.install_postgresql(17)
        status, calls = self.run_postinst("triggered")
        self.assertEqual((status, RESTART in calls, "Its next start converts" in calls), (0, False, True))

    def test_update_of_openssl_restarts_a_running_server_unless_it_would_convert_or_be_refused(self) -> None:
        changed = "/usr/lib/x86_64-linux-gnu/libssl.so.3"
        self.assertIn(RESTART, self.run_postinst("triggered", changed)[1])
        self.assertNotIn(RESTART, self.run_postinst("triggered", changed, IS_OFF="1")[1])
        self.install_postgresql(17)
        self.assertIn(RESTART, self.run_postinst("triggered", changed, POSTGRES="")[1])
        for variables in ({}, {"POSTGRES": "", "CHECK_STATUS": "2"}):
            status, calls = self.run_postinst("triggered", changed, **variables)
            self.assertEqual((status, RESTART in calls, "sora was not restarted" in calls), (0, False, True))

    def test_debian_postinst_recompiles_the_python_modules_after_an_aborted_upgrade(self) -> None:
        _, calls = self.run_postinst("abort-upgrade")
        self.assertIn("compileall", calls)
        self.assertNotIn(RESTART, calls)

    def test_installation_after_a_purge_enables_the_former_units_if_the_configuration_remains(self) -> None:
        (self.folder / "sora").mkdir()
        for has_configuration in (False, True):
            (self.folder / "sora/enabled-units").write_text("sora.service\nssh.service\n")
            if has_configuration:
                (self.folder / "sora.toml").touch()
            enabled = [line for line in self.run_postinst("configure")[1].splitlines() if " enable " in line]
            self.assertEqual(enabled, ["systemctl --quiet enable sora.service"] * has_configuration)
            self.assertFalse((self.folder / "sora/enabled-units").exists())


class PostrmTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.root = Path(self.mktemp()).absolute()
        self.postfix, self.units = self.root / "etc/postfix", self.root / "etc/systemd/system"
        for folder in (self.postfix, self.units / "multi-user.target.wants", self.root / "etc/sora"):
            folder.mkdir(parents=True)
        own = "virtual_transport = lmtp:unix:sora/lmtp\n"
        for name, text in {
            "main.cf": own,
            "main.cf.old": "myhostname = ancient\n",
            "main.cf.old1": f"myhostname = sora.example.org\n# {own}",
            "main.cf.old2": own,
            "master.cf": "submissions inet n - y - - smtpd\n  -o smtpd_sasl_path=sora/auth\n",
        }.items():
            (self.postfix / name).write_text(text)

    def run_postrm(self, action: str) -> str:
        environment = {"PATH": "/usr/bin:/bin", "DPKG_ROOT": str(self.root)}
        return subprocess.check_output(["sh", DEBIAN / "sora.postrm", action], env=environment, text=True)

    def test_purge_names_the_newest_postfix_settings_from_before_quickstart(self) -> None:
        self.assertIn("Postfix defers all mail", self.run_postrm("remove"))
        said = self.run_postrm("purge")
        self.assertIn(f"{self.postfix}/main.cf.old1 {self.postfix}/main.cf\n", said)
        self.assertIn(f"editor {self.postfix}/master.cf", said)
        self.assertEqual(self.run_postrm("upgrade"), "")

    def test_purge_says_nothing_of_a_postfix_that_does_not_wait_for_the_package(self) -> None:
        (self.units / "sora.service").touch()
        self.assertNotIn("Postfix", self.run_postrm("purge"))
        for path in (self.units / "sora.service", self.postfix / "main.cf", self.postfix / "master.cf"):
            path.unlink()
        self.assertNotIn("Postfix", self.run_postrm("remove") + self.run_postrm("purge"))

    def test_purge_warns_that_nginx_needs_the_certificates(self) -> None:
        self.assertNotIn("nginx", self.run_postrm("purge").replace(str(self.root), ""))
        site = self.root / "etc/nginx/sites-enabled/sora"
        site.parent.mkdir(parents=True)
        site.write_text('    ssl_certificate "/var/lib/sora/certificates/mail.example.org.pem";\n')
        (self.units / "sora-nginx.path").touch()
        said = self.run_postrm("purge")
        self.assertIn(f"{site} uses sora's certificates", said)
        self.assertIn("disable --now sora-nginx.path", said)

    def test_purge_removes_only_dangling_links_and_remembers_them(self) -> None:
        wants = self.units / "multi-user.target.wants"
        (wants / "sora.service").symlink_to(self.root / "gone")
        (wants / "sora-backup.timer").symlink_to(self.postfix / "main.cf")
        self.run_postrm("purge")
        self.assertEqual([link.name for link in wants.iterdir()], ["sora-backup.timer"])
        self.assertEqual((self.root / "etc/sora/enabled-units").read_text(), "sora.service\n")


class PackagedFileTests(unittest.SynchronousTestCase):
    def test_package_is_content_with_any_mail_server(self) -> None:
        self.assertIn("\nRecommends: postfix | mail-transport-agent\n", (DEBIAN / "control").read_text())

    def test_each_library_in_the_wheel_of_psycopg2_gets_a_licence_or_stops_the_build(self) -> None:
        script, folder = runpy.run_path(str(DEBIAN / "add_licences.py")), Path(self.mktemp()).absolute()
        (folder / "libpq5").mkdir(parents=True)
        (folder / "libpq5/copyright").write_text("the licence")
        for name in ("libpq", "libnew"):
            (libraries := folder / name / "usr/lib/sora/lib/python3/site-packages/psycopg2_binary.libs").mkdir(
                parents=True
            )
            (libraries / f"{name}-a17e3caa.so.5.17").touch()
        script["add_licences"](folder / "libpq", folder)
        self.assertEqual((folder / "libpq/usr/share/doc/sora/licences/libpq5").read_text(), "the licence")
        self.assertRaises(SystemExit, script["add_licences"], folder / "libnew", folder)

    def test_packaged_pages_link_only_to_files_of_the_package(self) -> None:
        folder = Path(self.mktemp()).absolute()
        for name in ("operate/a.md", "examples/sora.toml"):
            (folder / name).parent.mkdir(parents=True)
            (folder / name).touch()
        kept = "[a](a.md#b) [c](#d) [e](https://example.org/f) `g[0](h)`"
        page = folder / "operate/b.md"
        page.write_text(f"{kept} [the\n`file`](../../etc/sora.toml) [`code`](../../src/x.py) [i](../develop/j.md#k)")
        runpy.run_path(str(DEBIAN / "repair_links.py"))["repair_pages"](folder)
        self.assertEqual(page.read_text(), f"{kept} [the\n`file`](../examples/sora.toml) `code` i")

    def test_packaged_changelog_links_to_the_manual_beside_it(self) -> None:
        folder = Path(self.mktemp()).absolute()
        (folder / "operate").mkdir(parents=True)
        (folder / "operate/a.md").touch()
        page = folder / "CHANGELOG.md"
        page.write_text("[a](docs/operate/a.md#b) [c](docs/design/d.md)")
        runpy.run_path(str(DEBIAN / "repair_links.py"))["repair_pages"](folder)
        self.assertEqual(page.read_text(), "[a](operate/a.md#b) c")
