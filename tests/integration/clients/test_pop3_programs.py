"""fetchmail, getmail and mpop fetch each message once and unchanged by POP3, and delete it if configured to."""

import os
import shutil
from pathlib import Path
from typing import ClassVar

from tests.integration.clients import corpus, oracle
from tests.support.lab import ClientTestCase
from tests.support.long import long_test

NO_MAIL = 1
KEEPER = """#!/bin/sh
exec cat > "$(mktemp {directory}/kept/XXXXXXXX)"
"""
FETCHMAIL = """
set no bouncemail
set invisible
set pidfile "{directory}/pid"
poll localhost service {port} protocol POP3 uidl auth password
    username "{user}" password "{password}" {options} no rewrite mda "{directory}/keeper"
    ssl sslproto "{proto}" sslcertck sslcertfile "{certificate}"
"""
GETMAIL_LAUNCHER = """
import runpy, signal, sys, threading

def wait_for_child(*_):
    signal.sigwait([signal.SIGCHLD])
    signal.getsignal(signal.SIGCHLD)(signal.SIGCHLD, None)
    return True

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
threading.Condition.wait = wait_for_child
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""
"""getmail hangs if the child that writes a message ends before getmail waits for it. This holds the signal back."""
GETMAIL = """
[retriever]
type = SimplePOP3SSLRetriever
server = localhost
port = {port}
username = {user}
password = {password}
ca_certs = {certificate}

[destination]
type = Maildir
path = {directory}/mail/
{account}

[options]
read_all = false
delete = {delete}
delivered_to = false
received = false
verbose = 2
"""
MPOP = """
account default
host localhost
port {port}
user {user}
password {password}
auth {auth}
tls on
tls_starttls on
tls_trust_file {certificate}
uidls_file {directory}/uidls
received_header off
keep {keep}
delivery mda {directory}/keeper
"""


class ProgramCase(ClientTestCase):
    folder = "kept"

    def setUp(self) -> None:
        super().setUp()
        (self.directory / "kept").mkdir()
        keeper = self.directory / "keeper"
        keeper.write_text(KEEPER.format(directory=self.directory))
        keeper.chmod(0o700)
        self.sent = corpus.messages(7)
        oracle.append(self.lab, self.account, self.sent)

    def configure(self, text: str, port: int, **values: object) -> Path:
        control = self.directory / "control"
        control.touch(mode=0o600)
        values |= {"certificate": self.lab.certificate, "directory": self.directory, "port": port}
        control.write_text(text.format(user=self.account.address, password=self.account.password, **values))
        return control

    def read_delivered(self) -> list[bytes]:
        """Return the delivered files with CRLF line ends and without the field that getmail adds."""
        found = [path.read_bytes().replace(b"\n", b"\r\n") for path in (self.directory / self.folder).iterdir()]
        return sorted(oracle.without_fields(data, (b"Return-Path:",)) for data in found)

    def assert_fetched_once_and_left(self) -> None:
        self.assertEqual(self.read_delivered(), sorted(self.sent))
        self.assertEqual([one.data for one in oracle.fetch_messages(self.lab, self.account)], self.sent)


@long_test
class FetchmailTests(ProgramCase):
    programs: ClassVar = ("fetchmail",)

    def fetchmail(self, options: str, *, tls: bool, expect: int = 0) -> None:
        port, proto = (self.lab.pop3s, "auto") if tls else (self.lab.pop3, "TLS1+")
        text = FETCHMAIL if tls else FETCHMAIL.replace("    ssl ssl", "    no ssl ssl")
        control = self.configure(text, port, options=options, proto=proto)
        command = ("fetchmail", "-f", str(control), "--nosyslog", "-v", "-i", str(self.directory / "ids"))
        self.run_program(*command, expect=expect)

    def test_fetchmail_fetches_only_new_mail(self) -> None:
        self.fetchmail("keep", tls=True)
        self.fetchmail("keep", tls=False, expect=NO_MAIL)
        self.assert_fetched_once_and_left()

    def test_fetchmail_fetches_and_deletes_messages_over_stls(self) -> None:
        self.fetchmail("no keep fetchall", tls=False)
        self.assertEqual(self.read_delivered(), sorted(self.sent))
        self.assertEqual(oracle.fetch_messages(self.lab, self.account), [])


@long_test
class GetmailTests(ProgramCase):
    programs: ClassVar = ("getmail",)
    folder = "mail/new"

    def setUp(self) -> None:
        super().setUp()
        # As root, getmail delivers only as another user and runs no programs.
        self.writer = "nobody" if os.getuid() == 0 else None
        for name in ("", "cur", "new", "tmp"):
            folder = self.directory / "mail" / name
            folder.mkdir()
            if self.writer is not None:
                shutil.chown(folder, self.writer)
        self.directory.chmod(0o711)

    def getmail(self, *, delete: bool) -> None:
        account = "" if self.writer is None else f"user = {self.writer}"
        control = self.configure(GETMAIL, self.lab.pop3s, delete=str(delete).lower(), account=account)
        program = Path(str(shutil.which("getmail")))
        python = program.read_text().splitlines()[0].removeprefix("#!").split()
        self.run_program(
            *python, "-c", GETMAIL_LAUNCHER, str(program), "--getmaildir", str(self.directory), "--rcfile", str(control)
        )

    def test_getmail_fetches_new_mail_once_and_deletes_it_on_request(self) -> None:
        self.getmail(delete=False)
        self.getmail(delete=False)
        self.assert_fetched_once_and_left()
        self.getmail(delete=True)
        self.assertEqual(len(self.read_delivered()), 7)
        self.assertEqual(oracle.fetch_messages(self.lab, self.account), [])


@long_test
class MpopTests(ProgramCase):
    programs: ClassVar = ("mpop",)

    def mpop(self, keep: str, auth: str = "user") -> None:
        control = self.configure(MPOP, self.lab.pop3, keep=keep, auth=auth)
        self.run_program("mpop", "--file", str(control), "--debug")

    def test_mpop_fetches_new_mail_once_and_deletes_it_on_request(self) -> None:
        self.mpop("on")
        self.mpop("on", auth="plain")
        self.assert_fetched_once_and_left()
        self.mpop("off", auth="login")
        self.assertEqual(len(self.read_delivered()), 7)
        self.assertEqual(oracle.fetch_messages(self.lab, self.account), [])
