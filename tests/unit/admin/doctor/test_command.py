"""What `sora-admin doctor` prints, and its exit code."""

import json
import os

from twisted.internet.defer import succeed

from sora.admin import parameters
from sora.admin.doctor import command, examination
from sora.config.location import DEMO_PASSWORD_FILE
from sora.core.errors import Temporary
from sora.host.checks.examined_service import DoctorFinding, ExaminedService, make_error, make_warning
from tests.unit.admin.cli_case import CliTestCase

ALL_CHECKS = examination.CHECKS


def find_problems(_: ExaminedService) -> list[DoctorFinding]:
    return [make_error("it is broken", "mend it"), make_warning("it is old", "renew it")]


async def fail(_: ExaminedService) -> list[DoctorFinding]:
    raise Temporary("no answer")


class CommandTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        # The clock has no threads.
        self.patch(examination.aio, "run_in_own_thread", lambda _, function, service: succeed(function(service)))
        self.patch(examination, "DnsClient", lambda *_: None)
        self.patch(examination, "CHECKS", {"ports": find_problems, "dns": fail, "clock": lambda _: []})

    def test_doctor_prints_each_finding_with_advice_and_ends_with_totals(self) -> None:
        result = self.admin("doctor", "-c", str(self.config))
        self.assertEqual(result.exit_code, 1, result.output)
        for text in (
            "error    ports: it is broken\n         next: mend it\n",
            "ok       clock",
            "errors: 2, warnings: 1",
        ):
            self.assertIn(text, result.stdout)
        self.assertIn("dns: this check failed: no answer", result.stdout)
        self.assertEqual(self.storage.closed, 1)

    def test_doctor_json_output_has_one_object_per_finding(self) -> None:
        result = self.admin("doctor", "clock", "ports", "--json", "-c", str(self.config))
        lines = [json.loads(line) for line in result.stdout.splitlines()]
        self.assertEqual(
            [(one["check"], one["severity"]) for one in lines],
            [("clock", "info"), ("ports", "error"), ("ports", "warning")],
        )
        self.assertEqual(lines[1]["next_step"], "mend it")
        self.assertEqual(result.exit_code, 1)

    def test_doctor_runs_even_if_the_database_is_unavailable(self) -> None:
        self.is_database_down = True
        self.assertIn("ok       clock", self.run_ok("doctor", "clock", "-c", str(self.config)))

    def test_doctor_shows_checks_that_it_could_not_run_as_skipped_instead_of_ok(self) -> None:
        self.is_database_down = True
        names = ("cells", "replication", "mail")
        self.patch(examination, "CHECKS", ALL_CHECKS)
        result = self.admin("doctor", *names, "-c", str(self.config))
        heads = [line.partition(":")[0] for line in result.stdout.splitlines()[:4]]
        self.assertEqual(heads, [*(f"skipped  {name}" for name in names), "error    storage"])
        self.assertEqual(result.exit_code, 1)

    def test_doctor_on_a_trial_says_so_and_skips_the_checks_of_a_mail_host(self) -> None:
        self.patch(examination, "CHECKS", ALL_CHECKS)
        self.patch(command, "CONFIG", self.folder / "missing.toml")
        (self.folder / DEMO_PASSWORD_FILE).touch()
        output = self.admin("doctor", "--state", str(self.folder)).stdout
        self.assertIn("This is a trial", output)
        self.assertIn("skipped  dns: a trial does not need that", output)
        self.assertIn("start the trial again with `make run`", output)
        self.assertNotRegex(output, "apt-get|systemctl|postfix|quickstart")

    def test_former_trial_with_a_configuration_file_is_examined_as_a_mail_host(self) -> None:
        (self.folder / DEMO_PASSWORD_FILE).touch()
        self.patch(examination, "MAIL_HOST_CHECKS", (find_problems,))
        output = self.admin("doctor", "ports", "-c", str(self.config), "--state", str(self.folder)).stdout
        self.assertIn("it is broken", output)
        self.assertNotIn("trial", output)

    def test_doctor_suggests_sudo_to_a_user_without_permissions(self) -> None:
        self.patch(os, "access", lambda _, mode: mode != os.X_OK)
        result = self.admin("doctor", "-c", str(self.config), "--state", str(self.folder))
        self.assertEqual((result.exit_code, "sudo" in result.stderr), (1, True))

    def test_doctor_refuses_an_invalid_dns_server_option(self) -> None:
        for text in ("dns.example.org", "unix:/x", ":53"):
            self.assertEqual(self.admin("doctor", "--dns-server", text).exit_code, 2, text)
        self.assertEqual(parameters._parse_dns_server("2001:db8::1"), ("2001:db8::1", 53))
        self.assertEqual(parameters._parse_dns_server("192.0.2.1:5353"), ("192.0.2.1", 5353))
