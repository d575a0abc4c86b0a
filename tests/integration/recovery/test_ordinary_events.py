"""A real server lives through the harmless events that resemble snapshots, clones and wrong clocks."""

import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.integration.recovery.small_host import SmallHost
from tests.support.blocking_clients import BlockingJmapClient, make_basic_header, request, send_by_lmtp
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

ANN = "ann@example.org"
PASSWORD = "a secret of some length"


@long_test
class SmallHostCase(SynchronousTestCase):
    def setUp(self) -> None:
        require("cc")
        folder = Path(tempfile.mkdtemp(prefix="sora-host-"))
        folder.chmod(0o755)
        self.addCleanup(shutil.rmtree, folder)
        self.relay = SmtpSink()
        self.addCleanup(self.relay.close)
        self.host = SmallHost(folder, self.relay.port)
        self.addCleanup(self.host.stop)

    def start_with_session(self) -> None:
        self.host.start()
        self.host.run_command("accounts", "create", "--email", ANN, "--password-stdin", stdin=PASSWORD)
        page = {"Host": "localhost", "Origin": "http://localhost", "Sec-Fetch-Site": "same-origin"}
        form = {"address": ANN, "password": PASSWORD, "stay": True}
        cookie = request(self.host.web, "POST", "/webmail/session", page, form)[2]["Set-Cookie"].partition(";")[0]
        self.session = page | {"Cookie": cookie}
        self.jmap = BlockingJmapClient(self.host.web, self.session)

    def deliver(self, subject: str, text: str = "Hello") -> None:
        message = f"Subject: {subject}\r\n\r\n{text}\r\n".encode()
        self.assertRegex(send_by_lmtp(self.host.lmtp, "zoe@example.net", ANN, message), "^250", subject)


class OrdinaryEventTests(SmallHostCase):
    def reboot(self, hours: int = 2) -> None:
        self.host.stop()
        self.host.pass_hours(hours)
        self.host.start()

    def cut_power(self) -> None:
        self.host.cut_power()
        self.reboot()

    def boot_without_disk(self) -> None:
        self.host.stop()
        self.host.unplug_disk("first")
        self.reboot()
        self.deliver(f"without a disk, after {len(self.relay.received)} events")
        self.assertIn("INBOX", self.jmap.list_mailboxes())

    def mount_disk_late(self) -> None:
        self.boot_without_disk()
        self.host.plug_in_disk("first")

    def use_new_disk(self) -> None:
        self.boot_without_disk()
        self.host.run_command("backup", "--new-place")

    def swap_disks(self) -> None:
        self.host.stop()
        self.host.unplug_disk("second")
        self.host.plug_in_disk("first")
        self.reboot()

    def stay_off_for_weekend(self) -> None:
        self.reboot(hours=62)

    def stay_off_for_three_weeks(self) -> None:
        self.reboot(hours=21 * 24)
        # The timer makes up for the backup, which then has a later date than the journal.
        self.host.run_command("backup")

    def rename_host(self) -> None:
        self.host.name = "renamed"
        self.cut_power()

    def move_directory(self) -> None:
        self.host.cut_power()
        self.host.state = self.host.state.rename(self.host.folder / "moved")
        self.reboot()

    def schedule_message(self, subject: str) -> None:
        recipients = [{"email": "zoe@example.net"}]
        email = {"from": [{"email": ANN}], "to": recipients, "subject": subject}
        email["mailboxIds"] = {self.jmap.list_mailboxes()["Sent"]["id"]: True}
        submission = {
            "emailId": self.jmap.call("Email/set", create={"e": email})["created"]["e"]["id"],
            "identityId": self.jmap.call("Identity/get")["list"][0]["id"],
            "envelope": {"mailFrom": {"email": ANN, "parameters": {"HOLDFOR": "3600"}}, "rcptTo": recipients},
        }
        self.jmap.call("EmailSubmission/set", create={"s": submission})

    def assert_restorable(self, subject: str) -> None:
        self.host.wait_for_copy()
        state = self.host.folder / "restored"
        self.host.run_command("restore", "--from", str(self.host.place), state=state)
        found = self.host.run_command("messages", "search", ANN, "--mailbox", "INBOX", "--json", state=state)
        self.assertIn(subject, found)
        shutil.rmtree(state)

    def test_mail_sessions_scheduled_mail_and_restores_work_after_each_event(self) -> None:
        require("root", "mount")
        self.start_with_session()
        self.host.run_command("backup")
        events = [self.reboot, self.cut_power, self.mount_disk_late, self.use_new_disk, self.swap_disks]
        events += [self.stay_off_for_weekend, self.stay_off_for_three_weeks, self.rename_host, self.move_directory]
        names = []
        for event in events:
            names.append(event.__name__)
            self.schedule_message(names[-1])
            event()
            self.deliver(names[-1])
            self.assertIn("INBOX", self.jmap.list_mailboxes())
            self.host.wait_for_row("SELECT WHERE NOT EXISTS (SELECT FROM outbox)", f"the sending after {names[-1]}")
            self.assertEqual([one.message["Subject"] for one in self.relay.received], names)
            self.assert_restorable(names[-1])
        self.assertNotRegex(self.host.log.read_text(), "event=(mail-held|database-waiting)")
        self.assertIn("has jumped", self.host.run_command("doctor", "clock", may_fail=True))
        self.host.run_command("confirm-clock")
        self.assertNotIn("has jumped", self.host.run_command("doctor", "clock", may_fail=True))


