"""The script that runs after the Debian package is unpacked, with programs that only record their calls."""

import subprocess
from pathlib import Path
from typing import Final

from twisted.trial import unittest

POSTINST: Final = Path(__file__).resolve().parents[2] / "debian/sora.postinst"
PROGRAMS: Final = {
    "systemctl": """case "$*" in
        show*) echo "$EXEC_START" ;;
        cat*) printf '%s' "$UNIT" ;;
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

    def run_postinst(self, action: str, **variables: str) -> tuple[int, str]:
        """Return the exit status, and the script's calls and output."""
        script = POSTINST.read_text().replace("/usr/lib/sora/", "./").replace("/run/systemd/system", "run")
        environment = {
            "PATH": "bin:/usr/bin:/bin",
            "EXEC_START": "{ path=./bin/twistd ; argv[]=twistd sora --config /etc/mail.toml ; }",
            "UNIT": UNIT,
            "IS_OFF": "0",
            "CHECK_STATUS": "0",
        }
        (self.folder / "calls").write_text("")
        command = ["sh", "-c", script, "postinst", action]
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

    def test_debian_postinst_recompiles_the_python_modules_after_an_aborted_upgrade(self) -> None:
        _, calls = self.run_postinst("abort-upgrade")
        self.assertIn("compileall", calls)
        self.assertNotIn(RESTART, calls)
