"""`sora-admin doctor --report`: which messages the administrator gets over time."""

import json
import os
from collections.abc import Callable, Sequence
from email import message_from_bytes, policy
from email.message import EmailMessage

from twisted.internet.defer import maybeDeferred, succeed

from sora.admin.doctor import examination, report
from sora.app.monitoring.health import DATABASE_SILENT
from sora.core.errors import Temporary
from sora.host.checks.examined_service import DoctorFinding, ExaminedService, make_error, make_failure, make_warning
from sora.host.checks.host_probe import HostProbe
from sora.host.checks.service_checks import check_storage
from sora.host.reports import sending
from sora.host.reports.history import DAY, SOLVED_AFTER
from sora.host.reports.history_files import ROOT_FOLDERS, list_history_paths
from sora.host.setup import host
from sora.host.setup.root_alias import DEFAULT_ALIASES, set_root_recipient
from sora.storage.interfaces.carrier import OutgoingLetter
from sora.storage.interfaces.schema import SchemaStatus
from tests.unit.admin.cli_case import CONFIG, CliTestCase

SENDER = "postmaster@mail.example.org"
FULL = make_error("only 0.1 of 20 GiB are free at /var", "add space")
LOW = make_warning("only 1.9 of 20 GiB are free at /var", "add space")
BROKEN = make_error("it is broken", "mend it")


class ReportTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.create("ann@example.org")
        self.config.write_text(f'{CONFIG}[doctor]\nreport_to = "you@example.net"\n')
        self.patch(examination.aio, "run_in_own_thread", lambda _, function, *values: maybeDeferred(function, *values))
        self.patch(examination, "DnsClient", lambda *_: None)
        self.findings: dict[str, list[DoctorFinding]] = {}
        self.ran: list[str] = []
        names = ("server", "storage", "ports", "mail", "dns", "disk")
        self.patch(examination, "CHECKS", {name: self.make_check(name) for name in names})
        self.server_problem: str | None = None
        for module in (examination, report):
            self.patch(module, "find_server_problem", lambda _: self.server_problem)
        self.schema = SchemaStatus(9, 9, 1, ())
        self.patch(report, "inspect_schema", lambda *_, apply: succeed(self.schema))
        self.patch(HostProbe, "has_postfix", lambda _: False)
        self.patch(examination, "find_hostname", lambda _: "mail.example.org")
        self.node = "one"
        self.patch(report, "list_history_paths", lambda *_: [self.folder / f"{self.node}-{copy}" for copy in "ab"])
        self.sent: list[OutgoingLetter] = []
        self.sending = self.patch(sending, "send_report", lambda _, letter, __: succeed(self.sent.append(letter)))

    def make_check(self, name: str) -> Callable[[ExaminedService], list[DoctorFinding]]:
        def check(_: ExaminedService) -> list[DoctorFinding]:
            self.ran.append(name)
            return self.findings.get(name, [])

        return check

    def run_report(self, after: float = 300.0, **findings: list[DoctorFinding]) -> str:
        """Run with these findings some seconds later; returns the end of the new message's subject."""
        self.clock.advance(after)
        self.findings, count = findings, len(self.sent)
        self.run_ok("doctor", "--report", "-c", str(self.config))
        self.assertLessEqual(len(self.sent), count + 1)
        return self.parse_last()["Subject"].partition(": ")[2] if len(self.sent) > count else ""

    def parse_last(self) -> EmailMessage:
        return message_from_bytes(self.sent[-1].content, policy=policy.default)

    def test_healthy_host_sends_nothing_and_asks_the_dns_once_a_day(self) -> None:
        self.assertEqual([self.run_report(), self.run_report(), self.run_report(DAY)], ["", "", ""])
        self.assertEqual((self.ran.count("disk"), self.ran.count("dns"), self.ran.count("mail")), (3, 2, 0))

    def test_full_disk_is_reported_at_once_with_its_next_step_and_later_as_solved(self) -> None:
        self.run_report()
        self.assertEqual(self.run_report(disk=[FULL]), "mail is at risk (disk)")
        self.assertIn("What to do: add space", self.parse_last().get_content())
        self.assertEqual((self.sent[0].sender, self.sent[0].recipient), (SENDER, "you@example.net"))
        self.assertEqual(
            self.run_report(DAY, disk=[make_error("only 0.0 of 20 GiB are free at /var", "add space")]), ""
        )
        subjects = [self.run_report(), self.run_report(SOLVED_AFTER), self.run_report(DAY)]
        self.assertEqual(subjects, ["", "solved (disk)", ""])

    def test_history_of_release_1_8_is_continued(self) -> None:
        known = {"check": "disk", "severity": "error", "text": FULL.text, "next_step": "", "is_confirmed": True}
        known |= {"is_reported": True, "absent_since": None}
        (self.folder / "one-a").write_text(json.dumps({"findings": [known], "run_count": 9}))
        subjects = [self.run_report(disk=[FULL]), self.run_report(), self.run_report(SOLVED_AFTER)]
        self.assertEqual(subjects, ["", "", "solved (disk)"])

    def test_warning_that_becomes_an_error_is_reported_again_and_not_called_solved(self) -> None:
        subjects = [self.run_report(SOLVED_AFTER, disk=[finding]) for finding in (LOW, FULL, FULL, FULL)]
        self.assertEqual(subjects, ["mail is at risk (disk)"] * 2 + ["", ""])

    def test_error_that_only_one_run_sees_is_not_reported(self) -> None:
        subjects = [self.run_report(ports=found) for found in ([BROKEN], [], [BROKEN], [BROKEN])]
        self.assertEqual(subjects, ["", "", "", "mail is at risk (ports)"])

    def test_other_findings_wait_for_one_daily_message(self) -> None:
        self.run_report()
        findings = {"dns": [BROKEN], "ports": [make_warning("it is old", "renew it")]}
        self.assertEqual([self.run_report(300, **findings) for _ in range(2)], ["", ""])
        self.assertEqual(self.run_report(DAY, **findings), "new findings (dns, ports)")
        self.assertEqual(self.run_report(DAY, **findings), "")
        self.assertEqual(self.run_report(DAY, ports=findings["ports"]), "solved (dns)")

    def test_check_that_gets_no_answer_solves_nothing(self) -> None:
        self.run_report(dns=[BROKEN])
        subjects = [self.run_report(DAY, dns=[make_failure("no answer", "wait")]) for _ in range(2)]
        self.assertEqual(subjects, ["", "new findings (dns)"])
        self.assertNotIn("Solved", self.parse_last().get_content())

    def test_daily_check_that_gets_no_answer_now_and_then_is_not_reported(self) -> None:
        for found in ([make_failure("no answer", "wait")], []) * 2:
            self.run_report(DAY, dns=found)
        self.assertEqual(self.sent, [])

    def test_invalid_configuration_is_reported_once_to_the_last_recipient_and_later_as_solved(self) -> None:
        self.run_report(dns=[BROKEN])
        valid, counts = self.config.read_text(), []
        self.config.write_text("[doctor")
        for _ in range(3):
            self.assertEqual(self.admin("doctor", "--report", "-c", str(self.config)).exit_code, 2)
            counts.append(len(self.sent))
        self.assertEqual(counts, [1, 2, 2])
        self.assertEqual((self.sent[1].sender, self.sent[1].recipient), (SENDER, "you@example.net"))
        self.assertIn("config check", self.parse_last().get_content())
        self.assertNotIn("Solved", self.parse_last().get_content())
        self.config.write_text(valid)
        self.assertEqual([self.run_report(), self.run_report(SOLVED_AFTER)], ["", "solved (server)"])

    def test_sender_without_postfix_is_in_no_mail_domain(self) -> None:
        self.run_report(disk=[FULL])
        self.assertEqual(self.sent[0].sender, SENDER)

    def test_sender_is_in_a_mail_domain_only_if_it_gets_roots_mail(self) -> None:
        self.create("bob@customer.example")
        self.patch(HostProbe, "has_postfix", lambda _: True)
        for in_file, in_table, sender in (
            (None, "ann@example.org", "ann@example.org"),
            (None, "you@example.net", SENDER),
            (None, None, SENDER),
            ("ann@example.org", None, "ann@example.org"),
            ("you@example.net", "bob@customer.example", SENDER),
            ("ann, you@example.net", "bob@customer.example", SENDER),
        ):
            aliases = set_root_recipient(DEFAULT_ALIASES, in_table) if in_table else DEFAULT_ALIASES
            self.patch(host, "read_postfix_list", lambda _, aliases=aliases: aliases.replace(" ", "").split(","))
            self.patch(host, "look_up_in_postfix", lambda *_, entry=in_file: entry)
            self.run_ok("doctor", "--test-report", "-c", str(self.config))
            self.assertEqual(self.sent[-1].sender, sender)

    def test_flapping_finding_is_reported_once(self) -> None:
        for _ in range(4):
            self.run_report(disk=[FULL])
            self.run_report()
        self.assertEqual(len(self.sent), 1)

    def test_finding_whose_text_keeps_changing_causes_three_messages_a_day(self) -> None:
        for letter in "abcdef":
            self.run_report(disk=[make_error(letter, "wait")])
        self.assertEqual(len(self.sent), 3)

    def test_stopped_server_is_reported_without_starting_its_database_and_solves_nothing(self) -> None:
        self.run_report(dns=[BROKEN])
        self.server_problem, opened = "no server runs", len(self.opened)
        self.assertEqual([self.run_report(DAY, server=[BROKEN]) for _ in range(2)], ["", "mail is at risk (server)"])
        self.assertNotIn("Solved", self.parse_last().get_content())
        self.assertEqual((self.sent[-1].sender, len(self.opened)), (SENDER, opened))

    def test_empty_or_older_database_is_reported_and_not_migrated(self) -> None:
        self.patch(examination, "CHECKS", {"storage": check_storage})
        opened = len(self.opened)
        for self.schema, text in (
            (SchemaStatus(0, 9, 0, (9,)), "is empty"),
            (SchemaStatus(8, 9, 1, (9,)), "version 8"),
        ):
            self.assertEqual([self.run_report(), self.run_report()], ["", "mail is at risk (storage)"])
            self.assertIn(text, self.parse_last().get_content())
        self.assertEqual(len(self.opened), opened)

    def test_damaged_copy_of_the_history_repeats_nothing(self) -> None:
        self.run_report(disk=[FULL])
        (self.folder / "one-a").write_text('{"findings": [')
        self.assertEqual(self.run_report(disk=[FULL]), "")

    def test_nothing_is_sent_if_the_history_cannot_be_written(self) -> None:
        self.node, self.findings = "no/such/folder", {"disk": [FULL]}
        self.assertEqual((self.admin("doctor", "--report", "-c", str(self.config)).exit_code, self.sent), (75, []))

    def test_root_keeps_no_history_where_the_server_can_write(self) -> None:
        for user, folders in ((0, ROOT_FOLDERS), (990, (self.folder,))):
            patch = self.patch(os, "geteuid", lambda user=user: user)
            self.assertEqual(tuple(path.parent for path in list_history_paths(self.folder, None)), folders)
            patch.restore()

    def test_one_node_reports_the_database_and_each_its_own_disk(self) -> None:
        self.config.write_text(f'{self.config.read_text()}[database]\nhosts = ["/nowhere"]\n')
        subjects = []
        for self.node in ("one", "two"):
            subjects.append(self.run_report(0, dns=[BROKEN], disk=[FULL]))
        self.assertEqual([b"it is broken" in letter.content for letter in self.sent], [True, False])
        self.is_database_down, self.server_problem = True, DATABASE_SILENT
        for self.node in ("one", "two") * 2:
            subjects.append(self.run_report(server=[BROKEN], storage=[BROKEN], disk=[FULL]))
        self.assertEqual(subjects, ["mail is at risk (disk)"] * 2 + ["", "", "mail is at risk (server, storage)", ""])

    def test_proxy_with_the_database_leaves_the_shared_checks_to_a_backend(self) -> None:
        backend = f'{self.config.read_text()}[database]\nhosts = ["/nowhere"]\n'
        proxy = f'{backend}[servers.imap_proxy]\naddr = "127.0.0.1:1143"\nremote_addrs = ["127.0.0.1:143"]\n'
        for self.node, text in (("one", proxy), ("two", backend)):
            self.config.write_text(text)
            self.run_report(0, dns=[BROKEN], disk=[FULL])
        self.assertEqual([b"it is broken" in letter.content for letter in self.sent], [False, True])

    def test_message_that_cannot_leave_is_tried_again_and_after_an_hour_queued_also_for_root(self) -> None:
        async def refuse(*_: object) -> None:
            raise Temporary("451 later")

        queued: list[tuple[Sequence[str], bytes]] = []
        self.patch(sending, "send_report", refuse)
        self.patch(HostProbe, "queue_mail", lambda _, __, recipients, content: queued.append((recipients, content)))
        self.findings = {"dns": [BROKEN]}
        for _ in range(2):
            result = self.admin("doctor", "--report", "-c", str(self.config))
            self.assertEqual(result.exit_code, 75)
            self.assertIn("cannot be sent to you@example.net: 451 later", result.stderr)
        self.run_report(3_600)
        self.run_report()
        [(recipients, content)] = queued
        self.assertEqual(recipients, ["you@example.net", "root"])
        self.assertIn(b"it is broken", content)

    def test_test_report_is_sent_even_if_nothing_is_new(self) -> None:
        self.assertIn(
            "sent to you@example.net: nothing is new", self.run_ok("doctor", "--test-report", "-c", str(self.config))
        )