class LatePlaceTests(SmallHostCase):
    def try_session_and_password(self) -> list[int]:
        proofs = self.session, make_basic_header(ANN, PASSWORD)
        return [request(self.host.web, "GET", "/.well-known/jmap", proof)[0] for proof in proofs]

    def test_sign_ins_of_a_snapshot_stop_when_its_place_answers_although_they_are_cached(self) -> None:
        host = self.host
        self.start_with_session()
        host.run_command("backup")
        host.stop()
        subprocess.run(["cp", "-a", host.state, host.folder / "snapshot"], check=True)
        host.start()
        self.deliver("later")
        host.wait_for_copy()
        host.stop()
        shutil.rmtree(host.state)
        (host.folder / "snapshot").rename(host.state)
        host.unplug_disk("late")
        host.start()
        self.assertEqual(self.try_session_and_password(), [200, 200])
        host.plug_in_disk("late")
        wait_until(lambda: self.try_session_and_password() == [503, 503], "the hold of sign-ins")
        host.run_command("backup", "--new-place")
        self.assertEqual(self.try_session_and_password(), [401, 200])


class FailureReportTests(SmallHostCase):
    def test_start_with_a_taken_port_fails_without_telling_systemd_that_it_is_ready(self) -> None:
        with socket.create_server(self.host.lmtp), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(str(self.host.folder / "notify"))
            self.host.variables["NOTIFY_SOCKET"] = systemd.getsockname()
            self.host.start(waits=False)
            self.assertEqual(self.host.process.wait(300), 1)
            self.assertRaises(BlockingIOError, systemd.recv, 100, socket.MSG_DONTWAIT)
        self.assertIn("another program listens there", self.host.log.read_text())
        self.assertNotIn("Traceback", self.host.log.read_text())

    def test_doctor_shows_damage_that_a_check_has_found_until_the_named_command_repairs_it(self) -> None:
        self.start_with_session()
        self.deliver("large", "\r\n".join(os.urandom(30).hex() for _ in range(1_000)))
        self.host.run_command("backup")
        (body,) = (path for path in self.host.state.glob("objects/objects/domain+/**/*") if path.is_file())
        body.write_bytes(body.read_bytes()[::-1])
        self.host.run_command("check", "--contents", may_fail=True)
        self.assertIn("restore --bodies", self.host.run_command("doctor", "storage", may_fail=True))
        self.host.run_command("restore", "--bodies")
        self.assertNotIn("restore --bodies", self.host.run_command("doctor", "storage"))
