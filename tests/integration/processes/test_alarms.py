"""Each usual failure raises an alarm of its weight, whose advice is safe, and which ends with its cause."""

import re
import socket
from collections.abc import Callable
from typing import NamedTuple

from twisted.internet.threads import deferToThread

from tests.integration.processes.operated_case import OperatedCase
from tests.support.long import long_test

ANN = "ann@example.org"


class UsualFailure(NamedTuple):
    set_broken: Callable[[bool], None]
    logged: str
    check: str
    severity: str
    alarm: str
    advice: str
    """The words that ask for the repair which `set_broken` makes."""


@long_test
class AlarmTests(OperatedCase):
    def setUp(self) -> None:
        super().setUp()
        self.place = self.folder / "backups"
        more = {"servers": {"lmtp": {}, "policy": {}, "socketmap": {}}, "backup": {"place": str(self.place)}}
        self.node = self.add_node("node", self.stores | more | {"journal": {"interval": "1s"}})

    def set_relay_down(self, is_broken: bool) -> None:
        self.relay.verify_request = lambda *_: not is_broken

    def set_bucket_full(self, is_broken: bool) -> None:
        (self.bucket.rights.remove if is_broken else self.bucket.rights.add)("s3:PutObject")

    def set_disk_unmounted(self, is_broken: bool) -> None:
        disk = self.folder / "disk"
        self.place.rename(disk) if is_broken else disk.rename(self.place)

    def set_database_down(self, is_broken: bool) -> None:
        self.postgres.execute("postgres", f"ALTER DATABASE {self.database} ALLOW_CONNECTIONS {not is_broken}")
        if is_broken:
            self.postgres.end_connections(self.database)

    def find_alarm(self, failure: UsualFailure) -> dict[str, str] | None:
        return next((one for one in self.node.list_findings(failure.check) if failure.alarm in one["text"]), None)

    def wait_for_quiet(self) -> None:
        query = """
            SELECT FROM backup_progress JOIN journal_position USING (position)
             WHERE problem IS NULL AND NOT EXISTS (SELECT FROM stuck_items)
               AND NOT EXISTS (SELECT FROM outbox WHERE failed_at IS NULL)
               AND NOT EXISTS (SELECT FROM journal_notes WHERE noted_at IS NOT NULL)"""
        self.node.wait_for(lambda: self.sql(query), "the end of all work")

    def pass_through_failure(self, failure: UsualFailure, subject: str, *, restarts: bool) -> None:
        node, log_start = self.node, self.node.log.stat().st_size
        failure.set_broken(True)
        reply = node.deliver(ANN, subject)
        self.assertIn(reply[0], "24")
        node.wait_for(lambda: re.search(failure.logged, node.log.read_bytes()[log_start:].decode()), failure.logged)
        alarm = node.wait_for(lambda: self.find_alarm(failure), failure.alarm)
        self.assertEqual(alarm["severity"], failure.severity)
        self.assertIn(failure.advice, f"{alarm['text']} {alarm['next_step']}")
        if restarts:
            node.stop()
        failure.set_broken(False)
        # The advice after "; if" is for another cause.
        for command in re.findall(r"`sora-admin (.*?)(?: --config .*?)?`", alarm["next_step"].partition("; if ")[0]):
            node.run_command(command)
        if restarts:
            node.start()
        node.wait_for(lambda: reply[0] == "2" or node.deliver(ANN, subject)[0] == "2", "the sender's next attempt")
        self.wait_for_quiet()
        node.wait_for(lambda: not self.find_alarm(failure), "the end of the alarm")
        self.assertEqual(self.relay.subjects[subject], 1)

    async def test_alarm_follows_its_cause_also_across_a_restart(self) -> None:
        failures = [
            UsualFailure(
                self.set_relay_down, "outgoing mail waits", "relay", "error", "accepts no mail", "start the server"
            ),
            UsualFailure(
                self.set_bucket_full, "(?s)(catalogue: .*?){3}", "storage", "error", "cannot be written", "AccessDenied"
            ),
            UsualFailure(
                self.set_disk_unmounted,
                "nothing can be copied",
                "backups",
                "warning",
                "nothing can be copied",
                "mount its disk",
            ),
            UsualFailure(
                self.set_database_down,
                "no database connection",
                "server",
                "error",
                "the database",
                "check that PostgreSQL runs",
            ),
        ]

        def operate() -> None:
            self.node.start()
            self.node.run_command(f"accounts create --email {ANN} --password-stdin")
            self.node.run_command(f"forwards set {ANN} ann@example.com --keep-copy")
            self.node.run_command("backup")
            self.relay.answer_recipient = lambda _: "550 5.7.1 not today"
            self.node.deliver(ANN, "bounced")
            self.wait_for_quiet()
            del self.relay.answer_recipient
            for failure in failures:
                for restarts in (False, True):
                    self.pass_through_failure(failure, f"{failure.check} {restarts}", restarts=restarts)
            self.assertEqual(self.node.list_findings("server storage journal"), [])
            self.assertNotIn("bounced", self.relay.subjects)

        await deferToThread(operate)

    def ask_about_stranger(self) -> str:
        """Return the answers of LMTP, of the policy server, and of two maps."""
        answers = [self.node.deliver("zed@example.org", "hello").encode()]
        for server, question in (
            ("policy", b"request=smtpd_access_policy\nprotocol_state=RCPT\nrecipient=zed@example.org\n\n"),
            ("socketmap", b"26:recipients zed@example.org,19:domains example.com,"),
        ):
            with socket.create_connection(("127.0.0.1", self.node.ports[server]), 60) as client:
                client.sendall(question)
                client.shutdown(socket.SHUT_WR)
                with client.makefile("rb") as stream:
                    answers.append(stream.read().strip())
        return b" ".join(answers).decode()

    async def test_database_without_an_account_defers_mail_until_the_first_one(self) -> None:
        def operate() -> None:
            self.node.start()
            self.assertRegex(self.ask_about_stranger(), "^451 .*has no account.*=DEFER.*:TEMP .*:TEMP ")
            self.node.wait_for(lambda: "has no account" in self.node.log.read_text(), "the reason in the log")
            [finding] = self.node.list_findings("storage")
            self.assertRegex(f"{finding['severity']} {finding['text']}", "^warning .*has no account")
            self.node.run_command(f"accounts create --email {ANN} --password-stdin")
            self.assertRegex(self.ask_about_stranger(), "^550 .*=550 .*:NOTFOUND .*:NOTFOUND ")
            self.assertEqual(self.node.list_findings("storage"), [])

        await deferToThread(operate)
